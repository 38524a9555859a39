//! What the members tell each other about the backup. Any message can be lost, so its sender repeats it.
//!
//! ```text
//! a list of `Progress`, or:  u32::MAX | `Message`     both as `codec` describes
//! ```
//! Versions before format 18 know only the list, and ignore one of that length.

use bytes::Bytes;
use drey_types::codec::{Codec, DecodeError, codec};
use drey_types::{GroupId, Term};

use super::Progress;
use super::progress::Tip;

const MARK: [u8; 4] = u32::MAX.to_le_bytes();

/// A message to all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The progress of the groups that the sender leads.
    Progress(Vec<Progress>),
    /// The system group's leader has saved a manifest.
    Published(Published),
    /// Asks the leaders to ship without waiting for their interval.
    Flush,
    /// Asks for entries that the log of their group's leader lacks.
    Wanted(Wanted),
}

/// The state of the backup as of a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    /// The hash of the destination.
    pub place: u64,
    /// The term of the system group's leader.
    pub term: Term,
    /// The number of the manifest.
    pub sequence: u64,
    /// It has all writes before this time.
    pub complete_ms: Option<u64>,
    /// How far back other forks still need the objects of this one.
    pub needed_ms: u64,
    /// Describes another cluster that has written to the same backup recently.
    pub rival: Option<String>,
}

/// The entries of a group after the last one that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The group.
    pub group: GroupId,
    /// The hash of the destination.
    pub place: u64,
    pub(super) tip: Tip,
}

codec! { struct Published { place, term, sequence, complete_ms, needed_ms, rival } }
codec! { struct Wanted { group, place, tip } }
codec! { enum Message { 0: Progress(groups), 1: Published(published), 2: Flush, 3: Wanted(wanted) } }

impl Message {
    /// Returns its bytes.
    pub fn encode(&self) -> Bytes {
        match self {
            Message::Progress(groups) => groups.to_bytes(),
            other => [&MARK[..], &other.to_bytes()].concat().into(),
        }
    }

    /// Reads what [`Message::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<Message, DecodeError> {
        match bytes.starts_with(&MARK) {
            true => Message::from_bytes(bytes.slice(MARK.len()..)),
            false => Vec::from_bytes(bytes).map(Message::Progress),
        }
    }
}
