//! The steps of scrubbing at a replica: the messages and jobs by which replicas compare their
//! state.
//!
//! See [`scrub`](crate::replica::scrub) for the decisions. A replica whose state is wrong copies
//! the leader's: see [`replacement`](crate::replica::snapshot::replacement).

use std::collections::BTreeSet;

use drey_machine::Digest;
use drey_machine::entry::EntryBuilder;
use drey_types::limits::SCRUB_PART_BYTES_MAX;
use drey_types::{LogIndex, NodeId, Term};

use crate::output::{Event, Output};
use crate::replica::scrub::Part;
use crate::replica::{Replica, Turn};
use crate::storage_jobs::job::StorageJob;
use crate::wire::envelope::Body;

/// How long a leader waits for hashes, in election timeouts. A replica first has to apply the
/// entries before the part's entry.
const PATIENCE: u64 = 5;

impl Replica {
    /// Returns whether this replica, as a leader, is scrubbing a part.
    pub(crate) fn is_scrubbing(&self) -> bool {
        self.scrub.is_comparing()
    }

    /// The order in which a shard scrubs its groups.
    pub(crate) fn scrub_rank(&self) -> (bool, Option<u64>) {
        self.scrub.rank()
    }

    /// As a leader: ends the scrub of a part if all have answered, or are too late.
    pub(crate) fn end_scrubbed_part(&mut self, turn: &mut Turn) {
        let (group, raft) = (self.group, &self.raft);
        let is_quorum = |side: &BTreeSet<NodeId>| raft.is_quorum(&side.iter().copied().collect::<Vec<_>>());
        let findings = self.scrub.end_part(turn.now.mono_ms, self.node, is_quorum);
        if let Some(difference) = findings.difference {
            let (index, replicas, majority) = (difference.index, difference.replicas, difference.is_minority);
            turn.out.push(Output::Report(Event::ReplicasDiffer { group, index, replicas, majority }));
        }
        match findings.heal {
            Some(own) if own == self.node => self.mark_state_wrong(turn),
            Some(peer) => self.send(peer, Body::Differs { term: self.raft.term() }, turn),
            None => {}
        }
    }

    /// As a leader: starts the scrub of the next part, if it is due. Returns whether it did.
    pub(crate) fn scrub_next_part(&mut self, turn: &mut Turn) -> bool {
        let Some(led_since_ms) = self.leads_since() else { return false };
        let limits = &turn.config.scrub;
        let Some(position) = self.scrub.due(turn.now.mono_ms, led_since_ms, limits.interval_ms) else { return false };
        if self.scrub.is_busy() || turn.disk_spaces.is_short() || self.raft.is_handing_over() || self.is_clock_held() {
            return false;
        }
        let Some(header) = self.entry_header(turn) else { return false };
        let entry = self.stamps.payload(header, EntryBuilder::new());
        let Ok((term, index)) = self.raft.propose(entry) else { return false };
        self.stamps.proposed_bare(index);
        let members = [self.raft.voters(), self.raft.learners()].concat();
        let until_ms = turn.now.mono_ms + PATIENCE * turn.config.timing.election_ms();
        let is_reached = |id| id == self.node || turn.peers_up.contains(&id);
        let asked = self.scrub.begin(index, &members, is_reached, until_ms);
        let bytes_max = limits.part_bytes.min(SCRUB_PART_BYTES_MAX);
        for &peer in asked.iter().filter(|id| **id != self.node) {
            self.send(peer, Body::Scrub { index, term, position: position.clone(), bytes_max }, turn);
        }
        self.scrub.expect(Part { index, term, leader: self.node, position, bytes_max });
        true
    }

    /// The leader asks for the hash of a part. If the part's entry was already given to the store,
    /// it is too late.
    pub(crate) fn asked_to_scrub(&mut self, part: Part) {
        if self.may_be_led_by(part.leader, part.term) && !self.is_installing() && part.index > self.handed_to_store() {
            self.scrub.expect(part);
        }
    }

    /// Has the store read a part, unless it is still reading another one.
    pub(super) fn read_scrubbed_part(&mut self, part: Part, turn: &mut Turn) {
        if self.scrub.is_reading() {
            return;
        }
        let (group, index, position, bytes_max) = (self.group, part.index, part.position.clone(), part.bytes_max);
        turn.out.push(Output::Storage(StorageJob::Scrub { group, index, position, bytes_max }));
        self.scrub.start_reading(part);
    }

    /// The store has read a part: sends its hash to the leader, or takes it as the leader.
    pub(crate) fn scrubbed(&mut self, index: LogIndex, digest: Option<Digest>, turn: &mut Turn) {
        let (Some(part), Some(digest)) = (self.scrub.end_reading(), digest) else { return };
        if part.term != self.raft.term() {
            return;
        }
        self.scrub.note_next(digest.next.clone());
        if part.leader == self.node {
            self.scrub.read(index, digest.bytes, digest.next);
            self.scrub.answered(self.node, index, digest.hash);
        } else {
            self.health.reported(part.term);
            self.send(part.leader, Body::Scrubbed { index, term: part.term, hash: digest.hash }, turn);
        }
    }

    /// Returns whether this peer can be the leader of this term. A replica that has lost contact
    /// with its leader may hear from it here first.
    pub(super) fn may_be_led_by(&self, from: NodeId, term: Term) -> bool {
        self.raft.term() == term && self.raft.leader().is_none_or(|leader| leader == from)
    }
}
