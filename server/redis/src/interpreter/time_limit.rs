//! The time limit of the commands that run on this thread. Their view checks it between their steps.

use std::cell::Cell;
use std::time::{Duration, Instant};

use drey_core::Error;

/// A command that runs for longer gives way to the node's other work.
const QUICK_MAX: Duration = Duration::from_secs(1);

/// The limits of transactions and calls leave room for a script of this length.
const ROOM_FOR_SCRIPT: Duration = Duration::from_secs(2);

thread_local! {
    static CURRENT: Cell<Option<TimeLimit>> = const { Cell::new(None) };
}

/// How long something may run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLimit {
    /// What runs, for the error.
    pub subject: &'static str,
    pub began: Instant,
    pub max: Duration,
}

impl TimeLimit {
    /// Makes this the limit of the thread's next commands.
    pub(crate) fn apply(self) {
        CURRENT.set(Some(self));
    }

    /// Fails if the time is up.
    pub(crate) fn check(self) -> Result<(), Error> {
        let took = self.began.elapsed();
        if took >= QUICK_MAX {
            drey_node::lower_task_priority();
        }
        if took < self.max {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "the {} was stopped: it may run for {} seconds",
            self.subject,
            self.max.as_secs_f64()
        )))
    }
}

/// Returns the time that scripts get beyond that room. The limits around a script grow by as much,
/// or they would end it first.
pub(crate) fn extra_time(script_time_limit: Duration) -> Duration {
    script_time_limit.saturating_sub(ROOM_FOR_SCRIPT)
}

/// Fails if the time of this thread's command is up.
pub(super) fn check() -> Result<(), Error> {
    CURRENT.get().map_or(Ok(()), TimeLimit::check)
}
