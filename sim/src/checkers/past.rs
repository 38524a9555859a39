//! Buckets with history: all that clients learn about the past must fit one sequence of changes.
//!
//! Each version of such a bucket, except its first, has changes. So a version that a watcher of the
//! whole bucket passes without them is a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Change, ChangeKind, Changes, Entry, KeyHistory, KeyVersion, RangeRead};

use super::expiry::WALL_CLOCK_SKEW_MS_MAX;
use super::{Violation, ensure};

const GAP: &str = "a watch of a history has no silent gap";
const PROGRESS: &str = "progress never precedes its changes";
pub(crate) const KEPT: &str = "a history keeps what is neither old nor compacted";
const PAST: &str = "a past state is an older one with the changes since";
const COMMITTED: &str = "a history has each committed write once, and no other";
const TIMED: &str = "a time names the state that was current then";

/// Each key with its version and its value.
type State = BTreeMap<Bytes, (u64, Bytes)>;

type ByVersion = BTreeMap<u64, Vec<Seen>>;

/// A change, without what depends on the time of the read.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Seen {
    /// None: the bucket was emptied.
    key: Option<Bytes>,
    value: Option<Bytes>,
    previous: Option<(u64, Bytes)>,
}

/// A write whose first operation puts a value that no other write has.
#[derive(Debug)]
struct Written {
    ops: Vec<BatchOp>,
    began_ms: u64,
    /// None: it was refused.
    version: Option<u64>,
}

/// What a client has read of one state.
#[derive(Debug)]
struct Read {
    read: RangeRead,
    entries: Vec<Entry>,
    more: bool,
}

/// A page of the versions of a key.
#[derive(Debug)]
struct Listing {
    key: Bytes,
    /// Its node had this version, and was asked for it.
    newest: u64,
    /// All later versions were kept when it was answered.
    oldest: u64,
    page: KeyHistory,
}

/// What clients have learned about one bucket.
#[derive(Default)]
pub(crate) struct Past {
    /// The version at which the bucket was empty and new.
    pub first: u64,
    /// How long it keeps changes. None: for ever.
    pub keep_ms: Option<u64>,
    /// The versions to which clients may have compacted.
    pub compactions: BTreeSet<u64>,
    /// How far the times of past versions may have moved back: see [`super::clock_offsets`].
    pub fall_ms: u64,
    writes: Vec<Written>,
    changes: ByVersion,
    watches: Vec<(KeyRange, Range<u64>, ByVersion)>,
    reads: BTreeMap<u64, Vec<Read>>,
    listings: Vec<Listing>,
    /// The times of versions, as the histories of keys tell them.
    times: BTreeMap<u64, u64>,
    /// The times that were read, each with its version and the last one that was acknowledged.
    resolutions: Vec<(u64, u64, u64)>,
    /// The values that have expired, each with the time at which a watcher learned that.
    expired: Vec<(Bytes, u64)>,
}

fn stored(entry: &Entry) -> (u64, Bytes) {
    (entry.version.0, entry.value.clone())
}

impl Past {
    pub(crate) fn wrote(&mut self, ops: Vec<BatchOp>, began_ms: u64, version: Option<u64>) {
        self.writes.push(Written { ops, began_ms, version });
    }

    /// A watcher has asked for the changes from a version on, with their previous entries.
    pub(crate) fn watched(
        &mut self,
        range: &KeyRange,
        from: u64,
        found: &Changes,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let (versions, seen) = (from..found.next.0, || format!("from {from} on: {found:?}"));
        let are_inside = found.changes.iter().all(|change| versions.contains(&change.version.0));
        ensure(from <= versions.end && are_inside && found.changes.is_sorted_by_key(|it| it.version), GAP, seen)?;
        let mut changes: ByVersion = BTreeMap::new();
        for change @ Change { version, kind, previous, .. } in &found.changes {
            let value = if let ChangeKind::Put(entry) = kind { Some(entry.value.clone()) } else { None };
            if let (ChangeKind::Expire(_), Some(previous)) = (kind, previous) {
                self.expired.push((previous.value.clone(), now_ms));
            }
            let seen = Seen { key: change.key().cloned(), value, previous: previous.as_ref().map(stored) };
            changes.entry(version.0).or_default().push(seen);
        }
        if range.is_everything() {
            let invariant = match versions.clone().find(|at| *at > self.first && !changes.contains_key(at)) {
                Some(missing) if self.compactions.contains(&missing) => Some(KEPT),
                Some(missing) => Some(if missing + 1 == versions.end { PROGRESS } else { GAP }),
                None => None,
            };
            invariant.map_or(Ok(()), |invariant| ensure(false, invariant, seen))?;
            self.changes.extend(changes.clone());
        }
        self.watches.push((range.clone(), versions, changes));
        Ok(())
    }

