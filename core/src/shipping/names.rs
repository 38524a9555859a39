//! The names of a group's objects.
//!
//! ```text
//! group-GROUP-of-GROUPS/TIMELINE/log-POSITION-POSITION          the entries after the first, up to the second
//! group-GROUP-of-GROUPS/TIMELINE/base-POSITION-WRITTEN-PART     a part of a base; the last has `-end` behind it
//! POSITION: index.term.time
//! ```
//! A timeline's name is the time at which it began. Times are milliseconds since 1970. Timelines, indexes and
//! parts have leading zeros, so that a store lists them in order.

use std::fmt;

use drey_machine::entry::Position;
use drey_types::limits::GROUPS_MAX;
use drey_types::{GroupId, LogIndex, Term};

/// Returns whether an object is a segment or a part of a base. Those never change, and only they are encrypted.
pub fn has_user_data(name: &str) -> bool {
    name.split('/').any(|folder| GroupFolder::parse(folder).is_some())
}

/// The folder of a group. It has the number of groups, so that a missing folder is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupFolder {
    /// The group.
    pub group: GroupId,
    /// How many groups of the cluster hold buckets.
    pub groups: u32,
}

impl GroupFolder {
    /// Reads the name of a folder.
    pub fn parse(name: &str) -> Option<GroupFolder> {
        let (group, groups) = name.strip_prefix("group-")?.split_once("-of-")?;
        let folder = GroupFolder { group: GroupId(group.parse().ok()?), groups: groups.parse().ok()? };
        let is_possible = (1..=GROUPS_MAX).contains(&folder.groups) && folder.group.0 <= folder.groups;
        (is_possible && folder.to_string() == name).then_some(folder)
    }
}

impl fmt::Display for GroupFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group-{}-of-{}", self.group.0, self.groups)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentName {
    pub last: Position,
    pub after: Position,
}

impl SegmentName {
    /// Returns whether a segment that ends after a position can have that entry, or begins right after it.
    pub(super) fn may_continue(self, at: Position) -> bool {
        let last_term = if self.after.index == at.index { self.after.term } else { self.last.term };
        self.after.index <= at.index && (self.after.term..=last_term).contains(&at.term)
    }
}

/// Two bases of the same position differ in the time at which they were begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BaseName {
    pub position: Position,
    pub written_ms: u64,
}

impl BaseName {
    /// Returns the earliest time that the base can stand for. Before its timeline, the group may have had writes
    /// that were rolled back. The name of a timeline is too late if a clock was ahead.
    pub(super) fn first_ms(self, timeline: u64) -> u64 {
        self.position.time_ms.max(timeline.min(self.written_ms))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Segment(SegmentName),
    BasePart { base: BaseName, part: u64, is_last: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ObjectName {
    pub folder: GroupFolder,
    pub timeline: u64,
    pub content: Content,
}

impl ObjectName {
    /// Returns None for any name that drey does not write.
    pub(super) fn parse(name: &str) -> Option<ObjectName> {
        let (folder, rest) = name.split_once('/')?;
        let (timeline, file) = rest.split_once('/')?;
        let content = match *file.split('-').collect::<Vec<_>>() {
            ["log", after, last] => {
                let (after, last) = (position(after)?, position(last)?);
                (after.index < last.index).then_some(Content::Segment(SegmentName { after, last }))?
            }
            ["base", at, written_ms, part, ref end @ ..] => {
                let base = BaseName { position: position(at)?, written_ms: written_ms.parse().ok()? };
                Content::BasePart { base, part: part.parse().ok()?, is_last: !end.is_empty() }
            }
            _ => return None,
        };
        let parsed = ObjectName { folder: GroupFolder::parse(folder)?, timeline: timeline.parse().ok()?, content };
        (parsed.to_string() == name).then_some(parsed)
    }
}

fn position(text: &str) -> Option<Position> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some(Position { index: LogIndex(numbers.next()??), term: Term(numbers.next()??), time_ms: numbers.next()?? })
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |at: Position| format!("{:016}.{}.{}", at.index.0, at.term.0, at.time_ms);
        write!(f, "{}/{:013}/", self.folder, self.timeline)?;
        match self.content {
            Content::Segment(SegmentName { after, last }) => write!(f, "log-{}-{}", text(after), text(last)),
            Content::BasePart { base, part, is_last } => {
                let end = if is_last { "-end" } else { "" };
                write!(f, "base-{}-{}-{part:06}{end}", text(base.position), base.written_ms)
            }
        }
    }
}
