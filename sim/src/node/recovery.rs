//! What an operator or the node itself does about lost disks before the next start.

use std::collections::BTreeMap;

use drey_core::log::{GroupLog, LogScan, RecoveredLog, rewrite};
use drey_core::placement::all_groups;
use drey_core::recovery::lost_store::LostStore;
use drey_core::recovery::quorum_loss::SoleMember;
use drey_core::store::Store;
use drey_core::wire::known_peers::KnownPeers;
use drey_core::{GroupId, ShardId};

use super::{CLUSTER, Node};
use crate::clients::operator::Membership;
use crate::node::store::SharedStore;

impl Node {
    /// Reads the log from the disk.
    pub fn read_log(&self) -> Result<RecoveredLog, String> {
        let mut scan = LogScan::new(CLUSTER, self.id());
        for segment in self.disk.segments() {
            scan.segment(segment, &self.disk.read(segment)).map_err(|damage| damage.to_string())?;
        }
        scan.finish().map_err(|damage| damage.to_string())
    }

    /// Returns the log of each group.
    pub fn logs(&self) -> Result<BTreeMap<GroupId, GroupLog>, String> {
        Ok(self.read_log()?.groups)
    }

    /// Becomes the only member with its present state, as after `drey start --recover`. The node is
    /// stopped.
    pub fn continue_alone(&mut self) -> Result<(), String> {
        self.recover_alone(false)
    }

    /// Like [`Node::continue_alone`]. With `fences`, this is a forced promotion of its region.
    pub(crate) fn recover_alone(&mut self, fences: bool) -> Result<(), String> {
        let Some(membership) = self.membership.clone() else { return Err("there is no node".to_owned()) };
        let found = self.read_log()?;
        let (groups, founders, epoch) = (self.plan.groups, self.config(ShardId(0)).founders, membership.epoch + 1);
        let survivor = SoleMember { node: membership.id, epoch, groups, founders };
        let mut logs = BTreeMap::new();
        for group in all_groups(groups) {
            let log = found.groups.get(&group).cloned();
            logs.insert(group, survivor.recover_and_fence(group, log, &mut self.store, fences)?.log);
        }
        self.store.persist().map_err(|error| error.to_string())?;
        let (segment, bytes) = rewrite(CLUSTER, membership.id, found.next_epoch, &logs);
        self.disk.add(segment, bytes);
        let peers = vec![(membership.id, self.host)];
        self.membership = Some(Membership { epoch, peers, ..membership });
        self.known = KnownPeers::default();
        Ok(())
    }

    /// Replaces its store, which is damaged, with an empty one. The log stays. The node is stopped.
    pub fn lose_store(&mut self) -> Result<(), String> {
        let log = self.read_log()?;
        let is_founder = !self.config(ShardId(0)).founders.is_empty();
        let positions = &self.disk.positions;
        let lost = LostStore { node: self.id(), groups: self.plan.groups, is_founder, log: &log, positions };
        let mut empty = SharedStore::default();
        lost.begin_again(&mut empty)?;
        self.store = empty;
        Ok(())
    }
}
