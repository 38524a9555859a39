//! The keys that clients watch while they do not exist.
//!
//! A key that came and went leaves no trace in the store, so a comparison of versions cannot tell. An executor therefore
//! gives a watched key a *mark*, and each write of the key takes it away. A transaction runs only if its marks are intact.
//!
//! The marks are only in memory, and differ between replicas. So only tasks may read them, never a write that is being
//! applied. A mark that is forgotten counts as taken away.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_types::Term;
use drey_types::name::BucketName;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A mark lasts at least until so many other keys of its group have got one.
const MARKS_PER_GENERATION: usize = 16_384;

/// A machine shares its marks with its views.
#[derive(Clone, Debug, Default)]
pub struct AbsentKeys(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Spares the writes of a group without marks the lock.
    has_marks: AtomicBool,
    marks: Mutex<Marks>,
}

/// The marks by the fingerprints of their keys.
#[derive(Debug, Default)]
struct Marks {
    recent: BTreeMap<u64, u64>,
    older: BTreeMap<u64, u64>,
    issued: u64,
}

/// Identifies a key without its memory.
pub fn fingerprint(bucket: &BucketName, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, xxh3_64(bucket.as_str().as_bytes()))
}

/// Returns the mark as a client holds it. That of another leader, or of a stand-in without a term, never matches.
fn shown(serial: u64, executor_term: Option<Term>) -> u64 {
    xxh3_64_with_seed(&serial.to_le_bytes(), executor_term.unwrap_or_default().0).max(1)
}

impl AbsentKeys {
    /// Returns the mark of a key, which is never 0. All clients that watch the key share it.
    pub fn mark(&self, fingerprint: u64, executor_term: Option<Term>) -> u64 {
        let marks = &mut *self.lock();
        self.0.has_marks.store(true, Ordering::SeqCst);
        if marks.recent.len() >= MARKS_PER_GENERATION {
            marks.older = std::mem::take(&mut marks.recent);
        }
        marks.issued += 1;
        let serial = marks.older.remove(&fingerprint).unwrap_or(marks.issued);
        shown(*marks.recent.entry(fingerprint).or_insert(serial), executor_term)
    }

    /// Returns whether a key still has this mark.
    pub fn is_intact(&self, fingerprint: u64, mark: u64, executor_term: Option<Term>) -> bool {
        let marks = self.lock();
        let serial = marks.recent.get(&fingerprint).or(marks.older.get(&fingerprint));
        serial.is_some_and(|serial| shown(*serial, executor_term) == mark)
    }

    /// Takes the mark of a key away, if it has one.
    pub fn touch(&self, fingerprint: impl FnOnce() -> u64) {
        if !self.0.has_marks.load(Ordering::SeqCst) {
            return;
        }
        let fingerprint = fingerprint();
        let mut marks = self.lock();
        marks.recent.remove(&fingerprint);
        marks.older.remove(&fingerprint);
        if marks.recent.is_empty() && marks.older.is_empty() {
            self.0.has_marks.store(false, Ordering::SeqCst);
        }
    }

    /// Takes all marks away, because a snapshot can hide any write.
    pub(crate) fn touch_all(&self) {
        let mut marks = self.lock();
        *marks = Marks { issued: marks.issued, ..Marks::default() };
    }

    fn lock(&self) -> MutexGuard<'_, Marks> {
        self.0.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Option<Term> = Some(Term(3));

    #[test]
    fn a_mark_ends_with_a_write_of_its_key_and_never_comes_back() {
        let keys = AbsentKeys::default();
        let mark = keys.mark(1, TERM);
        keys.touch(|| 2);
        assert_eq!(keys.mark(1, TERM), mark);
        assert!(keys.is_intact(1, mark, TERM) && !keys.is_intact(1, mark, Some(Term(4))));
        keys.touch(|| 1);
        keys.mark(1, TERM);
        assert!(!keys.is_intact(1, mark, TERM));
    }

    #[test]
    fn only_old_marks_are_forgotten() {
        let keys = AbsentKeys::default();
        let marks: Vec<u64> = (0..=2 * MARKS_PER_GENERATION as u64).map(|key| keys.mark(key, TERM)).collect();
        let is_intact = |key: usize| keys.is_intact(key as u64, marks[key], TERM);
        assert!(!is_intact(0) && is_intact(MARKS_PER_GENERATION));
    }
}
