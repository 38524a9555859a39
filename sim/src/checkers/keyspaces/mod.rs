//! Keyspaces: the events that watchers get must explain each transaction, and each end of a lease.
//!
//! The events give the state at each version. The [`model`] runs each transaction on the state before
//! it. [`leases`] checks their times.

mod leases;
mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use drey_core::Version;
use drey_core::knobs::Knob;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::keyspace::{
    Event, EventsRead, FIRST_VERSION, Found, ImportStep, ImportedChange, Lease, Query,
};
use drey_core::operation::{Branch, KeyValue, Transaction, TransactionOp};

use super::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;
use leases::Lifetimes;
use model::{Run, State, Step, apply, removal};

const EVENTS: &str = "all watchers of a keyspace get the same events";
const TRANSACTIONS: &str = "a keyspace runs its transactions one after the other";
const WHOLE: &str = "a lease ends with all its keys, in one version";

/// What clients have learned about one keyspace.
#[derive(Default)]
pub(crate) struct Observations {
    /// The events of each version, from 0, and when a watcher first had them.
    events: Vec<(Vec<Event>, u64)>,
    states: Vec<State>,
    /// What the other watchers have got of some versions.
    watches: Vec<(EventsRead, Range<u64>, Vec<Event>)>,
    answered: Vec<(Transaction, Version, Vec<Step>)>,
    /// The transactions whose outcome is unknown.
    pub doubtful: Vec<Transaction>,
    pub leases: Lifetimes,
    /// The keys that a lease had in a range, at a version.
    listed: Vec<(u64, Version, KeyRange, Vec<Bytes>)>,
    was_emptied: bool,
    /// The most keys of a lease that one version removes, if its keys can be more.
    removed_keys_max: Option<usize>,
}

impl Observations {
    pub(crate) fn new(plan: &Plan) -> Observations {
        let versions = FIRST_VERSION.next().0 as usize;
        Observations {
            events: vec![Default::default(); versions],
            states: vec![State::new(); versions],
            removed_keys_max: plan.knob(Knob::RemovedKeys),
            ..Observations::default()
        }
    }

    /// Returns the first version whose events are not known.
    pub(crate) fn first_unknown(&self) -> Version {
        Version(self.states.len() as u64)
    }

    /// A client asks to delete all keys at once. That makes a version even if there are none.
    pub(crate) fn may_be_emptied(&mut self) {
        if !std::mem::replace(&mut self.was_emptied, true) {
            let all = TransactionOp::Remove { range: KeyRange::default(), with_previous: false };
            self.doubtful.push(Transaction::new(Vec::new(), vec![all], Vec::new()));
        }
    }

    /// A watcher has got the events before `next`. One that `leads` watches all keys with their previous values, and skips no version.
    pub(crate) fn watched(
        &mut self,
        read: &EventsRead,
        found: Vec<Event>,
        next: Version,
        leads: bool,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let versions = read.from.0..next.0;
        let are_inside = found.iter().all(|event| versions.contains(&event.new.entry.version.0));
        ensure(are_inside && read.from <= next, EVENTS, || format!("{read:?} got {found:?} before {next}"))?;
        for version in (self.first_unknown().0..versions.end).filter(|_| leads) {
            let events = found.iter().filter(|event| event.new.entry.version.0 == version);
            let (events, mut state): (Vec<_>, _) =
                (events.cloned().collect(), self.states[version as usize - 1].clone());
            let is_idle = self.was_emptied && state.is_empty();
            ensure(!events.is_empty() || is_idle, EVENTS, || format!("{read:?} lacks version {version}: {found:?}"))?;
            for event in &events {
                let old = apply(&mut state, &event.new);
                ensure(old == event.previous, EVENTS, || format!("{event:?} has replaced {old:?}"))?;
            }
            self.events.push((events, now_ms));
            self.states.push(state);
        }
        self.watches.push((read.clone(), versions, found));
        Ok(())
    }

