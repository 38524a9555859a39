//! Starts a shard with what a node found on its disk. The real node and the simulated one use the
//! same code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drey_machine::Machine;
use drey_machine::apply::AppliedClock;
use drey_types::disk_space::DiskSpaces;
use drey_types::mutation::{Mutation, is_on};
use drey_types::placement::{all_groups, shard_of};
use drey_types::store::{Store, StoreError};
use drey_types::system::Members;
use drey_types::{GroupId, Tick};
use thiserror::Error;

use crate::config::Config;
use crate::log::{GroupLog, LogWriter, RecoveredLog};
use crate::raft::Configuration;
use crate::replica::backlog::Backlog;
use crate::replica::snapshot::pacing::Transfers;
use crate::replica::start::GroupOnDisk;
use crate::replica::{INITIAL_LOG_POSITION, Replica};
use crate::shard::Shard;
use crate::shard::disk_stall::LogDisk;
use crate::shard::known_members::KnownMembers;
use crate::shard::leadership::LeaderBalance;
use crate::shard::log_retention::Retention;
use crate::shard::replicas::Replicas;
use crate::shard::requests::Requests;
use crate::shard::system_leader::SystemLeader;
use crate::storage_jobs::{SnapshotMeta, Staged, StorageWorker};

/// The data of one shard that a node has found on its disk.
#[derive(Debug, Default)]
pub struct Recovered {
    /// An unused log epoch: `RecoveredLog::next_epoch`.
    pub epoch: u32,
    /// The log of each group.
    pub logs: BTreeMap<GroupId, GroupLog>,
    /// The last entry that the store has applied of each group.
    pub stored: BTreeMap<GroupId, SnapshotMeta>,
    /// The snapshots that the store had received in part.
    pub staged: BTreeMap<GroupId, Staged>,
    /// Each group's clock at its last applied entry.
    pub clocks: BTreeMap<GroupId, AppliedClock>,
    /// The groups whose state is lost: see [`crate::recovery::lost_store`].
    pub lost: BTreeSet<GroupId>,
    /// The cluster's members, if this shard has the system group and its state has them.
    pub members: Option<Arc<Members>>,
}

/// Why a shard cannot start. The message names the group, and says what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecoverError {
    /// The data on disk is damaged or incomplete.
    #[error("{0}")]
    Damaged(String),
    /// A newer program wrote the data. Nothing is lost.
    #[error("{0}")]
    TooOld(String),
    /// The store could not be read or synced. Nothing shows that its data is damaged, so it must
    /// not be replaced.
    #[error("{0}")]
    Failed(String),
}

impl From<StoreError> for RecoverError {
    fn from(error: StoreError) -> RecoverError {
        match error {
            StoreError::Unreadable(_) => RecoverError::TooOld(error.to_string()),
            StoreError::Failed(_) if !is_on(Mutation::FailureTakenForDamage) => RecoverError::Failed(error.to_string()),
            StoreError::Damaged(_) | StoreError::Failed(_) => RecoverError::Damaged(error.to_string()),
        }
    }
}

