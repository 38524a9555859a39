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
//! A new leader continues at once where the former one stopped. It does not know the results before that place, so its
//! pass goes on from the start of the state, and ends there.
//!
//! This file has the decisions, `scrub_steps` has the messages and jobs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_types::operation::ScrubStatus;
use drey_types::{LogIndex, NodeId, Term};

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
    /// The end of the last part that this replica has read, for any leader, unless that was the end of the state.
    resume_at: Option<Bytes>,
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
    /// The start of the first part, and whether the pass has been at the end of the state.
    first_position: Bytes,
    has_wrapped: bool,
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
    /// Takes the awaited part if its entry is among these.
    pub(super) fn take_part_due_among(&mut self, entries: &[Committed]) -> Option<Part> {
        self.awaited.take_if(|part| entries.iter().any(|entry| entry.index == part.index && entry.term == part.term))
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

    /// Notes where the part after the one that the store has read begins.
    pub(super) fn note_next(&mut self, next: Option<Bytes>) {
        self.resume_at = next;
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
            None if self.resume_at.is_some() => led_since_ms,
            None => led_since_ms + soon_ms,
        };
        if self.pass.is_none() && now_ms >= begin_ms {
            self.begun_ms = Some(now_ms);
            let position = self.resume_at.clone().unwrap_or_default();
            self.pass = Some(Pass {
                first_position: position.clone(),
                position,
                has_wrapped: false,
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
        let next = round.next.flatten();
        let has_ended_twice = next.is_none() && std::mem::replace(&mut pass.has_wrapped, true);
        pass.position = next.unwrap_or_default();
        let is_over = has_ended_twice || (pass.has_wrapped && pass.position >= pass.first_position);
        let heal = if is_over { self.end_pass(now_ms, own) } else { None };
        PartResult { difference, heal }
    }

    fn end_pass(&mut self, now_ms: u64, own: NodeId) -> Option<NodeId> {
        let pass = self.pass.take()?;
        self.resume_at = None;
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
mod tests;
