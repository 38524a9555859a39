//! The objects that a store has of one group, and how they connect.

use std::collections::{BTreeMap, BTreeSet};

use drey_machine::entry::Position;

use super::names::{BaseName, Content, ObjectName, SegmentName};
use super::progress::Tip;
use super::{GroupFolder, ObjectError, Objects, Reach};

/// The objects of a group.
#[derive(Clone, Debug)]
pub struct Inventory {
    pub(super) folder: GroupFolder,
    /// By the time at which they began.
    pub(super) timelines: BTreeMap<u64, Timeline>,
    reaches: Vec<Reach>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    pub bases: BTreeMap<BaseName, Parts>,
    /// In the order of their last entries.
    pub segments: BTreeSet<SegmentName>,
}

/// The parts of a base that exist.
#[derive(Clone, Debug, Default)]
pub(super) struct Parts {
    pub numbers: BTreeSet<u64>,
    pub last: Option<u64>,
}

impl Parts {
    pub(super) fn is_complete(&self) -> bool {
        self.last.is_some() && self.last == self.numbers.last().copied() && self.first_missing().is_none()
    }

    /// Returns a part that was written before the last one, and is gone.
    pub(super) fn first_missing(&self) -> Option<u64> {
        (0..self.last?).find(|number| !self.numbers.contains(number))
    }
}

impl Timeline {
    /// Oldest first.
    pub(super) fn complete_bases(&self) -> impl DoubleEndedIterator<Item = BaseName> {
        self.bases.iter().filter(|(_, parts)| parts.is_complete()).map(|(base, _)| *base)
    }

    /// Returns the segments that lead from a base to the first position that is far enough, or else as far as
    /// possible.
    pub(super) fn path(&self, base: Position, is_far_enough: impl Fn(Position) -> bool) -> Vec<SegmentName> {
        let later = SegmentName { last: Position { time_ms: u64::MAX, ..base }, after: base };
        let mut ending_at: BTreeMap<Position, SegmentName> = BTreeMap::new();
        let mut leaf: Option<SegmentName> = None;
        for segment in self.segments.range(later..).filter(|segment| segment.last.index > base.index) {
            if segment.may_continue(base) || ending_at.contains_key(&segment.after) {
                ending_at.insert(segment.last, *segment);
                // After a rollback, entries of a lower term can have higher indexes.
                if leaf.is_none_or(|leaf| leaf.last.term <= segment.last.term) {
                    leaf = Some(*segment);
                    if is_far_enough(segment.last) {
                        break;
                    }
                }
            }
        }
        let mut path: Vec<_> = std::iter::successors(leaf, |segment| ending_at.get(&segment.after).copied()).collect();
        path.reverse();
        path
    }

    /// Returns the earliest time that a base can stand for. One that was written while the clock was behind does not
    /// reach back before its timeline.
    pub(super) fn first_ms(&self, id: u64, base: BaseName) -> u64 {
        let has_clock_passed = self.segments.last().is_some_and(|segment| segment.last.time_ms >= id);
        base.first_ms(id).max(if has_clock_passed { id } else { 0 })
    }

    /// Returns whether a later leader has replaced the entry at a position, because a disk was rolled back.
    pub(super) fn has_abandoned(&self, at: Position) -> bool {
        self.segments.iter().any(|segment| segment.last.index <= at.index && segment.last.term > at.term)
    }

    /// Returns the last position of any object.
    pub(super) fn newest(&self) -> Option<Position> {
        let positions = self.segments.iter().map(|segment| segment.last);
        positions.chain(self.complete_bases().map(|base| base.position)).max_by_key(|at| (at.term, at.index))
    }
}

impl Inventory {
    /// Lists the objects of a group. `reaches` must be from before the list, so that it has their tips.
    pub fn list(objects: &dyn Objects, folder: GroupFolder, reaches: Vec<Reach>) -> Result<Inventory, ObjectError> {
        Ok(Inventory::of(objects.list(&folder.to_string(), "")?, folder, reaches))
    }

