//! Tries each kind of recovery on copies of a node's disks.

use drey_core::log::RecoveredLog;
use drey_core::placement::{SYSTEM_GROUP, shard_of};
use drey_core::recovery::lost_store::{LostStore, Positions};
use drey_core::recovery::quorum_loss::SoleMember;
use drey_core::storage_jobs::StorageWorker;
use drey_core::{INITIAL_LOG_POSITION, NodeId, RecoverError, ShardId, start_shard};

use super::{Clock, Node};
use crate::node::store::SharedStore;

/// An epoch that no cluster has reached.
const LATER_EPOCH: u64 = 1_000;

impl Node {
    /// Checks that each recovery would succeed if it is safe, and be refused otherwise. Returns
    /// what the node would do wrong.
    pub fn check_recoveries(&self, now_ms: u64, is_only_voter: bool) -> Result<(), String> {
        let log = self.read_log()?;
        let checked = self
            .check_without_store(&log, now_ms)
            .and_then(|()| self.check_without_log(&log, now_ms))
            .and_then(|()| self.check_lost_store(&log, now_ms, is_only_voter))
            .and_then(|()| self.check_lost_quorum(&log));
        checked.map_err(|seen| format!("node {} {seen}", self.id()))
    }

    fn check_without_store(&self, log: &RecoveredLog, now_ms: u64) -> Result<(), String> {
        for (&group, group_log) in log.groups.iter().filter(|(_, log)| log.truncated.0 > INITIAL_LOG_POSITION.0) {
            if self.start_with(shard_of(group, self.shards), log, SharedStore::default(), now_ms).is_ok()
                || self.survivor().recover(group, Some(group_log.clone()), &mut SharedStore::default()).is_ok()
            {
                return Err(format!("continues group {group} with an empty store"));
            }
        }
        Ok(())
    }

    fn check_without_log(&self, log: &RecoveredLog, now_ms: u64) -> Result<(), String> {
        let shard = shard_of(SYSTEM_GROUP, self.shards);
        match self.start_with(shard, &without_groups(log), self.store.copy(), now_ms) {
            Ok(_) => Err("starts with an empty log".to_owned()),
            Err(_) => Ok(()),
        }
    }

    /// A log is enough to remain a member, if the voters are known and another one has the state.
    fn check_lost_store(&self, log: &RecoveredLog, now_ms: u64, is_only_voter: bool) -> Result<(), String> {
        let begin_again = |log, positions| {
            let mut store = SharedStore::default();
            let lost = LostStore { node: self.id(), groups: self.plan.groups, is_founder: false, log, positions };
            lost.begin_again(&mut store).map(|()| store)
        };
        let (empty_log, unknown) = (without_groups(log), Positions::default());
        let known = self.positions(log, &self.store, now_ms)?;
        let earlier = self.positions(log, &self.store.copy_of_persisted(), now_ms)?;
        if !is_only_voter {
            begin_again(log, &earlier).map_err(|why| format!("overlooks the voters in its log: {why}"))?;
        }
        begin_again(&empty_log, &unknown).map_err(|why| format!("cannot begin as a new member: {why}"))?;
        if begin_again(log, &unknown).is_ok() {
            return Err("continues without its store, although it does not know who votes".to_owned());
        }
        let mut lost = match (begin_again(log, &known), is_only_voter) {
            (Ok(lost), false) => lost,
            (Err(_), true) => return Ok(()),
            (Ok(_), true) => return Err("waits for a copy of its store that nobody has".to_owned()),
            (Err(why), false) => return Err(format!("cannot continue without its store: {why}")),
        };
        match self.survivor().recover(SYSTEM_GROUP, log.groups.get(&SYSTEM_GROUP).cloned(), &mut lost) {
            Ok(_) => Err("continues alone with a store that it has lost".to_owned()),
            Err(_) => Ok(()),
        }
    }

    /// Only a member can continue alone. Its recovery may be interrupted, and then repeated.
    fn check_lost_quorum(&self, log: &RecoveredLog) -> Result<(), String> {
        let non_member = SoleMember { node: NodeId(u64::MAX), ..self.survivor() };
        if non_member.recover(SYSTEM_GROUP, log.groups.get(&SYSTEM_GROUP).cloned(), &mut self.store.copy()).is_ok() {
            return Err("lets a node continue alone that is not a member".to_owned());
        }
        for (&group, group_log) in &log.groups {
            let mut store = self.store.copy_of_persisted();
            let mut recover = || {
                let recovered = self.survivor().recover(group, Some(group_log.clone()), &mut store);
                recovered.map(|recovered| (recovered.log, store.pairs()))
            };
            let first = recover().map_err(|why| format!("cannot continue alone: {why}"))?;
            if recover().as_ref() != Ok(&first) {
                return Err(format!("gets another result if it recovers group {group} twice"));
            }
        }
        Ok(())
    }

    fn positions(&self, log: &RecoveredLog, store: &SharedStore, now_ms: u64) -> Result<Positions, String> {
        let mut positions = Positions::default();
        for shard in (0..self.shards).map(ShardId) {
            let started = self.start_with(shard, log, store.copy(), now_ms);
            positions.update(started.map_err(|error| format!("does not start: {error}"))?.positions());
        }
        Ok(positions)
    }

    fn start_with(
        &self,
        shard: ShardId,
        log: &RecoveredLog,
        store: SharedStore,
        now_ms: u64,
    ) -> Result<StorageWorker<SharedStore>, RecoverError> {
        let now = Clock { mono_base_ms: 0, wall_base_ms: self.wall_base_ms() }.read(now_ms);
        start_shard(self.config(shard), 0, now, log, store).map(|(_, worker)| worker)
    }

    fn survivor(&self) -> SoleMember {
        let founders = self.config(ShardId(0)).founders;
        SoleMember { node: self.id(), epoch: LATER_EPOCH, groups: self.plan.groups, founders }
    }
}

fn without_groups(log: &RecoveredLog) -> RecoveredLog {
    RecoveredLog { groups: Default::default(), ..log.clone() }
}
