//! Measurements of the operating system: CPU time of this thread and of the servers, their memory,
//! and the file system of a path.

#[cfg_attr(not(target_os = "linux"), path = "ps.rs")]
#[cfg_attr(target_os = "linux", path = "linux.rs")]
mod processes;

use std::time::Duration;

pub use processes::{file_system, processes_rss_bytes};
pub(crate) use processes::{machine_cpu, processes_cpu};
use rustix::time::{ClockId, clock_gettime};

/// Returns the CPU time of the calling thread in user and kernel mode, in nanoseconds.
///
/// `getrusage` would show a rounded value. The load generator runs on one thread, so this is its
/// total cost, whatever else the process does.
pub(crate) fn thread_cpu() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32)
}

/// Describes the number of cores and the kernel in words.
pub fn described() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let system = rustix::system::uname();
    format!("{cores} cores, {} {}", system.sysname().to_string_lossy(), system.release().to_string_lossy())
}
