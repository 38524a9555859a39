//! The write of a round that uses collections.

use bytes::Bytes;

use super::Kind;
use crate::codec::codec;
use crate::encoding::writes::batch_op;
use crate::name::Key;
use crate::operation::BatchOp;
use crate::types::Version;

/// Changes of keys and collections, which apply if the keys that were read still have their versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Edits {
    /// Whether a full bucket or disk must refuse them. A leader reads this first byte alone.
    pub adds_data: bool,
    pub compare: Vec<Expected>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Expected {
    pub key: Key,
    pub version: Version,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Op(BatchOp),
    /// Edits a collection, or a `new` one that replaces the value of its key.
    Edit {
        key: Key,
        new: Option<Kind>,
        event: Bytes,
        edits: Bytes,
    },
    /// Moves a head to another key.
    Rename {
        from: Key,
        to: Key,
    },
}

codec! { struct Edits { adds_data, compare, steps } }
codec! { struct Expected { key, version } }
codec! { enum Step { 0: Op(op), 1: Edit { key, new, event, edits }, 2: Rename { from, to } } }

impl Step {
    /// Returns the size that the limit of a batch counts.
    pub fn size(&self) -> usize {
        match self {
            Step::Op(op) => batch_op::size(op),
            Step::Edit { key, event, edits, .. } => key.as_bytes().len() + event.len() + edits.len(),
            Step::Rename { from, to } => from.as_bytes().len() + to.as_bytes().len(),
        }
    }
}
