//! Journals: an entry whose append was acknowledged is in the journal exactly once, at a position
//! that agrees with the order of time. A refused entry is not. Each read is a prefix of all later
//! reads.

use std::collections::BTreeMap;

use super::Violation;
use crate::workloads::journal::{Appended, Event};

/// The invariant that no acknowledged entry is missing.
pub const LOST: &str = "no entry is lost";
/// The invariant that there are no duplicate or refused entries.
pub const UNEXPECTED_ENTRY: &str = "a journal has each entry once, and none that was refused";
/// The invariant that all reads agree on the order.
pub const ORDER: &str = "a journal only grows, at its end";

/// Checks all operations on a journal. `last` is its final content.
pub fn check(events: &[Event], last: &[u32]) -> Result<(), Violation> {
    let mut places = BTreeMap::new();
    for (place, entry) in last.iter().enumerate() {
        if places.insert(*entry, place).is_some() {
            return Err(Violation::new(UNEXPECTED_ENTRY, format!("entry {entry} is there twice: {last:?}")));
        }
    }
    let mut appended = 0;
    for event in events {
        let Appended::Read(found) = &event.appended else {
            appended += 1;
            check_append(event, places.get(&event.entry).copied())?;
            continue;
        };
        if !last.starts_with(found) {
            return Err(Violation::new(ORDER, format!("{event:?}, but {last:?} at the end")));
        }
    }
    if places.len() > appended {
        return Err(Violation::new(UNEXPECTED_ENTRY, format!("of {last:?} some were never appended")));
    }
    check_times(events, &places)
}

fn check_append(event: &Event, place: Option<usize>) -> Result<(), Violation> {
    match (&event.appended, place) {
        (Appended::Done, None) => Err(Violation::new(LOST, format!("{event:?} is not there at the end"))),
        (Appended::Nothing, Some(place)) => {
            Err(Violation::new(UNEXPECTED_ENTRY, format!("{event:?} is there, at {place}")))
        }
        _ => Ok(()),
    }
}

/// Checks in the order of time that each append comes after all entries that were known before its
/// call, and that each read contains them.
fn check_times(events: &[Event], places: &BTreeMap<u32, usize>) -> Result<(), Violation> {
    // The length of the journal that an event proves.
    let known = |event: &Event| match &event.appended {
        Appended::Read(found) => Some(found.len()),
        Appended::Done => places.get(&event.entry).map(|place| place + 1),
        Appended::Nothing | Appended::Unknown => None,
    };
    let mut times: Vec<(u64, bool, usize)> = Vec::new();
    for (at, event) in events.iter().enumerate() {
        if known(event).is_some() {
            times.push((event.called, false, at));
            times.push((event.returned, true, at));
        }
    }
    times.sort();
    let (mut longest, mut floors) = (0, BTreeMap::new());
    for (_, is_return, at) in times {
        if !is_return {
            floors.insert(at, longest);
            continue;
        }
        let event = &events[at];
        let length = known(event).unwrap_or_default();
        let floor = floors.remove(&at).unwrap_or_default();
        let is_behind = match event.appended {
            Appended::Read(_) => length >= floor,
            _ => length > floor,
        };
        if !is_behind {
            return Err(Violation::new(ORDER, format!("{event:?} began when {floor} entries had been there")));
        }
        longest = longest.max(length);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(entry: u32, (called, returned): (u64, u64), appended: Appended) -> Event {
        Event { entry, called, returned, appended }
    }

    fn read((called, returned): (u64, u64), found: &[u32]) -> Event {
        append(0, (called, returned), Appended::Read(found.to_vec()))
    }

    fn broken(events: &[Event], last: &[u32]) -> Option<&'static str> {
        check(events, last).err().map(|violation| violation.law)
    }

    #[test]
    fn acknowledged_entries_appear_once() {
        let done = append(1, (1, 2), Appended::Done);
        assert_eq!(broken(std::slice::from_ref(&done), &[1]), None);
        assert_eq!(broken(std::slice::from_ref(&done), &[]), Some(LOST));
        assert_eq!(broken(std::slice::from_ref(&done), &[1, 1]), Some(UNEXPECTED_ENTRY));
        assert_eq!(broken(std::slice::from_ref(&done), &[1, 2]), Some(UNEXPECTED_ENTRY), "nobody appended that");
        assert_eq!(broken(&[append(1, (1, 2), Appended::Nothing)], &[1]), Some(UNEXPECTED_ENTRY));
        for last in [&[][..], &[1]] {
            assert_eq!(broken(&[append(1, (1, 2), Appended::Unknown)], last), None);
        }
    }

    #[test]
    fn reads_are_prefixes() {
        let both = [append(1, (1, 9), Appended::Done), append(2, (1, 9), Appended::Done)];
        let with = |found: &[u32]| [&both[..], &[read((3, 4), found)]].concat();
        for found in [&[][..], &[2], &[2, 1]] {
            assert_eq!(broken(&with(found), &[2, 1]), None);
        }
        assert_eq!(broken(&with(&[1]), &[2, 1]), Some(ORDER));
        assert_eq!(broken(&with(&[2, 1, 3]), &[2, 1]), Some(ORDER));
    }

    #[test]
    fn later_entries_come_after_known_ones() {
        let first = append(1, (1, 2), Appended::Done);
        assert_eq!(broken(&[first.clone(), append(2, (3, 4), Appended::Done)], &[2, 1]), Some(ORDER));
        assert_eq!(broken(&[first.clone(), append(2, (1, 4), Appended::Done)], &[2, 1]), None, "at the same time");
        assert_eq!(broken(&[first.clone(), read((3, 4), &[])], &[1]), Some(ORDER), "it was there");
        assert_eq!(broken(&[first, read((1, 4), &[])], &[1]), None);
    }
}
