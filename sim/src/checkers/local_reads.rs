//! Local reads return a node's own copy, which may be stale. Three things must hold nevertheless:
//! they return no value that was requested only after they ended, none whose write was refused, and
//! while the node's process runs, its copy never goes back. (Their scans also show one state, see
//! [`super::scans`], and a value has only one version, see [`super::model`].)
//!
//! Nothing is promised between nodes, after a restart, or between a client's own writes and its
//! local reads.

use std::collections::BTreeMap;

use super::Violation;
use crate::checkers::history::{Call, History, ObjectId, Operation, Outcome, Slot, Step, ValueId};

/// The invariant that local reads return only values that were written.
pub const UNWRITTEN_VALUE: &str = "a local read shows only what was written";
/// The invariant that a node's copy never becomes older.
pub const BACK: &str = "a node's copy never goes back";

/// Checks all local reads.
pub fn check(history: &History) -> Result<(), Violation> {
    check_values(history)?;
    check_processes(history)
}

fn check_values(history: &History) -> Result<(), Violation> {
    let mut writes: BTreeMap<ValueId, &Operation> = BTreeMap::new();
    for operation in &history.operations {
        written(&operation.call).into_iter().for_each(|value| {
            writes.insert(value, operation);
        });
    }
    for read in history.operations.iter().filter(|operation| operation.call.is_local()) {
        for (value, _) in read.found().iter().flatten() {
            let write = writes.get(value);
            if write.is_none_or(|write| write.called > read.returned || write.outcome == Outcome::Refused) {
                return Err(Violation::new(UNWRITTEN_VALUE, format!("value {value} of {write:?} is seen by {read:?}")));
            }
        }
    }
    Ok(())
}

fn written(call: &Call) -> Vec<ValueId> {
    let put = |step: &Step| match step {
        Step::Put(_, value) => Some(*value),
        Step::Delete(_) | Step::Get(_) => None,
    };
    match call {
        Call::Put { value, .. } => vec![*value],
        Call::Batch(steps) => steps.iter().filter_map(put).collect(),
        Call::Txn { success, failure, .. } => success.iter().chain(failure).filter_map(put).collect(),
        _ => Vec::new(),
    }
}

/// The latest state of a key in the copy of a process, as far as reads have shown it.
#[derive(Clone, Copy, Default)]
struct KeyState {
    version: u64,
    /// Whether the key was absent after that version.
    gone: bool,
}

/// The state of a process's copy, as far as finished reads have shown it.
#[derive(Default)]
struct Copy {
    keys: BTreeMap<(ObjectId, Slot), KeyState>,
    /// The highest version that a scan has returned for each group.
    groups: BTreeMap<drey_core::GroupId, u64>,
}

/// Checks in the order of time that each read returns nothing older than the reads that ended
/// before its call.
fn check_processes(history: &History) -> Result<(), Violation> {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (position, operation) in history.operations.iter().enumerate() {
        let read = matches!(operation.outcome, Outcome::Read(_) | Outcome::Scanned { .. });
        if operation.call.is_local() && operation.process.is_some() && read {
            events.push((operation.called, false, position));
            events.push((operation.returned, true, position));
        }
    }
    events.sort_unstable();
    let mut copies: BTreeMap<(u64, Option<u64>), Copy> = BTreeMap::new();
    let mut floors: BTreeMap<usize, (Vec<(Slot, KeyState)>, u64)> = BTreeMap::new();
    for (_, is_return, position) in events {
        let read = &history.operations[position];
        let (object, group) = (read.object, history.groups[read.object.0]);
        let copy = copies.entry((read.node, read.process)).or_default();
        let slots = read.call.slots_read(read.found().len());
        if !is_return {
            let seen = slots.iter().map(|&slot| (slot, copy.keys.get(&(object, slot)).copied().unwrap_or_default()));
            floors.insert(position, (seen.collect(), copy.groups.get(&group).copied().unwrap_or_default()));
            continue;
        }
        let (seen, floor) = floors.remove(&position).unwrap_or_default();
        let broken = |what: String| Violation::new(BACK, format!("{what}: {read:?}"));
        if let Outcome::Scanned { version, .. } = read.outcome {
            if version < floor {
                return Err(broken(format!("version {floor} of group {group} had been seen there")));
            }
            let greatest = copy.groups.entry(group).or_default();
            *greatest = version.max(*greatest);
        }
        for ((slot, seen), found) in seen.into_iter().zip(read.found()) {
            let latest = copy.keys.entry((object, slot)).or_default();
            match found {
                Some((_, version)) if *version < seen.version || (*version == seen.version && seen.gone) => {
                    let gone = if seen.gone { ", and then nothing," } else { "" };
                    return Err(broken(format!("version {}{gone} of key {slot} had been seen there", seen.version)));
                }
                Some((_, version)) if *version > latest.version => {
                    *latest = KeyState { version: *version, gone: false }
                }
                // The value that existed when this read began is gone. Writes meanwhile may have
                // happened before or after that.
                None if latest.version == seen.version => latest.gone = true,
                _ => {}
            }
        }
    }
    Ok(())
}
