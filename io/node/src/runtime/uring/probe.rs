//! Checks whether io_uring is available, before the first executor starts. Without it, glommio
//! would fail, and not say which of the usual causes it was. Here, each cause is an error
//! that says what to do.
#![allow(unsafe_code)]

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::{fs, io, mem};

/// The oldest kernel that has all required operations.
const KERNEL_MIN: (u32, u32) = (5, 8);

/// The minimum limit of locked memory with which glommio starts.
const MEMLOCK_MIN_BYTES: u64 = 512 << 10;

/// Kernels before this version count rings as locked memory of the user. Each executor has three,
/// with some MiB in all.
const KERNEL_WITH_FREE_RINGS: (u32, u32) = (5, 12);

/// The limit of locked memory that is required with such a kernel.
const MEMLOCK_FOR_RINGS_BYTES: u64 = 64 << 20;

/// `IORING_REGISTER_PROBE`: returns the operations that a ring supports.
const REGISTER_PROBE: libc::c_long = 8;

/// `IO_URING_OP_SUPPORTED`.
const OP_SUPPORTED: u16 = 1;

/// The required operations, by their numbers in `io_uring.h`: no-op, readv to poll remove, sendmsg
/// to fallocate, open, close, statx, read, write, send, recv.
const OPERATIONS: [u8; 24] = [0, 1, 2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 21, 22, 23, 26, 27];

/// The maximum number of operations that a kernel can report.
const PROBE_OPERATIONS: usize = 256;

/// Why io_uring cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The kernel has no io_uring, or one that lacks operations.
    #[error(
        "this kernel ({release}) lacks io_uring or parts of it: use Linux 5.8 or later, built with CONFIG_IO_URING"
    )]
    OldKernel {
        /// The kernel's release.
        release: String,
    },
    /// The administrator has disabled it.
    #[error(
        "io_uring is switched off for this process (kernel.io_uring_disabled = {value}): run `sysctl \
         kernel.io_uring_disabled=0`{}",
        if *.value == 1 { ", or put the user into the group named by kernel.io_uring_group" } else { "" }
    )]
    Disabled {
        /// 1: disabled except for privileged processes and one group; 2: disabled for all.
        value: u32,
    },
    /// A system call filter forbids it, as in many containers.
    #[error(
        "a system call filter (a container's seccomp profile) forbids io_uring: allow io_uring_setup, io_uring_enter \
         and io_uring_register, for instance with `docker run --security-opt seccomp=unconfined`"
    )]
    Filtered,
    /// The limit of locked memory is too low.
    #[error(
        "this process may lock {} KiB of memory, which is too little for io_uring: raise the limit with \
         `ulimit -l 65536`, or LimitMEMLOCK=64M in its systemd unit",
        limit_bytes / 1024
    )]
    MemoryLock {
        /// The soft limit.
        limit_bytes: u64,
    },
    /// There are too many open files.
    #[error(
        "no file descriptor is left for io_uring: raise the limit with `ulimit -n 65536`, or LimitNOFILE in its systemd \
         unit"
    )]
    Descriptors,
    /// Any other error.
    #[error("io_uring_setup failed: {0}; see `man io_uring_setup` for what this kernel means")]
    Other(#[source] io::Error),
}

/// Checks that this many rings can exist at once. Some kernels count them as locked memory, for all
/// processes of a user together.
pub(super) fn rings(count: usize, depth: usize) -> Result<(), ProbeError> {
    (0..count).map(|_| create(depth)).collect::<Result<Vec<_>, _>>().map(drop)
}

fn create(depth: usize) -> Result<OwnedFd, ProbeError> {
    let entries = u32::try_from(depth).unwrap_or(u32::MAX);
    // `struct io_uring_params` is 120 bytes of input and output, all zero to ask for nothing
    // special.
    let mut parameters = [0_u64; 15];
    // SAFETY: the pointer is to a zeroed structure of the size that the call reads and writes.
    let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, entries, parameters.as_mut_ptr()) };
    match libc::c_int::try_from(ring) {
        // SAFETY: the descriptor was just made, and is not used elsewhere.
        Ok(ring @ 0..) => Ok(unsafe { OwnedFd::from_raw_fd(ring) }),
        _ => Err(explain(io::Error::last_os_error(), &SystemFacts::gather())),
    }
}

