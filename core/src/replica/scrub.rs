//! Scrubbing: the replicas of a group regularly compare their state.
//!
//! In each pass, the leader goes through the group's state in parts. For each part, it proposes an
//! entry that changes nothing, and asks all replicas to hash the part as of this entry. If the
//! hashes differ, the state of a replica is wrong. Scrubbing also reads everything, so that the
//! storage engine notices damaged blocks.
//!
//! A lost or late answer is left out of the scrub. The leader decides what to do about a
//! difference at the end of the pass, because a replica that is right in one part may be wrong in
//! another.
//!
//! This file has the decisions, `scrub_steps` has the messages and jobs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::operation::ScrubStatus;
use crate::storage_jobs::Committed;
use crate::types::{LogIndex, NodeId, Term};

/// The time until the first pass of a new leader, and until the pass after one that found a
/// difference. A shorter scrub interval applies instead.
const FIRST_PASS_MS: u64 = 10 * 60_000;
/// A replica that did not answer is left out for up to this number of parts.
const SILENT_FOR_PARTS: u64 = 256;

/// A part of the state that a replica is asked to hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// The part is hashed as of this entry.
    pub index: LogIndex,
    /// The term of the entry and of the leader.
    pub term: Term,
    /// The leader.
    pub leader: NodeId,
    /// The start of the part.
    pub position: Bytes,
    /// The approximate size of the part.
    pub bytes_max: u64,
}

/// The scrubbing of one replica.
#[derive(Default)]
pub(super) struct Scrub {
    /// The last part that was asked for, if its entry is not applied yet.
    awaited: Option<Part>,
    /// The part that the store reads now.
    reading: Option<Part>,
    /// As a leader: the current pass.
    pass: Option<Pass>,
    /// As a leader: when the last pass started.
    begun_ms: Option<u64>,
    /// As a leader: when the last complete pass ended.
    ended_ms: Option<u64>,
    /// The last pass found a difference.
    has_difference: bool,
    status: ScrubStatus,
}

/// A leader's pass through the state.
struct Pass {
    /// The start of the current part.
    position: Bytes,
    parts: u64,
    /// Replicas that did not answer, and are left out for a while.
    silent: BTreeSet<NodeId>,
    /// Replicas that missed at least one part.
    missing: BTreeSet<NodeId>,
    /// A quorum has compared each part so far.
    is_complete: bool,
    /// Replicas that differed from a quorum in at least one part.
    wrong: BTreeSet<NodeId>,
    /// In at least one part, no quorum agreed.
    is_undecided: bool,
    /// The current part is compared a second time. A replica that did not answer the first time may
    /// complete a majority then.
    is_repeated: bool,
    round: Option<Round>,
}

/// The scrub of one part.
struct Round {
    index: LogIndex,
    until_ms: u64,
    asked: BTreeSet<NodeId>,
    hashes: BTreeMap<NodeId, u64>,
    /// The start of the next part, or `None` at the end of the state. Known once the leader itself
    /// has read this part.
    next: Option<Option<Bytes>>,
}

/// A difference between the states of the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// The states were compared as of this entry.
    pub index: LogIndex,
    /// The replicas that differ from a quorum. Without a quorum, all that answered.
    pub replicas: Vec<NodeId>,
    /// Whether a quorum agrees.
    pub is_minority: bool,
}

/// The result of a part.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PartResult {
    pub difference: Option<Difference>,
    /// At the end of a pass: the replica that should copy the leader's state. One at a time, so
    /// that the others still are a quorum.
    pub heal: Option<NodeId>,
}

impl Scrub {
    /// Takes the awaited part if its entry is among these, and the position of the entry.
    pub(super) fn take_part_due_among(&mut self, entries: &[Committed]) -> Option<(usize, Part)> {
        let part = self.awaited.as_ref()?;
        let is_last = |entry: &Committed| entry.index == part.index && entry.term == part.term;
        let last = entries.iter().position(is_last)?;
        Some((last, self.awaited.take()?))
    }

