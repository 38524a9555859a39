//! Keyspaces: the events that watchers get must explain each transaction, and each end of a lease.
//!
//! The events give the state at each version. A model runs each transaction on the state before it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::KeyRange;
use drey_core::operation::keyspace::{Event, Events, FIRST_VERSION, Query};
use drey_core::operation::{
    Branch, Comparison, Entry, KeyValue, Operand, Relation, Transaction, TransactionOp, TransactionResult,
};

use super::expiry::WALL_CLOCK_SKEW_MS_MAX;
use super::{Violation, ensure};

const EVENTS: &str = "all watchers of a keyspace get the same events";
const TRANSACTIONS: &str = "a keyspace runs its transactions one after the other";
const WHOLE: &str = "a lease ends with all its keys, in one version";
const LASTS: &str = "a lease lasts as long as its last renewal says";

type State = BTreeMap<Bytes, KeyValue>;

/// What clients have learned about one keyspace.
#[derive(Default)]
pub(crate) struct Observations {
    events: BTreeMap<Version, Vec<Event>>,
    answered: Vec<(Transaction, Version, Vec<Step>)>,
    /// The transactions whose outcome is unknown.
    pub doubtful: Vec<Transaction>,
    /// The time before which each lease must not expire.
    promised_ms: BTreeMap<u64, u64>,
    pub revoked: BTreeSet<u64>,
    /// The time and the version at which a lease was first seen to be gone.
    gone: BTreeMap<u64, (u64, Version)>,
}

/// A part of the results of a transaction, in the order in which it runs.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Decided(bool),
    Read { entries: Vec<KeyValue>, count: u64, more: bool },
    Replaced(Vec<KeyValue>),
}

/// A transaction in the model.
struct Run<'a> {
    /// The states up to the one before it, by version.
    states: &'a [State],
    state: State,
    steps: Vec<Step>,
    changes: Vec<KeyValue>,
}

impl Observations {
    /// Returns the first version whose events are not known.
    pub fn first_unknown(&self) -> Version {
        self.events.keys().next_back().unwrap_or(&FIRST_VERSION).next()
    }

    /// A watcher of all keys has asked for the events from a version on.
    pub fn watched(&mut self, from: Version, found: &Events) -> Result<(), Violation> {
        let versions = || found.events.chunk_by(|one, other| one.new.entry.version == other.new.entry.version);
        let is_whole = versions().map(|events| events[0].new.entry.version.0).eq(from.0..found.next.0);
        ensure(is_whole, EVENTS, || format!("from {from} on: {found:?}"))?;
        versions().try_for_each(|events| {
            let known = self.events.entry(events[0].new.entry.version).or_insert_with(|| events.to_vec());
            ensure(known == events, EVENTS, || format!("{known:?} and {events:?}"))
        })
    }

    /// A transaction was answered at a version. `known` was acknowledged before it began.
    pub fn ran(
        &mut self,
        transaction: Transaction,
        known: Version,
        at: Version,
        branch: Branch,
    ) -> Result<(), Violation> {
        ensure(known <= at, TRANSACTIONS, || format!("{transaction:?} ran at {at}, after {known}"))?;
        self.answered.push((transaction, at, steps_of(branch)));
        Ok(())
    }

    pub fn promised(&mut self, lease: u64, until_ms: u64) {
        let promised_ms = self.promised_ms.entry(lease).or_default();
        *promised_ms = until_ms.max(*promised_ms);
    }

    pub fn ended(&mut self, lease: u64, now_ms: u64, at: Version) {
        self.gone.entry(lease).or_insert((now_ms, at));
    }

