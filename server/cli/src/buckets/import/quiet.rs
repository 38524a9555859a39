//! Decides whether the programs that write to a source have stopped. Only puts count, because leases and
//! times to live still delete their keys.

use std::time::Duration;

use tokio::time::Instant;

/// A source counts as quiet after twice the last pause between its puts, or after this time.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(25);

/// A put has followed the request for a switch.
pub(super) struct StillWritten;

pub(super) struct Quiet {
    min: Duration,
    /// The revision of the last put that the import has followed, and when it arrived.
    last_put: Option<(i64, Instant)>,
    pause: Duration,
    /// The revision that the source had when the switch was requested.
    requested_at: Option<i64>,
}

impl Quiet {
    pub(super) fn new(min: Duration) -> Quiet {
        Quiet { min, last_put: None, pause: Duration::ZERO, requested_at: None }
    }

    /// The first call can have revision 0: nothing is known about the time before it.
    pub(super) fn see_put(&mut self, revision: i64, now: Instant) {
        if self.last_put.is_none_or(|(last, _)| revision > last) {
            let before = self.last_put.replace((revision, now));
            self.pause = before.map_or(Duration::ZERO, |(_, at)| now - at);
        }
    }

    /// Returns whether a put has followed the request for a switch.
    pub(super) fn is_broken(&self) -> bool {
        self.last_put.zip(self.requested_at).is_some_and(|((put, _), requested_at)| put > requested_at)
    }

    /// Returns whether a requested switch may happen. Fails after a put that follows the request.
    pub(super) fn allows_switch(&mut self, revision: i64, now: Instant) -> Result<bool, StillWritten> {
        self.requested_at.get_or_insert(revision);
        match self.last_put {
            _ if self.is_broken() => Err(StillWritten),
            last => Ok(last.is_some_and(|(_, at)| now - at >= (2 * self.pause).clamp(self.min, QUIET_MAX))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_waits_for_twice_the_pause_of_a_slow_writer() {
        let (mut quiet, start) = (Quiet::new(Duration::from_secs(3)), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        quiet.see_put(5, at(0));
        quiet.see_put(6, at(10));
        assert_eq!([11, 29, 30].map(|now| quiet.allows_switch(6, at(now)).ok()), [false, false, true].map(Some));
        quiet.see_put(7, at(31));
        assert!(matches!(quiet.allows_switch(7, at(99)), Err(StillWritten)));
    }
}