    /// Expects the entry of this part.
    pub(super) fn expect(&mut self, part: Part) {
        self.awaited = Some(part);
    }

    /// Returns whether the store is reading a part.
    pub(super) fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    /// Notes the part that the store reads from now on.
    pub(super) fn start_reading(&mut self, part: Part) {
        self.reading = Some(part);
    }

    /// Takes the part that the store has read.
    pub(super) fn end_reading(&mut self) -> Option<Part> {
        self.reading.take()
    }

    /// Returns whether this replica still has a part to read.
    pub(super) fn is_busy(&self) -> bool {
        self.awaited.is_some() || self.is_reading()
    }

    /// As a leader since `led_since_ms`: returns the start of the next part, if it is due. Passes
    /// start every `interval_ms`.
    pub(super) fn due(&mut self, now_ms: u64, led_since_ms: u64, interval_ms: u64) -> Option<Bytes> {
        if interval_ms == 0 {
            return None;
        }
        let soon_ms = interval_ms.min(FIRST_PASS_MS);
        let begin_ms = match self.begun_ms {
            Some(begun_ms) => begun_ms.saturating_add(if self.has_difference { soon_ms } else { interval_ms }),
            None => led_since_ms + soon_ms,
        };
        if self.pass.is_none() && now_ms >= begin_ms {
            self.begun_ms = Some(now_ms);
            self.pass = Some(Pass {
                position: Bytes::new(),
                parts: 0,
                silent: BTreeSet::new(),
                missing: BTreeSet::new(),
                is_complete: true,
                wrong: BTreeSet::new(),
                is_undecided: false,
                is_repeated: false,
                round: None,
            });
            (self.status.bytes, self.status.is_running) = (0, true);
        }
        let pass = self.pass.as_ref().filter(|pass| pass.round.is_none())?;
        Some(pass.position.clone())
    }

    /// The order in which groups are scrubbed: first those in the middle of a pass, then those
    /// whose last pass is the oldest.
    pub(super) fn rank(&self) -> (bool, Option<u64>) {
        (self.pass.is_none(), self.begun_ms)
    }

    /// Starts the scrub of a part at this index. Returns the members to ask: those that are in
    /// reach and have answered lately.
    pub(super) fn begin(
        &mut self,
        index: LogIndex,
        members: &[NodeId],
        is_reached: impl Fn(NodeId) -> bool,
        until_ms: u64,
    ) -> BTreeSet<NodeId> {
        let Some(pass) = &mut self.pass else { return BTreeSet::new() };
        if pass.parts.is_multiple_of(SILENT_FOR_PARTS) {
            pass.silent.clear();
        }
        pass.parts += 1;
        let is_asked = |id: &NodeId| is_reached(*id) && !pass.silent.contains(id);
        let (asked, others): (BTreeSet<_>, BTreeSet<_>) = members.iter().copied().partition(is_asked);
        pass.missing.extend(others);
        pass.round = Some(Round { index, until_ms, asked: asked.clone(), hashes: BTreeMap::new(), next: None });
        asked
    }