    pub fn check(&self) -> Result<(), Violation> {
        let states = self.states()?;
        let written = self.check_transactions(&states)?;
        for (version, events) in self.events.iter().filter(|(version, _)| !written.contains(version)) {
            let before = &states[..version.0 as usize];
            if !self.doubtful.iter().any(|transaction| Run::of(transaction, before).has_made(events)) {
                let lease = events[0].previous.as_ref().filter(|_| events[0].is_removal()).map_or(0, |old| old.lease);
                let keys = before[before.len() - 1].values().filter(|old| old.lease == lease);
                let is_end = keys.map(|old| removal(old, *version)).eq(events.iter().map(|event| event.new.clone()));
                ensure(lease != 0 && is_end, if lease == 0 { TRANSACTIONS } else { WHOLE }, || {
                    format!("nothing explains {events:?}")
                })?;
            }
        }
        self.gone.iter().try_for_each(|(lease, (gone_ms, at))| {
            let left = states.iter().skip(at.0 as usize).flat_map(State::values).find(|key| key.lease == *lease);
            ensure(left.is_none(), WHOLE, || format!("lease {lease} was gone at {at}, but not {left:?}"))?;
            let promised_ms = self.promised_ms.get(lease).filter(|_| !self.revoked.contains(lease));
            let has_lasted = promised_ms.is_none_or(|promised_ms| gone_ms + WALL_CLOCK_SKEW_MS_MAX >= *promised_ms);
            ensure(has_lasted, LASTS, || format!("lease {lease} was gone at {gone_ms} ms, before {promised_ms:?}"))
        })
    }

    /// Returns the state at each version, from 0.
    fn states(&self) -> Result<Vec<State>, Violation> {
        let (mut states, mut state) = (vec![State::new(); FIRST_VERSION.next().0 as usize], State::new());
        for events in self.events.values() {
            for event in events {
                let old = apply(&mut state, &event.new);
                ensure(old == event.previous, EVENTS, || format!("{event:?} has replaced {old:?}"))?;
            }
            states.push(state.clone());
        }
        Ok(states)
    }

    /// Returns the versions that the answered transactions have written.
    fn check_transactions(&self, states: &[State]) -> Result<BTreeSet<Version>, Violation> {
        let mut written = BTreeSet::new();
        for (transaction, at, steps) in self.answered.iter().filter(|(_, at, _)| *at < self.first_unknown()) {
            let writes = steps.iter().any(|step| matches!(step, Step::Replaced(_)));
            let run = Run::of(transaction, &states[..at.next().0 as usize - usize::from(writes)]);
            let has_its_events =
                !writes || (self.events.get(at).is_some_and(|events| run.has_made(events)) && written.insert(*at));
            ensure(run.steps == *steps && has_its_events, TRANSACTIONS, || {
                format!("{transaction:?} at {at} gave {steps:?} and {:?}, and not {:?}", self.events.get(at), run.steps)
            })?;
        }
        Ok(written)
    }
}

fn steps_of(branch: Branch) -> Vec<Step> {
    let of_result = |result| match result {
        TransactionResult::Transaction(nested) => steps_of(nested),
        TransactionResult::Found(found) => {
            vec![Step::Read { entries: found.entries, count: found.count, more: found.more }]
        }
        TransactionResult::Set(previous) => vec![Step::Replaced(previous.into_iter().collect())],
        TransactionResult::Removed { count: 1.., previous } => vec![Step::Replaced(previous)],
        _ => Vec::new(),
    };
    [Step::Decided(branch.succeeded)].into_iter().chain(branch.results.into_iter().flat_map(of_result)).collect()
}

fn removal(old: &KeyValue, version: Version) -> KeyValue {
    KeyValue::new(Entry { value: Bytes::new(), version, ..old.entry.clone() }, Version(0), 0, 0)
}

fn apply(state: &mut State, new: &KeyValue) -> Option<KeyValue> {
    if new.puts == 0 { state.remove(&new.entry.key) } else { state.insert(new.entry.key.clone(), new.clone()) }
}

fn within(state: &State, range: &KeyRange) -> Vec<KeyValue> {
    state.values().filter(|found| range.contains(&found.entry.key)).cloned().collect()
}

