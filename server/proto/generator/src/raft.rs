//! Generates the message types of the crate `raft-proto`, which `core/protobuf-build` hands to it.
//!
//! They differ from the published types in two ways:
//! - `bytes` fields become `Bytes`, so that cloning a Raft entry does not copy its payload.
//! - They have only the accessors that a proto3 file can need.
//!
//! The generator is prost-build 0.14. `raft-proto` compiles its output with prost 0.11, which
//! understands the same attributes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{Result, raft_accessors};

pub(crate) fn generate(directory: &Path) -> Result<()> {
    let includes = [raft_proto_directory()?.join("proto"), PathBuf::from("server/proto/generator/include")];
    let mut descriptors = protox::compile(["eraftpb.proto"], includes)?;
    // The imported files only define options.
    descriptors.file.retain(|file| file.package() == "eraftpb");
    let accessors: String = descriptors.file.iter().map(raft_accessors::of_file).collect();
    prost_build::Config::new().bytes(["."]).disable_comments(["."]).out_dir(directory).compile_fds(descriptors)?;
    let path = directory.join("eraftpb.rs");
    fs::write(&path, with_derives_of_prost_11(&fs::read_to_string(&path)?) + &accessors)?;
    Ok(())
}

/// Asks cargo for the source of `raft-proto`.
fn raft_proto_directory() -> Result<PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["metadata", "--locked", "--format-version=1"]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err("`cargo metadata` has failed".into());
    }
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "raft-proto");
    let manifest = package.and_then(|package| package["manifest_path"].as_str()).ok_or("cargo knows no raft-proto")?;
    Ok(Path::new(manifest).with_file_name(""))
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