    /// Returns whether a part is being compared.
    pub(super) fn is_comparing(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.round.is_some())
    }

    fn round(&mut self, index: LogIndex) -> Option<&mut Round> {
        self.pass.as_mut()?.round.as_mut().filter(|round| round.index == index)
    }

    /// Notes that the leader's own store has read the part.
    pub(super) fn read(&mut self, index: LogIndex, bytes: u64, next: Option<Bytes>) {
        if let Some(round) = self.round(index) {
            round.next = Some(next);
            self.status.bytes += bytes;
        }
    }

    /// Takes the hash of a replica.
    pub(super) fn answered(&mut self, from: NodeId, index: LogIndex, hash: u64) {
        if let Some(round) = self.round(index).filter(|round| round.asked.contains(&from)) {
            round.hashes.insert(from, hash);
        }
    }

    /// Ends the part once the leader itself, `own`, has read it, and all others have answered or
    /// are too late.
    pub(super) fn end_part(
        &mut self,
        now_ms: u64,
        own: NodeId,
        is_quorum: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) -> PartResult {
        let Some(pass) = &mut self.pass else { return PartResult::default() };
        let is_over = |round: &mut Round| {
            round.next.is_some() && (round.hashes.len() == round.asked.len() || now_ms >= round.until_ms)
        };
        let Some(round) = pass.round.take_if(is_over) else { return PartResult::default() };
        let answered: BTreeSet<NodeId> = round.hashes.keys().copied().collect();
        let silent = round.asked.difference(&answered).copied();
        pass.silent.extend(silent.clone());
        pass.missing.extend(silent);
        pass.is_complete &= is_quorum(&answered);
        self.status.skipped = pass.missing.len() as u64;
        let difference = difference(round.index, &round.hashes, is_quorum);
        if difference.as_ref().is_some_and(|difference| !difference.is_minority) && !pass.is_repeated {
            // No quorum agrees. The replicas that were left out may decide it.
            pass.is_repeated = true;
            pass.silent.clear();
            return PartResult::default();
        }
        pass.is_repeated = false;
        self.status.differences += u64::from(difference.is_some());
        match &difference {
            Some(Difference { is_minority: true, replicas, .. }) => pass.wrong.extend(replicas),
            Some(_) => pass.is_undecided = true,
            None => {}
        }
        let heal = match round.next.flatten() {
            Some(next) => {
                pass.position = next;
                None
            }
            None => self.end_pass(now_ms, own),
        };
        PartResult { difference, heal }
    }

    fn end_pass(&mut self, now_ms: u64, own: NodeId) -> Option<NodeId> {
        let pass = self.pass.take()?;
        (self.status.previous_bytes, self.status.is_running) = (self.status.bytes, false);
        self.has_difference = !pass.wrong.is_empty() || pass.is_undecided;
        if pass.is_complete {
            self.status.passes += 1;
            self.ended_ms = Some(now_ms);
        }
        // A wrong replica copies the state of the leader, which must be right in all parts. If only
        // the leader is wrong, it first transfers its leadership.
        let has_right_source = !pass.is_undecided && (!pass.wrong.contains(&own) || pass.wrong.len() == 1);
        pass.wrong.first().copied().filter(|_| has_right_source)
    }

    /// Ends everything that belongs to the last term.
    pub(super) fn stand_down(&mut self) {
        self.awaited = None;
        (self.pass, self.begun_ms, self.ended_ms, self.has_difference) = (None, None, None, false);
        self.status = ScrubStatus { differences: self.status.differences, ..ScrubStatus::default() };
    }

    /// Notes that a snapshot has replaced the state.
    pub(super) fn state_replaced(&mut self) {
        self.awaited = None;
    }

    /// The progress, and the results so far.
    pub(super) fn status(&self, now_ms: u64) -> ScrubStatus {
        let finished_ms_ago = self.ended_ms.map(|ended_ms| now_ms.saturating_sub(ended_ms));
        ScrubStatus { finished_ms_ago, ..self.status.clone() }
    }
}

