//! Decides how a watch continues after its stream has ended.
//!
//! All members have the same changes under the same versions, so a watch continues on any of them,
//! from the version after the last one that it has received. It ends only if no member can continue
//! it, or if it would fail everywhere, for example because the bucket was dropped.

use super::{Call, EndpointId, Kind, Outcome, Router, Verdict};
use crate::Code;

/// How far a watch has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchPosition {
    next_version: u64,
    /// How often the stream has ended since the last new version.
    interruptions: u32,
}

impl WatchPosition {
    /// Creates the position before this version. 0 means the changes from now on.
    pub fn before(version: u64) -> WatchPosition {
        WatchPosition { next_version: version, interruptions: 0 }
    }

    /// Returns the first version that was not received yet, or 0 before the first message of a
    /// watch from now on.
    pub fn next_version(&self) -> u64 {
        self.next_version
    }

    /// Notes that all changes up to this version were received.
    pub fn received(&mut self, version: u64) {
        let next_version = version.saturating_add(1);
        if next_version > self.next_version {
            *self = WatchPosition::before(next_version);
        }
    }
}

impl Router {
    /// Starts the call that continues a watch, whose stream from `endpoint` has ended with
    /// `outcome`. The call tries the other endpoints first. It has no deadline, because a watcher
    /// would only start the same watch again.
    ///
    /// # Errors
    /// The watch cannot continue.
    pub fn resume_watch(
        &mut self,
        now_ms: u64,
        bucket: &str,
        position: &mut WatchPosition,
        endpoint: EndpointId,
        outcome: Outcome,
    ) -> Result<Call, Code> {
        let mut call = self.begin(now_ms, Kind::Watch, Some(bucket), u64::MAX);
        call.is_persistent = true;
        call.endpoint = Some(endpoint);
        call.waits = position.interruptions;
        if let Verdict::Fail(code) = self.finished(now_ms, &mut call, outcome) {
            return Err(code);
        }
        // The stream itself was no attempt.
        call.next_costs_budget = false;
        if position.interruptions > 0 && call.resume_ms <= now_ms {
            // No member could continue the watch for long.
            self.wait(now_ms, &mut call);
        }
        position.interruptions = position.interruptions.saturating_add(1);
        Ok(call)
    }
}

/// Returns whether another member may serve a watch that one has refused with this error.
///
/// A member that has restarted lately no longer has the earlier changes. During an upgrade, some
/// members may not support watches yet.
pub(super) fn may_succeed_elsewhere(code: Code) -> bool {
    matches!(code, Code::Compacted | Code::Unimplemented | Code::DataLoss | Code::Internal)
}

#[cfg(test)]
mod tests {
    use super::super::{RetryPolicy, Step};
    use super::*;

    const BUCKET: &str = "users";

    /// A router of three members, and a watch of one of them.
    struct Script {
        router: Router,
        position: WatchPosition,
        now_ms: u64,
        endpoint: EndpointId,
    }

    impl Script {
        fn new(seed: u64) -> Script {
            let policy = RetryPolicy { unreachable_rounds_max: Some(2), ..RetryPolicy::default() };
            let mut router = Router::new(policy, ["n1:1", "n2:1", "n3:1"], seed);
            let mut call = router.begin(0, Kind::Watch, Some(BUCKET), 10_000);
            let Step::Send { endpoint, .. } = router.next(0, &mut call) else { panic!("no attempt") };
            assert_eq!(router.finished(0, &mut call, Outcome::Answered), Verdict::Done);
            Script { router, position: WatchPosition::before(0), now_ms: 0, endpoint }
        }

        /// Ends the stream.
        fn end(&mut self, outcome: Outcome) -> Result<Call, Code> {
            self.router.resume_watch(self.now_ms, BUCKET, &mut self.position, self.endpoint, outcome)
        }

        /// Waits as the router says, and returns the endpoint of the next attempt.
        fn next(&mut self, call: &mut Call) -> EndpointId {
            loop {
                match self.router.next(self.now_ms, call) {
                    Step::Send { endpoint, .. } => return endpoint,
                    Step::Wait { until_ms } => self.now_ms = until_ms,
                    Step::GiveUp(code) => panic!("gave up: {code}"),
                }
            }
        }
    }

    fn refused(code: Code) -> Outcome {
        Outcome::Refused { code, named: true }
    }

    #[test]
    fn the_members_share_the_watches() {
        let mut watched = [0; 3];
        (0..300).for_each(|seed| watched[Script::new(seed).endpoint.index()] += 1);
        assert!(watched.iter().all(|count| *count > 60), "{watched:?}");
    }

    #[test]
    fn a_watch_continues_on_another_member_at_once() {
        for outcome in [Outcome::Lost, Outcome::TimedOut, refused(Code::NotReady), refused(Code::Compacted)] {
            let mut script = Script::new(7);
            let mut call = script.end(outcome).expect("it continues");
            assert_ne!(script.next(&mut call), script.endpoint, "{outcome:?}");
            assert_eq!(script.now_ms, 0, "{outcome:?}");
        }
    }

    #[test]
    fn changes_are_missing_only_if_no_member_has_them() {
        let mut script = Script::new(7);
        let mut call = script.end(Outcome::Lost).expect("it continues");
        for (outcome, verdict) in
            [(refused(Code::Compacted), Verdict::Again), (Outcome::NotSent, Verdict::Fail(Code::Compacted))]
        {
            script.next(&mut call);
            assert_eq!(script.router.finished(script.now_ms, &mut call, outcome), verdict);
        }
    }

    #[test]
    fn a_watch_ends_if_its_bucket_was_dropped() {
        for code in [Code::BucketNotFound, Code::PermissionDenied, Code::InvalidArgument] {
            assert_eq!(Script::new(7).end(refused(code)).expect_err("it ends"), code);
        }
    }

    #[test]
    fn a_watch_waits_for_its_cluster_however_long_it_takes() {
        let mut script = Script::new(7);
        let mut call = script.end(Outcome::Lost).expect("it continues");
        while script.now_ms < 3_600_000 {
            script.next(&mut call);
            assert_eq!(script.router.finished(script.now_ms, &mut call, Outcome::NotSent), Verdict::Again);
        }
    }

    #[test]
    fn streams_that_end_without_a_new_version_are_followed_by_longer_and_longer_pauses() {
        let mut script = Script::new(7);
        let ends = |script: &mut Script, version| {
            let before_ms = script.now_ms;
            let mut call = script.end(Outcome::Lost).expect("it continues");
            script.endpoint = script.next(&mut call);
            assert_eq!(script.router.finished(script.now_ms, &mut call, Outcome::Answered), Verdict::Done);
            script.position.received(version);
            script.now_ms - before_ms
        };
        let waited_ms: Vec<u64> = (0..12).map(|_| ends(&mut script, 5)).collect();
        assert_eq!(waited_ms[0], 0);
        assert!(waited_ms[11] >= 500, "{waited_ms:?}");
        ends(&mut script, 6);
        assert_eq!(ends(&mut script, 7), 0, "a new version is a sign that the stream works");
    }

    #[test]
    fn a_position_never_goes_back() {
        let mut position = WatchPosition::before(0);
        for (version, next_version) in [(0, 1), (41, 42), (41, 42), (7, 42), (u64::MAX, u64::MAX)] {
            position.received(version);
            assert_eq!(position.next_version(), next_version);
        }
    }
}
