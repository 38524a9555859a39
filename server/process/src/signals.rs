//! What a process does with signals.
#![allow(unsafe_code)]

use std::process::Command;

/// Returns whether this process ignores a signal.
pub fn is_ignored(signal: i32) -> bool {
    // SAFETY: all fields are numbers or pointers, for which zero is valid.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: without a new action, the call only writes the present one to `action`.
    let result = unsafe { libc::sigaction(signal, std::ptr::null(), &mut action) };
    result == 0 && action.sa_sigaction == libc::SIG_IGN
}

/// Returns the signals that may get a handler. A signal that was ignored at the start of the
/// process, as SIGHUP is under `nohup`, must stay so, also for the commands that it starts.
pub fn unless_ignored(signals: impl IntoIterator<Item = i32>) -> impl Iterator<Item = i32> {
    signals.into_iter().filter(|signal| !is_ignored(*signal))
}

/// Makes the kernel kill the command when the thread that starts it ends.
#[cfg(target_os = "linux")]
pub fn kill_with_parent(command: &mut Command) {
    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
    use std::os::unix::process::CommandExt;

    let parent = getpid();
    let request = move || {
        // A sandbox may refuse this, and the command must still run.
        let _ = set_parent_process_death_signal(Some(Signal::KILL));
        // The parent may have ended before the request.
        if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(request) };
}

/// Does nothing: only Linux can kill a command when its parent ends.
#[cfg(not(target_os = "linux"))]
pub fn kill_with_parent(_: &mut Command) {}
