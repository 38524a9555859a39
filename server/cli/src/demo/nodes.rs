//! The three nodes of the demo. Each is a process of its own, so that it can be killed or frozen
//! alone.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use drey_node::private_files;
use rustix::process::{Pid, Signal, kill_process};

/// The number of nodes.
const NODES: u16 = 3;

/// The port of the first node; the others follow. It is the default port of `drey`, so commands
/// need no `--server`.
const FIRST_PORT: u16 = 9000;

/// How long a node may take to stop before it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It runs.
    Up,
    /// It was killed with SIGKILL, or ended by itself.
    Dead,
    /// It was stopped with SIGSTOP: its sockets are open, but it does not answer.
    Frozen,
}

/// One node.
#[derive(Debug)]
pub(super) struct Node {
    /// `n1` and so on.
    pub name: String,
    /// The address that it listens on.
    pub address: String,
    /// The state of its process.
    pub state: State,
    arguments: Vec<String>,
    log: PathBuf,
    process: Child,
}

impl Node {
    /// Returns the id of its process.
    pub(super) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Kills the process at once, like a power cut.
    pub(super) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        self.state = State::Dead;
    }

    /// Freezes the process, like a machine that hangs.
    pub(super) fn freeze(&mut self) {
        self.signal(Signal::STOP);
        self.state = State::Frozen;
    }

    /// Continues a frozen process, or starts a dead node again with its files.
    pub(super) fn bring_back(&mut self) -> io::Result<()> {
        match self.state {
            State::Up => return Ok(()),
            State::Frozen => self.signal(Signal::CONT),
            State::Dead => self.process = start(&self.arguments, &self.log)?,
        }
        self.state = State::Up;
        Ok(())
    }

    /// Checks whether the process has ended by itself. The error has its last log lines.
    pub(super) fn check(&mut self) -> Result<(), String> {
        if self.state != State::Up {
            return Ok(());
        }
        let Ok(Some(status)) = self.process.try_wait() else { return Ok(()) };
        self.state = State::Dead;
        let mut log = String::new();
        // If the log cannot be read, the exit status is all there is to report.
        let _ = File::open(&self.log).and_then(|mut file| file.read_to_string(&mut log));
        let last: Vec<&str> = log.lines().rev().take(5).collect();
        Err(format!("{} ended with {status}\n{}", self.name, last.into_iter().rev().collect::<Vec<_>>().join("\n")))
    }

    fn signal(&self, signal: Signal) {
        // This fails only if the process has ended, which `check` notices.
        let _ = kill_process(Pid::from_child(&self.process), signal);
    }
}

/// Stops the node, so that no node outlives the demo.
impl Drop for Node {
    fn drop(&mut self) {
        if self.state == State::Dead {
            return;
        }
        // The node has inherited the signals that the demo ignores.
        self.signal(if drey_process::is_ignored(Signal::TERM.as_raw()) { Signal::KILL } else { Signal::TERM });
        self.signal(Signal::CONT);
        let deadline = Instant::now() + STOP_WITHIN;
        while matches!(self.process.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                return self.kill();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Starts all nodes, with their data below `directory`.
pub(super) fn start_all(directory: &Path) -> io::Result<Vec<Node>> {
    let members: Vec<(String, String)> = choose_ports(directory)?
        .iter()
        .enumerate()
        .map(|(number, port)| (format!("n{}", number + 1), format!("127.0.0.1:{port}")))
        .collect();
    let list: Vec<String> = members.iter().map(|(name, address)| format!("{name}={address}")).collect();
    let start_one = |(name, address): (String, String)| {
        let log = directory.join(format!("{name}.log"));
        let data = directory.join(&name).display().to_string();
        let parent = std::process::id().to_string();
        let options = [
            ("--name", &name),
            ("--listen", &address),
            ("--initial-members", &list.join(",")),
            ("--data-dir", &data),
            ("--parent", &parent),
        ];
        let arguments: Vec<String> =
            options.into_iter().flat_map(|(option, value)| [option.to_owned(), value.clone()]).collect();
        let process = start(&arguments, &log)?;
        Ok(Node { name, address, state: State::Up, arguments, log, process })
    };
    members.into_iter().map(start_one).collect()
}

fn start(arguments: &[String], log: &Path) -> io::Result<Child> {
    // On Linux, this path works even if the program file was replaced since the demo started.
    let program = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut command = Command::new(program);
    // Settings in the environment are meant for other nodes. Only the choice of the runtime
    // applies.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"DREY_")) {
        if name != "DREY_RUNTIME" {
            command.env_remove(name);
        }
    }
    command
        .arg0("drey")
        .arg("start")
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(private_files::options().create(true).append(true).open(log)?)
        // A process group of its own, so that Ctrl-C reaches only the demo, which then stops the
        // nodes.
        .process_group(0)
        .spawn()
}

/// Chooses the ports of the nodes: the default ones if they are free, otherwise any free ones. If
/// `directory` has nodes of an earlier demo, they keep their ports.
fn choose_ports(directory: &Path) -> io::Result<Vec<u16>> {
    let ports_file = directory.join("ports");
    if let Ok(ports) = std::fs::read_to_string(&ports_file) {
        return Ok(ports.split_whitespace().filter_map(|port| port.parse().ok()).collect());
    }
    // Keep all sockets open until the last port is chosen, so that no port is chosen twice.
    let bind = |ports: [u16; NODES as usize]| -> io::Result<Vec<TcpListener>> {
        ports.into_iter().map(|port| TcpListener::bind(("127.0.0.1", port))).collect()
    };
    let defaults = std::array::from_fn(|number| FIRST_PORT + number as u16);
    let listeners = bind(defaults).or_else(|_| bind([0; NODES as usize]))?;
    let ports: io::Result<Vec<u16>> =
        listeners.iter().map(|listener| listener.local_addr().map(|address| address.port())).collect();
    let ports = ports?;
    let text: Vec<String> = ports.iter().map(u16::to_string).collect();
    private_files::create_anew(&ports_file)?.write_all(text.join(" ").as_bytes())?;
    Ok(ports)
}
