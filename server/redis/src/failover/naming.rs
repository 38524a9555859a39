//! Agrees on the *named node*: the one to which clients of Sentinel and of Redis Cluster are sent.
//!
//! Any node serves any command, so two names at once do no harm, and this needs no log. The nodes
//! exchange [`Beat`]s, and the naming with the highest epoch wins. A node begins a new epoch only if
//! no node that it hears has lately heard the named one. So one cut link changes nothing. A node that was cut off
//! itself first listens for that long, so that its return changes nothing either.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::questions::{Beat, Health, Place};

/// A node that nobody has heard for so long is replaced, and is no candidate.
const SILENT_MS_MAX: u64 = 2_000;

struct Peer {
    place: Place,
    health: Health,
    heard_ms: u64,
}

/// One node's side of the agreement.
#[derive(Default)]
pub(super) struct Naming {
    pub own: Place,
    pub health: Health,
    /// Whether this node is unfit only because a replica is stalled. It still forwards commands, so it
    /// is named if no other node is fit.
    pub is_last_resort: bool,
    /// Whether this node is outside of the primary region. Then it passes the name on to a voter.
    pub is_standby: bool,
    pub epoch: u64,
    pub named: Option<Place>,
    /// When the named node is replaced, unless somebody hears it before.
    due_ms: u64,
    /// Until when this node replaces no named node, because it has not been ready lately.
    listens_until_ms: u64,
    peers: BTreeMap<u64, Peer>,
}

impl Naming {
    pub(super) fn beat(&self, now_ms: u64) -> Beat {
        let left_ms = self.due_ms.saturating_sub(now_ms);
        Beat {
            own: Some(self.own.clone()),
            health: self.health.into(),
            epoch: self.epoch,
            named: self.named.clone(),
            silent_ms: SILENT_MS_MAX.saturating_sub(left_ms),
        }
    }

    pub(super) fn hear(&mut self, beat: Beat, now_ms: u64) {
        let health = beat.health();
        let Some(place) = beat.own else { return };
        let rank = |epoch: u64, named: &Option<Place>| named.as_ref().map(|named| (epoch, Reverse(named.id)));
        let (theirs, ours) = (rank(beat.epoch, &beat.named), rank(self.epoch, &self.named));
        let due_ms = now_ms + SILENT_MS_MAX.saturating_sub(beat.silent_ms);
        if theirs > ours {
            self.epoch = beat.epoch;
            self.named = beat.named;
            self.due_ms = due_ms;
        } else if theirs == ours && beat.silent_ms < SILENT_MS_MAX {
            self.due_ms = self.due_ms.max(due_ms);
        }
        self.confirm(&place, health, now_ms);
        self.peers.insert(place.id, Peer { place, health, heard_ms: now_ms });
    }

    /// Takes a sign of life. After a restart, the named node can have other addresses.
    fn confirm(&mut self, place: &Place, health: Health, now_ms: u64) {
        if health != Health::Unfit && self.is_named(place) {
            self.named = Some(place.clone());
            self.due_ms = now_ms + SILENT_MS_MAX;
        }
    }

    fn is_named(&self, place: &Place) -> bool {
        self.named.as_ref().is_some_and(|named| named.id == place.id)
    }

    /// Names a node if that is necessary. The answers to this node's beat must have been heard.
    pub(super) fn decide(&mut self, now_ms: u64) {
        self.confirm(&self.own.clone(), self.health, now_ms);
        if self.health != Health::Ready {
            self.listens_until_ms = now_ms + SILENT_MS_MAX;
        }
        if self.health == Health::Ready && (self.named.is_none() || now_ms >= self.due_ms.max(self.listens_until_ms)) {
            self.name_another(now_ms);
        } else if self.is_last_resort {
            self.decide_as_last_resort(now_ms);
        } else if self.is_standby
            && self.is_named(&self.own)
            && let Some(voter) = self.best_ready(now_ms).filter(|place| !place.is_read_replica)
        {
            self.name(voter, now_ms);
        }
    }

    fn decide_as_last_resort(&mut self, now_ms: u64) {
        if self.is_named(&self.own) {
            self.due_ms = now_ms + SILENT_MS_MAX;
            self.name_another(now_ms);
        } else if self.named.is_none() || now_ms >= self.due_ms {
            self.name(self.best_ready(now_ms).unwrap_or_else(|| self.own.clone()), now_ms);
        }
    }

    /// Takes this node out of the choice. If it is the named one, it names its successor.
    pub(super) fn resign(&mut self, now_ms: u64) {
        self.health = Health::Unfit;
        self.is_last_resort = false;
        if self.is_named(&self.own) {
            self.name_another(now_ms);
        }
    }

    fn name_another(&mut self, now_ms: u64) {
        if let Some(chosen) = self.best_ready(now_ms) {
            self.name(chosen, now_ms);
        }
    }

    fn best_ready(&self, now_ms: u64) -> Option<Place> {
        // The last beat of a node that has gone can be more recent than the last one that counted.
        let peers = self.heard(now_ms).filter(|peer| !self.is_named(&peer.place));
        let all = peers.map(|peer| (&peer.place, peer.health)).chain([(&self.own, self.health)]);
        let ready = all.filter(|(_, health)| *health == Health::Ready).map(|(place, _)| place);
        ready.min_by_key(|place| (place.is_read_replica, place.id)).cloned()
    }

