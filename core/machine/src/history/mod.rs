//! Buckets with history keep each change for a time, so that their past can be read and watched.
//!
//! Their current keys are stored as in any bucket. A change also moves the record that it replaces
//! to an `h` record, and is listed in a `c` record ([`keys`](crate::keys)).
//!
//! - `records` has the bytes of these records.
//! - `recorder` writes them, and `compaction` removes them when the `schedule` says so.
//! - `state` reads the keys at a version, `changes` the changes from a version on, and `reads`
//!   answers the reads of clients with both. `scan` reads a state page by page.
//! - `export` reads a whole history for a backup.
//! - `audit` checks that the records fit each other.
//!
//! Invariants:
//! - A bucket counts its own versions. Each also takes one of the group, so the group's version is
//!   never lower, and a bucket that is created again continues with higher ones. Only the first
//!   keyspace of a name begins at 1, as a new etcd does.
//! - The state at a version never changes. So the clock hides no key: an entry must remove it.
//! - Each change from [`History::first_change`] on has its records.

mod audit;
mod changes;
mod compaction;
mod export;
mod reads;
mod recorder;
mod records;
mod removals;
mod scan;
mod schedule;
mod state;

use bytes::Bytes;
use drey_types::operation::replay::Gap;

pub use changes::visit_changes;
pub use export::Export;
pub use reads::Past;
pub(super) use recorder::{Recorder, Savepoint};
pub(super) use records::Listed;
pub use records::{check_changes_record, check_replaced_record};
pub use scan::PastScan;
pub(super) use schedule::Schedule;
pub use state::{Order, State, visit_records};

use drey_types::Version;
use drey_types::codec::DecodeError;
use drey_types::codec::{Codec, Trailing, codec};
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;

use crate::keyspace::Keyspace;

/// How much later than possible a compaction begins, so that it removes many changes at once.
const COMPACTION_DELAY_MS: u64 = 1_000;

/// Each view has a copy, so a change must not copy them all.
pub type Histories = imbl::OrdMap<BucketName, History>;

/// The state of a bucket's history. Its times are on the group's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The group's version at which it began here. The keys of its records have this in front.
    pub id: Version,
    /// Equal only for a history and the restored copies of it.
    pub origin: u64,
    pub keep_ms: u64,
    /// Keys that expire up to this time had expired before the history began, and exist in no state.
    pub hidden_ms: u64,
    /// The first version that can be read, and its time.
    pub first: Version,
    pub first_ms: u64,
    /// The first version whose changes are kept: `first`, or the one after it.
    pub first_change: Version,
    /// Watchers of lower versions may have followed another bucket of this name.
    pub named_since: Version,
    pub last: Mark,
    /// The end of the oldest `c` record.
    pub oldest: Option<Mark>,
    /// The size of the keys and the former values of all changes.
    pub bytes: u64,
    /// Oldest first.
    pub emptyings: Vec<Emptying>,
    pub gaps: Vec<Gap>,
    /// During a restore, the number of the next part.
    pub replaying: Option<u64>,
    pub keyspace: Trailing<Keyspace>,
}

/// The place of a change. One write can change a key several times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub version: Version,
    pub ordinal: u32,
}

/// A position with its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    pub position: Position,
    pub clock_ms: u64,
}

/// A write that removed all keys at once. They stay in the store, under their old data version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Emptying {
    pub version: Version,
    pub data_version: Version,
}

codec! {
    struct History {
        id, origin, keep_ms, hidden_ms, first, first_ms, first_change, named_since, last, oldest, bytes, emptyings,
        gaps, replaying, keyspace,
    }
}
codec! { struct Position { version, ordinal } }
codec! { struct Mark { position, clock_ms } }
codec! { struct Emptying { version, data_version } }

impl Position {
    pub fn first_of(version: Version) -> Position {
        Position { version, ordinal: 0 }
    }

    /// Returns a position behind all changes of a version.
    pub fn end_of(version: Version) -> Position {
        Position { version, ordinal: u32::MAX }
    }

    pub fn next(self) -> Position {
        match self.ordinal.checked_add(1) {
            Some(ordinal) => Position { ordinal, ..self },
            None => Position::first_of(self.version.next()),
        }
    }
}

impl History {
    /// Returns a history that begins with this version of the group.
    pub fn new(name: &BucketName, id: Version, keep_ms: u64, clock_ms: u64) -> History {
        History {
            id,
            origin: xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), id.0.rotate_left(32) ^ clock_ms),
            keep_ms,
            hidden_ms: clock_ms,
            first: id,
            first_ms: clock_ms,
            first_change: id,
            last: Mark { position: Position::end_of(id), clock_ms },
            ..History::default()
        }
    }

    /// Reads a record together with the bucket's name, which is a part of its key.
    pub fn decode_named(name: &[u8], record: Bytes) -> Result<(BucketName, History), DecodeError> {
        let name = BucketName::new(Bytes::copy_from_slice(name)).ok().filter(|_| !name.is_empty());
        Ok((name.ok_or(DecodeError::Malformed("a history with a bad bucket name"))?, History::from_bytes(record)?))
    }

    pub fn version(&self) -> Version {
        self.last.position.version
    }

    /// Returns the data versions that the bucket had before its present one.
    pub fn former_data_versions(&self) -> impl Iterator<Item = Version> {
        self.emptyings.iter().map(|emptying| emptying.data_version)
    }

    /// Continues after a higher version.
    pub fn skip_to(&mut self, version: Version) {
        self.gaps.push(Gap { after: self.version(), before: version });
        self.last.position = Position::end_of(version);
    }

    /// Returns when the compaction has something to remove.
    pub fn due_ms(&self) -> Option<u64> {
        let oldest = self.oldest.filter(|_| self.replaying.is_none())?;
        let kept_ms = if self.is_compacted(oldest) { 0 } else { self.keep_ms.saturating_add(COMPACTION_DELAY_MS) };
        Some(oldest.clock_ms.saturating_add(kept_ms))
    }

    /// Returns whether no read needs the changes up to this mark.
    fn is_compacted(&self, Mark { position, .. }: Mark) -> bool {
        position.version < self.first_change
            || (position.version == self.first_change && is_on(Mutation::CompactedVersionRemoved))
    }

    /// Returns the first version that a watch from `from` can get without missing a change.
    pub fn first_watchable(&self, from: Version) -> Version {
        let first = from.max(self.first_change).max(self.named_since);
        // Such a watcher has seen writes that are lost.
        let gap = self.gaps.iter().find(|gap| gap.after.next() < first && first <= gap.before);
        gap.map_or(first, |gap| gap.before.next())
    }

    /// Fails if the state at a version is not known.
    pub fn check_readable(&self, version: Version) -> Result<(), Error> {
        if version > self.version() {
            return Err(Error::future_version(format_args!("version {version}"), self.version()));
        }
        if version < self.first {
            let first = self.first;
            return Err(Error::Compacted(format!("version {version} is not kept: the first kept version is {first}")));
        }
        match self.gaps.iter().find(|gap| gap.after < version && version < gap.before) {
            Some(Gap { after, before }) => Err(Error::Compacted(format!(
                "a restore or a recovery has skipped the versions after {after}: the next kept version is {before}"
            ))),
            None => Ok(()),
        }
    }
}
