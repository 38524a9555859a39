//! The steps by which a leader ships its group. They wait for the store. One thread can ship the log while
//! another one ships a base or removes old objects.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::entry::Position;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::StoreError;
use drey_types::system::Destination;

use super::names::{BaseName, Content, ObjectName};
use super::progress::{ShippedBase, Tip};
use super::{
    ForkCause, GroupFolder, Inventory, Manifest, ObjectError, Objects, Progress, Reach, Segment, Span, Wanted,
};

/// A segment counts as at least this size, because a restore needs a request for it.
const SEGMENT_COST_BYTES_MIN: u64 = 16 << 10;
/// Segments up to this number of the largest ones never make a base due.
const SEGMENTS_PER_BASE_MIN: u64 = 4;
/// A base that seems to be from further in the future cannot serve a restore to a time.
const CLOCK_ERROR_MS_MAX: u64 = 60_000;
/// The correct clocks of two leaders can differ by so much.
const CLOCK_SKEW_MS_MAX: u64 = 1_000;
/// While writes are so recent, the last one tells well enough how far the backup is.
const RECENT_MS: u64 = 500;

/// The entries of a leader's log after a position, as far as they are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tail {
    /// The log continues the position.
    Follows {
        /// The next entries, if there are any.
        entries: Vec<Committed>,
        /// The position after them.
        last: Position,
        /// Whether further entries are applied.
        has_more: bool,
    },
    /// The log has dropped the next entry, or no position was given. This one is applied.
    Truncated(Position),
    /// The log has another entry at the position, or none. This one is applied.
    Diverged(Position),
}

/// The result of [`Shipper::ship_log`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shipped {
    /// No entry waits.
    All,
    /// The next step has more to do.
    Partly,
    /// The replica could not confirm that it leads.
    Unconfirmed,
    /// The log lacks the next entries. Other members may have them.
    Lacking(Wanted),
}

/// A view of a group's state.
pub struct Base {
    /// Its last entry.
    pub position: Position,
    /// Reads it.
    pub next_part: Box<NextPart>,
}

/// Reads the next part of about so many bytes, and returns whether it is the last one.
type NextPart = dyn FnMut(usize) -> Result<(Bytes, bool), StoreError> + Send;

/// A replica. Its methods fail as soon as it no longer leads.
pub trait Leader {
    /// Returns the wall time.
    fn now_ms(&self) -> u64;

    /// Returns how often the cluster was recovered from a lost quorum.
    fn epoch(&self) -> u64;

    /// Waits until every write is applied that any leader has acknowledged so far.
    fn confirm(&self) -> Option<()>;

    /// Returns at least one entry after a position if there is any, and at most `bytes_max` otherwise.
    fn tail(&self, after: Option<Position>, bytes_max: usize) -> Option<Tail>;

    /// Opens a view of the state.
    fn base(&self) -> Option<Base>;
}

/// Ships one group.
pub struct Shipper<'a> {
    /// The group's replica on this node.
    pub leader: &'a dyn Leader,
    /// The objects of the cluster's fork.
    pub objects: &'a dyn Objects,
    /// The group's folder.
    pub folder: GroupFolder,
    /// Where the cluster ships.
    pub destination: &'a Destination,
    /// It is never locked while the store is called.
    pub progress: &'a Mutex<Progress>,
    /// The approximate size of the largest objects.
    pub object_bytes: usize,
}