/// Compares the hashes of a part.
fn difference(
    index: LogIndex,
    hashes: &BTreeMap<NodeId, u64>,
    is_quorum: impl Fn(&BTreeSet<NodeId>) -> bool,
) -> Option<Difference> {
    let mut sides: BTreeMap<u64, BTreeSet<NodeId>> = BTreeMap::new();
    for (&id, &hash) in hashes {
        sides.entry(hash).or_default().insert(id);
    }
    if sides.len() < 2 {
        return None;
    }
    let right = sides.values().find(|side| is_quorum(side));
    let differs = |id: &NodeId| right.is_none_or(|right| !right.contains(id));
    let replicas = hashes.keys().copied().filter(differs).collect();
    Some(Difference { index, replicas, is_minority: right.is_some() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const OWN: NodeId = NodeId(1);
    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn of_three(side: &BTreeSet<NodeId>) -> bool {
        side.len() >= 2
    }

    /// A leader whose first part is due.
    fn begun() -> Scrub {
        let mut scrub = Scrub::default();
        assert_eq!(scrub.due(0, 0, HOUR_MS), None, "a new leader waits");
        assert_eq!(scrub.due(FIRST_PASS_MS, 0, HOUR_MS), Some(Bytes::new()));
        scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
        scrub
    }

    /// Answers a part for all replicas, and ends it. `next` is the start of the next part.
    fn part(scrub: &mut Scrub, index: u64, hashes: &[(u64, u64)], next: Option<&'static [u8]>) -> PartResult {
        scrub.read(LogIndex(index), 10, next.map(Bytes::from_static));
        hashes.iter().for_each(|&(id, hash)| scrub.answered(NodeId(id), LogIndex(index), hash));
        scrub.end_part(FIRST_PASS_MS + 100, OWN, of_three)
    }

    #[test]
    fn a_pass_goes_from_part_to_part_and_is_repeated() {
        let mut scrub = begun();
        let now_ms = FIRST_PASS_MS;
        assert_eq!(scrub.due(now_ms, 0, HOUR_MS), None, "one part at a time");
        scrub.read(LogIndex(5), 10, Some(Bytes::from_static(b"k")));
        scrub.answered(NodeId(4), LogIndex(5), 9);
        for id in ALL {
            assert_eq!(scrub.end_part(now_ms, OWN, of_three), PartResult::default());
            assert_eq!(scrub.due(now_ms, 0, HOUR_MS), None, "not all have answered");
            scrub.answered(id, LogIndex(5), 7);
        }
        assert_eq!(
            scrub.end_part(now_ms, OWN, of_three),
            PartResult::default(),
            "the answer of node 4, which was not asked, does not count"
        );
        assert_eq!(scrub.due(now_ms, 0, HOUR_MS).as_deref(), Some(&b"k"[..]));
        scrub.begin(LogIndex(6), &ALL, |_| true, now_ms + 100);
        assert_eq!(part(&mut scrub, 6, &[(1, 7), (2, 7), (3, 7)], None), PartResult::default());
        let status = scrub.status(now_ms + 105);
        assert_eq!((status.passes, status.previous_bytes, status.is_running), (1, 20, false));
        assert_eq!((status.finished_ms_ago, status.differences), (Some(5), 0));
        assert_eq!(scrub.due(now_ms + HOUR_MS - 1, 0, HOUR_MS), None);
        assert_eq!(scrub.due(now_ms + HOUR_MS, 0, HOUR_MS), Some(Bytes::new()));
    }

    #[test]
    fn the_replicas_that_differ_from_a_majority_are_reported() {
        let judged = |hashes: &[(u64, u64)]| {
            let mut scrub = begun();
            let first = part(&mut scrub, 5, hashes, None);
            if scrub.due(FIRST_PASS_MS + 100, 0, HOUR_MS).is_none() {
                return first;
            }
            assert_eq!(first, PartResult::default(), "it is compared again before it is reported");
            scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
            part(&mut scrub, 5, hashes, None)
        };
        let found = |replicas: &[u64], is_minority, heal: Option<u64>| {
            let replicas = replicas.iter().copied().map(NodeId).collect();
            PartResult {
                difference: Some(Difference { index: LogIndex(5), replicas, is_minority }),
                heal: heal.map(NodeId),
            }
        };
        assert_eq!(judged(&[(1, 7), (2, 7), (3, 7)]), PartResult::default());
        assert_eq!(judged(&[(1, 7), (2, 8), (3, 7)]), found(&[2], true, Some(2)));
        assert_eq!(judged(&[(1, 8), (2, 7), (3, 7)]), found(&[1], true, Some(1)), "the leader itself");
        assert_eq!(
            judged(&[(1, 7), (2, 8)]),
            found(&[1, 2], false, None),
            "without a majority, it is not known which one is right"
        );
        assert_eq!(judged(&[(1, 7), (2, 8), (3, 9)]), found(&[1, 2, 3], false, None));
        assert_eq!(judged(&[(1, 7)]), PartResult::default());
    }

    #[test]
    fn the_end_of_a_pass_decides_which_replica_is_healed() {
        let (second, third, own) = ([(1, 7), (2, 8), (3, 7)], [(1, 7), (2, 7), (3, 8)], [(1, 8), (2, 7), (3, 7)]);
        let (none, undecided) = ([(1, 7), (2, 7), (3, 7)], [(1, 7), (2, 8), (3, 9)]);
        let healed = |parts: &[[(u64, u64); 3]]| {
            let mut scrub = begun();
            let mut heal = None;
            for (at, hashes) in parts.iter().enumerate() {
                assert_eq!(heal, None, "before the end");
                if at > 0 {
                    scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
                }
                let next: Option<&[u8]> = (at + 1 < parts.len()).then_some(b"k");
                heal = part(&mut scrub, 5, hashes, next).heal;
                if *hashes == undecided {
                    scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
                    heal = part(&mut scrub, 5, hashes, next).heal;
                }
            }
            assert_eq!(
                scrub.due(FIRST_PASS_MS + FIRST_PASS_MS, 0, HOUR_MS),
                Some(Bytes::new()),
                "the next one comes soon"
            );
            heal
        };
        assert_eq!(healed(&[second, none, second]), Some(NodeId(2)));
        assert_eq!(
            healed(&[third, second]),
            Some(NodeId(2)),
            "one after the other, from a leader that is right in all parts"
        );
        assert_eq!(healed(&[own, none]), Some(OWN));
        assert_eq!(healed(&[own, second]), None, "another possible leader is wrong, too");
        assert_eq!(healed(&[second, undecided]), None);
    }

    #[test]
    fn a_silent_replica_is_asked_again_after_a_while() {
        let mut scrub = begun();
        assert_eq!(part(&mut scrub, 5, &[(1, 7), (2, 7)], Some(b"k")), PartResult::default());
        assert_eq!(scrub.due(FIRST_PASS_MS + 100, 0, HOUR_MS).as_deref(), Some(&b"k"[..]));
        let asked = scrub.begin(LogIndex(6), &ALL, |_| true, u64::MAX);
        assert_eq!(asked, [NodeId(1), NodeId(2)].into());
        for _ in 0..SILENT_FOR_PARTS {
            part(&mut scrub, 6, &[(1, 7), (2, 7), (3, 7)], Some(b"k"));
            scrub.begin(LogIndex(6), &ALL, |_| true, u64::MAX);
        }
        assert_eq!(
            part(&mut scrub, 6, &[(1, 7), (2, 7)], None).heal,
            None,
            "the replica that was silent is asked again, and does not answer"
        );
        assert_eq!(scrub.status(0).skipped, 1);
    }

    #[test]
    fn a_pass_counts_if_a_quorum_compared_each_part() {
        let mut scrub = begun();
        part(&mut scrub, 5, &[(1, 7), (2, 7), (3, 7)], Some(b"k"));
        scrub.begin(LogIndex(6), &ALL, |id| id == OWN, u64::MAX);
        part(&mut scrub, 6, &[(1, 7)], None);
        let status = scrub.status(FIRST_PASS_MS);
        assert_eq!((status.passes, status.skipped, status.is_running), (0, 2, false));
    }

    #[test]
    fn a_part_does_not_end_before_the_leader_has_read_it() {
        let mut scrub = begun();
        [2, 3].into_iter().for_each(|id| scrub.answered(NodeId(id), LogIndex(5), 7));
        assert_eq!(scrub.end_part(u64::MAX, OWN, of_three), PartResult::default());
        assert!(scrub.is_comparing());
        part(&mut scrub, 5, &[(1, 7)], None);
        assert_eq!(scrub.status(0).passes, 1);
    }

    #[test]
    fn a_pass_ends_with_the_leadership_and_an_interval_of_0_means_never() {
        assert_eq!(Scrub::default().due(u64::MAX, 0, 0), None);
        let mut scrub = begun();
        scrub.stand_down();
        assert_eq!(scrub.status(0), ScrubStatus::default());
        assert_eq!(scrub.due(FIRST_PASS_MS, FIRST_PASS_MS, HOUR_MS), None, "a new leader waits again");
    }
}
