//! Repeats the calls of a restore while the cluster cannot serve them. The thread sleeps meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use drey_core::Error;

/// How long to repeat a batch, for instance until there is a leader.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// How long to repeat a call before the first batch. The node or its cluster may only be starting.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(10);

/// The pause before a call is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// Repeats a call after these errors, until it succeeds or the time is over.
pub(super) async fn repeat<T, Call>(
    patience: Duration,
    is_repeated: fn(&Error) -> bool,
    call: impl Fn() -> Call,
) -> Result<T, Error>
where
    Call: Future<Output = Result<T, Error>>,
{
    let until = Instant::now() + patience;
    loop {
        match call().await {
            Err(error) if is_repeated(&error) && Instant::now() < until => thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
}

/// Returns whether a call had no effect, and may succeed later.
pub(super) fn is_not_applied(error: &Error) -> bool {
    matches!(error.plain(), Error::NoLeader | Error::NotReady(_) | Error::Overloaded(_))
}

/// Returns whether a call may succeed later. It may have been applied.
pub(super) fn is_temporary(error: &Error) -> bool {
    is_not_applied(error)
        || matches!(error.plain(), Error::OutcomeUnknown | Error::SessionExpired | Error::DeadlineExceeded)
}
