//! Reads of a range that count, filter and sort its keys, and how their pages are joined.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::codec::codec;
use crate::name::KeyRange;
use crate::operation::{KeyValue, RangeRead};
use crate::types::Version;

/// A read of a range. It filters, then sorts, and then applies the limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Query {
    /// The range, the limit and the direction.
    pub read: RangeRead,
    /// The field to sort by instead of the key. Ties are in ascending order of keys.
    pub sort: Option<SortField>,
    /// Whether to return no entries.
    pub count_only: bool,
    /// The versions of the entries to return.
    pub versions: RangeInclusive<Version>,
    /// The same for [`KeyValue::created`].
    pub created: RangeInclusive<Version>,
}

/// A field of a [`KeyValue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortField {
    /// The version of the last write.
    Version,
    /// The value.
    Value,
    /// [`KeyValue::created`].
    Created,
    /// [`KeyValue::puts`].
    Puts,
}

/// The result of a [`Query`], for the part of its range that was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found {
    /// The entries.
    pub entries: Vec<KeyValue>,
    /// The number of keys, regardless of the filters and the limit.
    pub count: u64,
    /// Whether the limit has left out entries.
    pub more: bool,
    /// The part of the range that is not read yet: see [`Query::after`].
    pub rest: Option<KeyRange>,
}

impl Query {
    /// Reads all current entries of a range.
    pub fn new(range: KeyRange) -> Query {
        let all = || Version(0)..=Version(u64::MAX);
        Query { read: RangeRead::new(range), sort: None, count_only: false, versions: all(), created: all() }
    }

    /// Returns the query for the next page, if there is one. `version` is the header's of the first.
    pub fn after(&self, found: &Found, version: Version) -> Option<Query> {
        let mut next = Query { count_only: !self.needs_entries(found), ..self.clone() };
        next.read.range = found.rest.clone()?;
        next.read.at = self.read.at.or(Some(version));
        next.read.keys_only = !self.needs_values();
        if self.sort.is_none() && self.read.limit > 0 {
            next.read.limit = self.read.limit.saturating_sub(found.entries.len() as u64).max(1);
        }
        Some(next)
    }

    /// Adds the next page to a result.
    pub fn join(&self, found: &mut Found, page: Found) {
        found.entries.extend(page.entries);
        (found.count, found.more, found.rest) = (found.count + page.count, found.more || page.more, page.rest);
        let is_over = (1..found.entries.len() as u64).contains(&self.read.limit);
        if let Some(field) = self.sort.filter(|_| is_over || found.rest.is_none()) {
            let reverse = self.read.reverse;
            found.entries.sort_by(|one, other| if reverse { field.order(other, one) } else { field.order(one, other) });
        }
        if is_over {
            found.entries.truncate(self.read.limit as usize);
            found.more = true;
        }
        if self.read.keys_only && found.rest.is_none() {
            found.entries.iter_mut().for_each(|found| found.entry.value = Bytes::new());
        }
    }

    /// Returns whether the rest of the range must be read, and not just counted.
    pub fn needs_entries(&self, found: &Found) -> bool {
        !self.count_only && (self.sort.is_some() || !found.more)
    }

    pub fn needs_values(&self) -> bool {
        !self.read.keys_only || self.sort == Some(SortField::Value)
    }

    pub fn admits(&self, found: &KeyValue) -> bool {
        self.versions.contains(&found.entry.version) && self.created.contains(&found.created)
    }
}

impl Found {
    /// Returns the approximate size of the entries in a reply.
    pub fn size(&self) -> usize {
        self.entries.iter().map(KeyValue::size).sum()
    }
}

impl SortField {
    fn order(self, one: &KeyValue, other: &KeyValue) -> Ordering {
        match self {
            SortField::Version => one.entry.version.cmp(&other.entry.version),
            SortField::Value => one.entry.value.cmp(&other.entry.value),
            SortField::Created => one.created.cmp(&other.created),
            SortField::Puts => one.puts.cmp(&other.puts),
        }
    }
}

codec! { struct Query { read, sort, count_only, versions, created } }
codec! { enum SortField { 0: Version, 1: Value, 2: Created, 3: Puts } }
codec! { struct Found { entries, count, more, rest } }
