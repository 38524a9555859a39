//! How far the backup of a group has come. Its leader tells the other members, so that they keep the entries
//! after that, and can continue. The leader of the system group saves it for all groups in one object. That is
//! the only one that changes. It tells a restore that an idle group had no further write, and that no last
//! object is missing.
//!
//! ```text
//! format u8 = 1 | `SavedProgress`, as `codec` describes
//! ```

use bytes::{BufMut, Bytes};

use super::{ObjectError, Objects, Position, Span};
use crate::codec::{Codec, Cursor, DecodeError, codec};
use crate::types::{GroupId, Term};

/// The name of the object with the [`SavedProgress`]. It has no data of users, and is never encrypted.
pub const PROGRESS_NAME: &str = "progress";

const FORMAT: u8 = 1;
/// How many timelines and gaps a [`Progress`] remembers.
pub(super) const TIMELINES_KEPT: usize = 8;

/// The backup of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The group.
    pub group: GroupId,
    /// The term of the leader that ships it.
    pub term: Term,
    /// A hash of the place that all this is about.
    pub place: u64,
    /// The timeline, and its last entry that has arrived.
    pub(super) current: Option<Tip>,
    /// The cluster's epoch when it began. A recovery from a lost quorum changes the state without an entry.
    pub(super) epoch: u64,
    /// The newest base of that timeline.
    pub(super) base: Option<ShippedBase>,
    /// The cost of a restore of the segments since that base, in bytes.
    pub(super) log_bytes: u64,
    /// The last timelines that have a base, oldest first.
    pub reaches: Vec<Reach>,
    /// The earliest time that can be restored, as of the last list of the objects.
    pub earliest_ms: Option<u64>,
    /// The last periods after it that cannot be restored.
    pub gaps: Vec<Span>,
    /// Why the last segment has not arrived.
    pub log_problem: Option<String>,
    /// Why the last base has not arrived, or why old objects were not removed.
    pub base_problem: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tip {
    pub timeline: u64,
    pub position: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShippedBase {
    pub written_ms: u64,
    pub bytes: u64,
    /// A hash of the keys that it is encrypted to.
    pub keys: u64,
}

/// How far a timeline can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    pub(super) tip: Tip,
    /// The tip has every write that was acknowledged before this time.
    pub until_ms: u64,
}

codec! { struct GroupId { 0 } }
codec! { struct Tip { timeline, position } }
codec! { struct ShippedBase { written_ms, bytes, keys } }
codec! { struct Reach { tip, until_ms } }
codec! {
    struct Progress {
        group, term, place, current, epoch, base, log_bytes, reaches, earliest_ms, gaps, log_problem, base_problem
    }
}

impl Progress {
    /// Returns the progress of a group that has shipped nothing to a place.
    pub fn new(group: GroupId, place: u64) -> Progress {
        Progress { group, place, ..Progress::default() }
    }

    /// Returns the last entry that has arrived. The log should keep those after it.
    pub fn shipped(&self) -> Option<Position> {
        self.current.map(|tip| tip.position)
    }

    /// Returns the current timeline, and the epoch in which it began.
    pub fn timeline(&self) -> Option<(u64, u64)> {
        self.current.map(|tip| (tip.timeline, self.epoch))
    }

    /// Returns the time before which a restore has all writes.
    pub fn complete_ms(&self) -> Option<u64> {
        self.reaches.last().map(|reach| reach.until_ms)
    }

    /// Returns whether the current timeline has a base.
    pub fn has_base(&self) -> bool {
        self.base.is_some()
    }

    /// Returns the bytes in which a member tells others about some groups.
    pub fn encode_all(groups: &Vec<Progress>) -> Bytes {
        groups.to_bytes()
    }

    /// Reads what [`Progress::encode_all`] wrote.
    pub fn decode_all(bytes: Bytes) -> Result<Vec<Progress>, DecodeError> {
        Vec::from_bytes(bytes)
    }

    /// Notes that the current tip has all writes before a time. That only counts if a base precedes it.
    pub(super) fn complete(&mut self, until_ms: u64) {
        let (Some(tip), Some(_)) = (self.current, self.base) else { return };
        match self.reaches.last_mut().filter(|reach| reach.tip.timeline == tip.timeline) {
            Some(reach) => *reach = Reach { tip, until_ms },
            None => self.reaches.push(Reach { tip, until_ms }),
        }
        self.reaches.drain(..self.reaches.len().saturating_sub(TIMELINES_KEPT));
    }
}

/// The progress of all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedProgress {
    /// When it was saved.
    pub written_ms: u64,
    /// The groups that have begun.
    pub groups: Vec<Progress>,
}

codec! { struct SavedProgress { written_ms, groups } }

impl SavedProgress {
    /// Reads the object.
    pub fn read(objects: &dyn Objects) -> Result<SavedProgress, ObjectError> {
        let mut input = Cursor::new(objects.get(PROGRESS_NAME)?);
        // Later versions can append fields.
        let saved = input.u8().and_then(|format| match format {
            FORMAT => SavedProgress::take(&mut input, 0),
            _ => Err(DecodeError("unknown format")),
        });
        saved.map_err(|error| ObjectError::Damaged { name: PROGRESS_NAME.to_owned(), why: error.to_string() })
    }

    /// Like [`SavedProgress::read`], for a leader. It replaces a missing or damaged object anyway.
    pub fn read_or_default(objects: &dyn Objects) -> Result<SavedProgress, ObjectError> {
        match SavedProgress::read(objects) {
            Err(ObjectError::Missing(_) | ObjectError::Damaged { .. }) => Ok(SavedProgress::default()),
            saved => saved,
        }
    }

    /// Writes the object.
    pub fn write(&self, objects: &dyn Objects) -> Result<(), ObjectError> {
        let mut out = Vec::new();
        out.put_u8(FORMAT);
        self.put(&mut out);
        objects.put(PROGRESS_NAME, out.into())
    }

    /// Returns the progress of a group.
    pub fn of(&self, group: GroupId) -> Option<&Progress> {
        self.groups.iter().find(|progress| progress.group == group)
    }

    /// Takes over the progress of a group, unless its leader has not begun.
    pub fn update(&mut self, progress: Progress) {
        if progress.current.is_some() {
            self.groups.retain(|other| other.group != progress.group);
            self.groups.push(Progress { log_problem: None, base_problem: None, ..progress });
        }
    }
}