    /// A transaction was answered at a version. `known` was acknowledged before it began.
    pub(crate) fn ran(
        &mut self,
        transaction: Transaction,
        known: Version,
        at: Version,
        branch: Branch,
    ) -> Result<(), Violation> {
        self.gave(transaction, known, at, Step::of_branch(branch))
    }

    /// The same for all pages of a query.
    pub(crate) fn queried(&mut self, query: Query, known: Version, at: Version, found: Found) -> Result<(), Violation> {
        let transaction = Transaction::new(Vec::new(), vec![TransactionOp::Query(query)], Vec::new());
        self.gave(transaction, known, at, vec![Step::Decided(true), Step::of_query(found)])
    }

    fn gave(
        &mut self,
        transaction: Transaction,
        known: Version,
        at: Version,
        steps: Vec<Step>,
    ) -> Result<(), Violation> {
        ensure(known <= at, TRANSACTIONS, || format!("{transaction:?} ran at {at}, after {known}"))?;
        self.answered.push((transaction, at, steps));
        Ok(())
    }

    pub(crate) fn listed_keys(&mut self, lease: u64, at: Version, range: KeyRange, keys: Vec<Bytes>) {
        self.listed.push((lease, at, range, keys));
    }

    /// Returns the steps of an import of the known past from a version on, and its last version.
    pub(crate) fn import_steps(&self, first: Version, rng: &mut Rng) -> (Vec<ImportStep>, Version) {
        let keys: Vec<KeyValue> = self.states[first.0 as usize].values().cloned().collect();
        let versions = self.events[first.0 as usize + 1..].iter().take_while(|(events, _)| !events.is_empty());
        let last = Version(first.0 + versions.clone().count() as u64);
        let changes_of = |(events, _): &(Vec<Event>, u64)| {
            let change = |(ordinal, event): (u32, &Event)| ImportedChange {
                key: Key::new(event.new.entry.key.clone()).expect("it was a key"),
                value: (!event.is_removal()).then(|| event.new.entry.value.clone()),
                lease: event.new.lease,
                version: event.new.entry.version,
                ordinal,
                is_last: ordinal as usize + 1 == events.len(),
            };
            (0..).zip(events).map(change).collect::<Vec<_>>()
        };
        let changes: Vec<ImportedChange> = versions.flat_map(changes_of).collect();
        let ids: BTreeSet<u64> = keys.iter().map(|key| key.lease).chain(changes.iter().map(|it| it.lease)).collect();
        let leases = ids.into_iter().filter(|id| *id != 0).map(|id| Lease::new(id, 500 * rng.below(2), 0)).collect();

        let (some, rest) = keys.split_at(keys.len() / 2);
        let mut steps = vec![ImportStep::Begin { version: first, created_ms: 1 }];
        steps.push(ImportStep::Keys { version: first, keys: some.to_vec(), is_last: false });
        steps.push(ImportStep::Keys { version: first, keys: rest.to_vec(), is_last: true });
        steps.push(ImportStep::Leases(leases));
        for part in changes.chunks(rng.between(4, 20) as usize) {
            // Each step can be repeated.
            steps.extend(vec![ImportStep::Changes(part.to_vec()); rng.between(1, 2) as usize]);
        }
        steps.push(ImportStep::End);
        (steps, last)
    }

    pub(crate) fn check(&self) -> Result<(), Violation> {
        self.check_watches()?;
        let written = self.check_transactions()?;
        let versions = FIRST_VERSION.next().0..self.first_unknown().0;
        versions.filter(|version| !written.contains(version)).try_for_each(|version| self.explain(version as usize))?;
        self.check_keys_of_leases()?;
        self.leases.check()
    }

