//! Stops a node when the process that started it ends.

use rustix::process::{Signal, getppid};

/// Stops this process when its parent ends, even if the parent is killed.
pub(super) fn stop_with_parent(parent: u32) -> Result<(), String> {
    watch(parent)?;
    // The parent may have ended before `watch` took effect.
    match is_parent(parent) {
        true => Ok(()),
        false => Err(format!("process {parent}, which started this node, has ended")),
    }
}

/// Returns SIGTERM, unless this process ignores it.
fn stop_signal() -> Signal {
    if drey_process::is_ignored(Signal::TERM.as_raw()) { Signal::KILL } else { Signal::TERM }
}

fn is_parent(parent: u32) -> bool {
    getppid().is_some_and(|present| present.as_raw_nonzero().get() as u32 == parent)
}

/// Asks the kernel to send SIGTERM when the parent ends.
#[cfg(target_os = "linux")]
fn watch(parent: u32) -> Result<(), String> {
    rustix::process::set_parent_process_death_signal(Some(stop_signal()))
        .map_err(|error| format!("--parent {parent}: {error}"))
}

/// Starts a thread that polls for the parent, and sends SIGTERM when it has ended.
#[cfg(not(target_os = "linux"))]
fn watch(parent: u32) -> Result<(), String> {
    std::thread::spawn(move || {
        while is_parent(parent) {
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        let _ = rustix::process::kill_process(rustix::process::getpid(), stop_signal());
    });
    Ok(())
}
