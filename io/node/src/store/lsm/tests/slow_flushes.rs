//! Tests of a store whose flush hangs.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

#[test]
fn a_flush_that_hangs_stops_the_writes_to_a_single_key() {
    const BATCHES_MAX: usize = 20;
    let directory = tempfile::tempdir().unwrap();
    let options = LsmOptions { buffer_bytes: BATCHES_MAX * BATCH_BYTES / 2, ..LsmOptions::default() };
    let mut store = LsmStore::open(directory.path(), options).unwrap();
    let batch = || WriteSet { changes: [("k".into(), Some("v".into()))].into() };
    let tree = Arc::clone(&store.tree);
    let written = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let _hang = tree.editor();
        store.write(batch()).unwrap();
        store.begin_persist().unwrap();
        assert!(store.is_persisting().unwrap());
        scope.spawn(|| {
            while written.fetch_add(1, Ordering::Relaxed) < 10 * BATCHES_MAX {
                store.write(batch()).unwrap();
            }
        });
        while written.load(Ordering::Relaxed) < BATCHES_MAX {
            std::thread::yield_now();
        }
        // A writer that is not stopped gets further in this time. A busy machine can only hide
        // that; it cannot fail the test.
        std::thread::sleep(Duration::from_millis(50));
        assert_eq!(written.load(Ordering::Relaxed), BATCHES_MAX);
    });
    assert!(!store.is_persisting().unwrap());
}

#[test]
fn a_flush_is_hurried_and_writes_leave_the_shard_long_before_they_wait() {
    const BUFFER_BYTES: usize = 100 * BATCH_BYTES;
    // Small values reach the limit of the batches first, and large ones that of the buffer.
    for value_bytes in [1, 2 * BATCH_BYTES] {
        let directory = tempfile::tempdir().unwrap();
        let options = LsmOptions { buffer_bytes: BUFFER_BYTES, ..LsmOptions::default() };
        let mut store = LsmStore::open(directory.path(), options).unwrap();
        let tree = Arc::clone(&store.tree);
        let pauses = || {
            let began = Instant::now();
            tree.budget().note_use();
            !tree.budget().pause(began, began + Duration::from_micros(1)).is_zero()
        };
        let batch =
            |key: u32| WriteSet { changes: [(key.to_string().into(), Some(vec![0; value_bytes].into()))].into() };
        let hang = tree.editor();
        store.write(batch(0)).unwrap();
        store.begin_persist().unwrap();
        for key in 1.. {
            assert_eq!(pauses(), store.writes_at_once());
            if !store.writes_at_once() {
                break;
            }
            assert!(store.buffer.bytes() < BUFFER_BYTES * 3 / 4 && store.written_bytes < BUFFER_BYTES * 3 / 2);
            store.write(batch(key)).unwrap();
        }
        drop(hang);
        while !store.flush.as_ref().unwrap().has_ended() {
            std::thread::yield_now();
        }
        assert!(pauses(), "the pauses return after the flush, although the handle is not used");
        store.persist().unwrap();
        assert!(store.writes_at_once());
    }
}
