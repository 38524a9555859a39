//! Lets long work on an executor take turns with its other tasks, which include a shard.

use std::time::{Duration, Instant};

use drey_node::runtime;

/// How long a task works before the others get a turn.
const SLICE: Duration = Duration::from_millis(1);

/// The time since a task last let the others run.
#[derive(Debug)]
pub struct TimeSlice {
    began: Instant,
}

impl TimeSlice {
    /// Begins a slice.
    pub fn begin() -> TimeSlice {
        TimeSlice { began: Instant::now() }
    }

    /// Lets the other tasks run if the slice is used up, and then begins the next one.
    pub async fn yield_if_used(&mut self) {
        if self.began.elapsed() >= SLICE {
            runtime::yield_now().await;
            self.began = Instant::now();
        }
    }
}
