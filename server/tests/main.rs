//! The tests of the program `drey`. They are one program, so that the libraries are linked once,
//! and tests that wait for nodes overlap. To run one file:
//! `cargo test --workspace --test server cluster::membership::`

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod access;
mod cli;
mod client;
mod cluster;
mod conformance;
mod consul;
mod durability;
mod etcd;
mod etcd_streams;
mod grpc;
mod limits;
mod operations;
mod pairs;
mod recorded;
mod redis;
mod rest;
mod support;

use std::fs;
use std::path::Path;

/// Cargo does not discover these tests. A file that no module lists would never run.
#[test]
fn every_test_file_is_listed() {
    fn check(directory: &Path, list: &str) {
        let listed = fs::read_to_string(directory.join(list)).unwrap();
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let is_folder = path.join("mod.rs").exists();
            if is_folder || path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with(list) {
                let module = format!("mod {};", path.file_stem().unwrap().display());
                assert!(listed.contains(&module), "{} lacks `{module}`", directory.join(list).display());
            }
            if is_folder {
                check(&path, "mod.rs");
            }
        }
    }
    check(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests")), "main.rs");
}
