//! The steps in which a bucket with history is exported and replayed.

use bytes::Bytes;

use crate::codec::{Codec, codec};
use crate::format::{FORMAT_WITH_FORKS, FORMAT_WITH_HISTORY, FORMAT_WITH_KEYSPACES, corrections};
use crate::limits::FORMER_VALUE_BYTES_MAX;
use crate::operation::ChangeKind;
use crate::operation::keyspace::locks::{Attributes, LockSession};
use crate::types::Version;

/// A step that rebuilds a history.
#[derive(Clone, Debug)]
pub enum Step {
    Begin(Beginning),
    /// A key of the state before the first change.
    Key {
        key: Bytes,
        value: Bytes,
        expiry_ms: Option<u64>,
        version: Version,
        created: Version,
        puts: u64,
        lease: u64,
    },
    /// Only a put has a value and an expiry time.
    Change {
        key: Bytes,
        value: Bytes,
        expiry_ms: Option<u64>,
        version: Version,
        time_ms: u64,
        kind: Kind,
    },
    /// The last step, with the bucket's version.
    End(Version),
    /// A lease of a keyspace. Its time starts again.
    Lease {
        id: u64,
        ttl_ms: u64,
    },
    /// The lease of the put that follows in the same part.
    LeaseOfNext(u64),
    /// By how much the wall times of this part are ahead of the group's clock. No export has it: the
    /// leader adds it, from format 17 on.
    WallsAhead(i64),
    /// The attributes of the key or the put that follows in the same part.
    AttributesOfNext(Attributes),
    /// A session. It follows its lease.
    Session(LockSession),
    /// The history [yields](History::yields).
    Yields,
}

/// Returns the steps of a part, behind a [`Step::WallsAhead`].
pub fn steps_with_walls_ahead(steps: &Bytes, ahead_ms: i64) -> Bytes {
    let Some((count, rest)) = steps.split_first_chunk() else { return steps.clone() };
    let mut out = u32::from_le_bytes(*count).saturating_add(1).to_le_bytes().to_vec();
    Step::WallsAhead(ahead_ms).put(&mut out);
    out.extend_from_slice(rest);
    out.into()
}

impl Step {
    /// Returns the first format whose members apply it as this program does.
    pub fn format(&self) -> u16 {
        match self {
            Step::Yields => corrections::CONSUL_HISTORY_YIELDS,
            Step::AttributesOfNext(_) | Step::Session(_) => FORMAT_WITH_FORKS,
            Step::Lease { .. } | Step::LeaseOfNext(_) | Step::Key { lease: 1.., .. } => FORMAT_WITH_KEYSPACES,
            Step::Key { value, .. } | Step::Change { value, .. } if value.len() > FORMER_VALUE_BYTES_MAX => {
                FORMAT_WITH_KEYSPACES
            }
            Step::Key { .. } | Step::Change { .. } | Step::Begin(_) | Step::End(_) | Step::WallsAhead(_) => {
                FORMAT_WITH_HISTORY
            }
        }
    }

    pub fn of_attributes(attributes: Attributes) -> Option<Step> {
        (attributes != Attributes::NONE).then_some(Step::AttributesOfNext(attributes))
    }
}

/// See [`History`].
#[derive(Clone, Debug)]
pub struct Beginning {
    pub origin: u64,
    pub keep_ms: u64,
    pub first: Version,
    pub first_ms: u64,
    pub first_change: Version,
    pub named_since: Version,
    pub gaps: Vec<Gap>,
}

codec! {
    enum Step {
        0: Begin(beginning),
        1: Key { key, value, expiry_ms, version, created, puts, lease },
        2: Change { key, value, expiry_ms, version, time_ms, kind },
        3: End(version),
        4: Lease { id, ttl_ms },
        5: LeaseOfNext(id),
        6: WallsAhead(ahead_ms),
        7: AttributesOfNext(attributes),
        8: Session(session),
        9: Yields,
    }
}

codec! { struct Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps } }

/// Versions that a recovery or a restore has skipped, because lost writes may have had them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub after: Version,
    /// The version that ends the gap. The bucket has the same state there as at `after`.
    pub before: Version,
}

codec! { struct Gap { after, before } }

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Put = 0,
    Delete = 1,
    Expire = 2,
    /// The change emptied the bucket, and has no key.
    Clear = 3,
}

codec! { enum Kind { 0: Put, 1: Delete, 2: Expire, 3: Clear } }

impl Kind {
    /// Returns a change that is no put, as users see it.
    pub fn removal_of(self, key: Bytes) -> ChangeKind {
        match self {
            Kind::Put | Kind::Delete => ChangeKind::Delete(key),
            Kind::Expire => ChangeKind::Expire(key),
            Kind::Clear => ChangeKind::Clear,
        }
    }
}
