//! The steps by which an import makes a bucket the replica of another store, until the cutover.
//!
//! The importing process has a random *claim*, which fences off its predecessors. Each step that changes the
//! progress also increments a *sequence number*, so that a late or repeated step has no effect.

use bytes::Bytes;

use super::BatchOp;
use crate::codec::{Codec, DecodeError, codec};
use crate::collection::parts::Parts;
use crate::collection::write::{Edits, Step};
use crate::error::Error;
use crate::name::BucketName;

/// The source of each import into a keyspace. Its steps are those of [`super::keyspace::ImportStep`].
pub const ETCD: &str = "an etcd";
/// An import that has been silent for so long counts as abandoned.
const ABANDONED_MS_MIN: u64 = 30_000;

/// A fencing token: a step is applied only if it has that of its import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Token {
    /// The claim of the importing process.
    pub claim: u64,
    /// The sequence number of the step.
    pub sequence: u64,
}

/// A step of an import.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReplicationStep {
    /// Begins an import, or takes one over. The sequence number becomes 0.
    Claim {
        /// The name of the source, for people.
        source: String,
        /// The claim that it replaces, or 0.
        former: u64,
        /// Whether a new import may begin in a bucket that has keys.
        adopts_keys: bool,
    },
    /// Creates an empty bucket for a new copy, in place of any earlier one.
    Stage {
        /// See [`staged_name`].
        copy: BucketName,
    },
    /// Changes keys.
    Edit {
        /// The staged copy, if the keys are there.
        copy: Option<BucketName>,
        /// The changes.
        edits: Edits,
        /// The position in the source that they reach.
        progress: Option<Bytes>,
    },
    /// Loads parts of collections.
    Load {
        /// The staged copy, if the collections are there.
        copy: Option<BucketName>,
        /// The parts.
        parts: Parts,
    },
    /// Replaces all keys with those of the staged copy.
    Swap {
        /// The position of that copy in the source.
        progress: Bytes,
    },
    /// Shows that the import still runs. It needs no sequence number.
    Heartbeat,
    /// Lets the bucket take writes and expire keys again. It needs no sequence number.
    End,
}

/// The state of a bucket's import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Import {
    /// The name of the source, for people.
    pub source: String,
    /// That of the next step.
    pub token: Token,
    /// The position of the keys in the source. Only the importing program knows the meaning of these bytes.
    pub progress: Bytes,
    /// The bucket whose staged copy this one is.
    pub staged_for: Option<BucketName>,
    /// When the import began and had its last step, on the group's clock.
    pub began_ms: u64,
    pub seen_ms: u64,
}

/// An import, as a read finds it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ImportInfo {
    /// Its state.
    pub import: Import,
    /// The time since its last step.
    pub idle_ms: u64,
}

codec! { struct Token { claim, sequence } }
codec! { struct Import { source, token, progress, staged_for, began_ms, seen_ms } }
codec! { struct ImportInfo { import, idle_ms } }
codec! {
    enum ReplicationStep {
        0: Claim { source, former, adopts_keys },
        1: Stage { copy },
        2: Edit { copy, edits, progress },
        3: Load { copy, parts },
        4: Swap { progress },
        5: Heartbeat,
        6: End,
    }
}

impl ReplicationStep {
    /// Returns the step that sets and deletes keys.
    pub fn of_ops(copy: Option<BucketName>, ops: Vec<BatchOp>, progress: Option<Bytes>) -> ReplicationStep {
        let adds_data = ops.iter().any(|op| op.key_use().adds_data());
        let edits = Edits { adds_data, compare: Vec::new(), steps: ops.into_iter().map(Step::Op).collect() };
        ReplicationStep::Edit { copy, edits, progress }
    }

    /// Returns the staged copy, if the step writes to it.
    pub fn copy(&self) -> Option<&BucketName> {
        match self {
            ReplicationStep::Edit { copy, .. } | ReplicationStep::Load { copy, .. } => copy.as_ref(),
            _ => None,
        }
    }
}

impl Import {
    /// Returns the error for another writer of its bucket.
    pub fn refusal(&self, bucket: &BucketName) -> Error {
        Error::importing(bucket, &self.source)
    }
}

impl ImportInfo {
    /// Reads the value of an entry in the reply to [`ReadOp::Imports`](crate::operation::ReadOp::Imports).
    pub fn decode(value: Bytes) -> Result<ImportInfo, DecodeError> {
        ImportInfo::from_bytes(value)
    }

    /// Returns whether no process seems to run the import.
    pub fn is_abandoned(&self) -> bool {
        self.idle_ms >= ABANDONED_MS_MIN && self.import.staged_for.is_none()
    }
}
