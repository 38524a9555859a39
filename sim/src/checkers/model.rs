//! The sequential model of an object: the values of its keys, and whether its bucket exists. It is
//! a pure function from a state and an operation with its result to the next state, or to `None` if
//! the result is impossible in that state.

use std::collections::BTreeMap;

use crate::checkers::history::{ABSENT, Call, Found, Guard, OBJECT_KEYS_MAX, Operation, Outcome, Slot, Step, ValueId};

/// Stands for a bucket that is never created or dropped.
const LASTING: ValueId = ValueId::MAX;
/// The slot of an object's bucket.
const BUCKET: Slot = Slot::MAX;

/// The bucket of an object and the value of each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    bucket: ValueId,
    keys: [ValueId; OBJECT_KEYS_MAX],
}

impl State {
    /// Returns the initial state: there are no keys, and the bucket exists unless it is the
    /// object's own.
    pub fn first(own_bucket: bool) -> State {
        State { bucket: if own_bucket { ABSENT } else { LASTING }, keys: [ABSENT; OBJECT_KEYS_MAX] }
    }

    fn of_bucket(bucket: ValueId) -> State {
        State { bucket, keys: [ABSENT; OBJECT_KEYS_MAX] }
    }

    fn set(mut self, slot: Slot, value: ValueId) -> State {
        self.keys[slot] = value;
        self
    }

    fn at(self, slot: Slot) -> ValueId {
        if slot == BUCKET { self.bucket } else { self.keys[slot] }
    }
}

/// The known versions of values. Each is from a reply that contained both.
#[derive(Clone, Debug, Default)]
pub struct Versions {
    of: BTreeMap<ValueId, u64>,
    /// The value that a version gave to a key.
    at: BTreeMap<(Slot, u64), ValueId>,
}

impl Versions {
    /// Collects the versions in the results of an object's operations. Returns an error if two of
    /// them contradict each other.
    pub fn gather<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> Result<Versions, String> {
        let mut versions = Versions::default();
        for operation in operations {
            versions.learn_from(operation)?;
        }
        Ok(versions)
    }

    fn learn_from(&mut self, operation: &Operation) -> Result<(), String> {
        for (slot, found) in operation.call.slots_read(operation.found().len()).into_iter().zip(operation.found()) {
            self.learn(slot, *found)?;
        }
        match (&operation.call, &operation.outcome) {
            (Call::Put { slot, value, .. }, Outcome::Put { applied, version, previous }) => {
                self.learn(*slot, applied.then_some((*value, *version)))?;
                self.learn(*slot, previous.flatten())
            }
            (Call::Delete { slot, .. }, Outcome::Delete { previous, .. }) => self.learn(*slot, previous.flatten()),
            (_, Outcome::Batch { version, .. } | Outcome::Txn { version, .. }) => {
                operation.steps_done().try_for_each(|(step, (_, found))| match step {
                    Step::Put(slot, value) => self.learn(slot, Some((value, *version))),
                    Step::Get(slot) => self.learn(slot, found),
                    Step::Delete(_) => Ok(()),
                })
            }
            (_, Outcome::Created { bucket, .. } | Outcome::Described { bucket, .. }) => {
                self.learn(BUCKET, Some(*bucket))
            }
            _ => Ok(()),
        }
    }

