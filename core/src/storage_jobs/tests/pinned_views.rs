//! The memory that the views of scans keep is limited.

use std::ops::ControlFlow;
use std::sync::Arc;

use drey_machine::view::StateView;
use drey_types::error::Error;
use drey_types::name::KeyRange;
use drey_types::operation::{ReadOp, Reply};
use drey_types::store::{MemoryView, Pinned, Read, Store, StoreError};

use super::*;
use crate::storage_jobs::Reader;

const LIMIT_BYTES: usize = 1 << 20;

/// A view that claims to keep so many bytes.
struct Keeping(MemoryView, usize);

impl Read for Keeping {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.0.scan(start, end, reverse, visit)
    }

    fn pinned(&self) -> Pinned {
        Pinned { bytes: self.1, churn_bytes: None }
    }
}

fn begin_scan(reader: &mut Reader, view: StateView, now_ms: u64) -> Result<Reply, Error> {
    let view = Arc::new(view);
    let scan =
        ReadOp::Scan { bucket: name("b"), range: KeyRange::default(), limit: 0, reverse: false, keys_only: false };
    let mut started = reader.begin(&view, GROUP, vec![(Ticket(1), scan)], (now_ms, 0)).unwrap();
    reader.complete(started.slow.remove(0).run(&view), now_ms).unwrap().1
}

#[test]
fn a_heavy_view_waits_for_room_or_replaces_an_idle_one_and_a_light_one_does_neither() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b"), put("b", "x", vec![0; 200_000]), put("b", "y", vec![0; 200_000])]);
    let keeping = |bytes| {
        let mut view = worker.view().unwrap();
        view.store = Box::new(Keeping(worker.store().view(), bytes));
        view
    };
    let mut reader = worker.new_reader().with_budget_for_views(drey_types::budget::Budget::of_one(LIMIT_BYTES));
    for _ in 0..2 {
        begin_scan(&mut reader, keeping(LIMIT_BYTES / 2), 0).unwrap();
    }
    assert!(matches!(begin_scan(&mut reader, keeping(LIMIT_BYTES / 4), 1_000), Err(Error::Overloaded(_))));
    begin_scan(&mut reader, keeping(100), 1_000).unwrap();
    assert_eq!(reader.pinned_bytes(), LIMIT_BYTES + 100);
    begin_scan(&mut reader, keeping(LIMIT_BYTES / 4), 5_000).unwrap();
    assert_eq!(reader.pinned_bytes(), LIMIT_BYTES / 2 + LIMIT_BYTES / 4 + 100);
}
