//! Runs all tests of `server/tests/*.rs` as one program. Most tests wait for nodes, so they run
//! concurrently, and the libraries are linked only once. To run a single file:
//! `cargo test -p drey-server --test all membership::`

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod command_line;
mod fake;
mod frames;
mod processes;

#[path = "bucket_limits.rs"]
mod bucket_limits;
#[path = "budgets.rs"]
mod budgets;
#[path = "cli.rs"]
mod cli;
#[path = "client.rs"]
mod client;
#[path = "cluster_events.rs"]
mod cluster_events;
#[path = "earlier_versions.rs"]
mod earlier_versions;
#[path = "endless_input.rs"]
mod endless_input;
#[path = "files.rs"]
mod files;
#[path = "former_members.rs"]
mod former_members;
#[path = "growing_requests.rs"]
mod growing_requests;
#[path = "invitations.rs"]
mod invitations;
#[path = "joining.rs"]
mod joining;
#[path = "killed_nodes.rs"]
mod killed_nodes;
#[path = "locks.rs"]
mod locks;
#[path = "membership.rs"]
mod membership;
#[path = "moved_nodes.rs"]
mod moved_nodes;
#[path = "other_clusters.rs"]
mod other_clusters;
#[path = "owners.rs"]
mod owners;
#[path = "private_files.rs"]
mod private_files;
#[path = "process_trees.rs"]
mod process_trees;
#[path = "quorum.rs"]
mod quorum;
#[path = "read_replicas.rs"]
mod read_replicas;
#[path = "recover.rs"]
mod recover;
#[path = "retried_creates.rs"]
mod retried_creates;
#[path = "rolled_back_disks.rs"]
mod rolled_back_disks;
#[path = "scrubs.rs"]
mod scrubs;
#[path = "secret.rs"]
mod secret;
#[path = "sessions.rs"]
mod sessions;
#[path = "shell.rs"]
mod shell;
#[path = "snapshot.rs"]
mod snapshot;
#[path = "start.rs"]
mod start;
#[path = "tls.rs"]
mod tls;
#[path = "tokens.rs"]
mod tokens;
#[path = "transfers.rs"]
mod transfers;
#[path = "unauthenticated_peers.rs"]
mod unauthenticated_peers;
#[path = "watches.rs"]
mod watches;

/// Cargo does not discover these tests. A file or directory that is not listed would never run.
#[test]
fn every_test_file_is_listed() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
    for entry in std::fs::read_dir(directory).expect("the tests' directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        if path.join("main.rs").exists() {
            let target = format!("path = \"tests/{name}/main.rs\"");
            assert!(include_str!("../Cargo.toml").contains(&target), "{name} has no [[test]] in server/Cargo.toml");
        } else if path.extension().is_some_and(|extension| extension == "rs") && name != "all" {
            let module = format!("\nmod {name};");
            assert!(include_str!("all.rs").contains(&module), "{name} has no `mod` in server/tests/all.rs");
        }
    }
}
