//! Reads the changes of a history from the store, and finds the versions of times.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::DecodeError;
use drey_types::knobs::Knob;
use drey_types::store::{Read, StoreError};

use super::reads::Past;
use super::records::{HistoryKeys, Listed, decode_changes};
use super::state::{State, visit_records};
use super::{Mark, Position};
use crate::record::{StoredRecord, damaged};

/// The approximate number of changes that are fetched with one seek.
const FETCHED_MAX: usize = 512;

/// Visits the `c` records with the changes from a position on, each with the mark of its last one.
pub fn visit_changes(
    reader: &dyn Read,
    keys: HistoryKeys,
    from: Position,
    visit: &mut dyn FnMut(Mark, Vec<Listed>) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    visit_records(reader, keys.changes_from(from), false, |_, record| {
        decode_changes(Bytes::copy_from_slice(record)).map(|(last, changes)| visit(last, changes))
    })
}

impl Past<'_> {
    /// Returns some changes from a position on, or none if there are no more.
    pub(crate) fn fetch_changes(&self, from: Position) -> Result<Vec<Listed>, StoreError> {
        let mut fetched = Vec::new();
        visit_changes(self.reader, self.keys(), from, &mut |_, changes| {
            fetched.extend(changes.into_iter().filter(|change| change.mark.position >= from));
            if fetched.len() < Knob::FetchedChanges.or(FETCHED_MAX) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(fetched)
    }

    /// Returns the record that a put has written.
    pub fn written_by(&self, Listed { mark, key, .. }: &Listed) -> Result<StoredRecord, StoreError> {
        // A later change of the same version may have replaced it.
        let state = State { history: Some(self.keys()), ..self.state(mark.position.version) };
        let record = match state.replaced_from(key, mark.position.next())? {
            Some(record) => Some(record),
            None => state.unchanged_or_chained(key)?,
        };
        record.ok_or_else(|| damaged(key, DecodeError::Malformed("the history lacks the value of a put")))
    }

    /// Returns the record that a change has replaced or removed.
    pub fn replaced_by(&self, listed: &Listed) -> Result<Option<StoredRecord>, StoreError> {
        let Some(store_key) = listed.replaced_bytes.map(|_| self.keys().replaced(listed)) else { return Ok(None) };
        let record =
            self.reader.get(&store_key)?.ok_or_else(|| damaged(&store_key, DecodeError::Malformed("it is missing")))?;
        StoredRecord::decode(&store_key, record).map(Some)
    }

    /// Returns the first version in the first `c` record with a change from `version` on, and the
    /// mark of its last change.
    fn record_from(&self, version: Version) -> Result<Option<(Version, Mark)>, StoreError> {
        let mut found = None;
        visit_changes(self.reader, self.keys(), Position::first_of(version), &mut |last, changes| {
            found = changes.first().map(|first| (first.mark.position.version, last));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Returns the time of a version on the group's clock, if it is known.
    pub(crate) fn clock_of(&self, version: Version) -> Result<Option<u64>, StoreError> {
        if version <= self.history.first {
            return Ok((version == self.history.first).then_some(self.history.first_ms));
        }
        Ok(self.record_from(version)?.filter(|(first, _)| *first <= version).map(|(_, last)| last.clock_ms))
    }

    /// Returns the version that was current at a time of the group's clock, if it is kept.
    pub(super) fn version_at(&self, clock_ms: u64) -> Result<Option<Version>, StoreError> {
        let mut found = (clock_ms >= self.history.first_ms).then_some(self.history.first);
        let (mut low, mut high) = (self.history.first_change, self.history.version().next());
        while low < high {
            let middle = Version(low.0.midpoint(high.0));
            match self.record_from(middle)? {
                Some((_, last)) if last.clock_ms <= clock_ms => {
                    (found, low) = (Some(last.position.version), last.position.version.next());
                }
                _ => high = middle,
            }
        }
        Ok(found)
    }
}
