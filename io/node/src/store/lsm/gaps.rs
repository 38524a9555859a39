//! Lets scans skip ranges in which all keys are deleted.
//!
//! A deleted key stays as a tombstone until a compaction, and each scan would step over it again:
//! the consumer of a queue would get slower with each job. lsm-tree does not tell how many it has
//! stepped over, so a scan measures the time from one key to the next. A range that is slow twice
//! becomes a gap, which later scans leave out. Once is not enough, since that may be the disk.
//!
//! Time only decides which empty ranges are remembered. A put into a range shrinks it. As in the
//! [cache](super::cache), a reader names its state by the number of batches in it.

use std::ops::{Bound, ControlFlow, Range};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::store::{Read, StoreError, Visit, WriteSet};

/// About the time of a thousand tombstones, and ten times that of starting a scan behind a gap.
const SLOW: Duration = Duration::from_micros(100);
/// The most gaps of a handle, and the most suspects.
const GAPS_MAX: usize = 64;
/// A gap that no scan has used is forgotten after this many calls of [`Gaps::age`].
const AGE_MAX: u8 = 12;

type Keys = Range<Vec<u8>>;

/// The gaps of a handle and its views.
pub(super) struct Gaps {
    state: Mutex<State>,
    slow: Duration,
}

#[derive(Default)]
struct State {
    /// The last batch.
    batch: u64,
    /// These ranges have had no key since their batch. The most recently used is the last.
    gaps: Vec<Gap>,
    /// These were slow once, and have got no put since their batch.
    suspects: Vec<Gap>,
}

struct Gap {
    keys: Keys,
    since: u64,
    /// Whether a scan in descending order has found it.
    reverse: bool,
    age: u8,
}

impl Default for Gaps {
    fn default() -> Gaps {
        Gaps { state: Mutex::default(), slow: SLOW }
    }
}

impl Gaps {
    /// Takes the puts of a batch out of all ranges. No view of that batch may exist yet.
    pub(super) fn note(&self, writes: &WriteSet, batch: u64) {
        let state = &mut *self.state();
        state.batch = batch;
        for gaps in [&mut state.gaps, &mut state.suspects] {
            gaps.retain_mut(|gap| gap.shrink(writes));
        }
    }

    /// Forgets the ranges that were not used for long, because each costs every batch some time.
    pub(super) fn age(&self) {
        let state = &mut *self.state();
        for gaps in [&mut state.gaps, &mut state.suspects] {
            gaps.iter_mut().for_each(|gap| gap.age += 1);
            gaps.retain(|gap| gap.age < AGE_MAX);
        }
    }

