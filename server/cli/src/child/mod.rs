//! Runs the commands of `drey lock` and `drey watch --exec`, each below a [`supervisor`] process.

mod supervisor;

pub(crate) use supervisor::Order;
pub(crate) use supervisor::RunWithParentArgs;
pub use supervisor::run_with_parent;

use std::ffi::OsString;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::io::{FdFlags, fcntl_setfd};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// The signals that ask a process to end.
const ENDING_SIGNALS: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

/// Converts an exit status like a shell: 128 plus the signal for a killed command.
pub(crate) fn exit_code(status: ExitStatus) -> ExitCode {
    exit_number(status).into()
}

fn exit_number(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    u8::try_from(code).unwrap_or(u8::MAX)
}

/// The signals that ask this process to end, except those that it ignores.
pub(crate) struct Signals {
    received: mpsc::UnboundedReceiver<i32>,
    /// The last one, or 0. The handler itself sets it, so it is there before the news that the same
    /// Ctrl-C has ended the command.
    last: Arc<AtomicUsize>,
}

impl Signals {
    /// Starts a thread that receives the signals. From now on, none of them ends the process.
    pub(crate) fn listen() -> io::Result<Signals> {
        let handled: Vec<i32> = drey_process::unless_ignored(ENDING_SIGNALS).collect();
        let last = Arc::new(AtomicUsize::new(0));
        for &signal in &handled {
            signal_hook::flag::register_usize(signal, Arc::clone(&last), signal as usize)?;
        }
        // A process that ignores SIGCHLD does not get the exit status of its children.
        signal_hook::flag::register(SIGCHLD, Arc::default())?;
        let mut signals = signal_hook::iterator::Signals::new(handled)?;
        let (sender, received) = mpsc::unbounded_channel();
        std::thread::Builder::new().name("drey-signals".into()).spawn(move || {
            // The receiver is gone when the process is about to end.
            for signal in signals.forever() {
                let _ = sender.send(signal);
            }
        })?;
        Ok(Signals { received, last })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> i32 {
        match self.received.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// Returns the last signal, if there was one.
    pub(crate) fn last(&self) -> Option<i32> {
        Some(self.last.load(Ordering::SeqCst) as i32).filter(|signal| *signal != 0)
    }
}

/// A running command with all processes that it has started. Dropping it kills them.
pub(crate) struct Job {
    supervisor: Child,
    socket: UnixStream,
    /// Whether any process of the command may be running.
    is_running: bool,
}

impl Drop for Job {
    fn drop(&mut self) {
        // An idle supervisor ends at once, and must not stay a zombie.
        if !self.is_running {
            drop(self.supervisor.kill());
            drop(self.supervisor.wait());
        }
    }
}

impl Job {
    /// Starts a command. `prepare` sets its variables and its input.
    pub(crate) fn start(words: &[OsString], prepare: impl FnOnce(&mut Command)) -> io::Result<Job> {
        Job::spawn(words, false, prepare)
    }

    /// Starts only the supervisor of a command, so that the command loses no time once its lock is free.
    pub(crate) fn awaiting_lock(words: &[OsString]) -> io::Result<Job> {
        Job::spawn(words, true, |_| {})
    }

    /// Starts the command that has waited for its lock.
    pub(crate) fn start_with_lock(&mut self, version: u64) {
        self.is_running = true;
        self.order(Order::Start(version));
    }

    fn spawn(words: &[OsString], awaits_lock: bool, prepare: impl FnOnce(&mut Command)) -> io::Result<Job> {
        let (socket, inherited) = std::os::unix::net::UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let socket = UnixStream::from_std(socket)?;
        fcntl_setfd(&inherited, FdFlags::empty())?;
        // On Linux, this path works even if the program file was replaced since the start.
        let program = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut command = Command::new(program);
        command.arg0("drey").args(["run-with-parent", &inherited.as_raw_fd().to_string()]);
        command.args(awaits_lock.then_some("--awaits-lock")).arg("--").args(words);
        prepare(&mut command);
        Ok(Job { supervisor: command.spawn()?, socket, is_running: !awaits_lock })
    }

    /// Sends an order to the supervisor.
    pub(crate) fn order(&self, order: Order) {
        // This fails if the supervisor has ended, which `wait` notices.
        let _ = rustix::io::write(&self.socket, &order.encode());
    }

    /// Passes on the signals of this process until the job has ended. Can be cancelled. The status
    /// has a signal only if the supervisor was killed.
    pub(crate) async fn wait(&mut self, signals: &mut Signals) -> io::Result<ExitStatus> {
        let mut answer = [0; 3];
        loop {
            tokio::select! {
                signal = signals.next() => match signal {
                    SIGTERM => self.order(Order::Terminate),
                    SIGHUP => self.order(Order::HangUp),
                    // The terminal sends SIGINT and SIGQUIT to the command, too.
                    _ => {}
                },
                ready = self.socket.readable() => match ready.and_then(|()| self.socket.try_read(&mut answer)) {
                    // The command has ended by itself, and has left processes behind.
                    Ok(1) => self.order(if signals.last().is_some() { Order::Terminate } else { Order::Leave }),
                    // The exit code follows all other answers.
                    Ok(length @ 2..) => {
                        self.is_running = false;
                        return Ok(ExitStatus::from_raw(i32::from(answer[length - 1]) << 8));
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    _ => return self.supervisor.wait(),
                },
            }
        }
    }
}