impl Shipper<'_> {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes over the saved progress if it is ahead. A node has heard nothing after a restart of all members,
    /// and knows too little after its machine was set back to an earlier state.
    pub fn catch_up(&self) -> Result<(), ObjectError> {
        let saved = Manifest::read_or_default(self.objects)?;
        let mut own = self.progress();
        if own.place != self.destination.hash() {
            return Ok(());
        }
        let rank = |progress: &Progress| (progress.rank(), progress.complete_ms());
        if let Some(saved) = saved.of(self.folder.group).filter(|saved| rank(saved) > rank(&own)) {
            *own = Progress { term: own.term, place: own.place, ..saved.clone() };
        }
        Ok(())
    }

    /// Ships the next segment, if there are new entries. With `may_leave_gap`, a leader that lacks them begins a
    /// new timeline.
    pub fn ship_log(&self, may_leave_gap: bool) -> Result<Shipped, ObjectError> {
        let before = self.progress().clone();
        if before.place != self.destination.hash() {
            return Ok(Shipped::Unconfirmed);
        }
        let read = || self.leader.tail(before.shipped(), self.object_bytes);
        let now_ms = self.leader.now_ms();
        let (tail, is_confirmed) = match read() {
            Some(tail) if is_busy(&tail, now_ms) => (Some(tail), false),
            // A deposed leader would take its group for idle, or its log for another one.
            _ => (self.leader.confirm().and_then(|()| read()), true),
        };
        let (tip, entries, last, has_more) = match (before.current, tail) {
            (Some(tip), Some(Tail::Follows { entries, last, has_more })) => (tip, entries, last, has_more),
            (_, Some(Tail::Diverged(_))) => return Err(ObjectError::MustFork(ForkCause::Diverged)),
            (_, Some(Tail::Truncated(applied))) => return self.bridge(&before, applied, may_leave_gap),
            _ => return Ok(Shipped::Unconfirmed),
        };
        let mut bytes = 0;
        if !entries.is_empty() {
            bytes = Segment::new(self.folder, tip, last, entries).put(self.objects)?.max(SEGMENT_COST_BYTES_MIN);
        }
        // A time in the future comes from a wrong clock. It does not mean that the backup is complete until now.
        let times = [last.time_ms, before.complete_ms().unwrap_or(0)];
        let past_ms = times.into_iter().filter(|time_ms| *time_ms <= now_ms + CLOCK_SKEW_MS_MAX).max();
        let known_ms = past_ms.unwrap_or(tip.timeline).min(now_ms);
        self.advance(&before, |progress| {
            progress.current = Some(Tip { position: last, ..tip });
            progress.log_bytes += bytes;
            progress.complete(if is_confirmed && !has_more { now_ms } else { known_ms });
        });
        Ok(if has_more { Shipped::Partly } else { Shipped::All })
    }

    /// Continues after the segments that other members have shipped, or else in a new timeline.
    fn bridge(&self, before: &Progress, applied: Position, may_leave_gap: bool) -> Result<Shipped, ObjectError> {
        if let Some(wanted @ Wanted { tip, .. }) = before.wanted() {
            let position = Inventory::end_after(self.objects, self.folder, tip)?;
            if position != tip.position {
                self.advance(before, |progress| progress.current = Some(Tip { position, ..tip }));
                return Ok(Shipped::Partly);
            }
            if !may_leave_gap || is_on(Mutation::TruncatedLogNeverShipped) {
                return Ok(Shipped::Lacking(wanted));
            }
        }
        // The wall clock may have been set back.
        let timeline = self.leader.now_ms().max(before.current.map_or(0, |tip| tip.timeline + 1));
        self.advance(before, |progress| {
            progress.current = Some(Tip { timeline, position: applied });
            progress.base = None;
            progress.log_bytes = 0;
            progress.epoch = self.leader.epoch();
        });
        Ok(Shipped::All)
    }

    /// Changes the progress, unless a message or another destination has replaced it during a step.
    fn advance(&self, before: &Progress, change: impl FnOnce(&mut Progress)) {
        let mut progress = self.progress();
        if (progress.current, progress.place) == (before.current, before.place) {
            change(&mut progress);
        }
    }

    /// Returns whether [`Shipper::ship_base`] has something to do.
    pub fn is_base_due(&self) -> bool {
        let now_ms = self.leader.now_ms();
        let progress = self.progress();
        let Some(base) = progress.base else { return progress.current.is_some() };
        // Without a newer base, deleted data would stay in the store for ever. A lifecycle rule of the store would
        // also reach the only base of an idle group.
        let is_old = now_ms.saturating_sub(base.written_ms) > self.destination.setting.keep_ms;
        let is_from_future = base.written_ms > now_ms + CLOCK_ERROR_MS_MAX;
        is_from_future
            || base.keys != self.destination.setting.keys_hash()
            || progress.log_bytes >= base.bytes.max(SEGMENTS_PER_BASE_MIN * self.object_bytes as u64)
            || is_old
    }

    /// Ships a base. Returns false if the replica has stopped to lead, or the timeline has ended.
    pub fn ship_base(&self) -> Result<bool, ObjectError> {
        let (tip, log_bytes) = {
            let progress = self.progress();
            (progress.current, progress.log_bytes)
        };
        let (Some(Tip { timeline, .. }), Some(mut base)) = (tip, self.leader.base()) else { return Ok(false) };
        let name = BaseName { position: base.position, written_ms: self.leader.now_ms() };
        let mut parts = Vec::new();
        let shipped = self.put_parts(timeline, name, &mut base, &mut parts);
        drop(base);
        let Ok(Some(bytes)) = shipped else {
            // Retention removes them otherwise. The error of the put says more.
            drop(self.objects.delete(&parts));
            return shipped.map(|_| false);
        };
        let mut progress = self.progress();
        if progress.current.is_some_and(|tip| tip.timeline == timeline) {
            progress.base =
                Some(ShippedBase { written_ms: name.written_ms, bytes, keys: self.destination.setting.keys_hash() });
            progress.log_bytes = progress.log_bytes.saturating_sub(log_bytes);
        }
        Ok(true)
    }

    /// Returns the size of the base if it is complete. `parts` gets the names of those that can be deleted.
    fn put_parts(
        &self,
        timeline: u64,
        name: BaseName,
        base: &mut Base,
        parts: &mut Vec<String>,
    ) -> Result<Option<u64>, ObjectError> {
        let mut bytes = 0;
        // A base is also finished if its timeline has ended. Writers that outrun the store would otherwise
        // prevent any backup.
        while self.leader.tail(None, 0).is_some() {
            let read = (base.next_part)(self.object_bytes);
            let (content, is_last) = read.map_err(|error| ObjectError::Failed(error.to_string()))?;
            bytes += content.len() as u64;
            let part = self.name(timeline, Content::BasePart { base: name, part: parts.len() as u64, is_last });
            if is_last {
                // This part may arrive after an error. Without the others, the base would look damaged.
                parts.clear();
                return self.objects.put(&part, content).map(|()| Some(bytes));
            }
            self.objects.put(&part, content)?;
            parts.push(part);
        }
        Ok(None)
    }

    /// Lists the objects, and removes those that no time since `keep_ms` before `now_ms` needs. If the newest
    /// state cannot be restored, a base becomes due. Returns whether it has come so far.
    pub fn survey(&self, now_ms: u64, keep_ms: u64) -> Result<bool, ObjectError> {
        let before = self.progress().clone();
        let Some(tip) = before.current else { return Ok(false) };
        let reaches = before.reaches.iter().copied().chain([Reach { tip, until_ms: u64::MAX }]).collect();
        let mut inventory = Inventory::list(self.objects, self.folder, reaches)?;
        if self.leader.confirm().is_none() {
            return Ok(false);
        }
        // A disk that was rolled back only a little lets a leader continue from a tip that is not the last one.
        let mut tails = inventory.newest_positions(tip.timeline).map(|at| self.leader.tail(Some(at), 0));
        if tails.any(|tail| matches!(tail, Some(Tail::Diverged(_)))) {
            return Err(ObjectError::MustFork(ForkCause::Diverged));
        }
        drop(tails);
        let is_intact = inventory.reaches_tip(tip);
        let expired = inventory.remove_expired(now_ms, keep_ms, tip.timeline);
        let spans = inventory.spans();
        {
            let mut progress = self.progress();
            if (progress.timeline(), progress.place) != (before.timeline(), self.destination.hash()) {
                return Ok(false);
            }
            if !is_intact && progress.base == before.base {
                progress.base = None;
            }
            progress.earliest_ms = spans.first().map(|span| span.from_ms);
            let gaps = spans.windows(2).map(|pair| Span { from_ms: pair[0].until_ms, until_ms: pair[1].from_ms });
            progress.gaps = gaps.collect();
            let lost =
                spans.last().zip(progress.complete_ms()).filter(|(last, complete_ms)| last.until_ms < *complete_ms);
            progress
                .gaps
                .extend(lost.map(|(last, complete_ms)| Span { from_ms: last.until_ms, until_ms: complete_ms + 1 }));
            progress.forget_oldest();
        }
        self.objects.delete(&expired).map(|()| true)
    }

    fn name(&self, timeline: u64, content: Content) -> String {
        ObjectName { folder: self.folder, timeline, content }.to_string()
    }
}

/// A confirmation is a read, which would make the store publish views while it is busy with writes.
fn is_busy(tail: &Tail, now_ms: u64) -> bool {
    matches!(tail, Tail::Follows { entries, last, has_more }
        if !entries.is_empty() && (*has_more || last.time_ms.abs_diff(now_ms) <= RECENT_MS))
}
