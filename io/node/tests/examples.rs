//! Runs the examples, and checks their output. `cargo test --workspace` builds them.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::ports::reserve_address;

fn command(example: &str) -> Command {
    let tests = std::env::current_exe().unwrap();
    // Cargo does not promise how far below the profile's directory a test is.
    let program = tests.ancestors().map(|above| above.join("examples").join(example)).find(|path| path.is_file());
    Command::new(program.unwrap_or_else(|| panic!("{example} is not built: run cargo build --workspace --examples")))
}

fn run(example: &str, directory: &Path) -> String {
    let output = command(example).current_dir(directory).output().unwrap();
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

/// A process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn one_worker_is_elected_after_each_kill() {
    const KILLS: usize = 3;
    const STEPS_BEFORE_KILL: usize = 3;
    let directory = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| reserve_address()).join(",");
    // One pipe for all processes keeps the order of their lines.
    let (reader, writer) = std::io::pipe().unwrap();
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || BufReader::new(reader).lines().try_for_each(|line| sender.send(line.unwrap())));
    let start = |name: &str| {
        let mut command = command("elected_worker");
        command.arg(name).arg(directory.path()).arg(&addresses);
        (name.to_owned(), Running(command.stdout(writer.try_clone().unwrap()).stderr(Stdio::null()).spawn().unwrap()))
    };
    let mut members = Vec::from(["n1", "n2", "n3"].map(start));

    let mut steps: Vec<(u64, String)> = Vec::new();
    let mut kills = 0;
    while kills <= KILLS {
        let line = lines.recv_timeout(Duration::from_secs(120)).unwrap();
        let (name, token) = line.split_once(" works with token ").unwrap();
        let step = (token.parse().unwrap(), name.to_owned());
        assert!(steps.last().is_none_or(|last| *last == step || last.0 < step.0), "{step:?} after {steps:?}");
        steps.push(step.clone());
        if steps.iter().filter(|earlier| **earlier == step).count() == STEPS_BEFORE_KILL {
            members.retain(|(member, _)| member != name);
            members.push(start(name));
            kills += 1;
        }
    }
}
