//! Tells an outage of a group from a quick election. After an outage, each lease gets its whole
//! time again, because its holder could not renew it.
//!
//! The stamps alone do not show an outage, since an idle group has none. So each replica remembers
//! when the group last served: it had a leader whose stamp was in the log. A leader that stamps long
//! after that marks its entry. If that entry is lost, the next leader marks its own.

use drey_types::limits::LEASE_GRACE_MS;

use crate::config::Timing;

/// When a group has served, as one replica knows it. Times are on its monotonic clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    /// None: not since this process began.
    served_ms: Option<u64>,
    observed_ms: Option<u64>,
    /// After a pause of this process, its leader may be long gone. Until this time, it would notice.
    doubted_until_ms: u64,
}

/// Returns the longest time without a leader that is no outage.
pub(super) fn quick_election_ms(timing: &Timing) -> u64 {
    LEASE_GRACE_MS.max(2 * timing.election_ms())
}

impl Service {
    /// Notes whether the group seems to serve. It is called in each turn.
    pub(super) fn observe(&mut self, serves: bool, now_ms: u64, timing: &Timing) {
        let quick_ms = quick_election_ms(timing);
        if self.observed_ms.replace(now_ms).is_some_and(|observed_ms| now_ms - observed_ms > quick_ms) {
            self.doubted_until_ms = now_ms + 2 * quick_ms;
        }
        if serves && now_ms >= self.doubted_until_ms {
            self.served_ms = Some(now_ms);
        }
    }

    /// Notes that this replica has stamped an entry, which has ended any outage.
    pub(super) fn stamped(&mut self, now_ms: u64) {
        *self = Service { served_ms: Some(now_ms), observed_ms: Some(now_ms), doubted_until_ms: 0 };
    }

    /// Returns whether the group may not have served for longer than an election takes.
    pub(super) fn is_interrupted(&self, now_ms: u64, timing: &Timing) -> bool {
        self.served_ms.is_none_or(|served_ms| now_ms - served_ms > quick_election_ms(timing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a replica that has seen its group serve for a minute.
    fn serving() -> Service {
        let mut service = Service::default();
        observe(&mut service, true, 0..=60_000);
        service
    }

    fn observe(service: &mut Service, serves: bool, times_ms: std::ops::RangeInclusive<u64>) {
        times_ms.step_by(100).for_each(|now_ms| service.observe(serves, now_ms, &Timing::default()));
    }

    #[test]
    fn only_a_long_time_without_a_leader_is_an_outage() {
        let mut service = serving();
        observe(&mut service, false, 60_100..=62_000);
        assert!(!service.is_interrupted(62_000, &Timing::default()));
        assert!(service.is_interrupted(62_001, &Timing::default()));
        service.stamped(62_001);
        assert!(!service.is_interrupted(62_001, &Timing::default()));
    }

    #[test]
    fn a_paused_process_believes_in_its_leader_only_after_a_while() {
        let mut service = serving();
        observe(&mut service, true, 90_000..=93_900);
        assert!(service.is_interrupted(93_900, &Timing::default()));
        observe(&mut service, true, 94_000..=94_000);
        assert!(!service.is_interrupted(94_000, &Timing::default()));
    }
}
