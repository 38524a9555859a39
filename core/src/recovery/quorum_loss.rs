//! Recovery from the permanent loss of a quorum: one node becomes the only member of its cluster.
//!
//! The node keeps everything that it has, also entries of which it does not know whether they were
//! committed: some of them may have been acknowledged, and none of them contradicts what it knows
//! to be committed. All of it is applied to the store, and the logs begin again behind it. So no
//! change of the voters remains that could take effect later.
//!
//! A group can be recovered again at any time before the node runs, with the same result. So a
//! crash needs no care, as long as the log is replaced after the store is on disk.

use drey_machine::Machine;
use drey_types::name::BucketName;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::store::Store;
use drey_types::system::{Founder, Members};
use drey_types::{GroupId, LogIndex, NodeId, Term};

use crate::log::{GroupLog, HardState};
use crate::raft::Configuration;
use crate::raft::changed_votes;
use crate::recovery::salvage::apply_up_to;
use crate::replica::INITIAL_LOG_POSITION;

/// The node that continues alone.
#[derive(Clone, Debug)]
pub struct SoleMember {
    /// Its id.
    pub node: NodeId,
    /// The cluster's next epoch.
    pub epoch: u64,
    /// How many groups hold buckets.
    pub groups: u32,
    /// The members that it founded the cluster with. Empty: it joined.
    pub founders: Vec<Founder>,
}

/// What the survivor has of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The last entry; zeros if the survivor had nothing of this group yet. Of two copies, the one
    /// with the later entry has everything that is committed in the other.
    pub last: (Term, LogIndex),
    /// The last entry that it knew to be committed.
    pub committed: LogIndex,
    /// When the last entry was written, on the group's clock; 0 if nobody ever wrote.
    pub clock_ms: u64,
    /// The buckets.
    pub buckets: Vec<BucketName>,
    /// Who voted, as far as it knew.
    pub voters: Vec<NodeId>,
    /// The members before the loss, in the system group.
    pub members: Option<Members>,
    /// The log with which the group continues.
    pub log: GroupLog,
}

/// Returns the voters among which the survivor would need a majority after a normal start. After a crash, its store may
/// lack changes that its log has. A vote that the log adds counts at once, because the survivor may commit that by
/// itself.
fn needed_voters(machine: &Machine, log: &GroupLog) -> Vec<NodeId> {
    let mut voters = Configuration::decode(machine.configuration()).map(|known| known.voters()).unwrap_or_default();
    for entry in log.entries.iter().filter(|entry| entry.index > machine.applied()) {
        for (member, votes) in changed_votes(entry.kind, &entry.data) {
            if votes && !voters.contains(&member) {
                voters.push(member);
            } else if !votes && entry.index <= log.hard_state.commit {
                voters.retain(|voter| *voter != member);
            }
        }
    }
    voters
}

impl SoleMember {
    /// Recovers one group: with this log, and what the store has of it. The error says why it is
    /// impossible.
    pub fn recover<S: Store>(
        &self,
        group: GroupId,
        log: Option<GroupLog>,
        store: &mut S,
    ) -> Result<RecoveredGroup, String> {
        self.recover_and_fence(group, log, store, false)
    }

    /// Like [`SoleMember::recover`]. With `fences`, the recovery is a forced promotion of the survivor's region.
    pub fn recover_and_fence<S: Store>(
        &self,
        group: GroupId,
        log: Option<GroupLog>,
        store: &mut S,
        fences: bool,
    ) -> Result<RecoveredGroup, String> {
        let failed = |error: &dyn std::fmt::Display| format!("group {group}: {error}");
        let mut log = log.unwrap_or_default();
        let mut machine = Machine::recover(store, group, self.groups).map_err(|error| failed(&error))?;
        if machine.is_lost() {
            return Err(failed(&"its data was lost with a damaged store"));
        }
        if !self.founders.is_empty() {
            let founders = Configuration::of(self.founders.iter().map(|founder| founder.id));
            machine.bootstrap(INITIAL_LOG_POSITION, founders.encode(), &self.founders);
        }
        if group == SYSTEM_GROUP && machine.members().is_none() {
            return Err("this node was new, and had not received the list of members yet".to_owned());
        }
        log.end_installation((machine.applied(), machine.applied_term()));
        if machine.applied() < log.truncated.0 {
            return Err(failed(&format!(
                "the store ends at entry {}, but the log starts after entry {}: the store was lost or rolled back",
                machine.applied(),
                log.truncated.0
            )));
        }
        let committed = log.hard_state.commit.max(machine.applied());
        let voters = needed_voters(&machine, &log);
        apply_up_to(store, &mut machine, &log, log.last()).map_err(|(_, error)| failed(&error))?;
        let members = machine.members().map(|members| Members::clone(members));
        let last = (machine.applied_term(), machine.applied());
        // A new member may not have received this group yet. It begins empty.
        machine.bootstrap(INITIAL_LOG_POSITION, Configuration::default().encode(), &[]);
        let writes = machine
            .continue_alone(self.node, Configuration::of([self.node]).encode(), self.epoch, fences)
            .map_err(|error| failed(&error))?;
        store.write(writes).map_err(|error| failed(&error))?;
        let (index, term) = (machine.applied(), machine.applied_term());
        let hard_state = HardState { term: log.hard_state.term.max(term), commit: index, lost: None, ..log.hard_state };
        Ok(RecoveredGroup {
            last,
            committed: committed.min(last.1),
            clock_ms: machine.clock_ms(),
            buckets: machine.buckets().keys().cloned().collect(),
            voters,
            members,
            log: GroupLog { hard_state, truncated: (index, term), ..GroupLog::default() },
        })
    }
}
