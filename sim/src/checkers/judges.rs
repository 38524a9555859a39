//! Gives each committed entry to the [reference model](drey_model), and compares the replies and
//! the contents of the replicas with what it predicts.

use std::collections::BTreeMap;

use drey_core::machine::Machine;
use drey_core::machine::apply::Committed;
use drey_core::operation::Reply;
use drey_core::placement::all_groups;
use drey_core::store::Read;
use drey_core::system::Founder;
use drey_core::{Error, GroupId, LogIndex, NodeId};
use drey_model::{Judge, Tally};

use super::Violation;
use crate::plan::Plan;

/// The invariant about replies and events.
pub(crate) const ENTRIES: &str = "each entry does what the model says";
/// The invariant about stored data.
pub(crate) const CONTENTS: &str = "a replica has the contents of the model";
/// One bucket is read and restored after so many entries of its group.
const EXAMINED_EVERY: u64 = 64;
/// The longest description of a difference. Values can have megabytes.
const SEEN_CHARS_MAX: usize = 4_000;

/// The judge of each group.
#[derive(Default)]
pub struct Judges {
    by_group: BTreeMap<GroupId, Judge>,
    /// What the judges have counted that are gone.
    former: Tally,
}

fn violation(invariant: &'static str, (group, index): (GroupId, LogIndex), node: NodeId, seen: &str) -> Violation {
    let seen: String = seen.chars().take(SEEN_CHARS_MAX).collect();
    let seen = format!("node {node} group {group} at index {index}: {seen}");
    Violation { group: Some(group), ..Violation::new(invariant, seen) }
}

impl Judges {
    pub(crate) fn new(plan: &Plan) -> Judges {
        let founders: Vec<Founder> = (1..=plan.nodes as u64).map(Founder::numbered).collect();
        let judges = all_groups(plan.groups).map(|group| (group, Judge::new(group, plan.groups, &founders)));
        Judges { by_group: judges.collect(), former: Tally::default() }
    }

    /// Ends the judging, because committed entries were lost, and others will have their indexes.
    pub(crate) fn dismiss(&mut self) {
        self.former = self.tally();
        self.by_group.clear();
    }

    /// Judges the entries that no replica was given before.
    pub(crate) fn entries(&mut self, group: GroupId, node: NodeId, entries: &[Committed]) -> Result<(), Violation> {
        let Some(judge) = self.by_group.get_mut(&group) else { return Ok(()) };
        let known = judge.applied();
        for entry in entries.iter().filter(|entry| entry.index > known) {
            let judged = match entry.index.0 == judge.applied().0 + 1 {
                true => judge.apply(entry),
                false => Err(format!("no replica has applied the entry after {}", judge.applied())),
            };
            judged.map_err(|seen| violation(ENTRIES, (group, entry.index), node, &seen))?;
            if entry.index.0.is_multiple_of(EXAMINED_EVERY) {
                let examined = judge.examine_bucket(entry.index.0 ^ entry.term.0 << 32);
                examined.map_err(|seen| violation(CONTENTS, (group, entry.index), node, &seen))?;
            }
        }
        Ok(())
    }

    pub(crate) fn replies(
        &self,
        (group, index): (GroupId, LogIndex),
        node: NodeId,
        answers: &[Result<Reply, Error>],
    ) -> Result<(), Violation> {
        let judged = self.by_group.get(&group).map_or(Ok(()), |judge| judge.check_replies(index, answers));
        judged.map_err(|seen| violation(ENTRIES, (group, index), node, &seen))
    }

    pub(crate) fn contents(&self, node: NodeId, machine: &Machine, store: &dyn Read) -> Result<(), Violation> {
        let Some(judge) = self.by_group.get(&machine.group()) else { return Ok(()) };
        let judged = judge.check_contents(machine, store).and_then(|()| judge.check_schedule(machine));
        judged.map_err(|seen| violation(CONTENTS, (machine.group(), machine.applied()), node, &seen))
    }

    /// Returns the judge of a group, unless the judging has ended.
    pub(crate) fn of(&self, group: GroupId) -> Option<&Judge> {
        self.by_group.get(&group)
    }

    /// Returns what has become of the writes of all groups.
    pub(crate) fn tally(&self) -> Tally {
        let mut all = self.former.clone();
        self.by_group.values().for_each(|judge| all.add(judge.tally()));
        all
    }
}
