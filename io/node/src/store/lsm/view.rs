//! Reads of one state of a handle: from the cache, the buffers and the tables.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::store::outline::{Detail, Outline, Pinned, VisitOutline};
use drey_core::store::{Read, StoreError, Visit};

use super::buffer::{Buffer, Layered};
use super::cache::ValueCache;
use super::flush::Frozen;
use super::gaps::Gaps;
use super::large_values::{Records, is_stub, whole_len};
use super::tree::TreeView;
use crate::store::scan_copies;

/// A view is narrowed only if its buffers have at most so many changes in the range, because they are copied.
const NARROWED_CHANGES_MAX: usize = 4_096;

/// What the reads of a handle and of its views have learned.
pub(super) struct Learned {
    pub values: ValueCache,
    pub gaps: Gaps,
}

impl Learned {
    /// Caches a record from the tables. A stub may only stand in for a value that another read will need.
    pub(super) fn note(&self, key: &[u8], record: &Option<Bytes>, detail: Detail, batch: u64) {
        if detail == Detail::Values || !record.as_deref().is_some_and(is_stub) {
            self.values.insert(key, record.clone(), batch);
        }
    }
}

/// A view of the store, which later writes do not change.
pub struct LsmView {
    pub(super) buffer: Buffer,
    pub(super) flushing: Option<Arc<Frozen>>,
    pub(super) tree: TreeView,
    pub(super) learned: Arc<Learned>,
    /// The number of the handle's batches that it has.
    pub(super) batch: u64,
    /// See [`Pinned::churn_bytes`].
    pub(super) churn_bytes: Option<u64>,
}

impl LsmView {
    fn record_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.tree.note_use();
        self.learned.values.get(key, self.batch).or_else(|| {
            let change = self.buffer.get(key).or_else(|| self.flushing()?.get(key))?;
            // The cache is faster than a buffer, and still has the value after the flush.
            self.learned.values.insert(key, change.clone(), self.batch);
            Some(change)
        })
    }

    fn record(&self, key: &[u8], detail: Detail) -> Result<Option<Bytes>, StoreError> {
        if let Some(known) = self.record_in_memory(key) {
            return Ok(known);
        }
        let record = self.tree.reader(detail).get(key)?;
        self.learned.note(key, &record, detail, self.batch);
        Ok(record)
    }

    fn flushing(&self) -> Option<&Buffer> {
        self.flushing.as_deref().map(Frozen::buffer)
    }
}

impl Records for LsmView {
    fn scan_stored(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.tree.note_use();
        let layers = Layered(Some(&self.buffer), Layered(self.flushing(), self.tree.reader(detail)));
        self.learned.gaps.scan((&layers, self.batch), range, reverse, visit)
    }
}

impl Read for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.whole(key, self.record(key, Detail::Values)?)
    }

    fn get_up_to(&self, key: &[u8], bytes_max: usize) -> Result<Result<Option<Bytes>, usize>, StoreError> {
        match self.record(key, Detail::Values)? {
            Some(stored) if whole_len(&stored) > bytes_max => Ok(Err(whole_len(&stored))),
            stored => self.whole(key, stored).map(Ok),
        }
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan_copies(self, start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        self.scan_whole(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.outline(key, self.record(key, Detail::Outlines)?)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.scan_in((start, end), reverse, Detail::Outlines, visit)
    }

    fn pinned(&self) -> Pinned {
        Pinned { bytes: self.buffer.bytes() + self.flushing().map_or(0, Buffer::bytes), churn_bytes: self.churn_bytes }
    }

    fn narrowed(&self, start: &[u8], end: &[u8]) -> Option<LsmView> {
        let changes = || {
            self.flushing().into_iter().chain([&self.buffer]).flat_map(|buffer| buffer.range(start, Some(end), false))
        };
        // The parts of a very large value lie outside of the range.
        let has_parts = |(_, change): (&[u8], &Option<Bytes>)| change.as_deref().is_some_and(is_stub);
        if changes().nth(NARROWED_CHANGES_MAX).is_some() || changes().any(has_parts) {
            return None;
        }
        let mut buffer = Buffer::default();
        changes().for_each(|(key, change)| buffer.insert(key, change.clone()));
        let learned = Arc::clone(&self.learned);
        Some(LsmView { buffer, flushing: None, tree: self.tree.clone(), learned, batch: self.batch, churn_bytes: None })
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.record_in_memory(key).filter(|known| !known.as_deref().is_some_and(is_stub))
    }
}