/// Starts a shard and its storage worker. `seed` must be a new random number at each start.
pub fn start_shard<S: Store>(
    config: Config,
    seed: u64,
    now: Tick,
    log: &RecoveredLog,
    mut store: S,
) -> Result<(Shard, StorageWorker<S>), RecoverError> {
    let mut machines = Vec::new();
    let founders = Configuration::of(config.founders.iter().map(|founder| founder.id)).encode();
    let mut recovered = Recovered { epoch: log.next_epoch, ..Recovered::default() };
    for group in all_groups(config.groups).filter(|&group| shard_of(group, config.shards) == config.shard) {
        let machine =
            Machine::recover(&mut store, group, config.groups).and_then(|machine| machine.of_format(config.format));
        let mut machine = machine?;
        if !config.founders.is_empty() {
            machine.bootstrap(INITIAL_LOG_POSITION, founders.clone(), &config.founders);
        }
        if let Some(members) = machine.members() {
            recovered.members = Some(Arc::clone(members));
        }
        let stored = SnapshotMeta {
            index: machine.applied(),
            term: machine.applied_term(),
            configuration: machine.configuration().clone(),
        };
        let logged = log.groups.get(&group);
        // The process may have ended before it had synced the installed snapshot. The log is about
        // to drop the entries before it.
        let has_installed = logged.is_some_and(|logged| logged.was_installing((stored.index, stored.term)));
        if has_installed {
            store.persist()?;
        }
        recovered.stored.insert(group, stored);
        recovered.clocks.insert(group, machine.clock());
        if machine.is_lost() {
            recovered.lost.insert(group);
        }
        if let Some(logged) = logged {
            recovered.logs.insert(group, logged.clone());
        }
        machines.push(machine);
    }
    let mut worker =
        StorageWorker::new(store, machines, log.next_epoch).with_changes_bytes_max(config.changes_bytes_max);
    worker.tell_format();
    recovered.staged = worker.find_staged()?;
    let mut shard = Shard::recover(config, seed, now, recovered)?;
    for (group, key) in worker.last_staged_keys() {
        if let Some(replica) = shard.replicas.get_mut(&group) {
            replica.note_last_staged_key(key);
        }
    }
    Ok((shard, worker))
}

impl Shard {
    /// Recovers a shard. `seed` must be a new random number at each start: it distinguishes the
    /// requests of this start from earlier ones.
    pub fn recover(config: Config, seed: u64, now: Tick, mut found: Recovered) -> Result<Shard, RecoverError> {
        let mut log = LogWriter::new(config.log_config(), found.epoch, config.shard.0);
        let mut replicas = BTreeMap::new();
        for group in all_groups(config.groups).filter(|&group| shard_of(group, config.shards) == config.shard) {
            let on_disk = GroupOnDisk {
                log: found.logs.remove(&group),
                stored: found.stored.remove(&group).unwrap_or_default(),
                clock: found.clocks.remove(&group).unwrap_or_default(),
                is_state_lost: found.lost.contains(&group),
                staged: found.staged.remove(&group),
            };
            let replica = Replica::recover(group, &config, seed, now, on_disk, &mut log);
            replicas.insert(group, replica.map_err(RecoverError::Damaged)?);
        }
        log.earlier_epochs_carried();
        // A member without peers does not need to wait for an election timeout.
        let alone = replicas.values_mut().filter(|replica| replica.raft.voters() == [config.node]);
        alone.for_each(|replica| replica.raft.campaign());
        Ok(Shard {
            backlog: Backlog::new(replicas.len()),
            replicas: Replicas::new(replicas),
            failed: None,
            log,
            log_disk: LogDisk::default(),
            retention: Retention::new(&config.log),
            disk_spaces: DiskSpaces::default(),
            low_space_transfer_ms: 0,
            requests: Requests::new(seed),
            requests_refused: 0,
            queues: BTreeMap::new(),
            writes_paused: false,
            views: (0, 0),
            peers_up: BTreeSet::new(),
            formats: BTreeMap::new(),
            members: None,
            required_member_changes: Some(0),
            known_members: KnownMembers::new(found.members.clone()),
            members_to_tell: found.members,
            system_leader: SystemLeader::default(),
            balance: LeaderBalance::new(now.mono_ms),
            transfers: Transfers::default(),
            last_tick_ms: now.mono_ms,
            wake_ms: None,
            next_wake_ms: None,
            tickets: 0,
            answers: Vec::new(),
            reads_for_leaders: Vec::new(),
            read_rounds: Vec::new(),
            appended: Vec::new(),
            retries: Default::default(),
            execution: Default::default(),
            config,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damage_of_the_store_counts_as_damage() {
        let is_damage = |error: StoreError| matches!(error.into(), RecoverError::Damaged(_));
        assert!(is_damage(StoreError::Damaged("a checksum is wrong".to_owned())));
        assert!(!is_damage(StoreError::Failed("too many open files".to_owned())));
    }
}
