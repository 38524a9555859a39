//! How far the backup of a group has come. Its leader tells the other members, so that they keep the entries
//! after that, and can continue.

use drey_machine::entry::Position;
use drey_types::codec::codec;
use drey_types::{GroupId, LogIndex, Term};

use super::{Span, Wanted};

/// How many timelines and gaps a [`Progress`] remembers.
const TIMELINES_KEPT: usize = 8;

/// The backup of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The group.
    pub group: GroupId,
    /// The term of the leader that ships it.
    pub term: Term,
    /// The hash of the destination that all this is about.
    pub place: u64,
    /// The timeline, and its last entry that has arrived.
    pub(super) current: Option<Tip>,
    /// The cluster's epoch when it began. A recovery from a lost quorum changes the state without an entry.
    pub(super) epoch: u64,
    /// The newest base of that timeline.
    pub(super) base: Option<ShippedBase>,
    /// The cost of a restore of the segments since that base, in bytes.
    pub(super) log_bytes: u64,
    /// The last timelines that have a base, oldest first.
    pub reaches: Vec<Reach>,
    /// The earliest time that can be restored, as of the last list of the objects.
    pub earliest_ms: Option<u64>,
    /// The last periods after it that cannot be restored.
    pub gaps: Vec<Span>,
    /// Why the last segment has not arrived.
    pub log_problem: Option<String>,
    /// Why the last base has not arrived, or why old objects were not removed.
    pub base_problem: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tip {
    pub timeline: u64,
    pub position: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShippedBase {
    pub written_ms: u64,
    pub bytes: u64,
    /// A hash of the keys that it is encrypted to.
    pub keys: u64,
}

/// How far a timeline can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    pub(super) tip: Tip,
    /// The tip has every write that was acknowledged before this time.
    pub until_ms: u64,
}

codec! { struct Tip { timeline, position } }
codec! { struct ShippedBase { written_ms, bytes, keys } }
codec! { struct Reach { tip, until_ms } }
codec! {
    struct Progress {
        group, term, place, current, epoch, base, log_bytes, reaches, earliest_ms, gaps, log_problem, base_problem
    }
}

impl Progress {
    /// Returns the progress of a group that has shipped nothing to a place.
    pub fn new(group: GroupId, place: u64) -> Progress {
        Progress { group, place, ..Progress::default() }
    }

    /// Returns the last entry that has arrived. The log should keep those after it.
    pub fn shipped(&self) -> Option<Position> {
        self.current.map(|tip| tip.position)
    }

    /// Returns the current timeline, and the epoch in which it began.
    pub fn timeline(&self) -> Option<(u64, u64)> {
        self.current.map(|tip| (tip.timeline, self.epoch))
    }

    /// Returns the time before which a restore has all writes.
    pub fn complete_ms(&self) -> Option<u64> {
        self.reaches.last().map(|reach| reach.until_ms)
    }

    /// Returns whether the current timeline has a base.
    pub fn has_base(&self) -> bool {
        self.base.is_some()
    }

    /// Returns whether a restore has an entry.
    pub fn has_entry(&self, index: LogIndex) -> bool {
        self.reaches.last().is_some_and(|reach| reach.tip.position.index >= index)
    }

    /// Returns a request for the entries that have not arrived.
    pub fn wanted(&self) -> Option<Wanted> {
        self.current.map(|tip| Wanted { group: self.group, place: self.place, tip })
    }

    /// Orders two states of the same group.
    pub(super) fn rank(&self) -> Option<(u64, LogIndex)> {
        self.current.map(|tip| (tip.timeline, tip.position.index))
    }

    /// Takes what another member has said. A leader that has just started may know nothing, and be unable to read
    /// the store. Returns what to tell it then.
    pub fn hear(&mut self, heard: Progress) -> Option<Progress> {
        let is_same_place = heard.place == self.place;
        match (heard.current, self.current) {
            (None, Some(_)) if is_same_place && heard.term >= self.term => {
                self.term = heard.term;
                self.log_problem = heard.log_problem;
                // Without a term, it replaces nothing that the leader has learned meanwhile.
                return Some(Progress { term: Term(0), ..self.clone() });
            }
            _ if heard.term >= self.term => *self = heard,
            (Some(_), None) if is_same_place => {
                *self = Progress { term: self.term, log_problem: self.log_problem.take(), ..heard };
            }
            _ => {}
        }
        None
    }

    /// Notes that the current tip has all writes before a time. That only counts if a base precedes it.
    pub(super) fn complete(&mut self, until_ms: u64) {
        let (Some(tip), Some(base)) = (self.current, self.base) else { return };
        match self.reaches.last_mut() {
            Some(reach) if reach.tip.timeline == tip.timeline => *reach = Reach { tip, until_ms },
            last => {
                // An earlier timeline may have ended right after its base.
                let known_ms = last.map(|last| last.until_ms).or(self.earliest_ms.filter(|ms| *ms < tip.timeline));
                let gap = known_ms.map(|from_ms| Span { from_ms, until_ms: until_ms.max(base.written_ms) });
                self.gaps.extend(gap.filter(|gap| gap.from_ms < gap.until_ms));
                self.reaches.push(Reach { tip, until_ms });
            }
        }
        self.forget_oldest();
    }

    /// Bounds the lists. The times before a forgotten gap no longer count as restorable.
    pub(super) fn forget_oldest(&mut self) {
        self.reaches.drain(..self.reaches.len().saturating_sub(TIMELINES_KEPT));
        let forgotten = self.gaps.drain(..self.gaps.len().saturating_sub(TIMELINES_KEPT - 1));
        self.earliest_ms = self.earliest_ms.max(forgotten.map(|gap| gap.until_ms).max());
    }
}
