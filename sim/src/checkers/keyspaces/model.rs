//! Runs a transaction on the states of a keyspace, as etcd describes it.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::keyspace::{Event, Found, Query, SortField};
use drey_core::operation::{
    BatchOp, Branch, Comparison, Condition, Entry, KeyValue, Operand, Relation, Transaction, TransactionOp,
    TransactionResult,
};

pub(super) type State = BTreeMap<Bytes, KeyValue>;

/// A part of the results of a transaction, in the order in which it runs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Decided(bool),
    /// A scan has no count.
    Read {
        entries: Vec<KeyValue>,
        count: Option<u64>,
        more: bool,
    },
    /// A read that has only returned its first page.
    Partial,
    /// The number of changed keys, and the previous entries that were asked for.
    Changed(u64, Vec<KeyValue>),
    Got(Option<Entry>),
}

/// A transaction in the model.
pub(super) struct Run<'a> {
    /// The states up to the one before it, by version.
    states: &'a [State],
    state: State,
    steps: Vec<Step>,
    changes: Vec<KeyValue>,
}

impl Step {
    pub(super) fn of_query(found: Found) -> Step {
        match found.rest {
            Some(_) => Step::Partial,
            None => Step::Read { entries: found.entries, count: Some(found.count), more: found.more },
        }
    }

    pub(super) fn of_branch(branch: Branch) -> Vec<Step> {
        let of_result = |result| match result {
            TransactionResult::Transaction(nested) => Step::of_branch(nested),
            TransactionResult::Found(found) => vec![Step::of_query(found)],
            TransactionResult::Scan { entries, more } => vec![Step::Read { entries, count: None, more }],
            TransactionResult::Set(previous) => vec![Step::Changed(1, previous.into_iter().collect())],
            TransactionResult::Removed { count, previous } => vec![Step::Changed(count, previous)],
            TransactionResult::Op(result) => vec![Step::Changed(result.affected, Vec::new()), Step::Got(result.entry)],
            _ => Vec::new(),
        };
        [Step::Decided(branch.succeeded)].into_iter().chain(branch.results.into_iter().flat_map(of_result)).collect()
    }
}

pub(super) fn removal(old: &KeyValue, version: Version) -> KeyValue {
    KeyValue::new(Entry { value: Bytes::new(), version, ..old.entry.clone() }, Version(0), 0, 0)
}

pub(super) fn apply(state: &mut State, new: &KeyValue) -> Option<KeyValue> {
    if new.puts == 0 { state.remove(&new.entry.key) } else { state.insert(new.entry.key.clone(), new.clone()) }
}

fn within(state: &State, range: &KeyRange) -> Vec<KeyValue> {
    state.values().filter(|found| range.contains(&found.entry.key)).cloned().collect()
}