    /// A client has read a range at a version.
    pub(crate) fn read(&mut self, version: u64, read: RangeRead, entries: Vec<Entry>, more: bool) {
        self.reads.entry(version).or_default().push(Read { read, entries, more });
    }

    /// A client has read versions of a key, newest first, from `newest` or a later one on.
    pub(crate) fn listed(&mut self, key: Bytes, newest: u64, page: KeyHistory, now_ms: u64) {
        let oldest = if self.keep_ms.is_some() { self.last_old(now_ms) } else { 0 };
        let oldest = self.compactions.last().copied().unwrap_or(self.first).max(oldest);
        self.listings.push(Listing { key, newest, oldest, page });
    }

    /// Returns a version, and its time.
    pub(crate) fn some_time(&self, from: u64) -> Option<(u64, u64)> {
        self.times.range(from..).next().map(|(version, time_ms)| (*version, *time_ms))
    }

    /// A linearizable read of a time has got the state at a version. `known` was acknowledged before it began.
    ///
    /// The group's clock loses some time in each election, which makes the times of all past versions
    /// later. So earlier reads of these times show that a version is too new, and later ones that it is too old.
    pub(crate) fn resolved(&mut self, time_ms: u64, version: u64, known: u64) -> Result<(), Violation> {
        self.resolutions.push((time_ms, version, known));
        let later = self.times.range(..=version).find(|(_, other_ms)| **other_ms > time_ms + self.error_ms());
        ensure(later.is_none(), TIMED, || format!("{time_ms} ms has version {version}, but {later:?}"))
    }

    /// A linearizable read has got the times of versions.
    pub(crate) fn timed(&mut self, times: &[(u64, u64)]) -> Result<(), Violation> {
        self.times.extend(times.iter().copied());
        self.resolutions.iter().try_for_each(|&(time_ms, version, known)| {
            let is_missed = |(other, other_ms): &&(u64, u64)| {
                (version + 1..=known).contains(other) && other_ms + self.error_ms() < time_ms
            };
            let missed = times.iter().find(is_missed);
            ensure(missed.is_none(), TIMED, || format!("{time_ms} ms has version {version}, but {missed:?}"))
        })
    }

    fn error_ms(&self) -> u64 {
        WALL_CLOCK_SKEW_MS_MAX + self.fall_ms
    }

    /// Returns the last version that may be too old.
    fn last_old(&self, now_ms: u64) -> u64 {
        let Some(keep_ms) = self.keep_ms else { return 0 };
        let young = self.writes.iter().filter(|written| written.began_ms + keep_ms > now_ms + WALL_CLOCK_SKEW_MS_MAX);
        young.filter_map(|written| written.version).min().map_or(u64::MAX, |version| version - 1)
    }

    /// A node has said that a version is gone.
    pub(crate) fn lacked(&self, version: u64, now_ms: u64) -> Result<(), Violation> {
        let is_compacted = self.compactions.last().is_some_and(|first| version < *first);
        let is_old = self.keep_ms.is_some() && version <= self.last_old(now_ms);
        ensure(is_old || is_compacted, KEPT, || format!("version {version} is gone after {:?}", self.compactions))
    }

    pub(crate) fn check(&self) -> Result<(), Violation> {
        self.check_watches()?;
        self.check_values()?;
        let states = self.states()?;
        self.check_effects(&states)?;
        self.listings.iter().try_for_each(|listing| self.check_listing(listing, &states))
    }

