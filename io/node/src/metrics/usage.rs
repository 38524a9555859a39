//! The resource usage of a node. It is measured periodically, because that takes too long to do for
//! each request.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use crate::net::open_files;
use crate::settings::Directories;

/// The resource usage of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of files that the process has open.
    pub open_files: u64,
    /// The disk space that all files of the node take.
    pub disk_bytes: u64,
    /// The part of the store.
    pub store_bytes: u64,
    /// The part of the log.
    pub log_bytes: u64,
    /// The usage of the process.
    pub process: Process,
}

/// The resource usage of this process, as the system reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Resident memory.
    pub memory_bytes: u64,
    /// Virtual memory; 0 if it is not known.
    pub virtual_memory_bytes: u64,
    /// The CPU time on all cores.
    pub cpu_time: Duration,
}

impl Usage {
    pub(crate) fn with_present_process(self) -> Usage {
        Usage { process: process(), ..self }
    }

    /// Measures the usage. Must not run on an executor: it walks directories, and a disk may not
    /// respond.
    pub(crate) fn measure(directories: Option<&Directories>) -> Usage {
        let usage = Usage { open_files: open_files::open_now() as u64, ..Usage::default() }.with_present_process();
        let Some(directories) = directories else { return usage };
        let Directories { data, log } = directories;
        let log_bytes = disk_bytes(log);
        let beside_data = if log.starts_with(data) { 0 } else { log_bytes };
        let store_bytes = disk_bytes(&directories.store());
        Usage { disk_bytes: disk_bytes(data) + beside_data, store_bytes, log_bytes, ..usage }
    }
}

/// Returns the disk space that a directory's files take.
pub(crate) fn disk_bytes(directory: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(directory) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => disk_bytes(&entry.path()),
        Ok(data) => data.blocks() * 512,
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

#[cfg(target_os = "linux")]
fn process() -> Process {
    let field = stat_fields();
    Process {
        memory_bytes: field(RSS) * rustix::param::page_size() as u64,
        virtual_memory_bytes: field(VSIZE),
        cpu_time: cpu_times().into_iter().sum(),
    }
}

/// Returns the resident memory that holds files, which is mostly the program's code. Only Linux tells it.
pub(crate) fn mapped_file_bytes() -> usize {
    memory_size(2)
}

/// Returns the resident memory of the process. Only Linux tells it.
pub(crate) fn resident_bytes() -> u64 {
    memory_size(1) as u64
}

/// Returns a field of `/proc/self/statm` in bytes, or 0.
fn memory_size(field: usize) -> usize {
    let sizes = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = sizes.split_whitespace().nth(field).and_then(|pages| pages.parse::<usize>().ok());
    pages.unwrap_or(0) * rustix::param::page_size()
}

/// Returns when the process started, as time since 1970.
#[cfg(target_os = "linux")]
pub(crate) fn process_started() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    let now = clock_gettime(ClockId::Boottime);
    let since_boot = Duration::new(now.tv_sec as u64, now.tv_nsec as u32);
    let ticks = stat_fields()(STARTTIME) as f64;
    let started = Duration::from_secs_f64(ticks / rustix::param::clock_ticks_per_second() as f64);
    since_1970().saturating_sub(since_boot.saturating_sub(started))
}

/// Numbers of fields in `/proc/self/stat`, as proc_pid_stat(5) counts them.
#[cfg(target_os = "linux")]
const STARTTIME: usize = 22;
#[cfg(target_os = "linux")]
const VSIZE: usize = 23;
#[cfg(target_os = "linux")]
const RSS: usize = 24;

/// Returns the fields of `/proc/self/stat` by their numbers. A missing field is 0.
#[cfg(target_os = "linux")]
fn stat_fields() -> impl Fn(usize) -> u64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The second field is the program's name in parentheses, which may have any characters.
    let behind_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields: Vec<u64> = behind_name.split_whitespace().map(|field| field.parse().unwrap_or_default()).collect();
    move |number| fields.get(number - 3).copied().unwrap_or_default()
}

/// POSIX only reports the largest resident memory that the process ever had.
#[cfg(not(target_os = "linux"))]
fn process() -> Process {
    // Apple counts bytes, all others KiB.
    let unit = if cfg!(target_vendor = "apple") { 1 } else { 1_024 };
    Process {
        memory_bytes: resource_usage().ru_maxrss as u64 * unit,
        virtual_memory_bytes: 0,
        cpu_time: cpu_times().into_iter().sum(),
    }
}

/// Returns the CPU time of this process in its own code, and in the kernel.
pub fn cpu_times() -> [Duration; 2] {
    let usage = resource_usage();
    [usage.ru_utime, usage.ru_stime].map(|time| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1_000))
}

/// All is zero if the call fails.
#[allow(unsafe_code)]
fn resource_usage() -> libc::rusage {
    // SAFETY: `rusage` is plain numbers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a structure of the type that the call writes.
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &mut usage) };
    usage
}

/// Returns when the first node of this process started, as time since 1970.
#[cfg(not(target_os = "linux"))]
pub(crate) fn process_started() -> Duration {
    since_1970()
}

fn since_1970() -> Duration {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_process_knows_what_it_uses() {
        let before = process();
        let mut sum = 0_u64;
        while process().cpu_time <= before.cpu_time {
            sum = std::hint::black_box(sum + 1);
        }
        assert!(before.memory_bytes > 1 << 20 && before.memory_bytes < before.virtual_memory_bytes, "{before:?}");
        let since = since_1970().checked_sub(process_started()).expect("it started in the past");
        assert!(since < Duration::from_secs(24 * 3600), "{since:?}");
    }
}
