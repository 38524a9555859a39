//! A count is exact, whether it is a scan or comes from a tally.

use drey_types::name::KeyRange;
use drey_types::operation::{BatchOp, ReadOp, Reply};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::storage_jobs::{StorageDone, StorageJob};

const KEYS: u64 = 4_000;

fn read(worker: &mut StorageWorker<MemoryStore>, read: ReadOp) -> Reply {
    let done =
        worker.perform(StorageJob::Read { group: GROUP, reads: vec![(Ticket(1), read)], now_ms: 0, clock_ms: 0 });
    let StorageDone::Read { mut results, .. } = done else { panic!("{done:?}") };
    results.remove(0).1.unwrap()
}

/// Returns the number of keys that a read finds, and whether that has needed a scan.
fn count_with(worker: &mut StorageWorker<MemoryStore>, first: ReadOp) -> (u64, bool) {
    let mut reply = read(worker, first);
    let mut keys = 0;
    loop {
        match reply {
            Reply::Buckets(known) => return (known[0].keys_estimate, false),
            Reply::Page(page) => {
                keys += page.entries.len() as u64;
                let Some(view) = page.next else { return (keys, true) };
                reply = read(worker, ReadOp::ScanNext { view });
            }
            other => panic!("{other:?}"),
        }
    }
}

fn count(worker: &mut StorageWorker<MemoryStore>) -> (u64, bool) {
    count_with(worker, ReadOp::Count { bucket: name("b"), with_sizes: false })
}

fn scan(worker: &mut StorageWorker<MemoryStore>) -> u64 {
    let all =
        ReadOp::Scan { bucket: name("b"), range: KeyRange::default(), limit: 0, reverse: false, keys_only: false };
    count_with(worker, all).0
}

fn write(write: Write) -> Command {
    Command { bucket: name("b"), id: None, write }
}

fn fill(numbers: std::ops::Range<u64>, ttl_ms: Option<u64>) -> Command {
    let put = |number: u64| BatchOp::Put { key: key(&number.to_string()), value: "v".into(), ttl_ms };
    write(Write::Batch { ops: numbers.map(put).collect() })
}

fn filled() -> StorageWorker<MemoryStore> {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b")]);
    (0..KEYS).step_by(500).for_each(|first| worker.apply_next(&[fill(first..first + 500, None)]));
    worker
}

#[test]
fn a_repeated_count_follows_puts_deletes_and_expiry_without_a_scan() {
    let mut worker = filled();
    assert_eq!([count(&mut worker), count(&mut worker)], [(KEYS, true), (KEYS, false)]);
    for step in 0..100_u64 {
        let draw = |seed, below| xxh3_64_with_seed(&step.to_le_bytes(), seed) % below;
        let number = draw(1, 2 * KEYS);
        let at = key(&number.to_string());
        let command = match draw(2, 6) {
            0 => put("b", &number.to_string(), "new"),
            1 => write(Write::Delete { key: at, condition: None, return_previous: false }),
            // More keys expire at once than one entry removes, and some are replaced before that.
            2 => fill(number..number + 150, Some(1 + draw(3, 40))),
            3 => fill(number..number + 150, None),
            4 => write(Write::DeleteRange {
                range: KeyRange::prefix((100 + draw(3, 700)).to_string().into()).unwrap(),
                return_keys: false,
                in_steps: false,
            }),
            // The increment is refused, which takes the put back.
            _ => write(Write::Batch {
                ops: vec![
                    BatchOp::Put { key: at.clone(), value: "v".into(), ttl_ms: None },
                    BatchOp::Increment { key: at, by: 1 },
                ],
            }),
        };
        worker.apply_at(10 * step, &[command]);
        assert_eq!(count(&mut worker), (scan(&mut worker), false), "step {step}");
    }
}

#[test]
fn a_count_that_meets_a_write_is_of_its_own_moment() {
    let mut worker = filled();
    let Reply::Page(page) = read(&mut worker, ReadOp::Count { bucket: name("b"), with_sizes: false }) else {
        panic!("the first count is a scan")
    };
    worker.apply_next(&[put("b", "new", "v")]);
    let (rest, _) = count_with(&mut worker, ReadOp::ScanNext { view: page.next.unwrap() });
    assert_eq!(page.entries.len() as u64 + rest, KEYS);
    worker.apply_next(&[put("b", "newer", "v")]);
    assert_eq!([count(&mut worker), count(&mut worker)], [(KEYS + 2, true), (KEYS + 2, false)]);
}

#[test]
fn puts_are_blind_again_once_nobody_counts() {
    let mut worker = filled();
    let is_blind = |worker: &StorageWorker<MemoryStore>| {
        worker.group(GROUP).unwrap().applies_blindly(&[entry(0, &[put("b", "k", "v")])])
    };
    count(&mut worker);
    assert!(!is_blind(&worker));
    (0..3).for_each(|_| worker.apply_next(&[fill(KEYS..KEYS + 500, None)]));
    assert!(is_blind(&worker));
    worker.apply_next(&[put("b", "k", "v")]);
    assert_eq!(count(&mut worker), (KEYS + 501, true));
}

#[test]
fn a_tally_ends_with_the_keys_of_its_bucket_and_with_a_snapshot() {
    let mut worker = filled();
    let (meta, chunks) = worker.snapshot(1 << 20);
    let mut replaced = super::worker(MemoryStore::new());
    replaced.apply_next(&[create("b"), fill(0..3_000, None)]);
    count(&mut replaced);
    replaced.apply_next(&[put("b", "k", "v")]);
    (0..).zip(&chunks).for_each(|(number, chunk)| assert_eq!(replaced.stage(number, chunk), None));
    replaced.install(&meta);
    assert_eq!(count(&mut replaced), (KEYS, true));

    count(&mut worker);
    worker.apply_next(&[write(Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false })]);
    assert_eq!(count(&mut worker), (0, true));
}