/// Creates a ring of this depth, checks its operations, and closes it.
pub(super) fn io_uring(depth: usize) -> Result<(), ProbeError> {
    let owned = create(depth)?;
    let ring = owned.as_raw_fd();
    let supported = enter(ring).and_then(|()| supported(ring));
    drop(owned);
    if !supported.map_err(|error| explain(error, &SystemFacts::gather()))? {
        return Err(ProbeError::OldKernel { release: SystemFacts::gather().release });
    }
    // glommio requires this limit whether or not the kernel counts rings.
    let limit_bytes = memory_lock_limit_bytes();
    let charges_rings = SystemFacts::gather().kernel_is_before(KERNEL_WITH_FREE_RINGS);
    if limit_bytes < if charges_rings { MEMLOCK_FOR_RINGS_BYTES } else { MEMLOCK_MIN_BYTES } {
        return Err(ProbeError::MemoryLock { limit_bytes });
    }
    Ok(())
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ProbeOperation {
    operation: u8,
    reserved: u8,
    flags: u16,
    reserved_2: u32,
}

/// `struct io_uring_probe`.
#[repr(C)]
struct Probe {
    last_operation: u8,
    length: u8,
    reserved: u16,
    reserved_2: [u32; 3],
    operations: [ProbeOperation; PROBE_OPERATIONS],
}

/// Submits nothing. This detects filters that allow to create a ring, but forbid to use it.
fn enter(ring: libc::c_int) -> io::Result<()> {
    // SAFETY: without a signal mask, the call reads and writes nothing of this process.
    let result = unsafe { libc::syscall(libc::SYS_io_uring_enter, ring, 0, 0, 0, std::ptr::null::<()>(), 0) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn supported(ring: libc::c_int) -> io::Result<bool> {
    let mut probe = Probe {
        last_operation: 0,
        length: 0,
        reserved: 0,
        reserved_2: [0; 3],
        operations: [ProbeOperation::default(); PROBE_OPERATIONS],
    };
    // SAFETY: the pointer is to a zeroed structure with room for as many operations as the last
    // argument says.
    let result =
        unsafe { libc::syscall(libc::SYS_io_uring_register, ring, REGISTER_PROBE, &raw mut probe, PROBE_OPERATIONS) };
    if result < 0 {
        let error = io::Error::last_os_error();
        // Kernels before 5.6 do not support this query.
        return if error.raw_os_error() == Some(libc::EINVAL) { Ok(false) } else { Err(error) };
    }
    Ok(OPERATIONS.iter().all(|&operation| probe.operations[usize::from(operation)].flags & OP_SUPPORTED != 0))
}

/// Facts about the system, which distinguish the causes of one error number.
#[derive(Debug)]
struct SystemFacts {
    release: String,
    /// `kernel.io_uring_disabled`; none before Linux 6.6.
    disabled: Option<u32>,
    /// Whether a system call filter is installed.
    filtered: bool,
    memory_lock_limit_bytes: u64,
}

impl SystemFacts {
    fn gather() -> SystemFacts {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        SystemFacts {
            release: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            disabled: read("/proc/sys/kernel/io_uring_disabled").trim().parse().ok(),
            filtered: read("/proc/thread-self/status")
                .lines()
                .any(|line| line.replace(char::is_whitespace, "") == "Seccomp:2"),
            memory_lock_limit_bytes: memory_lock_limit_bytes(),
        }
    }

    fn kernel_is_before(&self, version: (u32, u32)) -> bool {
        let mut numbers = self.release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
        (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < version
    }
}

fn explain(error: io::Error, facts: &SystemFacts) -> ProbeError {
    match error.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) => match facts.disabled {
            // With the value 1, a privileged process would have got a ring. So this setting is the
            // cause, even if there is a filter as well.
            Some(value @ 1..) => ProbeError::Disabled { value },
            _ => ProbeError::Filtered,
        },
        // Some filters return the error for a missing system call.
        Some(libc::ENOSYS) if facts.filtered && !facts.kernel_is_before(KERNEL_MIN) => ProbeError::Filtered,
        Some(libc::ENOSYS) => ProbeError::OldKernel { release: facts.release.clone() },
        Some(libc::ENOMEM) => ProbeError::MemoryLock { limit_bytes: facts.memory_lock_limit_bytes },
        Some(libc::EMFILE | libc::ENFILE) => ProbeError::Descriptors,
        _ => ProbeError::Other(error),
    }
}

fn memory_lock_limit_bytes() -> u64 {
    // SAFETY: `rlimit` is plain numbers.
    let mut limit: libc::rlimit = unsafe { mem::zeroed() };
    // SAFETY: the pointer is to a structure of the type that the call writes.
    if unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit) } != 0 {
        return u64::MAX;
    }
    limit.rlim_cur
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> SystemFacts {
        SystemFacts {
            release: "6.8.0-41-generic".to_owned(),
            disabled: Some(0),
            filtered: false,
            memory_lock_limit_bytes: 65_536,
        }
    }

    fn told(errno: i32, facts: &SystemFacts) -> String {
        explain(io::Error::from_raw_os_error(errno), facts).to_string()
    }

    #[test]
    fn each_cause_is_told_apart_with_its_remedy() {
        let told_of = [
            (
                libc::ENOSYS,
                SystemFacts { release: "4.19.0-27-amd64".to_owned(), ..facts() },
                "(4.19.0-27-amd64)",
                "use Linux 5.8",
            ),
            (libc::ENOSYS, facts(), "lacks io_uring", "CONFIG_IO_URING"),
            (libc::ENOSYS, SystemFacts { filtered: true, ..facts() }, "seccomp", "docker run"),
            (libc::EPERM, facts(), "seccomp", "io_uring_setup"),
            (libc::EPERM, SystemFacts { disabled: None, ..facts() }, "seccomp", "io_uring_setup"),
            (libc::EPERM, SystemFacts { disabled: Some(1), ..facts() }, "io_uring_disabled = 1", "io_uring_group"),
            (
                libc::EPERM,
                SystemFacts { disabled: Some(2), filtered: true, ..facts() },
                "io_uring_disabled = 2",
                "sysctl",
            ),
            (libc::ENOMEM, facts(), "64 KiB", "ulimit -l"),
            (libc::EMFILE, facts(), "descriptor", "ulimit -n"),
            (libc::EFAULT, facts(), "io_uring_setup failed", "man io_uring_setup"),
        ];
        for (errno, facts, cause, remedy) in told_of {
            let told = told(errno, &facts);
            assert!(told.contains(cause) && told.contains(remedy), "{errno} with {facts:?}: {told}");
            assert!(!told.contains('\n'), "{told}");
        }
    }

    /// Returns whether this machine's administrator forbids io_uring, so that there is nothing to
    /// test.
    fn is_disabled() -> bool {
        SystemFacts::gather().disabled.is_some_and(|value| value > 0)
    }

    #[test]
    fn io_uring_works_unless_it_is_disabled() {
        if !is_disabled() {
            io_uring(4_096).unwrap();
        }
    }

    /// Makes `io_uring_setup` fail with `errno` on this thread, as a container's profile does.
    fn filter_io_uring(errno: u32) {
        const LOAD_CALL_NUMBER: u16 = 0x20;
        const JUMP_IF_EQUAL: u16 = 0x15;
        const RETURN: u16 = 0x06;
        const ALLOW: u32 = 0x7fff_0000;
        const FAIL: u32 = 0x0005_0000;
        let instruction = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
        let call = u32::try_from(libc::SYS_io_uring_setup).unwrap();
        let mut program = [
            instruction(LOAD_CALL_NUMBER, 0, 0, 0),
            instruction(JUMP_IF_EQUAL, 0, 1, call),
            instruction(RETURN, 0, 0, FAIL | errno),
            instruction(RETURN, 0, 0, ALLOW),
        ];
        let program = libc::sock_fprog { len: 4, filter: program.as_mut_ptr() };
        // SAFETY: both calls concern this thread alone, and the program outlives the second.
        unsafe {
            assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
            assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program), 0);
        }
    }

    #[test]
    fn a_filter_is_recognised_whichever_error_it_answers() {
        if is_disabled() {
            return;
        }
        for errno in [libc::EPERM, libc::ENOSYS] {
            let probed = std::thread::spawn(move || {
                filter_io_uring(u32::try_from(errno).unwrap());
                io_uring(4_096)
            });
            assert!(matches!(probed.join().unwrap(), Err(ProbeError::Filtered)), "errno {errno}");
        }
    }
}
