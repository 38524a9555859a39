//! Runs the examples, and checks their output. `cargo test --workspace` builds them.

use std::path::Path;
use std::process::Command;

fn run(example: &str, directory: &Path) -> String {
    let tests = std::env::current_exe().unwrap();
    let program = tests.ancestors().nth(2).unwrap().join("examples").join(example);
    assert!(program.exists(), "{example} is not built: run cargo build --workspace --examples");
    let output = Command::new(program).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{example}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn one_node_has_what_it_wrote_when_it_is_started_again() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(run("one_node", directory.path()), "start-001 = hello\n");
    assert_eq!(run("one_node", directory.path()), "start-001 = hello\nstart-002 = hello\n");
}

#[test]
fn three_nodes_go_on_without_one_and_write_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let printed = run("three_nodes", directory.path());
    assert_eq!(printed, "n3 reads b\"n1\"\nn2 and n3 go on without n1\n");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[test]
fn no_coin_is_lost_between_transactions() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(run("counter", directory.path()), "alice has b\"0\", bob has b\"100\"\n");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}
