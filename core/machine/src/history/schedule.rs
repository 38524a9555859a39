//! Which histories of a group have work for an entry, so that no entry visits the idle ones.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::Term;
use drey_types::name::BucketName;

use super::{Histories, History};

/// An index of the histories. It follows from their records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schedule {
    listed: BTreeMap<BucketName, Due>,
    compactions: BTreeSet<(u64, BucketName)>,
    leases: BTreeSet<(u64, BucketName)>,
    /// The keyspaces with leases, by the term in which these last ran.
    terms: BTreeSet<(Term, BucketName)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Due {
    compaction_ms: Option<u64>,
    leases_ms: Option<u64>,
    term: Option<Term>,
}

impl Due {
    fn of(history: &History) -> Due {
        let leases_ms = history.leases_due_ms();
        let term = leases_ms.and(history.keyspace.0).map(|keyspace| keyspace.term);
        Due { compaction_ms: history.due_ms(), leases_ms, term }
    }
}

impl Schedule {
    pub(crate) fn of(histories: &Histories) -> Schedule {
        let mut schedule = Schedule::default();
        histories.iter().for_each(|(name, history)| schedule.update(name, Some(history)));
        schedule
    }

    /// Notes the present history of a bucket, or that it has none.
    pub(crate) fn update(&mut self, name: &BucketName, history: Option<&History>) {
        let new = history.map(Due::of).unwrap_or_default();
        let old = self.listed.get(name).copied().unwrap_or_default();
        if new == old {
            return;
        }
        let name = name.unshared();
        move_in(&mut self.compactions, &name, old.compaction_ms, new.compaction_ms);
        move_in(&mut self.leases, &name, old.leases_ms, new.leases_ms);
        move_in(&mut self.terms, &name, old.term, new.term);
        if new == Due::default() {
            self.listed.remove(&name);
        } else {
            self.listed.insert(name, new);
        }
    }

    /// Returns when the next compaction or lease is due.
    pub(crate) fn first_ms(&self) -> Option<u64> {
        [&self.compactions, &self.leases].into_iter().filter_map(BTreeSet::first).map(|(due_ms, _)| *due_ms).min()
    }

    /// Returns when the next lease is due.
    pub(crate) fn first_lease_ms(&self) -> Option<u64> {
        self.leases.first().map(|(due_ms, _)| *due_ms)
    }

    /// Returns the history whose compaction has been due for the longest time.
    pub(crate) fn due_compaction(&self, clock_ms: u64) -> Option<BucketName> {
        self.compactions.first().filter(|(due_ms, _)| *due_ms <= clock_ms).map(|(_, name)| name.clone())
    }

    /// Returns the keyspaces whose leases are due or have not run in this term, in the order of their times.
    pub(crate) fn due_leases(&self, clock_ms: u64, term: Term) -> BTreeSet<(u64, BucketName)> {
        let due = self.leases.iter().take_while(|(due_ms, _)| *due_ms <= clock_ms).cloned();
        let earlier = self.terms.iter().take_while(|(other, _)| *other < term);
        let later = self.terms.iter().rev().take_while(|(other, _)| *other > term);
        let of_other_terms =
            earlier.chain(later).filter_map(|(_, name)| Some((self.listed[name].leases_ms?, name.clone())));
        due.chain(of_other_terms).collect()
    }
}

fn move_in<T: Copy + Ord>(index: &mut BTreeSet<(T, BucketName)>, name: &BucketName, old: Option<T>, new: Option<T>) {
    if old != new {
        old.into_iter().for_each(|old| _ = index.remove(&(old, name.clone())));
        index.extend(new.map(|new| (new, name.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Mark;

    #[test]
    fn only_histories_with_work_are_listed_and_the_earliest_comes_first() {
        let name = |text: &'static str| BucketName::new(text).expect("a name");
        let changed_at = |clock_ms| History {
            keep_ms: 60_000,
            oldest: Some(Mark { clock_ms, ..Mark::default() }),
            ..History::default()
        };
        let histories = [("idle", History::default()), ("later", changed_at(9_000)), ("sooner", changed_at(5_000))];
        let mut schedule = Schedule::of(&histories.into_iter().map(|(text, history)| (name(text), history)).collect());
        assert_eq!(schedule.listed.len(), 2);
        assert_eq!(schedule.due_compaction(60_000), None);
        for due in ["sooner", "later"] {
            assert_eq!(schedule.due_compaction(90_000), Some(name(due)));
            schedule.update(&name(due), Some(&History::default()));
        }
        assert_eq!(schedule, Schedule::default());
    }
}
