//! Decides which objects a restore reads, and which times it can reach.

use drey_machine::entry::Position;
use drey_types::codec::codec;
use drey_types::mutation::{Mutation, is_on};

use super::Inventory;
use super::inventory::Timeline;
use super::names::{BaseName, Content, SegmentName};

/// A plan looks behind so many bases that do not lead to its time. Each look walks through the segments.
const ABANDONED_BASES_MAX: usize = 8;

/// A period, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// Its beginning, in milliseconds since 1970.
    pub from_ms: u64,
    /// Its end.
    pub until_ms: u64,
}

codec! { struct Span { from_ms, until_ms } }

impl Span {
    /// Sorts periods, and joins those that touch.
    pub fn merge(spans: &mut Vec<Span>) {
        spans.sort();
        spans.dedup_by(|next, span| {
            let joins = next.from_ms <= span.until_ms.saturating_add(1);
            if joins {
                span.until_ms = span.until_ms.max(next.until_ms);
            }
            joins
        });
    }

    /// Returns the times that are in both lists.
    pub fn common(left: &[Span], right: &[Span]) -> Vec<Span> {
        let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
        let overlaps = pairs.map(|(left, right)| Span {
            from_ms: left.from_ms.max(right.from_ms),
            until_ms: left.until_ms.min(right.until_ms),
        });
        overlaps.filter(|span| span.from_ms <= span.until_ms).collect()
    }
}

/// What a restore reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The parts of a base, and then segments.
    pub objects: Vec<String>,
    /// Together, they have all writes before this time.
    pub until_ms: u64,
    /// Their last entry.
    pub end: Position,
    /// What is missing behind them, if the timeline goes on.
    pub missing: Option<String>,
}

/// Why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// The backup has not begun by then, has ended before, or has a gap there.
    NotCovered,
    /// This was written, and is gone.
    Missing(String),
}

impl Inventory {
    /// Plans a restore to a time by the names of the objects, which is right if the clocks were.
    pub fn plan_at(&self, time_ms: u64) -> Result<Plan, Unreachable> {
        let mut missing = None;
        for (&id, timeline) in self.timelines.iter().rev() {
            let bases = || timeline.complete_bases().filter(|base| timeline.first_ms(id, *base) <= time_ms);
            let plan_from = |base| self.plan_from(id, base, |at| at.time_ms > time_ms);
            let Some(plan) = bases().next_back().map(plan_from) else {
                missing = missing.or_else(|| self.missing_part(id, timeline).filter(|_| id <= time_ms));
                continue;
            };
            if time_ms <= plan.until_ms {
                return Ok(Plan { missing: None, ..plan });
            }
            // After a disk was rolled back, the last bases can be from an abandoned history.
            let mut earlier = bases().rev().skip(1).take(ABANDONED_BASES_MAX).map(plan_from);
            if let Some(plan) = earlier.find(|plan| time_ms <= plan.until_ms) {
                return Ok(Plan { missing: None, ..plan });
            }
            missing = missing.or(plan.missing.filter(|_| time_ms <= self.end_ms(id)));
        }
        let lost = || self.lost_base().filter(|_| self.last_reach().is_some_and(|it| it.tip.timeline <= time_ms));
        Err(missing.or_else(lost).map_or(Unreachable::NotCovered, Unreachable::Missing))
    }

    /// Plans a restore of the last state that has arrived.
    pub fn plan_latest(&self) -> Result<Plan, Unreachable> {
        let (newest, last) = (self.newest_first().first().copied(), self.last_reach().map(|reach| reach.tip.timeline));
        if let Some(missing) = self.lost_base().filter(|_| newest <= last) {
            return Err(Unreachable::Missing(missing));
        }
        let id = newest.ok_or(Unreachable::NotCovered)?;
        let timeline = &self.timelines[&id];
        let mut bases = timeline.complete_bases().rev();
        let last = bases.next().ok_or(Unreachable::NotCovered)?;
        let base = [last].into_iter().chain(bases).find(|base| !timeline.has_abandoned(base.position));
        let plan = self.plan_from(id, base.unwrap_or(last), |_| false);
        plan.missing.clone().map_or(Ok(plan), |missing| Err(Unreachable::Missing(missing)))
    }

    /// Returns a plan for each base, newest first. It goes as far as the segments lead.
    pub fn plans(&self) -> impl Iterator<Item = Plan> {
        self.newest_first().into_iter().flat_map(move |id| {
            self.timelines[&id].complete_bases().rev().map(move |base| self.plan_from(id, base, |_| false))
        })
    }