    /// Like [`Read::scan_borrowed`] of `store`, which shows the state after `batch`.
    pub(super) fn scan(
        &self,
        (store, batch): (&impl Read, u64),
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let mut parts = self.state().without_gaps(start, end, batch);
        if reverse {
            parts.reverse();
        }
        // The last key, and what the scan has done since.
        let (mut last, mut began, mut skipped) = (None::<Vec<u8>>, Instant::now(), 0);
        let note_slow = |last: Option<&[u8]>, next: Option<&[u8]>| {
            let (lower, upper) = if reverse { (next, last) } else { (last, next) };
            let keys = lower.map_or_else(|| start.to_vec(), successor)..upper.unwrap_or(end).to_vec();
            self.state().note_slow(keys, batch, reverse);
        };
        for (place, part) in parts.iter().enumerate() {
            skipped += usize::from(place > 0);
            let mut flow = ControlFlow::Continue(());
            store.scan_borrowed(&part.start, &part.end, reverse, &mut |key, value| {
                let now = Instant::now();
                // Several gaps in a row become one.
                if now - began >= self.slow || skipped > 1 {
                    note_slow(last.as_deref(), Some(key));
                }
                key.clone_into(last.get_or_insert_default());
                (began, skipped) = (now, 0);
                flow = visit(key, value);
                flow
            })?;
            if flow.is_break() {
                return Ok(());
            }
        }
        if began.elapsed() >= self.slow || skipped > 1 {
            note_slow(last.as_deref(), None);
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the parts of a range before, between and behind its gaps. Some may be empty.
    fn without_gaps(&mut self, start: &[u8], end: &[u8], batch: u64) -> Vec<Keys> {
        let is_used = |gap: &mut Gap| gap.since <= batch && gap.keys.start[..] < *end && *start < gap.keys.end[..];
        let mut used: Vec<Gap> = self.gaps.extract_if(.., is_used).collect();
        used.sort_unstable_by(|one, other| one.keys.start.cmp(&other.keys.start));
        let (mut parts, mut from) = (Vec::new(), start);
        for gap in &used {
            parts.push(from.to_vec()..from.max(&gap.keys.start).to_vec());
            from = from.max(&gap.keys.end);
        }
        parts.push(from.min(end).to_vec()..end.to_vec());
        self.gaps.extend(used.into_iter().map(|gap| Gap { age: 0, ..gap }));
        parts
    }

    /// Notes a range that has no key after `batch`, and took long to pass.
    fn note_slow(&mut self, keys: Keys, batch: u64, reverse: bool) {
        if keys.is_empty() {
            return;
        }
        let overlaps = |suspect: &mut Gap| suspect.keys.start < keys.end && keys.start < suspect.keys.end;
        let confirmed: Vec<Gap> = self.suspects.extract_if(.., |old| old.since <= batch && overlaps(old)).collect();
        let mut is_covered = false;
        for suspect in confirmed {
            let both = suspect.keys.start.max(keys.start.clone())..suspect.keys.end.min(keys.end.clone());
            is_covered |= both == keys;
            self.gaps.retain(|gap| gap.keys.start < both.start || both.end < gap.keys.end);
            add(&mut self.gaps, Gap { keys: both, since: batch, reverse, age: 0 });
        }
        if !is_covered {
            add(&mut self.suspects, Gap { keys, since: self.batch, reverse, age: 0 });
        }
    }
}

impl Gap {
    /// Keeps the part that a scan passes before it meets a put. Returns whether there is any.
    fn shrink(&mut self, writes: &WriteSet) -> bool {
        let range = (Bound::Included(&self.keys.start[..]), Bound::Excluded(&self.keys.end[..]));
        let mut puts = writes.changes.range::<[u8], _>(range).filter(|(_, change)| change.is_some());
        match if self.reverse { puts.next_back() } else { puts.next() } {
            Some((key, _)) if self.reverse => self.keys.start = successor(key),
            Some((key, _)) => self.keys.end = key.to_vec(),
            None => {}
        }
        !self.keys.is_empty()
    }
}

fn add(gaps: &mut Vec<Gap>, gap: Gap) {
    if gaps.len() >= GAPS_MAX {
        gaps.remove(0);
    }
    gaps.push(gap);
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;

    /// A store that keeps its tombstones, and counts how many a scan steps over.
    #[derive(Clone, Default)]
    struct Tombstones {
        changes: BTreeMap<Bytes, Option<Bytes>>,
        batch: u64,
        passed: Cell<usize>,
    }

    impl Read for Tombstones {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
            Ok(self.changes.get(key).cloned().flatten())
        }

        fn scan(
            &self,
            start: &[u8],
            end: &[u8],
            reverse: bool,
            visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
        ) -> Result<(), StoreError> {
            let mut range: Vec<_> = self.changes.iter().filter(|(key, _)| (start..end).contains(&&key[..])).collect();
            if reverse {
                range.reverse();
            }
            let _ = range.into_iter().try_for_each(|(key, change)| {
                self.passed.update(|passed| passed + usize::from(change.is_none()));
                change.clone().map_or(ControlFlow::Continue(()), |value| visit(key.clone(), value))
            });
            Ok(())
        }
    }

    impl Tombstones {
        fn write(&mut self, gaps: &Gaps, changes: impl IntoIterator<Item = (u8, bool)>) {
            let changes = changes.into_iter().map(|(key, is_put)| (vec![key].into(), is_put.then(Bytes::new)));
            let writes = WriteSet { changes: changes.collect() };
            self.batch += 1;
            gaps.note(&writes, self.batch);
            self.changes.extend(writes.changes);
        }

        fn keys(&self, gaps: &Gaps, range: Range<u8>, reverse: bool, limit: usize) -> Vec<u8> {
            let mut keys = Vec::new();
            let mut visit = |key: &[u8], _: &[u8]| {
                keys.push(key[0]);
                if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            gaps.scan((self, self.batch), (&[range.start], &[range.end]), reverse, &mut visit).unwrap();
            keys
        }
    }

    fn with_all_ranges_slow() -> Gaps {
        Gaps { slow: Duration::ZERO, ..Gaps::default() }
    }

    #[test]
    fn the_consumer_of_a_queue_passes_few_tombstones_for_each_job() {
        for reverse in [false, true] {
            let (gaps, mut store) = (with_all_ranges_slow(), Tombstones::default());
            store.write(&gaps, (0..200).map(|key| (key, true)));
            for _ in 0..200 {
                store.passed.set(0);
                let job = store.keys(&gaps, 0..255, reverse, 1)[0];
                assert!(store.passed.get() <= 2, "{} before job {job}", store.passed.get());
                store.write(&gaps, [(job, false)]);
            }
            assert_eq!(store.keys(&gaps, 0..255, reverse, 1), [0; 0]);
        }
    }

    #[test]
    fn gaps_hide_no_key_of_any_state() {
        for seed in 0..20 {
            let mut count = 0_u64;
            let mut below = |bound: u8| {
                count += 1;
                (xxh3_64_with_seed(&count.to_le_bytes(), seed) % u64::from(bound)) as u8
            };
            let (gaps, mut store, mut states) = (with_all_ranges_slow(), Tombstones::default(), Vec::new());
            for round in 0..200_usize {
                let changes: Vec<_> = (0..below(4)).map(|_| (below(40), below(3) == 0)).collect();
                store.write(&gaps, changes);
                states.push(store.clone());
                for _ in 0..4 {
                    let state = &states[round.saturating_sub(below(4).into())];
                    let (range, reverse, limit) = (below(20)..below(45), below(2) == 0, usize::from(1 + below(9)));
                    let mut expected: Vec<u8> =
                        range.clone().filter(|key| state.get(&[*key]).unwrap().is_some()).collect();
                    if reverse {
                        expected.reverse();
                    }
                    expected.truncate(limit);
                    assert_eq!(state.keys(&gaps, range, reverse, limit), expected, "seed {seed}, round {round}");
                }
            }
            assert!(!gaps.state().gaps.is_empty());
        }
    }
}
