//! Gives `raft-proto` its message types without `protoc`.
//!
//! `raft-proto`'s build script calls a crate named `protobuf-build`. The published crate runs the
//! machine's `protoc`, and fails if there is none or if `PROTOC` is wrong. This replacement has the
//! same few functions, and writes the code that `server/proto/generator` has generated. So it
//! ignores the paths that it is given, and the version of `raft` is pinned.
//!
//! Errors are panics, since this crate only runs in build scripts.

use std::path::Path;
use std::{env, fs};

const MESSAGES: &str = include_str!("generated/eraftpb.rs");

/// Writes `$OUT_DIR/protos/mod.rs`.
#[derive(Default)]
pub struct Builder;

impl Builder {
    /// Creates a builder.
    pub fn new() -> Builder {
        Builder
    }

    /// Has no effect.
    pub fn search_dir_for_protos(&mut self, _directory: &str) -> &mut Self {
        self
    }

    /// Has no effect.
    pub fn includes<T: ToString>(&mut self, _directories: &[T]) -> &mut Self {
        self
    }

    /// Has no effect.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes the module.
    pub fn generate(&self) {
        let out_dir = Path::new(&env::var("OUT_DIR").expect("run by cargo")).join("protos");
        fs::create_dir_all(&out_dir).expect("the output directory can be made");
        let module = format!("pub mod eraftpb {{\n{MESSAGES}}}\n");
        fs::write(out_dir.join("mod.rs"), module).expect("the output directory is writable");
    }
}
