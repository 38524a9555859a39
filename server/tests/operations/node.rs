//! A single node, started through a shell that can set its limits, with a configurable stderr.

use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::ports::reserve_address;

/// Timeout for everything that a test waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Node {
    pub process: Child,
    pub address: String,
    _directory: tempfile::TempDir,
}

impl Node {
    /// Runs the shell command `limits`, starts a node, and waits until it answers.
    pub(super) fn start(limits: &str, environment: &[(&str, &str)], stderr: Stdio) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let address = reserve_address();
        let process = command(limits)
            .envs(environment.iter().copied())
            .args(["start", "--listen", &address, "--data-dir"])
            .arg(directory.path().join("data"))
            .stderr(stderr)
            .spawn()
            .unwrap();
        let node = Node { process, address, _directory: directory };
        node.until("set before all", |output| output.status.success());
        node
    }

    /// Runs a command against the node.
    pub(super) fn drey(&self, line: &str) -> Output {
        let arguments = line.split(' ');
        Command::new(env!("CARGO_BIN_EXE_drey"))
            .args(["--server", &self.address, "--timeout", "5s", "--output", "json"])
            .args(arguments)
            .output()
            .unwrap()
    }

    /// Repeats a command until its output satisfies a condition.
    pub(super) fn until(&self, line: &str, is_good: impl Fn(&Output) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.drey(line);
            if is_good(&output) {
                return;
            }
            assert!(Instant::now() < deadline, "drey {line}: {output:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the usage of a limit, its maximum, and the number of refusals.
    pub(super) fn limit(&self, name: &str) -> (u64, u64, u64) {
        limit(&self.drey("node").stdout, name)
    }

    /// Stops the node with SIGTERM, and returns its exit status.
    pub(super) fn stop(mut self) -> ExitStatus {
        let id = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
        wait(&mut self.process)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Fails if the process has exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns a `drey` command that a shell runs after `limits`.
pub(super) fn command(limits: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{limits}\nexec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_drey")]);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// Waits for a process to exit. Kills it and panics after a timeout.
pub(super) fn wait(process: &mut Child) -> ExitStatus {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(status) = process.try_wait().unwrap() {
            return status;
        }
        if Instant::now() > deadline {
            process.kill().unwrap();
            panic!("the process does not exit");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Parses a limit in the output of `drey node`.
pub(super) fn limit(node: &[u8], name: &str) -> (u64, u64, u64) {
    let node: serde_json::Value = serde_json::from_slice(node).unwrap();
    let limits = node["metadata"]["limits"].as_array().unwrap();
    let limit = limits.iter().find(|limit| limit["name"] == name).unwrap_or_else(|| panic!("no {name} in {node}"));
    let number = |field: &str| limit[field].as_u64().unwrap();
    (number("used"), number("max"), number("refused"))
}
