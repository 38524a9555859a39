//! The invariants of a single process, which are checked after its turns.

use drey_core::config::Timing;
use drey_core::operation::{Operation, Request};
use drey_core::{Error, Input, Output, RequestId};

use super::Process;
use crate::checkers::Violation;
use crate::node::CrashKind;
use crate::world::shared::Shared;

/// A request that is not answered this long after its deadline was forgotten.
const FORGOTTEN_AFTER_MS: u64 = 1_000;
/// Requests are numbered in the order in which they are sent. So one of the first has the first deadline.
const CHECKED_MAX: usize = 8;
/// The most storage jobs of a shard. The shard limits them itself, to less than this.
const JOBS_MAX: usize = 4_096;

impl Process {
    pub(super) fn check_shard(&mut self, number: usize, shared: &mut Shared) {
        let running = &self.shards[number];
        if let Some(why) = running.shard.failed() {
            if self.disk_failed {
                // The content of the disk is unknown now. The process ends, and the next one reads
                // what there is.
                self.died = Some(CrashKind::Kill);
                return self.check_failed_shard(number, shared);
            }
            let seen = format!("node {} shard {number}: {why}", self.node);
            shared.record_violation(Violation::new("a shard serves while nothing failed", seen));
        }
        if let cleared @ 2.. = running.shard.segments_being_cleared() {
            let seen = format!("node {} shard {number}: {cleared} segments are being cleared", self.node);
            shared.record_violation(Violation::new("new entries wait for the copies of one segment at most", seen));
        }
        if running.threads.schedule.waiting().len() > JOBS_MAX {
            let seen = format!(
                "node {} shard {number}: {} storage jobs wait",
                self.node,
                running.threads.schedule.waiting().len()
            );
            shared.record_violation(Violation::new("queues are bounded", seen));
        }
    }

    /// A real process needs a moment to end. Requests that arrive meanwhile must be refused.
    fn check_failed_shard(&mut self, number: usize, shared: &mut Shared) {
        let (now, mut outputs) = (self.clock.read(shared.now_ms), Vec::new());
        let request = Request { deadline_ms: u64::MAX, operation: Operation::Status };
        self.shards[number].shard.receive(now, Input::Request(RequestId(0), request), &mut outputs);
        if !matches!(outputs[..], [Output::Reply(_, Err(Error::NotReady(_)))]) {
            let seen = format!("node {} shard {number} has failed, and answers {outputs:?}", self.node);
            shared.record_violation(Violation::new("each request is answered once", seen));
        }
    }

    pub(super) fn check_unanswered(&mut self, shared: &mut Shared) {
        let Timing { leader_wait_ms, .. } = self.config.timing;
        let Some((&id, &deadline_ms)) = self.unanswered.iter().take(CHECKED_MAX).min_by_key(|(_, at_ms)| **at_ms)
        else {
            return;
        };
        let since_pause_ms = shared.now_ms.saturating_sub(self.paused_until_ms);
        if shared.now_ms > deadline_ms + FORGOTTEN_AFTER_MS && since_pause_ms > FORGOTTEN_AFTER_MS {
            let seen = format!(
                "node {} forgot {id}: its deadline passed {} ms ago (a leader is waited for {leader_wait_ms} ms)",
                self.node,
                shared.now_ms - deadline_ms
            );
            shared.record_violation(Violation::new("each request is answered once", seen));
        }
    }
}