    fn check_watches(&self) -> Result<(), Violation> {
        for (range, versions, found) in &self.watches {
            for (version, all) in self.changes.range(versions.clone()) {
                let expected = all.iter().filter(|seen| seen.key.as_ref().is_none_or(|key| range.contains(key)));
                let found = found.get(version).map_or(&[][..], Vec::as_slice);
                ensure(expected.eq(found), GAP, || format!("version {version} has {all:?}; in {range:?}: {found:?}"))?;
            }
        }
        Ok(())
    }

    /// Each value has the version of its write, and expires only after its time.
    fn check_values(&self) -> Result<(), Violation> {
        let (mut versions, mut lives_until) = (BTreeMap::new(), BTreeMap::new());
        for (version, changes) in &self.changes {
            for value in changes.iter().filter_map(|seen| seen.value.as_ref()) {
                let before = versions.insert(value, *version);
                ensure(before.is_none(), COMMITTED, || format!("{value:?} has the versions {before:?} and {version}"))?;
            }
        }
        for Written { ops, began_ms, version } in &self.writes {
            for op in ops {
                let BatchOp::Put { value, ttl_ms, .. } = op else { continue };
                let (expected, found) = (version.filter(|at| self.changes.contains_key(at)), versions.get(value));
                ensure(expected.as_ref() == found, COMMITTED, || {
                    format!("{value:?} got {version:?}, and has {found:?}")
                })?;
                lives_until.insert(value, ttl_ms.map_or(u64::MAX, |ttl_ms| began_ms + ttl_ms));
            }
        }
        self.expired.iter().try_for_each(|(value, seen_ms)| {
            let is_early = lives_until.get(value).is_some_and(|until_ms| seen_ms + WALL_CLOCK_SKEW_MS_MAX < *until_ms);
            ensure(!is_early, "nothing expires early", || format!("{value:?} has expired at {seen_ms} ms"))
        })
    }

    /// Follows the changes from each state that a client has read as a whole.
    fn states(&self) -> Result<BTreeMap<u64, State>, Violation> {
        let last = self.reads.keys().chain(self.changes.keys()).max().copied().unwrap_or_default();
        let (mut known, mut states) = (Some(State::new()), BTreeMap::new());
        for version in self.first..=last {
            let reads = self.reads.get(&version).map_or(&[][..], Vec::as_slice);
            let is_whole = |found: &&Read| found.read.range.is_everything() && !found.more && !found.read.keys_only;
            let state_of =
                |found: &Read| found.entries.iter().map(|entry| (entry.key.clone(), stored(entry))).collect();
            let Some(state) = known.take().or_else(|| reads.iter().find(is_whole).map(state_of)) else { continue };
            for found in reads {
                ensure(found.fits(&state), PAST, || format!("version {version} has {state:?}: {found:?}"))?;
            }
            let next = self.changes.get(&(version + 1));
            known = next.map(|changes| apply(state.clone(), version + 1, changes)).transpose()?;
            states.insert(version, state);
        }
        Ok(states)
    }

    /// The state after a write is the one before it, with its operations.
    fn check_effects(&self, states: &BTreeMap<u64, State>) -> Result<(), Violation> {
        for (ops, version) in self.writes.iter().filter_map(|written| Some((&written.ops, written.version?))) {
            let (Some(before), Some(after)) = (states.get(&(version - 1)), states.get(&version)) else { continue };
            let mut state = before.clone();
            for op in ops {
                match op {
                    BatchOp::Put { key, value, .. } | BatchOp::Replace { key, value } => {
                        state.insert(key.as_bytes().clone(), (version, value.clone()));
                    }
                    BatchOp::Append { key, value } => {
                        let (at, present) = state.entry(key.as_bytes().clone()).or_default();
                        (*at, *present) = (version, [&present[..], value].concat().into());
                    }
                    BatchOp::Delete { key } => _ = state.remove(key.as_bytes()),
                    BatchOp::DeleteRange { range, .. } => state.retain(|key, _| !range.contains(key)),
                    _ => unreachable!("the workload has no such operation"),
                }
            }
            ensure(state == *after, COMMITTED, || format!("{ops:?} has made {after:?} of {before:?}"))?;
        }
        Ok(())
    }

