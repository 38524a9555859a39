//! Versions only grow: a write has a higher version than all writes of its group that returned
//! before its call, no two writes of a group have the same version, and later reads of a key never
//! return a lower one.

use std::collections::BTreeMap;

use drey_core::GroupId;

use super::Violation;
use crate::checkers::history::{History, ObjectId, Operation, Slot};

const INVARIANT: &str = "versions never fall";

/// Checks the versions of all groups.
pub fn check(history: &History) -> Result<(), Violation> {
    check_writes(history)?;
    check_reads(history)
}

/// Checks the writes in the order of time. At each call, the highest version that was returned is
/// the lower bound for its own.
fn check_writes(history: &History) -> Result<(), Violation> {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (position, operation) in history.operations.iter().enumerate() {
        if operation.written_version().is_some() {
            events.push((operation.called, false, position));
            events.push((operation.returned, true, position));
        }
    }
    events.sort_unstable();
    let mut floors: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut at_call: BTreeMap<usize, u64> = BTreeMap::new();
    let mut writers: BTreeMap<(GroupId, u64), usize> = BTreeMap::new();
    for (_, is_return, position) in events {
        let operation = &history.operations[position];
        let group = history.groups[operation.object.0];
        let version = operation.written_version().unwrap_or_default();
        let floor = floors.entry(group).or_default();
        if !is_return {
            at_call.insert(position, *floor);
            continue;
        }
        if version <= at_call[&position] {
            let seen = format!("group {group}: {operation:?} began when version {} was out", at_call[&position]);
            return Err(Violation::new(INVARIANT, seen));
        }
        if let Some(other) = writers.insert((group, version), position) {
            let other = &history.operations[other];
            return Err(Violation::new(
                INVARIANT,
                format!("group {group}: one version for {other:?} and {operation:?}"),
            ));
        }
        *floor = version.max(*floor);
    }
    Ok(())
}

/// Checks the reads of each key in the same way.
fn check_reads(history: &History) -> Result<(), Violation> {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (position, operation) in history.operations.iter().enumerate() {
        if operation.is_completed() {
            events.push((operation.called, false, position));
            events.push((operation.returned, true, position));
        }
    }
    events.sort_unstable();
    let mut floors: BTreeMap<(ObjectId, Slot), u64> = BTreeMap::new();
    let mut at_call: BTreeMap<(usize, Slot), u64> = BTreeMap::new();
    for (_, is_return, position) in events {
        let operation = &history.operations[position];
        for (slot, version) in read_versions(operation) {
            let floor = floors.entry((operation.object, slot)).or_default();
            if !is_return {
                at_call.insert((position, slot), *floor);
                continue;
            }
            let expected = at_call[&(position, slot)];
            if version < expected {
                let seen = format!("{operation:?} began when version {expected} of its key had been read");
                return Err(Violation::new(INVARIANT, seen));
            }
            *floor = version.max(*floor);
        }
    }
    Ok(())
}

fn read_versions(operation: &Operation) -> Vec<(Slot, u64)> {
    if operation.call.is_local() {
        return Vec::new();
    }
    let both = operation.call.slots_read(operation.found().len()).into_iter().zip(operation.found());
    both.filter_map(|(slot, found)| found.map(|(_, version)| (slot, version))).collect()
}