impl Run<'_> {
    pub(super) fn of<'a>(transaction: &Transaction, states: &'a [State]) -> Run<'a> {
        let mut run = Run { states, state: states[states.len() - 1].clone(), steps: Vec::new(), changes: Vec::new() };
        run.branch(transaction);
        run
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn has_given(&self, steps: &[Step]) -> bool {
        let fits = |(own, given): (&Step, &Step)| own == given || *given == Step::Partial;
        self.steps.len() == steps.len() && self.steps.iter().zip(steps).all(fits)
    }

    pub(super) fn has_made(&self, events: &[Event]) -> bool {
        self.changes.iter().eq(events.iter().map(|event| &event.new))
    }

    fn branch(&mut self, transaction: &Transaction) {
        let succeeded = transaction.compare.iter().all(|it| self.holds(it));
        self.steps.push(Step::Decided(succeeded));
        for op in if succeeded { &transaction.success } else { &transaction.failure } {
            match op {
                TransactionOp::Transaction(nested) => self.branch(nested),
                TransactionOp::Query(query) => self.steps.push(self.read(query, true)),
                TransactionOp::Scan(read) => {
                    let mut query = Query::new(KeyRange::default());
                    query.read = read.clone();
                    self.steps.push(self.read(&query, false));
                }
                TransactionOp::Set { key, value, lease, with_previous } => {
                    self.set(key, value.clone(), *lease, *with_previous)
                }
                TransactionOp::Remove { range, with_previous } => self.remove(range, *with_previous),
                TransactionOp::Op(op) => self.plain(op),
                _ => unreachable!("the workload has no such operation"),
            }
        }
    }

    fn plain(&mut self, op: &BatchOp) {
        let mut got = None;
        match op {
            BatchOp::Put { key, value, .. } => self.set(key, Some(value.clone()), Some(0), false),
            BatchOp::Delete { key } => self.remove(&KeyRange::of_key(key.as_bytes().clone()), false),
            BatchOp::Get { key } => {
                self.change(Vec::new(), false);
                got = self.state.get(key.as_bytes()).map(|found| found.entry.clone());
            }
            _ => unreachable!("the workload has no such operation"),
        }
        self.steps.push(Step::Got(got));
    }

    fn set(&mut self, key: &Key, value: Option<Bytes>, lease: Option<u64>, with_previous: bool) {
        let (old, version) = (self.state.get(key.as_bytes()), Version(self.states.len() as u64));
        let (created, puts, old_lease) = old.map_or((version, 0, 0), |old| (old.created, old.puts, old.lease));
        let value = value.or(old.map(|old| old.entry.value.clone())).unwrap_or_default();
        let entry = Entry::plain(key.as_bytes().clone(), value, version, None);
        self.change(vec![KeyValue::new(entry, created, puts + 1, lease.unwrap_or(old_lease))], with_previous);
    }

    fn remove(&mut self, range: &KeyRange, with_previous: bool) {
        let version = Version(self.states.len() as u64);
        self.change(within(&self.state, range).iter().map(|old| removal(old, version)).collect(), with_previous);
    }

    fn change(&mut self, changes: Vec<KeyValue>, with_previous: bool) {
        let mut previous: Vec<_> = changes.iter().filter_map(|new| apply(&mut self.state, new)).collect();
        previous.retain(|_| with_previous);
        self.steps.push(Step::Changed(changes.len() as u64, previous));
        self.changes.extend(changes);
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let before = &self.states[self.states.len() - 1];
        let (range, relation, operand) = match comparison {
            Comparison::Key { key, condition: Condition::Exists(exists) } => {
                return before.contains_key(key.as_bytes()) == *exists;
            }
            Comparison::Range { range, relation, operand } => (range, relation, operand),
            _ => unreachable!("the workload has no such comparison"),
        };
        let relates = |key: Option<&KeyValue>| {
            let number = |field: fn(&KeyValue) -> u64, other: u64| Some(key.map_or(0, field).cmp(&other));
            let order = match operand {
                Operand::Version(other) => number(|key| key.entry.version.0, other.0),
                Operand::Created(other) => number(|key| key.created.0, other.0),
                Operand::Puts(other) => number(|key| key.puts, *other),
                Operand::Lease(other) => number(|key| key.lease, *other),
                Operand::Value(other) => key.map(|key| key.entry.value.cmp(other)),
            };
            order.is_some_and(|order| match relation {
                Relation::Equal => order.is_eq(),
                Relation::Less => order.is_lt(),
                Relation::Greater => order.is_gt(),
                _ => order.is_ne(),
            })
        };
        let keys = within(before, range);
        keys.iter().map(Some).chain(keys.is_empty().then_some(None)).all(relates)
    }

    fn read(&self, query: &Query, counts: bool) -> Step {
        let state = query.read.at.and_then(|at| self.states.get(at.0 as usize)).unwrap_or(&self.state);
        let mut entries = within(state, &query.read.range);
        let count = counts.then_some(entries.len() as u64);
        entries.retain(|found| {
            !query.count_only && query.created.contains(&found.created) && query.versions.contains(&found.entry.version)
        });
        entries.sort_by(|one, other| {
            let order = match query.sort {
                Some(SortField::Version) => one.entry.version.cmp(&other.entry.version),
                Some(SortField::Value) => one.entry.value.cmp(&other.entry.value),
                Some(SortField::Created) => one.created.cmp(&other.created),
                Some(_) => one.puts.cmp(&other.puts),
                None => one.entry.key.cmp(&other.entry.key),
            };
            if query.read.reverse { order.reverse() } else { order }
        });
        let more = query.read.limit > 0 && entries.len() as u64 > query.read.limit;
        entries.truncate(if more { query.read.limit as usize } else { usize::MAX });
        entries.iter_mut().filter(|_| query.read.keys_only).for_each(|found| found.entry.value = Bytes::new());
        Step::Read { entries, count, more }
    }
}
