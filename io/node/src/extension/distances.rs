//! Decides which members are too far away for a `PUBLISH` to wait for them.
//!
//! With a primary region, those are the members of other regions. Without one, they are the read replicas whose answers
//! are slow. A voter is never distant there, because writes may wait for it anyway.

use std::collections::{BTreeMap, BTreeSet};

use drey_core::NodeId;
use drey_core::system::{Members, Vote};

/// A round trip within a data center is much shorter than this.
const DISTANT_MS_MIN: u64 = 10;
/// A member is distant once this many answers in a row were slow. A busy member that is near also gives fast ones.
const SLOW_ANSWERS_MIN: u8 = 8;

/// The times that the peers take to answer questions. One question at a time is timed for each peer.
#[derive(Default)]
pub(super) struct Distances(BTreeMap<NodeId, Timing>);

#[derive(Default)]
struct Timing {
    /// The number of the timed question, and when it was sent.
    question: Option<(u64, u64)>,
    slow_answers: u8,
}

impl Distances {
    /// Notes that a question was sent to these peers, which are all that have a link.
    pub(super) fn asked(&mut self, peers: &BTreeSet<NodeId>, number: u64, now_ms: u64) {
        self.0.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            self.0.entry(*peer).or_default().question.get_or_insert((number, now_ms));
        }
    }

    pub(super) fn answered(&mut self, peer: NodeId, number: u64, now_ms: u64) {
        // Answers come in order, so a later one also ends the wait for one that was lost.
        if let Some(timing) = self.0.get_mut(&peer)
            && let Some((_, sent_ms)) = timing.question.take_if(|(timed, _)| *timed <= number)
        {
            let is_slow = now_ms >= sent_ms + DISTANT_MS_MIN;
            timing.slow_answers = if is_slow { timing.slow_answers.saturating_add(1) } else { 0 };
        }
    }

    pub(super) fn is_distant(&self, members: &Members, own: NodeId, peer: NodeId) -> bool {
        let regions = members.regions();
        if regions.primary.is_some() {
            return regions.of(peer) != regions.of(own);
        }
        let is_slow = self.0.get(&peer).is_some_and(|timing| timing.slow_answers >= SLOW_ANSWERS_MIN);
        is_slow && members.get(peer).is_some_and(|member| member.vote != Vote::Has)
    }
}
