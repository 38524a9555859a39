//! How a replica starts: from what the disk has of its group, or from nothing.

use drey_machine::apply::AppliedClock;
use drey_types::limits::ENTRY_BYTES_MAX;
use drey_types::{GroupId, LogIndex, Term, Tick};

use crate::config::Config;
use crate::log::{GroupLog, HardState, LogWriter};
use crate::raft::{Configuration, RaftConfig, RaftNode, highest_term};
use crate::replica::apply::StoreProgress;
use crate::replica::clock_sync::{ProposedStamps, highest_format, last_stamp};
use crate::replica::group_clock::GroupClock;
use crate::replica::membership::Membership;
use crate::replica::proposals::Proposals;
use crate::replica::purge::Purge;
use crate::replica::reachability::Reachability;
use crate::replica::read_index::Reads;
use crate::replica::readiness::Progress;
use crate::replica::ready::LogProgress;
use crate::replica::role::Role;
use crate::replica::scrub::Scrub;
use crate::replica::snapshot::Snapshots;
use crate::replica::snapshot::replacement::StateHealth;
use crate::replica::{INITIAL_LOG_POSITION, Replica};
use crate::storage_jobs::{SnapshotMeta, Staged};

/// The data of one group on a node's disk.
#[derive(Default)]
pub(crate) struct GroupOnDisk {
    pub log: Option<GroupLog>,
    /// The position of the last entry that the store has applied, and the configuration there.
    pub stored: SnapshotMeta,
    /// The group's clock at that entry.
    pub clock: AppliedClock,
    /// The store has lost the group's state: see [`crate::recovery::lost_store`].
    pub is_state_lost: bool,
    /// The part of a snapshot that the store had received.
    pub staged: Option<Staged>,
}

impl Replica {
    /// Recovers a replica from disk, and writes its state into the log of the new epoch.
    pub(crate) fn recover(
        group: GroupId,
        config: &Config,
        seed: u64,
        now: Tick,
        found: GroupOnDisk,
        log: &mut LogWriter,
    ) -> Result<Replica, String> {
        let GroupOnDisk { log: logged, stored, clock: applied_clock, is_state_lost, staged } = found;
        let state = recovered_log(group, config, logged, &stored)?;
        let configuration = match stored.index {
            // This node has joined, and has not received the group's state yet.
            LogIndex(0) => Configuration::default(),
            _ => Configuration::decode(&stored.configuration)?,
        };
        let (term, stamp) = match last_stamp(&state.entries) {
            Some((term, stamp)) if stamp.clock_ms >= applied_clock.stamp.clock_ms => (term, stamp),
            _ => (stored.term, applied_clock.stamp),
        };
        let proposals = Proposals::new(entry_bytes_max(config), highest_format(&state.entries));
        state.checkpoint_records(group).into_iter().for_each(|record| log.push(record));
        let membership = Membership::recovered(configuration.steady_voters(), &config.founders);
        let readiness = Progress::at_start(stored.index <= INITIAL_LOG_POSITION.0 && state.entries.is_empty());
        let raft = RaftNode::new(RaftConfig {
            hard_state: state.hard_state,
            truncated: state.truncated,
            entries: state.entries,
            applied: stored.index,
            ..raft_config(config, group, seed, now, configuration)
        })?;
        Ok(Replica {
            group,
            node: config.node,
            seed,
            raft,
            role: Role::default(),
            leader_loss: None,
            reachability: Reachability::default(),
            succession: Default::default(),
            lag: Default::default(),
            standby_lag: Default::default(),
            readiness,
            pace: Default::default(),
            membership,
            bounds: Default::default(),
            nearly_full: Vec::new(),
            evictions: Vec::new(),
            refused: Default::default(),
            proposals,
            window: Default::default(),
            log: LogProgress::recovered(state.hard_state, log.mark()),
            store: StoreProgress::recovered(stored.index, applied_clock),
            purge: Purge::default(),
            reads: Reads::new(config.node.0, seed),
            clock: GroupClock::recovered(term, stamp, now),
            stamps: ProposedStamps::default(),
            is_fenced: false,
            snapshots: Snapshots::recovered(staged, now.mono_ms),
            scrub: Scrub::default(),
            health: if is_state_lost { StateHealth::lost(now.mono_ms) } else { StateHealth::default() },
        })
    }
}

/// Returns what the log has of a group, and fails if the store lacks entries before it.
fn recovered_log(
    group: GroupId,
    config: &Config,
    logged: Option<GroupLog>,
    stored: &SnapshotMeta,
) -> Result<GroupLog, String> {
    let mut state = logged.unwrap_or_default();
    if state.truncated.0 < INITIAL_LOG_POSITION.0 && !config.founders.is_empty() {
        state.truncated = INITIAL_LOG_POSITION;
        state.hard_state.term = state.hard_state.term.max(INITIAL_LOG_POSITION.1);
        state.hard_state.commit = state.hard_state.commit.max(INITIAL_LOG_POSITION.0);
    }
    state.end_installation((stored.index, stored.term));
    if stored.index < state.truncated.0 {
        return Err(format!(
            "group {group}: the store ends at entry {}, but the log starts after entry {}: the store was lost or \
             rolled back. Remove this member, and join again with an empty data directory",
            stored.index, state.truncated.0
        ));
    }
    Ok(state)
}

/// The settings of a group's Raft node that has no state.
pub(super) fn raft_config(
    config: &Config,
    group: GroupId,
    seed: u64,
    now: Tick,
    configuration: Configuration,
) -> RaftConfig {
    RaftConfig {
        node: config.node,
        group,
        seed,
        earliest_term: config.timing.earliest_term(now),
        highest_term: highest_term(now),
        election_ticks: config.timing.election_ticks,
        heartbeat_ticks: config.timing.heartbeat_ticks,
        hard_state: HardState::default(),
        truncated: (LogIndex(0), Term(0)),
        entries: Vec::new(),
        applied: LogIndex(0),
        configuration,
        entry_bytes_max: entry_bytes_max(config),
        append_bytes_max: config.transfer.append_bytes_max,
    }
}

/// The largest payload of an entry that the log can hold.
fn entry_bytes_max(config: &Config) -> usize {
    config.log_config().entry_bytes_max().min(ENTRY_BYTES_MAX)
}