impl Run<'_> {
    fn of<'a>(transaction: &Transaction, states: &'a [State]) -> Run<'a> {
        let mut run = Run { states, state: states[states.len() - 1].clone(), steps: Vec::new(), changes: Vec::new() };
        run.branch(transaction);
        run
    }

    fn has_made(&self, events: &[Event]) -> bool {
        self.changes.iter().eq(events.iter().map(|event| &event.new))
    }

    fn branch(&mut self, transaction: &Transaction) {
        let (succeeded, version) =
            (transaction.compare.iter().all(|it| self.holds(it)), Version(self.states.len() as u64));
        self.steps.push(Step::Decided(succeeded));
        for op in if succeeded { &transaction.success } else { &transaction.failure } {
            match op {
                TransactionOp::Transaction(nested) => self.branch(nested),
                TransactionOp::Query(query) => self.steps.push(self.read(query)),
                TransactionOp::Set { key, value: Some(value), lease, .. } => {
                    let old = self.state.get(key.as_bytes());
                    let (created, puts, old_lease) =
                        old.map_or((version, 0, 0), |old| (old.created, old.puts, old.lease));
                    let entry = Entry { key: key.as_bytes().clone(), value: value.clone(), version, ttl_ms: None };
                    self.change(vec![KeyValue::new(entry, created, puts + 1, lease.unwrap_or(old_lease))]);
                }
                TransactionOp::Remove { range, .. } => {
                    self.change(within(&self.state, range).iter().map(|old| removal(old, version)).collect());
                }
                _ => unreachable!("the workload has no such operation"),
            }
        }
    }

    fn change(&mut self, changes: Vec<KeyValue>) {
        if !changes.is_empty() {
            self.steps.push(Step::Replaced(changes.iter().filter_map(|new| apply(&mut self.state, new)).collect()));
            self.changes.extend(changes);
        }
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let Comparison::Range { range, relation, operand } = comparison else {
            unreachable!("the workload compares ranges")
        };
        let (field, other): (fn(&KeyValue) -> u64, u64) = match *operand {
            Operand::Version(other) => (|key| key.entry.version.0, other.0),
            Operand::Created(other) => (|key| key.created.0, other.0),
            Operand::Puts(other) => (|key| key.puts, other),
            Operand::Lease(other) => (|key| key.lease, other),
            _ => unreachable!("the workload compares numbers"),
        };
        let keys = within(&self.states[self.states.len() - 1], range);
        keys.iter().map(field).chain(keys.is_empty().then_some(0)).all(|own| match relation {
            Relation::Equal => own == other,
            Relation::Less => own < other,
            Relation::Greater => own > other,
            _ => own != other,
        })
    }

    /// The workload sorts only by the creation, as locks do.
    fn read(&self, query: &Query) -> Step {
        let state = query.read.at.and_then(|at| self.states.get(at.0 as usize)).unwrap_or(&self.state);
        let mut entries = within(state, &query.read.range);
        let count = entries.len() as u64;
        entries.retain(|found| !query.count_only && query.created.contains(&found.created));
        match (query.sort, query.read.reverse) {
            (Some(_), reverse) => entries.sort_by_key(|found| if reverse { !found.created.0 } else { found.created.0 }),
            (None, true) => entries.reverse(),
            (None, false) => {}
        }
        let more = query.read.limit > 0 && entries.len() as u64 > query.read.limit;
        entries.truncate(if more { query.read.limit as usize } else { usize::MAX });
        Step::Read { entries, count, more }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_decision_is_found() {
        for succeeded in [true, false] {
            let answered = vec![(Transaction::default(), FIRST_VERSION, vec![Step::Decided(succeeded)])];
            let violation = Observations { answered, ..Observations::default() }.check().err();
            assert_eq!(violation.map(|violation| violation.law), (!succeeded).then_some(TRANSACTIONS));
        }
    }
}
