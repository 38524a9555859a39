//! The process's memory allocator, and a thread that returns freed memory to the operating system.

#![allow(unsafe_code)]

#[cfg(target_os = "linux")]
mod data_limit;
mod large_blocks;

use std::ffi::{c_int, c_long};
use std::thread;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Values move through the store: one thread allocates them, another frees them. The system's
/// allocator does not return such memory to the operating system, mimalloc does.
#[global_allocator]
static ALLOCATOR: large_blocks::BySize = large_blocks::BySize;

/// How often an idle node returns freed memory.
const INTERVAL: Duration = Duration::from_secs(1);
/// A busy node would need the memory again, and pay a page fault for each page. So it waits one interval for each
/// part of its budget of this size, within these limits.
const BUDGET_BYTES_PER_INTERVAL: u64 = 512 << 20;
const BUSY_INTERVALS_MIN: u64 = 2;
const BUSY_INTERVALS_MAX: u64 = 30;
/// How often a node checks that in an interval, if it has been busy.
const BUSY_CHECKS_PER_INTERVAL: u32 = 20;
/// A node is idle if it uses less CPU time than this in an interval.
const IDLE_CPU_TIME: Duration = Duration::from_millis(100);

/// mimalloc's option `purge_delay`: after this many milliseconds, any thread returns freed memory.
const PURGE_DELAY: c_int = 15;
/// A delay so long that the thread of this module always comes first.
const PURGE_DELAY_MS: c_long = 600_000;

unsafe extern "C" {
    fn mi_thread_init();
    fn mi_collect(force: bool);
    fn mi_option_set(option: c_int, value: c_long);
}

/// Disables transparent huge pages for this process and its children. With pages of 2 MiB, the
/// kernel spent a third of all CPU time on zeroing memory that was never used.
///
/// mimalloc spreads its blocks over wide areas, so the kernel zeroes a huge page for each small one
/// that is needed.
pub(crate) fn use_small_pages() {
    // This fails only on a kernel without huge pages, which needs no change.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Starts a thread that returns freed memory regularly. mimalloc itself does so in a thread that
/// allocates. That stops a shard for milliseconds, and never happens in an idle node.
pub(crate) fn return_freed_memory() {
    large_blocks::always_map();
    #[cfg(target_os = "linux")]
    data_limit::add_arena();
    let work = || {
        // SAFETY: any thread may call it at any time. Without it, collecting does nothing in a
        // thread that has never allocated.
        unsafe { mi_thread_init() };
        // SAFETY: the option exists, and other threads read either its old or its new value.
        unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
        let mut busy_intervals = 0;
        loop {
            let checks = if busy_intervals > 0 { BUSY_CHECKS_PER_INTERVAL } else { 1 };
            let is_idle = cpu_time_of_interval(checks) < IDLE_CPU_TIME;
            busy_intervals = if is_idle { 0 } else { busy_intervals + 1 };
            let intervals = drey_node::memory_budget() / BUDGET_BYTES_PER_INTERVAL;
            if busy_intervals % intervals.clamp(BUSY_INTERVALS_MIN, BUSY_INTERVALS_MAX) == 0 {
                collect();
            }
        }
    };
    // If the thread cannot start, the node works, but uses more memory.
    drop(
        thread::Builder::new()
            .name("drey-memory".to_owned())
            .stack_size(drey_node::threads::SMALL_STACK_BYTES)
            .spawn(work),
    );
}

fn collect() {
    // SAFETY: any thread may call it at any time. It collects this thread's own heap and
    // memory that no thread uses.
    unsafe { mi_collect(true) };
}

/// Sleeps for an interval, and returns the CPU time that the process has used meanwhile. Between its `checks` parts, it
/// returns freed memory if the budget is tight.
fn cpu_time_of_interval(checks: u32) -> Duration {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let before = cpu_time();
    for _ in 1..checks {
        thread::sleep(INTERVAL / checks);
        if drey_node::memory::is_memory_tight() {
            collect();
        }
    }
    thread::sleep(INTERVAL / checks);
    cpu_time().saturating_sub(before)
}