    fn check_watches(&self) -> Result<(), Violation> {
        for (read, versions, found) in &self.watches {
            let known = self.events.iter().take(versions.end as usize).skip(versions.start as usize);
            let expected =
                known.flat_map(|(events, _)| events).filter(|event| read.range.contains(&event.new.entry.key));
            let expected = expected.map(|event| (&event.new, event.previous.as_ref().filter(|_| read.with_previous)));
            let events = found.iter().filter(|event| event.new.entry.version < self.first_unknown());
            let are_equal = expected.clone().eq(events.map(|event| (&event.new, event.previous.as_ref())));
            ensure(are_equal, EVENTS, || {
                format!("{read:?} got {found:?}, and not {:?}", expected.collect::<Vec<_>>())
            })?;
        }
        Ok(())
    }

    /// Returns the versions that the answered transactions have written.
    fn check_transactions(&self) -> Result<BTreeSet<u64>, Violation> {
        let mut written = BTreeSet::new();
        for (transaction, at, steps) in self.answered.iter().filter(|(_, at, _)| *at < self.first_unknown()) {
            let writes = steps.iter().any(|step| matches!(step, Step::Changed(1.., _)));
            let (run, events) = (
                Run::of(transaction, &self.states[..=at.0 as usize - usize::from(writes)]),
                &self.events[at.0 as usize].0,
            );
            let has_its_events = !writes || (run.has_made(events) && written.insert(at.0));
            ensure(run.has_given(steps) && has_its_events, TRANSACTIONS, || {
                format!("{transaction:?} at {at} gave {steps:?} and {events:?}, and not {:?}", run.steps())
            })?;
        }
        Ok(written)
    }

    /// A version that no client has claimed is of a transaction in doubt, or the end of a lease.
    fn explain(&self, version: usize) -> Result<(), Violation> {
        let ((events, seen_ms), before) = (&self.events[version], &self.states[..version]);
        if self.doubtful.iter().any(|transaction| Run::of(transaction, before).has_made(events)) {
            return Ok(());
        }
        let lease = events[0].previous.as_ref().filter(|_| events[0].is_removal()).map_or(0, |old| old.lease);
        let keys = before[version - 1].values().filter(|old| old.lease == lease);
        // A lease that was emptied lists keys that it no longer has, and they count as well.
        let count =
            self.removed_keys_max.map_or(usize::MAX, |max| if self.was_emptied { events.len().min(max) } else { max });
        let removals = keys.take(count).map(|old| removal(old, Version(version as u64)));
        let is_end = lease != 0 && removals.eq(events.iter().map(|event| event.new.clone()));
        ensure(is_end, if lease == 0 { TRANSACTIONS } else { WHOLE }, || format!("nothing explains {events:?}"))?;
        self.leases.check_end(lease, *seen_ms)
    }

    fn check_keys_of_leases(&self) -> Result<(), Violation> {
        for (lease, at, range, keys) in &self.listed {
            let Some(state) = self.states.get(at.0 as usize) else { continue };
            let expected = state.values().filter(|key| key.lease == *lease && range.contains(&key.entry.key));
            let are_equal = expected.map(|key| &key.entry.key).eq(keys);
            ensure(are_equal, WHOLE, || format!("lease {lease} has {keys:?} in {range:?} of {state:?}"))?;
        }
        // With more keys than one version removes, a lease ends before the last of them.
        let gone: BTreeMap<u64, Version> = self.leases.gone().filter(|_| self.removed_keys_max.is_none()).collect();
        for (version, state) in (0..).zip(&self.states) {
            let left = state.values().find(|key| gone.get(&key.lease).is_some_and(|at| at.0 <= version));
            ensure(left.is_none(), WHOLE, || format!("its lease was gone at {version}, but not {left:?}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_decision_is_found() {
        for succeeded in [true, false] {
            let answered = vec![(Transaction::default(), FIRST_VERSION, vec![Step::Decided(succeeded)])];
            let violation = Observations { answered, ..Observations::new(&Plan::draw(0)) }.check().err();
            assert_eq!(violation.map(|violation| violation.law), (!succeeded).then_some(TRANSACTIONS));
        }
    }
}
