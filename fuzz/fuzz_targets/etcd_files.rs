//! Fuzzes the readers of etcd's files. The input is a log, and also a list of changes to a valid database.

#![no_main]

use std::io::Cursor;
use std::sync::LazyLock;

use drey_etcd_api::KeyValue;
use drey_etcd_files::{Database, Error, Lease, SnapshotWriter, log};
use libfuzzer_sys::fuzz_target;

const PAGE_BYTES: usize = 4 << 10;

/// It has no checksum, like the database of a stopped etcd.
static DATABASE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let fill = |mut writer: SnapshotWriter| {
        for number in 1..8 {
            let (key, value) = (vec![number].into(), vec![number; 1_500].into());
            writer.add_key(&KeyValue { key, value, mod_revision: number.into(), version: 1, ..KeyValue::default() });
        }
        writer.add_lease(Lease { id: 1, ttl_s: 60, left_s: 0 });
        writer.finish();
        writer
    };
    fill(fill(SnapshotWriter::measuring(9)).second_pass()).take().into()
});

fn read(file: &[u8]) -> Result<(), Error> {
    let mut database = Database::open(Cursor::new(file))?;
    let mut changes = database.changes()?;
    while let Some(change) = database.next_change(&mut changes)? {
        assert!(change.key.mod_revision <= change.revision, "{change:?}");
    }
    database.leases().and(database.count("members")).map(drop)
}

fuzz_target!(|input: &[u8]| {
    log::last_request(input, 0).expect("a log ends at its first invalid frame");
    let mut file = DATABASE.clone();
    // The structure of a page is in its first bytes.
    for &[page, offset, byte] in input.as_chunks().0 {
        file[usize::from(page) * PAGE_BYTES % DATABASE.len() + usize::from(offset)] = byte;
    }
    drop(read(&file));
});
