//! The CPUs that this process may use, and pinning of threads to them. Only Linux supports both.

use std::io;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::{allowed, pin};
#[cfg(target_os = "linux")]
pub use linux::{allowed, pin};

#[cfg(target_os = "linux")]
mod linux {
    #![allow(unsafe_code)]

    use super::io;

    /// Returns the CPUs that the calling thread may run on, in ascending order.
    pub fn allowed() -> io::Result<Vec<usize>> {
        // SAFETY: `cpu_set_t` is plain bits, for which zero is the empty set.
        let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
        // SAFETY: the pointer is to a set of the size given; 0 is the calling thread.
        if unsafe { libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &mut set) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let count = usize::try_from(libc::CPU_SETSIZE).unwrap_or(0);
        // SAFETY: `CPU_ISSET` reads one bit of the set, within its size.
        Ok((0..count).filter(|&cpu| unsafe { libc::CPU_ISSET(cpu, &set) }).collect())
    }

    /// Pins the calling thread to one CPU.
    pub fn pin(cpu: usize) -> io::Result<()> {
        if cpu >= usize::try_from(libc::CPU_SETSIZE).unwrap_or(0) {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        // SAFETY: as in `allowed`.
        let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
        // SAFETY: `cpu` was checked to lie within the set.
        unsafe { libc::CPU_SET(cpu, &mut set) };
        // SAFETY: the pointer is to a set of the size given; 0 is the calling thread.
        if unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
mod elsewhere {
    use super::io;

    /// Returns an error: drey cannot list the CPUs on this system.
    pub fn allowed() -> io::Result<Vec<usize>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns an error: drey cannot pin threads on this system.
    pub fn pin(_cpu: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn a_pinned_thread_sees_only_its_cpu() {
        let allowed = super::allowed().unwrap();
        assert!(!allowed.is_empty());
        let last = *allowed.last().unwrap();
        let seen = std::thread::spawn(move || {
            super::pin(last).unwrap();
            super::allowed().unwrap()
        });
        assert_eq!(seen.join().unwrap(), [last]);
        assert_eq!(super::pin(usize::MAX).unwrap_err().raw_os_error(), Some(libc::EINVAL));
    }
}
