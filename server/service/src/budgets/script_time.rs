//! The time limit of Redis scripts, `--max-script-time`.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{Budgets, Client};

/// The time limit of a script, unless an operator sets another.
pub const SCRIPT_TIME_DEFAULT: Duration = Duration::from_secs(5);

/// The highest time limit that an operator can set. A script holds up the tasks of its bucket.
pub const SCRIPT_TIME_MAX: Duration = Duration::from_secs(60);

/// Sets the time limit for the scripts of a node's clients, up to [`SCRIPT_TIME_MAX`].
pub fn set_script_time_limit(budgets: &Budgets, limit: Duration) {
    budgets.script_time_limit_ms.store(limit.min(SCRIPT_TIME_MAX).as_millis() as u64, Relaxed);
}

/// Returns the time limit for the scripts of a client.
pub fn script_time_limit(client: &Client) -> Duration {
    Duration::from_millis(client.budgets().script_time_limit_ms.load(Relaxed))
}
