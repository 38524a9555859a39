//! The steps by which a leader ships its group. They wait for the store. One thread can ship the log while
//! another one ships a base or removes old objects.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::names::{BaseName, Content, ObjectName, SegmentName};
use super::progress::{ShippedBase, TIMELINES_KEPT, Tip};
use super::{GroupFolder, Inventory, ObjectError, Objects, Position, Progress, Reach, SavedProgress, Span, segment};
use crate::storage_jobs::Committed;
use crate::store::StoreError;
use crate::system::BackupSetting;

/// A segment counts as at least this size, because a restore needs a request for it.
const SEGMENT_COST_BYTES_MIN: u64 = 16 << 10;
/// Segments up to this number of the largest ones never make a base due.
const SEGMENTS_PER_BASE_MIN: u64 = 4;
/// A base that seems to be from further in the future cannot serve a restore to a time.
const CLOCK_ERROR_MS_MAX: u64 = 60_000;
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
    /// The store.
    pub objects: &'a dyn Objects,
    /// The group's folder.
    pub folder: GroupFolder,
    /// What the operator has asked for.
    pub setting: &'a BackupSetting,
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
        let saved = SavedProgress::read_or_default(self.objects)?;
        let mut own = self.progress();
        if own.place != self.setting.place_hash() {
            return Ok(());
        }
        let rank = |progress: &Progress| progress.current.map(|tip| (tip.timeline, tip.position.index));
        if let Some(saved) = saved.of(self.folder.group).filter(|saved| rank(saved) > rank(&own)) {
            *own = Progress { term: own.term, place: own.place, ..saved.clone() };
        }
        Ok(())
    }

    /// Ships the next segment, if there are new entries. Returns whether more wait.
    pub fn ship_log(&self) -> Result<bool, ObjectError> {
        let tip =
            Some(self.progress()).filter(|progress| progress.epoch == self.leader.epoch()).and_then(|it| it.current);
        let read = || self.leader.tail(tip.map(|tip| tip.position), self.object_bytes);
        let now_ms = self.leader.now_ms();
        let (tail, confirmed_ms) = match read() {
            Some(tail) if is_busy(&tail, now_ms) => (Some(tail), None),
            // A deposed leader would take its group for idle, or its log for another one.
            _ => (self.leader.confirm().and_then(|()| read()), Some(now_ms)),
        };
        let (tip, entries, last, has_more) = match (tip, tail) {
            (Some(tip), Some(Tail::Follows { entries, last, has_more })) => (tip, entries, last, has_more),
            (_, Some(Tail::Truncated(applied) | Tail::Diverged(applied))) => {
                self.begin_timeline(applied);
                return Ok(false);
            }
            _ => return Ok(false),
        };
        let mut bytes = 0;
        if !entries.is_empty() {
            let content = segment::encode(&entries);
            bytes = SEGMENT_COST_BYTES_MIN.max(content.len() as u64);
            let name = self.name(tip.timeline, Content::Segment(SegmentName { after: tip.position, last }));
            self.objects.put(&name, content)?;
        }
        let mut progress = self.progress();
        if progress.current == Some(tip) && progress.place == self.setting.place_hash() {
            progress.current = Some(Tip { position: last, ..tip });
            progress.log_bytes += bytes;
            progress.complete(confirmed_ms.filter(|_| !has_more).unwrap_or(last.time_ms));
        }
        Ok(has_more)
    }

    fn begin_timeline(&self, position: Position) {
        let mut progress = self.progress();
        // The wall clock may have been set back.
        let timeline = self.leader.now_ms().max(progress.current.map_or(0, |tip| tip.timeline + 1));
        (progress.current, progress.base, progress.log_bytes) = (Some(Tip { timeline, position }), None, 0);
        progress.epoch = self.leader.epoch();
    }

    /// Returns whether [`Shipper::ship_base`] has something to do.
    pub fn is_base_due(&self) -> bool {
        let progress = self.progress();
        let Some(base) = progress.base else { return progress.current.is_some() };
        // Without a newer base, deleted data would stay in the store for ever.
        let is_old = self.leader.now_ms().saturating_sub(base.written_ms) > self.setting.keep_ms;
        let is_from_future = base.written_ms > self.leader.now_ms() + CLOCK_ERROR_MS_MAX;
        is_from_future
            || base.keys != self.setting.keys_hash()
            || progress.log_bytes >= base.bytes.max(SEGMENTS_PER_BASE_MIN * self.object_bytes as u64)
            || (is_old && progress.log_bytes > 0)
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
            progress.base = Some(ShippedBase { written_ms: name.written_ms, bytes, keys: self.setting.keys_hash() });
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
    pub fn survey(&self, now_ms: u64) -> Result<bool, ObjectError> {
        let before = self.progress().clone();
        let Some(tip) = before.current else { return Ok(false) };
        let reaches = before.reaches.iter().copied().chain([Reach { tip, until_ms: u64::MAX }]).collect();
        let mut inventory = Inventory::list(self.objects, self.folder, reaches)?;
        if self.leader.confirm().is_none() {
            return Ok(false);
        }
        // A disk that was rolled back only a little lets a leader continue from a tip that is not the last one.
        let mut tails = inventory.newest_positions(tip.timeline).map(|at| self.leader.tail(Some(at), 0));
        if let Some(Some(Tail::Diverged(applied))) = tails.find(|tail| matches!(tail, Some(Tail::Diverged(_)))) {
            self.begin_timeline(applied);
            return Ok(false);
        }
        drop(tails);
        let is_intact = inventory.reaches_tip(tip);
        let expired = inventory.remove_expired(now_ms, self.setting.keep_ms, tip.timeline);
        let spans = inventory.spans();
        {
            let mut progress = self.progress();
            if !is_intact && progress.base == before.base {
                progress.base = None;
            }
            progress.earliest_ms = spans.first().map(|span| span.from_ms);
            let gaps = spans.windows(2).map(|pair| Span { from_ms: pair[0].until_ms, until_ms: pair[1].from_ms });
            progress.gaps = gaps.skip(spans.len().saturating_sub(TIMELINES_KEPT + 1)).collect();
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
