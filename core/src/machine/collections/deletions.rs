//! The latest deletions of a group's lists, sets and sorted sets.
//!
//! The element of a pop that has reached no client goes back, unless its key was deleted since. The
//! store cannot tell that, because a collection also ends with its last element. Nor can the feed, which
//! a busy queue fills in seconds, and which lacks the deletion of a key that the pop has emptied.
//!
//! The deletions are only in memory, and differ between replicas. So only tasks may read them, never a
//! write that is being applied.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::collection::Kind;
use crate::machine::applier::{Applier, TargetBucket};
use crate::mutation::ExtraMutation;
use crate::types::{LogIndex, Version};

/// The length of each list of deletions.
const DELETIONS_MAX: usize = 2_048;
/// No round has such a number.
const AFTER_ALL_ROUNDS: u64 = 1 << 63;

/// Orders the commands of a bucket's tasks among each other, and among the entries of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskPosition {
    /// The last entry in the view of the round.
    pub applied: LogIndex,
    /// The number of the round on whose effects the round runs, or 0. The writes of the next entry have higher ones.
    pub predecessor: u64,
    /// The writes of the round so far.
    pub writes: u64,
}

/// What a deletion has found.
#[derive(Clone, Copy)]
pub(crate) enum Deleted<'a> {
    Collection(&'a [u8], Kind),
    MissingKey(&'a [u8]),
    /// A bucket with keys gets another data version instead.
    EmptyBucket,
}

/// A machine shares its deletions with its views.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deletions(Arc<Mutex<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    of_collections: VecDeque<(u64, TaskPosition)>,
    /// A cache deletes missing keys all the time, which must not push out the other deletions.
    of_missing_keys: VecDeque<(u64, TaskPosition)>,
}

impl Deletions {
    pub(crate) fn note(&self, data_version: Version, deleted: Deleted<'_>, position: TaskPosition) {
        let mut lists = self.lock();
        let (list, key) = match deleted {
            Deleted::Collection(key, Kind::List | Kind::Set | Kind::SortedSet) => {
                (&mut lists.of_collections, Some(key))
            }
            Deleted::Collection(..) => return,
            Deleted::EmptyBucket => (&mut lists.of_collections, None),
            Deleted::MissingKey(key) => (&mut lists.of_missing_keys, Some(key)),
        };
        if list.len() == DELETIONS_MAX {
            list.pop_front();
        }
        list.push_back((fingerprint(data_version, key), position));
    }

    pub(crate) fn has_since(&self, data_version: Version, key: &[u8], since: TaskPosition) -> bool {
        let wanted = [fingerprint(data_version, Some(key)), fingerprint(data_version, None)];
        let lists = self.lock();
        let mut all = lists.of_collections.iter().chain(&lists.of_missing_keys);
        all.any(|(deleted, position)| wanted.contains(deleted) && *position >= since)
            && !ExtraMutation::DeletionsNotNoted.is_on()
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Identifies a key, or else its whole bucket.
fn fingerprint(data_version: Version, key: Option<&[u8]>) -> u64 {
    key.map_or(data_version.0, |key| xxh3_64_with_seed(key, data_version.0))
}

impl Applier<'_> {
    pub(in crate::machine) fn note_deletion(&self, target: &TargetBucket, deleted: Deleted<'_>) {
        self.machine.deletions.note(target.data_version, deleted, self.position(self.next_version(), 0));
    }

    /// Returns a position within the write of a version. It follows all rounds whose views lack this entry.
    pub(super) fn position(&self, version: Version, writes: u64) -> TaskPosition {
        TaskPosition { applied: LogIndex(self.index.0 - 1), predecessor: AFTER_ALL_ROUNDS | version.0, writes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_of_missing_keys_push_out_only_each_other() {
        let at = |index| TaskPosition { applied: LogIndex(index), predecessor: 0, writes: 0 };
        let deletions = Deletions::default();
        deletions.note(Version(1), Deleted::Collection(b"queue", Kind::List), at(5));
        deletions.note(Version(1), Deleted::MissingKey(b"first"), at(6));
        assert!(deletions.has_since(Version(1), b"first", at(4)));
        for _ in 0..DELETIONS_MAX {
            deletions.note(Version(1), Deleted::MissingKey(b"cached"), at(7));
        }
        assert!(!deletions.has_since(Version(1), b"first", at(4)));
        assert!(deletions.has_since(Version(1), b"queue", at(4)));
        assert!(!deletions.has_since(Version(1), b"queue", at(6)));
        assert!(!deletions.has_since(Version(2), b"queue", at(4)));
    }
}
