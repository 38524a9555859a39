//! Counts the work of a command, so that it can be stopped between any two steps.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use drey_types::error::Error;

/// The most steps of one command. They take a few seconds.
pub const STEPS_PER_COMMAND_MAX: u64 = 10_000_000;
/// The clock is read after so many steps. Each may be a read from the disk.
const STEPS_PER_CHECK: u64 = 512;

/// Fails once the task of this thread has used up its time.
pub type TimeCheck = fn() -> Result<(), Error>;

/// The steps of a round's commands. A step is the search of one page, or as much other work.
///
/// One thread runs a round, so no update needs to be atomic as a whole.
#[derive(Debug, Default)]
pub(super) struct Meter {
    steps: AtomicU64,
    steps_before_command: AtomicU64,
    check_at_steps: AtomicU64,
    time_check: OnceLock<TimeCheck>,
}

impl Meter {
    pub(super) fn steps(&self) -> u64 {
        self.steps.load(Relaxed)
    }

    pub(super) fn begin_command(&self, time_check: TimeCheck) {
        self.time_check.get_or_init(|| time_check);
        self.restart();
    }

    /// Counts the next steps as those of a new command.
    pub(super) fn restart(&self) {
        self.steps_before_command.store(self.steps(), Relaxed);
        self.check_at_steps.store(self.steps() + STEPS_PER_CHECK, Relaxed);
    }

    /// Counts steps that were taken. The next [`Meter::spend`] checks them.
    pub(super) fn count(&self, steps: u64) {
        self.steps.store(self.steps().saturating_add(steps), Relaxed);
    }

    /// Counts steps before they are taken. Fails if the command must stop instead.
    #[inline]
    pub(super) fn spend(&self, steps: u64) -> Result<(), Error> {
        let total = self.steps().saturating_add(steps);
        if total >= self.check_at_steps.load(Relaxed) {
            self.check(total)?;
        }
        self.steps.store(total, Relaxed);
        Ok(())
    }

    #[cold]
    fn check(&self, total: u64) -> Result<(), Error> {
        if total - self.steps_before_command.load(Relaxed) > STEPS_PER_COMMAND_MAX {
            return Err(Error::invalid(format!(
                "the command needs more than {STEPS_PER_COMMAND_MAX} steps: use fewer keys or elements"
            )));
        }
        self.time_check.get().map_or(Ok(()), |check| check())?;
        self.check_at_steps.store(total + STEPS_PER_CHECK, Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_its_own_steps() {
        let meter = Meter::default();
        for _ in 0..2 {
            meter.begin_command(|| Ok(()));
            assert_eq!(meter.spend(STEPS_PER_COMMAND_MAX - STEPS_PER_CHECK), Ok(()));
            assert!(meter.spend(2 * STEPS_PER_CHECK).is_err());
        }
    }

    #[test]
    fn a_command_without_time_stops_after_few_steps() {
        let meter = Meter::default();
        meter.begin_command(|| Err(Error::DeadlineExceeded));
        assert_eq!((0..STEPS_PER_COMMAND_MAX).find(|_| meter.spend(1).is_err()), Some(STEPS_PER_CHECK - 1));
    }
}