    /// Returns how far the segments in the store lead from a tip.
    pub(super) fn end_after(objects: &dyn Objects, folder: GroupFolder, tip: Tip) -> Result<Position, ObjectError> {
        let names =
            objects.list(&format!("{folder}/{:013}", tip.timeline), &format!("log-{:016}", tip.position.index.0))?;
        let timeline = Inventory::of(names, folder, Vec::new()).timelines.remove(&tip.timeline).unwrap_or_default();
        Ok(timeline.path(tip.position, |_| false).last().map_or(tip.position, |segment| segment.last))
    }

    pub(super) fn of(names: Vec<String>, folder: GroupFolder, reaches: Vec<Reach>) -> Inventory {
        let mut timelines: BTreeMap<u64, Timeline> = BTreeMap::new();
        for name in names {
            let Some(name) = ObjectName::parse(&name).filter(|name| name.folder == folder) else { continue };
            let timeline = timelines.entry(name.timeline).or_default();
            match name.content {
                Content::Segment(segment) => _ = timeline.segments.insert(segment),
                Content::BasePart { base, part, is_last } => {
                    let parts = timeline.bases.entry(base).or_default();
                    parts.numbers.insert(part);
                    parts.last = parts.last.or(is_last.then_some(part));
                }
            }
        }
        Inventory { folder, timelines, reaches }
    }

    /// Returns whether the group is known to have had no write, so that a restore can do without its objects.
    pub fn was_never_written(&self) -> bool {
        let mut ends = self.timelines.values().filter_map(Timeline::newest);
        self.last_reach().is_some_and(|reach| reach.tip.position.time_ms == 0) && ends.all(|end| end.time_ms == 0)
    }

    /// Returns the names of all objects.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.timelines.iter().flat_map(move |(&id, timeline)| {
            let parts = timeline.bases.iter().flat_map(move |(base, parts)| self.names_of_base(id, *base, parts));
            parts.chain(timeline.segments.iter().map(move |segment| self.name(id, Content::Segment(*segment))))
        })
    }

    /// Plans without an object from now on, because it cannot be read.
    pub fn forget(&mut self, name: &str) {
        let Some(name) = ObjectName::parse(name).filter(|name| name.folder == self.folder) else { return };
        let Some(timeline) = self.timelines.get_mut(&name.timeline) else { return };
        match name.content {
            Content::Segment(segment) => _ = timeline.segments.remove(&segment),
            Content::BasePart { base, .. } => _ = timeline.bases.remove(&base),
        }
    }

    pub(super) fn name(&self, timeline: u64, content: Content) -> String {
        ObjectName { folder: self.folder, timeline, content }.to_string()
    }

    pub(super) fn names_of_base(
        &self,
        timeline: u64,
        base: BaseName,
        parts: &Parts,
    ) -> impl DoubleEndedIterator<Item = String> {
        let content = move |part: u64| Content::BasePart { base, part, is_last: parts.last == Some(part) };
        parts.numbers.iter().map(move |part| self.name(timeline, content(*part)))
    }

    pub(super) fn reach(&self, timeline: u64) -> Option<Reach> {
        self.reaches.iter().rfind(|reach| reach.tip.timeline == timeline).copied()
    }

    pub(super) fn last_reach(&self) -> Option<Reach> {
        self.reaches.last().copied()
    }

    /// Returns the last time of which a timeline knows anything.
    pub(super) fn end_ms(&self, id: u64) -> u64 {
        let newest = self.timelines.get(&id).and_then(Timeline::newest).map_or(0, |newest| newest.time_ms);
        id.max(newest).max(self.reach(id).map_or(0, |reach| reach.until_ms))
    }

    /// Returns the ends of a timeline's last segment and base.
    pub(super) fn newest_positions(&self, id: u64) -> impl Iterator<Item = Position> {
        self.timelines.get(&id).into_iter().flat_map(|timeline| {
            let base = timeline.complete_bases().next_back().map(|base| base.position);
            timeline.segments.last().map(|segment| segment.last).into_iter().chain(base)
        })
    }

    /// Returns whether segments lead from the newest base to a tip.
    pub(super) fn reaches_tip(&self, tip: Tip) -> bool {
        let Some(timeline) = self.timelines.get(&tip.timeline) else { return false };
        timeline.complete_bases().next_back().is_some_and(|base| {
            let path = || timeline.path(base.position, |at| at == tip.position);
            base.position.index >= tip.position.index || path().last().is_some_and(|it| it.last == tip.position)
        })
    }
}
