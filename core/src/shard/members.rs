//! How a shard learns the cluster's members, passes them on, and applies them to its groups.

use std::sync::Arc;

use drey_types::Tick;
use drey_types::operation::Command;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::system::Members;

use crate::output::Output;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::wire::envelope::{Body, Envelope};

impl Shard {
    /// Names the version of the members that this node knows to be current, or `None` until its replica
    /// of the system group has caught up. After a crash, a store can have much older members than the
    /// node had before, and with them an older format.
    pub fn require_member_changes(&mut self, changes: Option<u64>) {
        self.required_member_changes = changes;
    }

    /// Returns whether the members that this shard has are not known to be outdated.
    pub fn has_current_members(&self) -> bool {
        let changes = self.members.as_ref().map_or(0, |members| members.changes());
        self.required_member_changes.is_some_and(|required| changes >= required)
    }

    /// Returns whether the cluster may use a newer format than this shard knows. Tasks wait meanwhile,
    /// because they would fail for good at the limits of the older format.
    pub(super) fn is_format_unknown(&self) -> bool {
        !self.has_current_members() && !self.is_format_held_back(self.cluster_format() + 1)
    }

    /// Takes the members from the system group's state on this node, if they have changed.
    pub(super) fn members_applied(&mut self, members: Option<Arc<Members>>) {
        let news = members.and_then(|members| self.known_members.applied(members));
        self.members_to_tell = news.or(self.members_to_tell.take());
    }

    /// Takes the members from a peer. If this node has a part in the system group, and that has a
    /// leader, it gets them from there.
    pub(super) fn members_from_peer(&mut self, members: Arc<Members>, now: Tick) {
        if members.format() > self.config.format {
            // Either this program is too old, and finds out from its own state, or the peer is
            // wrong.
            return;
        }
        if self.replicas.get(&SYSTEM_GROUP).is_some_and(Replica::is_led) {
            return;
        }
        let news = self.known_members.take_from_peer(members, now.mono_ms);
        self.members_to_tell = news.or(self.members_to_tell.take());
    }

    /// Drops the members from a peer if the system group's state does not confirm them.
    pub(super) fn drop_wrong_members(&mut self, now: Tick) {
        let replica = self.replicas.get(&SYSTEM_GROUP);
        let news = self.known_members.drop_unconfirmed(now.mono_ms, || replica.is_some_and(Replica::is_up_to_date));
        self.members_to_tell = news.or(self.members_to_tell.take());
    }

    /// Tells new members to the other shards of this node, and to some peers.
    pub(super) fn tell_members(&mut self, out: &mut Vec<Output>) {
        if let Some(members) = self.members_to_tell.take() {
            self.tell_outsiders(&members, out);
            out.push(Output::Members(members));
        }
    }

    /// Tells the members to the peers that have no part in the system group. Otherwise, they would
    /// learn of changes only with their next link. One of them may lead other groups, and may have
    /// been asked to leave before the system group added it.
    fn tell_outsiders(&self, members: &Arc<Members>, out: &mut Vec<Output>) {
        let Some(replica) = self.replicas.get(&SYSTEM_GROUP) else { return };
        let configuration = replica.raft.configuration();
        if configuration.has(self.config.node) && !members.has_unconfirmed() {
            for &peer in self.peers_up.iter().filter(|peer| !configuration.has(**peer)) {
                let body = Body::Members(Arc::clone(members));
                out.push(Output::Send(peer, Envelope { group: SYSTEM_GROUP, body }));
            }
        }
    }

    /// Takes the members from the shard with the system group.
    pub(super) fn set_members(&mut self, members: Arc<Members>, out: &mut Vec<Output>) {
        self.members = Some(Arc::clone(&members));
        out.push(Output::Link(members));
    }

    /// Lets the replicas of a standby member measure their lag.
    pub(super) fn measure_standby_lag(&mut self, now: Tick, out: &mut Vec<Output>) {
        if let Some(members) = self.members.clone().filter(|members| members.regions().promotions > 0) {
            self.for_each_replica(now, out, |replica, turn| replica.measure_standby_lag(&members, turn));
        }
    }

    /// Changes the voters and learners of each group that this shard leads, until they match the
    /// cluster's members.
    pub(super) fn reconcile(&mut self, now: Tick, out: &mut Vec<Output>) {
        let Some(members) = self.members.clone() else { return };
        // A link shows that a member runs, also while the list of members may be outdated.
        self.for_each_replica(now, out, |replica, turn| replica.see_leaving(&members, turn));
        if members.has_unconfirmed() || !self.has_current_members() {
            return;
        }
        let mut reports = Vec::new();
        self.for_each_replica(now, out, |replica, turn| reports.extend(replica.reconcile(&members, turn)));
        out.extend(reports.into_iter().map(|report| Output::Submit(Command::system(report))));
    }
}
