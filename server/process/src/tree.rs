//! Finds all processes that a command has started, whatever their process group or session.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};

/// How often to check whether killed processes have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Makes this process the parent of its descendants that lose theirs, so that they stay in its
/// tree. Only Linux can do that.
pub fn adopt_orphans() {
    // Without it, a tree still has the orphans that it has seen before.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// The descendants of a process.
#[derive(Debug)]
pub struct Tree {
    /// The ids of the root and of its descendants at the last look. They remain members if they
    /// lose their parent.
    members: BTreeSet<i32>,
    /// Processes that are no members, and neither are their descendants.
    spared: BTreeSet<i32>,
}

/// A line of the system's table of processes.
struct Process {
    id: i32,
    parent: i32,
    has_ended: bool,
}

impl Tree {
    /// Returns the tree of a child that has not been waited for. It includes the child.
    pub fn of(root: Pid) -> Tree {
        Tree { members: BTreeSet::from([root.as_raw_pid()]), spared: BTreeSet::new() }
    }

    /// Returns the tree of the children that this process starts from now on. It may have others,
    /// from a shell that it has replaced.
    pub fn of_later_children() -> Tree {
        let mut tree = Tree::of(getpid());
        tree.spared = tree.running().into_iter().map(Pid::as_raw_pid).collect();
        Tree { members: BTreeSet::from([getpid().as_raw_pid()]), ..tree }
    }

    /// Returns the members that still run.
    pub fn running(&mut self) -> Vec<Pid> {
        let mut all = processes();
        all.retain(|process| !self.spared.contains(&process.id));
        // The id of a process that is gone may be used again.
        let own = getpid().as_raw_pid();
        self.members.retain(|id| *id == own || all.iter().any(|process| process.id == *id));
        loop {
            let known = self.members.len();
            for process in &all {
                if self.members.contains(&process.parent) {
                    self.members.insert(process.id);
                }
            }
            if self.members.len() == known {
                break;
            }
        }
        let runs = |process: &&Process| !process.has_ended && process.id != own && self.members.contains(&process.id);
        all.iter().filter(runs).filter_map(|process| Pid::from_raw(process.id)).collect()
    }

    /// Sends a signal to all members. Returns whether there are any.
    pub fn signal(&mut self, signal: Signal) -> bool {
        let running = self.running();
        for process in &running {
            // It may have ended, or belong to another user.
            let _ = kill_process(*process, signal);
        }
        !running.is_empty()
    }

    /// Kills all members, also those that start meanwhile, and blocks until they have ended.
    pub fn kill_and_wait(&mut self) {
        while self.signal(Signal::KILL) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns all processes, or none if the system does not tell.
#[cfg(target_os = "linux")]
fn processes() -> Vec<Process> {
    use std::fs;

    // The /proc of another PID namespace has other ids, which would hit the wrong processes.
    if !fs::read_link("/proc/self").is_ok_and(|own| own.to_str() == Some(&getpid().as_raw_pid().to_string())) {
        return Vec::new();
    }
    let process = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        // `id (name) state parent …`, where the name can have any bytes.
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let after_name = std::str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
        let mut fields = after_name.split_ascii_whitespace();
        let (state, parent, threads) = (fields.next()?, fields.next()?.parse().ok()?, fields.nth(15)?);
        // The state is that of the first thread, and others may still run.
        Some(Process { id, parent, has_ended: matches!(state, "Z" | "X") && matches!(threads, "0" | "1") })
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(process).collect()
}

/// Returns all processes, or none if the system does not tell.
#[cfg(not(target_os = "linux"))]
fn processes() -> Vec<Process> {
    use std::process::{Command, Stdio};

    let mut ps = Command::new("ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "stat="]).stdin(Stdio::null()).stdout(Stdio::piped());
    let Ok(ps) = ps.spawn() else { return Vec::new() };
    let ps_id = Pid::from_child(&ps).as_raw_pid();
    let table = ps.wait_with_output().map(|output| output.stdout).unwrap_or_default();
    let process = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (id, parent) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Process { id, parent, has_ended: fields.next()?.starts_with('Z') })
    };
    String::from_utf8_lossy(&table).lines().filter_map(process).filter(|process| process.id != ps_id).collect()
}
