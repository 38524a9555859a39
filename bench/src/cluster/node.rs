//! One process of a cluster. Dropping it kills the process, and all that it has started: the
//! program may be a script around the node.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use drey_load::Error;
use drey_process::Tree;
use rustix::process::{Pid, Signal};

/// How long a node may take to exit after SIGTERM before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often an exiting node is polled.
const STOP_POLL: Duration = Duration::from_millis(20);

/// How much of a node's log an error shows.
const LOG_TAIL_BYTES: u64 = 2_000;

/// One running process.
pub(super) struct Node {
    command: Command,
    child: Child,
    tree: Tree,
    log: PathBuf,
}

impl Node {
    /// Starts a process that appends its output to `log`.
    pub(super) fn start(mut command: Command, log: PathBuf) -> Result<Self, Error> {
        let failed = |what: String| move |source| Error::io(what, source);
        let output = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&log)
            .map_err(failed(format!("creating {log:?}")))?;
        let errors = output.try_clone().map_err(failed(format!("opening {log:?} again")))?;
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        drey_process::kill_with_parent(&mut command);
        let child = spawn(&mut command)?;
        Ok(Self { command, tree: Tree::of(Pid::from_child(&child)), child, log })
    }

    /// Waits for the killed process to exit, and starts it again with the same arguments.
    pub(super) fn restart(&mut self) -> Result<(), Error> {
        self.kill_and_wait().map_err(|source| Error::io("waiting for a killed node to end", source))?;
        self.child = spawn(&mut self.command)?;
        self.tree = Tree::of(Pid::from_child(&self.child));
        Ok(())
    }

    /// The process id.
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status, if the process has exited.
    pub(super) fn ended(&mut self) -> Option<String> {
        self.child.try_wait().ok().flatten().map(|status| status.to_string())
    }

    /// Returns the end of the log.
    pub(super) fn log_tail(&self) -> String {
        read_tail(&self.log).unwrap_or_else(|error| format!("{:?}: {error}", self.log))
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&mut self) {
        self.tree.signal(Signal::TERM);
    }

    /// Waits for the process to exit, and kills it after [`STOP_TIMEOUT`].
    pub(super) fn wait_for_end(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            match self.child.try_wait() {
                Ok(Some(_)) if self.tree.running().is_empty() => return Ok(()),
                Ok(_) => std::thread::sleep(STOP_POLL),
                Err(source) => return Err(Error::io("waiting for a node to end", source)),
            }
        }
        self.kill_and_wait().map_err(|source| Error::io("killing a node that does not end", source))
    }

    /// Sends SIGKILL without waiting for the process to exit.
    pub(super) fn kill(&mut self) -> std::io::Result<()> {
        self.tree.signal(Signal::KILL);
        self.child.kill()
    }

    fn kill_and_wait(&mut self) -> std::io::Result<()> {
        self.kill()?;
        self.tree.kill_and_wait();
        self.child.wait().map(drop)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Does nothing if the process has been waited for.
        let _ = self.kill_and_wait();
    }
}

fn spawn(command: &mut Command) -> Result<Child, Error> {
    command.spawn().map_err(|source| Error::io(format!("starting {:?}", command.get_program()), source))
}

fn read_tail(path: &Path) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, directory: &Path) -> Node {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Node::start(command, directory.join("log")).unwrap()
    }

    #[test]
    fn a_node_exits_on_sigterm_and_keeps_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut node =
            shell("trap 'echo bye; exit 0' TERM; echo ready; while :; do sleep 0.01; done", directory.path());
        let deadline = Instant::now() + Duration::from_secs(10);
        while !node.log_tail().contains("ready") {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
        assert_eq!(node.ended(), None);
        node.terminate();
        node.wait_for_end().unwrap();
        assert!(node.ended().is_some());
        assert!(node.log_tail().ends_with("bye\n"));
    }

    #[test]
    fn a_killed_node_restarts_and_appends_to_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut node = shell("echo ready; exec sleep 600", directory.path());
        let wait_for = |node: &Node, log: &str| {
            let deadline = Instant::now() + Duration::from_secs(10);
            while node.log_tail() != log {
                assert!(Instant::now() < deadline);
                std::thread::yield_now();
            }
        };
        wait_for(&node, "ready\n");
        let first = node.pid();
        node.kill().unwrap();
        node.restart().unwrap();
        wait_for(&node, "ready\nready\n");
        assert_ne!(node.pid(), first);
        assert_eq!(node.ended(), None);
    }

    #[test]
    fn dropping_a_node_kills_its_process() {
        let directory = tempfile::tempdir().unwrap();
        let node = shell("trap '' TERM; exec sleep 600", directory.path());
        let process = PathBuf::from(format!("/proc/{}", node.pid()));
        assert!(process.exists());
        drop(node);
        assert!(!process.exists());
    }

    #[test]
    fn a_missing_binary_is_named_in_the_error() {
        let directory = tempfile::tempdir().unwrap();
        let error = Node::start(Command::new("/nonexistent/etcd"), directory.path().join("log")).err().unwrap();
        assert!(error.to_string().contains("/nonexistent/etcd"));
    }
}
