//! The hidden command `drey run-with-parent`: the process between `drey` and a command that it
//! runs.
//!
//! It adopts the orphans of the command, so all processes of the command stay its descendants. If
//! the command is stopped, it ends them all, and exits after the last one. It also does so if
//! `drey` is killed or frozen. A process group could not do that: processes can leave it, and a
//! command in a group of its own cannot read from the terminal.
//!
//! It gets [`Order`]s through a socket, whose end means that `drey` has ended. It answers with a question mark if
//! the command has left processes behind, and at last with an exclamation mark and the exit code.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use drey_process::Tree;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, setpgid, wait};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGTERM};
use signal_hook::iterator::Signals;

use super::{ENDING_SIGNALS, exit_code, exit_number};
use crate::output::printable;
use crate::{Exit, Failure};

/// The exit code that shells use for a command that cannot run.
const EXIT_CANNOT_RUN: u8 = 127;

/// The time that the remaining processes of a stopped command have, before they are killed.
const GRACE: Duration = Duration::from_secs(5);

/// How often to check whether processes have ended. Only children cause a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const ORDER_BYTES: usize = 1 + 8;

/// Arguments of the hidden command `drey run-with-parent`.
#[derive(Debug, Args)]
pub struct RunWithParentArgs {
    /// The descriptor of the socket to the parent.
    #[arg(value_parser = clap::value_parser!(RawFd).range(3..))]
    parent: RawFd,
    /// Whether the command starts only when the parent has its lock.
    #[arg(long)]
    awaits_lock: bool,
    #[arg(required = true, last = true)]
    command: Vec<OsString>,
}

/// What `drey` tells the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Start the command, with this version of its lock.
    Start(u64),
    /// Send SIGTERM to all processes.
    Terminate,
    /// Send SIGHUP to the command, which may only reload its settings.
    HangUp,
    /// Let the processes run that the command has left behind.
    Leave,
    /// Kill all processes after this time, unless another such order comes first.
    KillIn(Duration),
}

impl Order {
    /// Returns `kind u8 | milliseconds or version u64`.
    pub(super) fn encode(self) -> [u8; ORDER_BYTES] {
        let (kind, number) = match self {
            Order::Terminate => (0, 0),
            Order::HangUp => (1, 0),
            Order::Leave => (2, 0),
            Order::Start(version) => (3, version),
            Order::KillIn(time) => (4, u32::try_from(time.as_millis()).unwrap_or(u32::MAX).into()),
        };
        let mut encoded = [kind; ORDER_BYTES];
        encoded[1..].copy_from_slice(&number.to_le_bytes());
        encoded
    }

    fn decode([kind, number @ ..]: [u8; ORDER_BYTES]) -> Order {
        let number = u64::from_le_bytes(number);
        match kind {
            0 => Order::Terminate,
            1 => Order::HangUp,
            2 => Order::Leave,
            3 => Order::Start(number),
            _ => Order::KillIn(Duration::from_millis(number)),
        }
    }
}

enum Event {
    Order(Order),
    Signal(i32),
}

/// Runs the command, and returns its exit code.
pub fn run_with_parent(args: &RunWithParentArgs) -> ExitCode {
    match Supervisor::start(args) {
        Ok(Some(supervisor)) => supervisor.run(),
        Ok(None) => ExitCode::SUCCESS,
        Err(error) => {
            let program = printable(args.command[0].as_encoded_bytes());
            Failure::new(
                Exit::Usage,
                format!("cannot run `{program}`"),
                error.to_string(),
                "the path of an executable file, or sh -c 'COMMAND'",
            )
            .report();
            EXIT_CANNOT_RUN.into()
        }
    }
}

struct Supervisor {
    parent: UnixStream,
    events: Receiver<Event>,
    tree: Tree,
    command: Pid,
    /// Set when the command itself has ended.
    status: Option<ExitStatus>,
    /// Whether the command was asked to end, or was ended by a signal.
    is_stopped: bool,
    /// Whether all processes have got SIGTERM.
    is_terminated: bool,
    /// When all processes are killed, according to the parent.
    deadline: Option<Instant>,
}

