//! Counts what a node reads from its store, whatever the engine. This is the work of its calls in a
//! unit that does not depend on the machine.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use drey_core::store::outline::{Outline, Pinned, StoreMemory, VisitOutline};
use drey_core::store::{Read, Store, StoreError, Visit, WriteSet};

/// The counters of this process. Threads rarely share one, so that they do not wait for each other.
static COUNTERS: [Counters; 64] = [const { Counters { records: AtomicU64::new(0), bytes: AtomicU64::new(0) } }; _];

thread_local! {
    static OF_THREAD: &'static Counters = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        &COUNTERS[THREADS.fetch_add(1, Relaxed) % COUNTERS.len()]
    };
}

/// What this process has read from its stores and their caches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreReads {
    /// The records. A search counts as one more.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
}

impl StoreReads {
    /// Returns the totals since the process started.
    pub fn so_far() -> StoreReads {
        StoreReads {
            records: COUNTERS.iter().map(|counters| counters.records.load(Relaxed)).sum(),
            bytes: COUNTERS.iter().map(|counters| counters.bytes.load(Relaxed)).sum(),
        }
    }

    fn count(&mut self, key: &[u8], value: &[u8]) {
        self.records += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }
}

#[repr(align(128))]
struct Counters {
    records: AtomicU64,
    bytes: AtomicU64,
}

fn add(found: StoreReads) {
    OF_THREAD.with(|counters| {
        counters.records.fetch_add(found.records + 1, Relaxed);
        counters.bytes.fetch_add(found.bytes, Relaxed);
    });
}

fn add_get(value: &Option<Bytes>) {
    add(StoreReads { records: 0, bytes: value.as_ref().map_or(0, Bytes::len) as u64 });
}

/// A store or a view whose reads are counted.
pub(crate) struct Counted<S> {
    inner: S,
}

impl<S> Counted<S> {
    pub(crate) fn new(inner: S) -> Counted<S> {
        Counted { inner }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the engine")]
impl<S: Read> Read for Counted<S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.inner.get(key).inspect(add_get)
    }

    fn get_up_to(&self, key: &[u8], bytes_max: usize) -> Result<Result<Option<Bytes>, usize>, StoreError> {
        self.inner.get_up_to(key, bytes_max).inspect(|found| add_get(found.as_ref().unwrap_or(&None)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut found = StoreReads::default();
        let scanned = self.inner.scan(start, end, reverse, &mut |key, value| {
            found.count(&key, &value);
            visit(key, value)
        });
        add(found);
        scanned
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        let mut found = StoreReads::default();
        let scanned = self.inner.scan_borrowed(start, end, reverse, &mut |key, value| {
            found.count(key, value);
            visit(key, value)
        });
        add(found);
        scanned
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        let outline = self.inner.get_outline(key)?;
        add(StoreReads { records: 0, bytes: outline.as_ref().map_or(0, |it| it.start.len()) as u64 });
        Ok(outline)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        let mut found = StoreReads::default();
        let scanned = self.inner.scan_outlines(start, end, reverse, &mut |key, outline| {
            found.count(key, outline.start);
            visit(key, outline)
        });
        add(found);
        scanned
    }

    fn pinned(&self) -> Pinned {
        self.inner.pinned()
    }

    fn narrowed(&self, start: &[u8], end: &[u8]) -> Option<Counted<S>> {
        Some(Counted { inner: self.inner.narrowed(start, end)? })
    }

    fn is_in_memory(&self, key: &[u8]) -> bool {
        add(StoreReads::default());
        self.inner.is_in_memory(key)
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.inner.get_from_memory(key).inspect(add_get)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the engine")]
impl<S: Store> Store for Counted<S> {
    type View = Counted<S::View>;

    fn view(&self) -> Self::View {
        Counted { inner: self.inner.view() }
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.inner.write(batch)
    }

    fn writes_at_once(&self) -> bool {
        self.inner.writes_at_once()
    }

    fn is_congested_for(&mut self, batch: &WriteSet) -> Result<bool, StoreError> {
        self.inner.is_congested_for(batch)
    }

    fn peek(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.get_from_memory(key)
    }

    fn waits_for_disk(&self) -> u64 {
        self.inner.waits_for_disk()
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.inner.persist()
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.inner.begin_persist()
    }

    fn is_persisting(&mut self) -> Result<bool, StoreError> {
        self.inner.is_persisting()
    }

    fn note_format(&mut self, format: u16) {
        self.inner.note_format(format);
    }

    fn memory(&self) -> StoreMemory {
        self.inner.memory()
    }

    fn maintain(&mut self) -> Result<(), StoreError> {
        self.inner.maintain()
    }
}
