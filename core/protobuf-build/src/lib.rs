//! Generates the message types of `raft-proto` without `protoc`.
//!
//! `raft-proto`'s build script calls a crate named `protobuf-build`. The published crate runs the
//! machine's `protoc`, and fails if there is none or if `PROTOC` is wrong. This replacement has the
//! same few functions, and compiles the `.proto` files in pure Rust with protox. It differs in two
//! ways:
//! - `bytes` fields become [`Bytes`](https://docs.rs/bytes), so that cloning a Raft entry does not
//!   copy its payload.
//! - Only the accessors that a proto3 file can need are generated.
//!
//! The generator is prost-build 0.14, which the server needs anyway. `raft-proto` compiles its
//! output with prost 0.11, which understands the same attributes.
//!
//! Errors are panics, since this crate only runs in build scripts.

mod accessors;

use std::path::{Path, PathBuf};
use std::{env, fs};

/// Collects files and include directories, then writes `$OUT_DIR/protos/mod.rs`.
#[derive(Default)]
pub struct Builder {
    files: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// Creates a builder without files.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Uses every file in `dir`.
    pub fn search_dir_for_protos(&mut self, dir: &str) -> &mut Self {
        let listed = fs::read_dir(dir).expect("the proto directory is readable");
        self.files = listed.map(|file| file.expect("a directory entry").path()).collect();
        self.files.sort();
        self
    }

    /// Adds directories in which imports are searched. Ignores directories that do not exist.
    pub fn includes<T: ToString>(&mut self, dirs: &[T]) -> &mut Self {
        let dirs = dirs.iter().map(|dir| PathBuf::from(dir.to_string()));
        self.includes.extend(dirs.filter(|dir| dir.is_dir()));
        self
    }

    /// Adds this crate's `include` directory. protox already has Google's well-known types.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self.includes(&[concat!(env!("CARGO_MANIFEST_DIR"), "/include")])
    }

    /// Compiles the files and writes the modules.
    pub fn generate(&self) {
        let out_dir = Path::new(&env::var("OUT_DIR").expect("run by cargo")).join("protos");
        fs::create_dir_all(&out_dir).expect("the output directory can be made");

        let mut set = protox::compile(&self.files, &self.includes).expect("the proto files compile");
        // rust-protobuf's own options and Google's descriptors are needed to compile the files, but
        // not in the program.
        set.file.retain(|file| !matches!(file.package(), "google.protobuf" | "rustproto"));

        let mut module = String::new();
        for file in &set.file {
            let package = file.package();
            fs::write(out_dir.join(format!("{package}_accessors.rs")), accessors::of_file(file))
                .expect("the output directory is writable");
            module +=
                &format!("pub mod {package} {{ include!(\"{package}.rs\"); include!(\"{package}_accessors.rs\"); }}\n");
        }
        let types: Vec<PathBuf> = set.file.iter().map(|file| out_dir.join(format!("{}.rs", file.package()))).collect();
        prost_build::Config::new().bytes(["."]).out_dir(&out_dir).compile_fds(set).expect("prost generates the types");
        for path in types {
            let source = fs::read_to_string(&path).expect("prost wrote a file for each package");
            fs::write(path, with_derives_of_prost_11(&source)).expect("the output directory is writable");
        }
        fs::write(out_dir.join("mod.rs"), module).expect("the output directory is writable");
    }
}

/// Removes `Copy`, `Eq` and `Hash` from the messages, so that they have the same traits as with the
/// published `protobuf-build`.
fn with_derives_of_prost_11(source: &str) -> String {
    let derives_message = |line: &str| line.starts_with("#[derive(") && line.ends_with("::prost::Message)]");
    let lines = source.lines();
    let lines =
        lines.map(|line| if derives_message(line) { "#[derive(Clone, PartialEq, ::prost::Message)]" } else { line });
    lines.flat_map(|line| [line, "\n"]).collect()
}