    /// Each listed version holds until the next one, and the key has not changed before the last.
    fn check_listing(&self, listing: &Listing, states: &BTreeMap<u64, State>) -> Result<(), Violation> {
        let Listing { key, newest, oldest, page } = listing;
        let mut until = newest + 1;
        for KeyVersion { version, kind, .. } in &page.versions {
            let listed = if let ChangeKind::Put(entry) = kind { Some(stored(entry)) } else { None };
            let mut held = states.range(version.0..until.max(version.0 + 1));
            let holds = held.all(|(_, state)| state.get(key) == listed.as_ref());
            let changes_it = |seen: &Seen| seen.key.as_ref().is_none_or(|changed| changed == key);
            let is_change = self.changes.get(&version.0).is_none_or(|changes| changes.iter().any(changes_it));
            ensure(holds && is_change, PAST, || format!("version {version} does not fit: {listing:?}"))?;
            until = version.0;
        }
        let mut earlier =
            self.changes.range(..until.min(newest + 1)).filter(|(version, _)| *version > oldest && !page.more);
        let missing = earlier.find(|(_, changes)| changes.iter().any(|seen| seen.key.as_ref() == Some(key)));
        ensure(missing.is_none(), PAST, || format!("{listing:?} lacks {missing:?}"))
    }
}

impl Read {
    fn fits(&self, state: &State) -> bool {
        let RangeRead { range, limit, reverse, keys_only, .. } = &self.read;
        let mut expected: Vec<_> = state.iter().filter(|(key, _)| range.contains(key)).collect();
        if *reverse {
            expected.reverse();
        }
        let more = *limit > 0 && expected.len() as u64 > *limit;
        expected.truncate(if more { *limit as usize } else { usize::MAX });
        let expected =
            expected.into_iter().map(|(key, (at, value))| (key, *at, if *keys_only { &[] } else { &value[..] }));
        more == self.more
            && expected.eq(self.entries.iter().map(|entry| (&entry.key, entry.version.0, &entry.value[..])))
    }
}

fn apply(mut state: State, version: u64, changes: &[Seen]) -> Result<State, Violation> {
    for seen in changes {
        let previous = match (&seen.key, &seen.value) {
            (Some(key), Some(value)) => state.insert(key.clone(), (version, value.clone())),
            (Some(key), None) => state.remove(key),
            (None, _) => {
                state.clear();
                None
            }
        };
        ensure(previous == seen.previous, PAST, || format!("{seen:?} of version {version} has replaced {previous:?}"))?;
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use drey_core::Version;
    use drey_core::name::Key;

    use super::*;

    #[test]
    fn a_write_is_in_the_history_if_and_only_if_it_was_committed() {
        let entry = Entry::plain("k".into(), "a".into(), Version(1), None);
        let changes = vec![Change { version: Version(1), kind: ChangeKind::Put(entry), previous: None, written: None }];
        for (value, version, holds) in
            [("a", Some(1), true), ("b", None, true), ("a", None, false), ("b", Some(1), false)]
        {
            let mut past = Past::default();
            past.wrote(
                vec![BatchOp::Put { key: Key::new("k").expect("a key"), value: value.into(), ttl_ms: None }],
                0,
                version,
            );
            let found = Changes { changes: changes.clone(), next: Version(2) };
            assert_eq!(past.watched(&KeyRange::default(), 1, &found, 0), Ok(()));
            assert_eq!(past.check().err().map(|violation| violation.law), (!holds).then_some(COMMITTED));
        }
    }

    #[test]
    fn a_time_names_the_last_version_before_it() {
        let broken = [4, 5, 6].map(|version| {
            let (mut past, times) = (Past::default(), [(5, 1_000), (6, 2_000)]);
            let checked = past.timed(&times).and(past.resolved(1_500, version, 6)).and(past.timed(&times));
            checked.err().map(|violation| violation.law)
        });
        assert_eq!(broken, [Some(TIMED), None, Some(TIMED)]);
    }
}
