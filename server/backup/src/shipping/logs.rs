//! The threads that ship segments, and when they do.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use drey_core::placement::SYSTEM_GROUP;
use drey_core::shipping::{Message, ObjectError, Shipped, Wanted};
use drey_core::{GroupId, Term};
use drey_node::backup::LedGroup;
use drey_node::node::instruments::members;

use super::job::{IDLE, Job, RETRY, RETRY_MAX, object_bytes};
use crate::{locked, now_ms};

pub(super) const LOG_THREADS: u32 = 5;
/// With so much to ship, a node does not wait for its interval. Its log holds far more.
const URGENT_BYTES: u64 = 4 << 20;
/// But a group that has less still does.
const URGENT_GROUP_BYTES: u64 = 64 << 10;
/// After a step that is so late, the machine may have been set back to an earlier state.
const PAUSE_MS_MAX: u64 = 11_000;
/// How long a new leader waits for other members to ship the entries that its log lacks.
const HELPED_WITHIN: Duration = Duration::from_secs(12);

/// When a thread ships the log of a group.
struct LogState {
    term: Term,
    due: Instant,
    /// The wall time of the last step that has succeeded.
    shipped_ms: u64,
    /// The pause after the last step, if that has to be repeated.
    retry: Option<Duration>,
    /// Whether the backup has reached this leader's log. If the log outruns it later, so do those of the others.
    has_continued: bool,
    lacking_since: Option<Instant>,
    /// What makes a step due when it changes: whether there is a base, the flushes, and the changes of the members.
    seen: (bool, u64, u64),
}

/// Identities never wait behind the data of a bucket.
pub(super) fn thread_of(group: GroupId) -> u32 {
    if group == SYSTEM_GROUP { 0 } else { 1 + group.0 % (LOG_THREADS - 1) }
}

impl Job {
    pub(super) fn ship_logs(&self, number: u32) {
        let mut states: BTreeMap<GroupId, LogState> = BTreeMap::new();
        while !self.has_stopped() {
            let all = if self.owns_fork() { locked(&self.led).clone() } else { Vec::new() };
            let is_urgent = all.iter().map(|led| led.unshipped_bytes).sum::<u64>() >= URGENT_BYTES;
            states.retain(|group, state| all.iter().any(|led| (led.group, led.term) == (*group, state.term)));
            let mut has_more = false;
            for led in all.into_iter().filter(|led| thread_of(led.group) == number) {
                let state = states.entry(led.group).or_insert_with(|| LogState::new(led.term));
                let changes = if led.group == SYSTEM_GROUP { members(&self.node).changes() } else { 0 };
                let has_base = self.node.backup_progress(led.group).has_base();
                let seen = (has_base, self.node.shipped().flushes.load(Ordering::Relaxed), changes);
                let is_early = (is_urgent && led.unshipped_bytes >= URGENT_GROUP_BYTES) || seen != state.seen;
                if Instant::now() >= state.due || (is_early && state.retry.is_none()) {
                    state.seen = seen;
                    has_more |= self.ship_log(led, state);
                }
            }
            let asked =
                locked(&self.node.shipped().wanted).extract_if(.., |group, _| thread_of(*group) == number).next();
            if let Some((_, wanted)) = asked.filter(|(_, wanted)| wanted.place == self.destination.hash()) {
                // The leader asks again, and reports a store that fails.
                drop(self.ship_for_leader(wanted));
            } else if !has_more {
                thread::sleep(IDLE);
            }
        }
    }

    /// Returns whether more entries wait.
    fn ship_log(&self, led: LedGroup, state: &mut LogState) -> bool {
        let interval_ms = self.destination.interval_ms;
        // All groups ship at the same moments, so the manifest after them is up to date.
        let phase_ms = now_ms().saturating_add_signed(led.walls_ahead_ms) % interval_ms;
        let next = Instant::now() + Duration::from_millis(interval_ms - phase_ms);
        let has_waited = state.lacking_since.is_some_and(|since| since.elapsed() >= HELPED_WITHIN);
        let shipped = self.with_shipper(led, |shipper| {
            if now_ms().abs_diff(state.shipped_ms) > interval_ms + PAUSE_MS_MAX {
                shipper.catch_up()?;
            }
            shipper.ship_log(state.has_continued || has_waited)
        });
        locked(&self.led).iter_mut().filter(|it| it.group == led.group).for_each(|it| it.unshipped_bytes = 0);
        let lacking_since = state.lacking_since.take();
        state.retry = match shipped {
            Ok(Shipped::All | Shipped::Partly) => None,
            Ok(Shipped::Unconfirmed) => Some(IDLE),
            Ok(Shipped::Lacking(wanted)) => {
                self.node.tell_about_backup(&Message::Wanted(wanted));
                state.lacking_since = lacking_since.or_else(|| Some(Instant::now()));
                Some(RETRY)
            }
            Err(_) => Some(state.retry.map_or(RETRY, |retry| RETRY_MAX.min(2 * retry))),
        };
        state.has_continued |= shipped == Ok(Shipped::All);
        state.due = if shipped == Ok(Shipped::All) { next } else { Instant::now() + state.retry.unwrap_or_default() };
        if shipped.is_ok() {
            state.shipped_ms = now_ms();
        }
        let of_manifest = if led.group == SYSTEM_GROUP { locked(&self.manifest_error).clone() } else { None };
        self.report(led.group, |progress| &mut progress.log_problem, of_manifest.as_ref().or(shipped.as_ref().err()));
        shipped == Ok(Shipped::Partly)
    }

    fn ship_for_leader(&self, wanted: Wanted) -> Result<(), ObjectError> {
        let tail = |after| self.node.applied_tail(wanted.group, Some(after), object_bytes());
        let segments: Vec<_> = wanted.segments(self.node.groups(), tail).collect();
        segments.iter().try_for_each(|segment| segment.put(&self.objects()?).map(drop))
    }
}

impl LogState {
    fn new(term: Term) -> LogState {
        LogState {
            term,
            due: Instant::now(),
            shipped_ms: 0,
            retry: None,
            has_continued: false,
            lacking_since: None,
            seen: Default::default(),
        }
    }
}