    fn name(&mut self, chosen: Place, now_ms: u64) {
        self.named = Some(chosen);
        self.epoch = self.epoch.saturating_add(1);
        self.due_ms = now_ms + SILENT_MS_MAX;
    }

    fn heard(&self, now_ms: u64) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(move |peer| now_ms < peer.heard_ms + SILENT_MS_MAX)
    }

    /// Returns the other nodes that were ever heard.
    pub(super) fn known(&self) -> impl Iterator<Item = &Place> {
        self.peers.values().map(|peer| &peer.place)
    }

    /// Forgets the nodes that are no members any more.
    pub(super) fn keep_only(&mut self, is_member: impl Fn(u64) -> bool) {
        self.peers.retain(|id, _| is_member(*id));
    }

    /// Returns the other nodes that can serve clients.
    pub(super) fn others(&self, now_ms: u64) -> Vec<Place> {
        self.heard(now_ms).filter(|peer| peer.health != Health::Unfit).map(|peer| peer.place.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nodes {
        all: Vec<Naming>,
        now_ms: u64,
    }

    fn started(id: u64) -> Naming {
        Naming { own: Place { id, ..Place::default() }, health: Health::Ready, ..Naming::default() }
    }

    impl Nodes {
        fn agreed() -> Nodes {
            let mut nodes = Nodes { all: (0..3).map(started).collect(), now_ms: 0 };
            assert_eq!(nodes.run(250, &[]), [0, 0, 0]);
            nodes
        }

        /// Lets time pass while some links are cut. Returns the node that each one names.
        fn run(&mut self, duration_ms: u64, cuts: &[[usize; 2]]) -> Vec<u64> {
            for _ in 0..duration_ms / 250 {
                self.now_ms += 250;
                for asker in (0..3).rev() {
                    let is_linked = |other: &usize| !cuts.contains(&[asker.min(*other), asker.max(*other)]);
                    for other in (0..3).filter(|other| *other != asker).filter(is_linked) {
                        for (from, to) in [(asker, other), (other, asker)] {
                            let beat = self.all[from].beat(self.now_ms);
                            self.all[to].hear(beat, self.now_ms);
                        }
                    }
                    self.all[asker].decide(self.now_ms);
                }
            }
            self.all.iter().map(|node| node.named.as_ref().unwrap().id).collect()
        }
    }

    #[test]
    fn a_node_that_was_cut_off_names_no_other_at_its_return() {
        let mut nodes = Nodes::agreed();
        nodes.all[2].health = Health::Unfit;
        nodes.run(10_000, &[[0, 2], [1, 2]]);
        // Its links to the log return before its first exchange of beats.
        nodes.all[2].health = Health::Ready;
        nodes.run(500, &[[0, 2], [1, 2]]);
        assert_eq!(nodes.run(5_000, &[]), [0, 0, 0]);
    }

    #[test]
    fn a_silent_node_is_replaced_and_does_not_take_its_place_back() {
        let mut nodes = Nodes::agreed();
        assert_eq!(nodes.run(1_500, &[[0, 1], [0, 2]]), [0, 0, 0]);
        assert_eq!(nodes.run(750, &[[0, 1], [0, 2]]), [0, 1, 1]);
        assert_eq!(nodes.run(250, &[]), [1, 1, 1]);
        nodes.all[0] = started(0);
        assert_eq!(nodes.run(5_000, &[]), [1, 1, 1]);
    }

    #[test]
    fn a_stalled_node_is_named_only_while_no_other_is_fit() {
        let mut nodes = Nodes::agreed();
        let stall = |node: &mut Naming| {
            node.health = Health::Unfit;
            node.is_last_resort = true;
        };
        stall(&mut nodes.all[0]);
        assert_eq!(nodes.run(500, &[]), [1, 1, 1]);
        stall(&mut nodes.all[1]);
        stall(&mut nodes.all[2]);
        assert_eq!(nodes.run(10_000, &[]), [1, 1, 1]);
        nodes.all[2] = started(2);
        assert_eq!(nodes.run(500, &[]), [2, 2, 2]);
    }

    #[test]
    fn a_cut_link_or_an_election_changes_nothing() {
        let mut nodes = Nodes::agreed();
        assert_eq!(nodes.run(10_000, &[[0, 1]]), [0, 0, 0]);
        nodes.all[0].health = Health::Electing;
        assert_eq!(nodes.run(10_000, &[]), [0, 0, 0]);
        assert_eq!(nodes.all[1].epoch, 1);
    }

    #[test]
    fn the_name_follows_the_primary_region() {
        let mut nodes = Nodes::agreed();
        for standby in &mut nodes.all[..2] {
            standby.own.is_read_replica = true;
            standby.is_standby = true;
        }
        assert_eq!(nodes.run(1_000, &[]), [2, 2, 2]);
    }

    #[test]
    fn a_node_that_stops_names_a_voter_at_once() {
        let mut nodes = Nodes::agreed();
        nodes.all[1].own.is_read_replica = true;
        nodes.run(250, &[]);
        nodes.all[0].resign(nodes.now_ms);
        assert_eq!(nodes.run(250, &[]), [2, 2, 2]);
        assert_eq!(nodes.all[1].others(nodes.now_ms), [nodes.all[2].own.clone()]);
    }

    #[test]
    fn a_node_without_a_majority_is_replaced_although_it_answers() {
        let mut nodes = Nodes::agreed();
        nodes.all[0].health = Health::Unfit;
        assert_eq!(nodes.run(2_500, &[]), [1, 1, 1]);
    }
}