    fn learn(&mut self, slot: Slot, found: Found) -> Result<(), String> {
        let Some((value, version)) = found else { return Ok(()) };
        self.at.entry((slot, version)).or_insert(value);
        match self.of.insert(value, version) {
            Some(known) if known != version => {
                Err(format!("value {value} was seen with version {known} and with version {version}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a value may have this version. If its version is unknown, any is possible.
    fn fits(&self, value: ValueId, version: u64) -> bool {
        if value == ABSENT || version == 0 {
            return value == ABSENT && version == 0;
        }
        match self.of.get(&value) {
            Some(&known) => known == version,
            None => true,
        }
    }

    /// Returns whether a slot's value has this version.
    fn is(&self, slot: Slot, value: ValueId, version: u64) -> GuardResult {
        if value == ABSENT || version == 0 {
            return GuardResult::of(value == ABSENT && version == 0);
        }
        match (self.of.get(&value), self.at.get(&(slot, version))) {
            (Some(&known), _) => GuardResult::of(known == version),
            // No two writes of a key have the same version.
            (None, Some(&other)) if other != value => GuardResult::No,
            (None, _) => GuardResult::Open,
        }
    }
}

/// Returns the state after an operation, if its result is possible in this one.
pub fn step(state: State, operation: &Operation, versions: &Versions) -> Option<State> {
    match (&operation.call, &operation.outcome) {
        (call, Outcome::Unknown) => apply_unknown(state, call, versions),
        (_, Outcome::Refused) => Some(state),
        (Call::Create { .. } | Call::Drop { .. }, _) => step_bucket(state, operation, versions),
        (_, Outcome::NoBucket) => (state.bucket == ABSENT).then_some(state),
        _ if state.bucket == ABSENT => None,
        (Call::Describe | Call::List, Outcome::Described { bucket, keys }) => {
            let there = state.keys.iter().filter(|&&value| value != ABSENT).count() as u64;
            (there == *keys && sees(state, BUCKET, Some(*bucket), versions)).then_some(state)
        }
        (Call::Read(_), Outcome::Read(found)) | (Call::Scan, Outcome::Scanned { found, .. }) => {
            let slots = operation.call.slots_read(found.len());
            let fits = slots.iter().zip(found).all(|(&slot, &found)| sees(state, slot, found, versions));
            (fits && slots.len() == found.len()).then_some(state)
        }
        (Call::Put { slot, value, guard }, Outcome::Put { applied, version, previous }) => {
            let expected = holds(state, *slot, *guard, versions);
            if previous.is_some_and(|previous| !sees(state, *slot, previous, versions)) {
                return None;
            }
            match applied {
                true if expected != GuardResult::No => Some(state.set(*slot, *value)),
                false if expected != GuardResult::Yes && versions.fits(state.at(*slot), *version) => Some(state),
                _ => None,
            }
        }
        (Call::Delete { slot, guard }, Outcome::Delete { applied, existed, previous, .. }) => {
            let expected = holds(state, *slot, *guard, versions);
            if previous.is_some_and(|previous| !sees(state, *slot, previous, versions)) {
                return None;
            }
            if *existed != (state.at(*slot) != ABSENT) {
                return None;
            }
            match applied {
                true if expected != GuardResult::No => Some(state.set(*slot, ABSENT)),
                false if expected != GuardResult::Yes => Some(state),
                _ => None,
            }
        }
        (Call::Clear, Outcome::Cleared { deleted, .. }) => {
            let there: Vec<Slot> = (0..OBJECT_KEYS_MAX).filter(|&slot| state.at(slot) != ABSENT).collect();
            // The reply says that a bucket was emptied only if it had keys.
            let fits = deleted.as_ref().map_or(!there.is_empty(), |deleted| *deleted == there);
            fits.then_some(State::of_bucket(state.bucket))
        }
        (Call::Batch(steps), Outcome::Batch { results, .. }) => do_steps(state, steps, results, versions),
        (Call::Txn { compare, success, failure }, Outcome::Txn { succeeded, results, .. }) => {
            let expected = all_hold(state, compare, versions);
            match succeeded {
                true if expected != GuardResult::No => do_steps(state, success, results, versions),
                false if expected != GuardResult::Yes => do_steps(state, failure, results, versions),
                _ => None,
            }
        }
        // The result does not fit the call.
        _ => None,
    }
}

fn do_steps(state: State, steps: &[Step], results: &[(u64, Found)], versions: &Versions) -> Option<State> {
    (steps.len() == results.len()).then_some(())?;
    steps.iter().zip(results).try_fold(state, |state, (step, (affected, found))| match *step {
        Step::Put(slot, value) => (*affected == 1).then_some(state.set(slot, value)),
        Step::Delete(slot) => (*affected == u64::from(state.at(slot) != ABSENT)).then_some(state.set(slot, ABSENT)),
        Step::Get(slot) => sees(state, slot, *found, versions).then_some(state),
    })
}

/// Returns the state after the creation or the end of a bucket. A new bucket is empty, and a
/// dropped one takes all its keys with it.
fn step_bucket(state: State, operation: &Operation, versions: &Versions) -> Option<State> {
    match (&operation.call, &operation.outcome) {
        (Call::Create { value, .. }, Outcome::Created { bucket: (made, _), created: true }) => {
            (state.bucket == ABSENT && made == value).then_some(State::of_bucket(*value))
        }
        (Call::Create { if_not_exists: true, .. }, Outcome::Created { bucket, created: false }) => {
            sees(state, BUCKET, Some(*bucket), versions).then_some(state)
        }
        (Call::Create { if_not_exists: false, .. }, Outcome::BucketExists) => (state.bucket != ABSENT).then_some(state),
        (Call::Drop { version }, Outcome::Dropped { existed }) => {
            match (existed, is_dropped(state, *version, versions)) {
                (true, GuardResult::Yes | GuardResult::Open) => Some(State::of_bucket(ABSENT)),
                (false, GuardResult::No | GuardResult::Open) => Some(state),
                _ => None,
            }
        }
        _ => None,
    }
}

fn is_dropped(state: State, version: Option<u64>, versions: &Versions) -> GuardResult {
    match version {
        _ if state.bucket == ABSENT => GuardResult::No,
        None => GuardResult::Yes,
        Some(version) => versions.is(BUCKET, state.bucket, version),
    }
}

/// Returns the state after an operation with an unknown outcome. `None`: it would change nothing,
/// so its position is irrelevant.
fn apply_unknown(state: State, call: &Call, versions: &Versions) -> Option<State> {
    let next = match call {
        Call::Create { value, .. } if state.bucket == ABSENT => State::of_bucket(*value),
        Call::Drop { version } if is_dropped(state, *version, versions) != GuardResult::No => State::of_bucket(ABSENT),
        _ if state.bucket == ABSENT => state,
        // An undecided condition is taken as true. The search covers the other case by never
        // placing the operation.
        Call::Put { slot, guard, .. } | Call::Delete { slot, guard }
            if holds(state, *slot, *guard, versions) == GuardResult::No =>
        {
            state
        }
        Call::Put { slot, value, .. } => state.set(*slot, *value),
        Call::Delete { slot, .. } => state.set(*slot, ABSENT),
        Call::Clear => State::of_bucket(state.bucket),
        Call::Batch(steps) => apply_unknown_steps(state, steps),
        // An undecided condition is taken as true. Clients compare only with versions that they
        // have read together with the value, so nothing is undecided for them.
        Call::Txn { compare, success, failure } => match all_hold(state, compare, versions) {
            GuardResult::Yes | GuardResult::Open => apply_unknown_steps(state, success),
            GuardResult::No => apply_unknown_steps(state, failure),
        },
        _ => state,
    };
    (next != state).then_some(next)
}

fn apply_unknown_steps(state: State, steps: &[Step]) -> State {
    steps.iter().fold(state, |state, step| match *step {
        Step::Put(slot, value) => state.set(slot, value),
        Step::Delete(slot) => state.set(slot, ABSENT),
        Step::Get(_) => state,
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum GuardResult {
    Yes,
    No,
    /// It depends on a version that no reply has contained.
    Open,
}

impl GuardResult {
    fn of(held: bool) -> GuardResult {
        if held { GuardResult::Yes } else { GuardResult::No }
    }
}

fn all_hold(state: State, compare: &[(Slot, Guard)], versions: &Versions) -> GuardResult {
    compare.iter().fold(GuardResult::Yes, |all, (slot, guard)| {
        match (all, holds(state, *slot, Some(*guard), versions)) {
            (GuardResult::No, _) | (_, GuardResult::No) => GuardResult::No,
            (GuardResult::Open, _) | (_, GuardResult::Open) => GuardResult::Open,
            _ => GuardResult::Yes,
        }
    })
}

fn holds(state: State, slot: Slot, guard: Option<Guard>, versions: &Versions) -> GuardResult {
    let value = state.at(slot);
    match guard {
        None => GuardResult::Yes,
        Some(Guard::Exists(exists)) => GuardResult::of(exists == (value != ABSENT)),
        Some(Guard::ValueIs(wanted)) => GuardResult::of(value == wanted && value != ABSENT),
        Some(Guard::VersionIs(version)) => versions.is(slot, value, version),
    }
}

fn sees(state: State, slot: Slot, found: Found, versions: &Versions) -> bool {
    match found {
        None => state.at(slot) == ABSENT,
        Some((value, version)) => state.at(slot) == value && versions.fits(value, version),
    }
}