    /// Returns the timelines that have a base. Times do not decide their order, because a clock may have been far
    /// ahead. A leader that was deposed meanwhile can have begun the last one, but has a lower term.
    fn newest_first(&self) -> Vec<u64> {
        let with_base = self.timelines.iter().filter(|(_, timeline)| timeline.complete_bases().next().is_some());
        let mut ranked: Vec<_> = with_base.map(|(id, timeline)| (timeline.newest().map(|at| at.term), *id)).collect();
        ranked.sort();
        let mut ids: Vec<u64> = ranked.into_iter().rev().map(|(_, id)| id).collect();
        // Terms follow the clock, so they can have fallen with a disk that was rolled back.
        let last = self.last_reach().map(|reach| reach.tip.timeline);
        if let Some(at) = ids.iter().position(|id| Some(*id) == last && *id > ids[0]) {
            ids[..=at].rotate_right(1);
        }
        ids
    }

    /// Returns the times that a restore can reach, in order.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = self.stretches().map(|(span, _)| span).collect();
        spans.retain(|span| span.from_ms <= span.until_ms);
        Span::merge(&mut spans);
        spans
    }

    /// Returns all that was written after the first base of a timeline, and is gone.
    pub fn missing(&self) -> Vec<String> {
        let parts = self.timelines.iter().filter_map(|(id, timeline)| self.missing_part(*id, timeline));
        let mut missing: Vec<String> = parts.chain(self.stretches().filter_map(|(_, missing)| missing)).collect();
        missing.extend(self.lost_base());
        missing.sort();
        missing.dedup();
        missing
    }

    /// Returns for each base how far it leads towards the next one, and what is missing there.
    fn stretches(&self) -> impl Iterator<Item = (Span, Option<String>)> {
        self.timelines.iter().flat_map(move |(&id, timeline)| {
            let nexts = timeline.complete_bases().skip(1).map(Some).chain([None]);
            timeline.complete_bases().zip(nexts).map(move |(base, next)| {
                // If a clock was ahead at the next base, this one also serves the times until then.
                let is_at_next = |at: Position| {
                    next.is_some_and(|next| at.index >= next.position.index && at.time_ms >= next.position.time_ms)
                };
                let path =
                    if is_at_next(base.position) { Vec::new() } else { timeline.path(base.position, is_at_next) };
                let end = path.last().map_or(base.position, |segment| segment.last);
                let from_ms = timeline.first_ms(id, base);
                match is_at_next(end) {
                    true => (Span { from_ms, until_ms: end.time_ms }, None),
                    false => {
                        (Span { from_ms, until_ms: self.until_ms(id, end).max(from_ms) }, self.missing_after(id, end))
                    }
                }
            })
        })
    }

    pub(super) fn plan_from(&self, id: u64, base: BaseName, is_far_enough: impl Fn(Position) -> bool) -> Plan {
        let timeline = &self.timelines[&id];
        let path = timeline.path(base.position, is_far_enough);
        let end = path.last().map_or(base.position, |segment| segment.last);
        let segments = path.into_iter().map(|segment| self.name(id, Content::Segment(segment)));
        Plan {
            objects: self.names_of_base(id, base, &timeline.bases[&base]).chain(segments).collect(),
            until_ms: self.until_ms(id, end).max(timeline.first_ms(id, base)),
            end,
            missing: self.missing_after(id, end),
        }
    }

    /// Returns the time before which a position has all writes.
    fn until_ms(&self, id: u64, at: Position) -> u64 {
        // After a rollback, a position with a lower term belongs to the abandoned history.
        let has_tip = |Position { index, term, .. }| index <= at.index && term <= at.term;
        let reach =
            self.reach(id).filter(|reach| has_tip(reach.tip.position) || is_on(Mutation::MissingSegmentIgnored));
        at.time_ms.max(reach.map_or(0, |reach| reach.until_ms))
    }

    /// Names the entries behind the end of a path, if later ones were shipped. A base can be ahead of the segments.
    fn missing_after(&self, id: u64, end: Position) -> Option<String> {
        let is_later = |at: &Position| at.index > end.index && at.term >= end.term;
        let next = self.timelines[&id].segments.iter().map(|segment: &SegmentName| segment.after).find(is_later);
        let last = next.or(self.reach(id).map(|reach| reach.tip.position).filter(is_later))?;
        let (folder, first) = (self.folder, end.index.0 + 1);
        Some(format!("the log in {folder}/{id:013} from entry {first} to {}", last.index))
    }

    fn missing_part(&self, id: u64, timeline: &Timeline) -> Option<String> {
        let (base, part) = timeline.bases.iter().find_map(|(base, parts)| Some((*base, parts.first_missing()?)))?;
        Some(format!("the object {}", self.name(id, Content::BasePart { base, part, is_last: false })))
    }

    /// Names the base of the last timeline, if that had one, and has none now.
    fn lost_base(&self) -> Option<String> {
        let id = self.last_reach()?.tip.timeline;
        let timeline = self.timelines.get(&id);
        let has_base = timeline.is_some_and(|timeline| timeline.complete_bases().next().is_some());
        let part = || timeline.and_then(|timeline| self.missing_part(id, timeline));
        (!has_base).then(|| part().unwrap_or_else(|| format!("the base in {}/{id:013}", self.folder)))
    }
}
