//! Generates the server's side of the protocol, with protox in the place of a protoc.
//!
//! drey's own messages are those of drey-client: only the traits and their dispatch are generated
//! here.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use prost::Message;
use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost_types::FileDescriptorSet;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=../proto");
    let descriptors = protox::compile(["drey.proto", "health.proto", "reflection.proto"], ["../proto"])
        .expect("the files in server/proto compile");
    let out_dir = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    write_descriptors(descriptors.clone(), &out_dir);
    tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        // A call that is not there yet answers UNIMPLEMENTED.
        .generate_default_stubs(true)
        .extern_path(".drey.v1", "::drey_client::proto")
        .bytes(".grpc.reflection.v1.FileDescriptorResponse")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)
        .expect("OUT_DIR can be written");
}

/// Writes the descriptor of each file, encoded, and a table of them for `reflection.rs`. The
/// server then needs no library that takes descriptors apart.
fn write_descriptors(mut descriptors: FileDescriptorSet, out_dir: &Path) {
    for info in descriptors.file.iter_mut().filter_map(|file| file.source_code_info.as_mut()) {
        // Generic clients show the comments. Nobody asks for the lines and columns of all else.
        info.location.retain(|location| location.leading_comments.is_some() || location.trailing_comments.is_some());
    }
    let pool = DescriptorPool::from_file_descriptor_set(descriptors).expect("protox checked it");
    let mut table = String::from("&[\n");
    for file in pool.files() {
        let encoded = out_dir.join(file.name()).with_extension("descriptor");
        std::fs::write(&encoded, file.file_descriptor_proto().encode_to_vec()).expect("OUT_DIR can be written");
        let services: Vec<String> = file.services().map(|service| service.full_name().to_owned()).collect();
        let mut symbols = services.clone();
        for service in file.services() {
            symbols.extend(service.methods().map(|method| method.full_name().to_owned()));
        }
        let messages = pool.all_messages().filter(|message| message.parent_file() == file);
        symbols.extend(messages.map(|message| message.full_name().to_owned()));
        let enums = pool.all_enums().filter(|one| one.parent_file() == file);
        symbols.extend(enums.map(|one| one.full_name().to_owned()));
        writeln!(
            table,
            "File {{ name: {:?}, services: &{services:?}, symbols: &{symbols:?}, descriptor: include_bytes!({encoded:?}) }},",
            file.name()
        )
        .expect("a string takes everything");
    }
    table.push(']');
    std::fs::write(out_dir.join("files.rs"), table).expect("OUT_DIR can be written");
}