impl Supervisor {
    /// Returns `None` if the parent has ended without its lock.
    fn start(args: &RunWithParentArgs) -> io::Result<Option<Supervisor>> {
        #[allow(unsafe_code)]
        // SAFETY: the parent has opened the descriptor for this process, where nothing else uses
        // it.
        let parent = unsafe { UnixStream::from_raw_fd(args.parent) };
        fcntl_setfd(&parent, FdFlags::CLOEXEC)?;
        let events = listen(parent.try_clone()?)?;
        drey_process::adopt_orphans();
        let mut command = Command::new(&args.command[0]);
        drey_process::kill_with_parent(command.args(&args.command[1..]));
        if args.awaits_lock {
            let order =
                events.iter().find_map(|event| if let Event::Order(order) = event { Some(order) } else { None });
            let Some(Order::Start(version)) = order else { return Ok(None) };
            command.env("DREY_LOCK_VERSION", version.to_string());
        }
        let command = Pid::from_child(&command.spawn()?);
        // The command stays in the process group of `drey`, which may have the terminal. This
        // process leaves it, to survive if the whole group is killed or stopped.
        let _ = setpgid(None, None);
        let tree = Tree::of(rustix::process::getpid());
        Ok(Some(Supervisor {
            parent,
            events,
            tree,
            command,
            status: None,
            is_stopped: false,
            is_terminated: false,
            deadline: None,
        }))
    }

    fn run(mut self) -> ExitCode {
        let status = loop {
            self.reap();
            if let Some(status) = self.status {
                break status;
            }
            self.handle_event(self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())));
        };
        // A shell reports the signal that has ended its last command as 128 plus its number.
        self.is_stopped |= status.code().is_none_or(|code| (129..160).contains(&code));
        if self.has_processes() && (self.is_stopped || !self.may_leave()) {
            self.end_the_rest();
        }
        // The parent can release its lock while this process is still exiting.
        let _ = self.parent.write_all(&[b'!', exit_number(status)]);
        exit_code(status)
    }

    /// Asks the parent whether the command has ended by itself, and may have started a daemon. Only
    /// the parent knows of a Ctrl-C.
    fn may_leave(&mut self) -> bool {
        let _ = self.parent.write_all(b"?");
        while !self.is_stopped {
            if self.handle_event(Some(POLL_INTERVAL)) == Some(Order::Leave) {
                return true;
            }
        }
        false
    }

    fn end_the_rest(&mut self) {
        if !self.is_terminated {
            self.terminate();
        }
        let until = Instant::now() + GRACE;
        while self.has_processes() {
            if Instant::now() >= until {
                self.kill();
            }
            self.handle_event(Some(POLL_INTERVAL));
        }
    }

    /// Waits for an event and acts on it. Returns it if it is an order.
    fn handle_event(&mut self, within: Option<Duration>) -> Option<Order> {
        let order = match self.events.recv_timeout(within.unwrap_or(Duration::MAX)) {
            Ok(Event::Order(order)) => Some(order),
            Ok(Event::Signal(SIGTERM)) => Some(Order::Terminate),
            Ok(Event::Signal(SIGHUP)) => Some(Order::HangUp),
            Ok(Event::Signal(_)) | Err(_) => None,
        };
        match order {
            Some(Order::Terminate) => self.terminate(),
            Some(Order::HangUp) => self.signal_command(Signal::HUP),
            Some(Order::KillIn(time)) => self.deadline = Some(Instant::now() + time),
            Some(Order::Leave | Order::Start(_)) | None => {}
        }
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.deadline = None;
            self.kill();
        }
        order
    }

    fn terminate(&mut self) {
        (self.is_stopped, self.is_terminated) = (true, true);
        if !self.tree.signal(Signal::TERM) {
            self.signal_command(Signal::TERM);
        }
        // A suspended process handles the signal only when it continues.
        self.tree.signal(Signal::CONT);
    }

    fn kill(&mut self) {
        self.tree.kill_and_wait();
        self.signal_command(Signal::KILL);
    }

    /// Sends a signal to the command itself. This also works if the system lists no processes.
    fn signal_command(&mut self, signal: Signal) {
        self.is_stopped = true;
        if self.status.is_none() {
            // The command has not been waited for, so no other process can have its id.
            let _ = kill_process(self.command, signal);
        }
    }

    /// Collects the children that have ended. Returns whether others remain.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((child, status))) if child == self.command => {
                    self.status = Some(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    fn has_processes(&mut self) -> bool {
        // On Linux, every descendant has an ancestor that is a child of this process.
        self.reap() || (!cfg!(target_os = "linux") && !self.tree.running().is_empty())
    }
}

/// Starts the threads that receive signals and orders.
fn listen(mut parent: UnixStream) -> io::Result<Receiver<Event>> {
    let (orders, events) = mpsc::channel();
    let (mut signals, sender) =
        (Signals::new(drey_process::unless_ignored(ENDING_SIGNALS).chain([SIGCHLD]))?, orders.clone());
    // The receiver is gone when the process is about to end.
    thread::Builder::new()
        .spawn(move || signals.forever().try_for_each(|signal| sender.send(Event::Signal(signal))))?;
    thread::Builder::new().spawn(move || {
        let mut order = [0; ORDER_BYTES];
        while parent.read_exact(&mut order).is_ok() {
            orders.send(Event::Order(Order::decode(order)))?;
        }
        orders.send(Event::Order(Order::KillIn(Duration::ZERO)))
    })?;
    Ok(events)
}
