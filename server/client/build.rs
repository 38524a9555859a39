//! Generates the messages and the client stubs of `drey.proto`. It uses protox, so that a build
//! needs no `protoc`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "transport")]
    generate();
}

#[cfg(feature = "transport")]
fn generate() {
    println!("cargo::rerun-if-changed=../proto/drey.proto");
    let descriptors = protox::compile(["drey.proto"], ["../proto"]).expect("server/proto/drey.proto compiles");
    tonic_prost_build::configure()
        .build_server(false)
        .build_transport(false)
        .bytes(".")
        // It had these in earlier releases, and prost does not derive them for a list of messages.
        .message_attribute(".drey.v1.Token", "#[derive(Eq, Hash)]")
        .codec_path("crate::codec::Codec")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)
        .expect("the generated code can be written to OUT_DIR");
}
