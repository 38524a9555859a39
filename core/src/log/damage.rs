//! Damage that recovery reports instead of repairing: where it is, what it is, and what to do.

use drey_types::GroupId;
use thiserror::Error;

use super::SegmentId;

/// The log is not what was written and synced. Recovery has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("log segment {segment}, at byte {offset}: {what}; {}", what.remedy())]
pub struct Damage {
    /// The file.
    pub segment: SegmentId,
    /// The position in the file, in bytes.
    pub offset: u64,
    /// What is wrong.
    pub what: DamageKind,
}

/// What can be wrong.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DamageKind {
    /// A batch is missing or incomplete, although a later one attests that it was synced.
    #[error("batch {0} was synced, but it is damaged or missing")]
    Batch(u64),
    /// The first block of a segment is damaged, although batches were written behind it.
    #[error("the segment's header is damaged")]
    Header,
    /// Segments are missing that are still needed. This is the first of them.
    #[error("the file is missing, but still needed")]
    Missing,
    /// The file belongs to another cluster or node.
    #[error("the file belongs to another cluster or node ({0})")]
    Foreign(String),
    /// The format version is unknown.
    #[error("unknown format version {0}")]
    Version(u32),
    /// The kind of a record is unknown.
    #[error("unknown record kind {0}")]
    RecordKind(u8),
    /// The checksums are correct, but the contents are inconsistent.
    #[error("the contents are inconsistent ({0})")]
    Contradiction(&'static str),
    /// The entries of a group have gaps or are out of order.
    #[error("the entries of group {0} have a gap or are out of order")]
    Entries(GroupId),
}

impl DamageKind {
    /// What the operator can do.
    pub fn remedy(&self) -> &'static str {
        match self {
            DamageKind::Version(_) | DamageKind::RecordKind(_) => "start the newer version of drey that wrote it",
            DamageKind::Foreign(_) => "give each node its own data directory, and move this file out of it",
            DamageKind::Missing => {
                "restore the file, or delete this node's data directory and join again as a new member"
            }
            _ => "check the disk, then delete this node's data directory and join again as a new member",
        }
    }
}
