//! Tests of reads that need no values.

use drey_core::format::FORMAT_WITH_OUTLINES;
use drey_core::machine::keys::Generation;
use drey_core::{GroupId, Version};

use super::*;

/// The flags, the version and the expiry time of a user's value.
const HEADER: [u8; 17] = [1; 17];
/// Values that stay with their keys, that are separated, and that are stored in parts.
const VALUE_BYTES: [u64; 3] = [96, 100_000, 4 * MIB];

fn user_key(number: usize) -> Bytes {
    Generation::new(GroupId(1), 0).data(Version(1)).key(&number.to_be_bytes())
}

fn filled(disk: &SmallDisk, format: u16) -> (LsmStore, Pairs) {
    let record = |bytes| Bytes::from([&HEADER[..], &value(bytes, bytes)].concat());
    let pairs: Pairs = VALUE_BYTES.into_iter().enumerate().map(|(at, bytes)| (user_key(at), record(bytes))).collect();
    let mut store = disk.store();
    store.note_format(format);
    store
        .write(WriteSet { changes: pairs.clone().into_iter().map(|(key, value)| (key, Some(value))).collect() })
        .unwrap();
    store.persist().unwrap();
    drop(store);
    (disk.store(), pairs)
}

/// Checks the outlines of all pairs, and returns how many bytes of each value they have.
fn outlined_bytes(store: &impl Read, pairs: &Pairs) -> Vec<usize> {
    let mut found = Vec::new();
    let mut visit = |key: &[u8], outline: Outline<&[u8]>| {
        assert!(outline.len == pairs[key].len() && pairs[key].starts_with(outline.start));
        assert!(store.get_outline(key).unwrap().unwrap().borrowed() == outline);
        found.push(outline.start.len());
        ControlFlow::Continue(())
    };
    store.scan_outlines(b"", &[0xff; 9], false, &mut visit).unwrap();
    found
}

#[cfg(target_os = "linux")]
#[test]
fn an_outline_is_read_without_its_value() {
    let disk = SmallDisk::new(1 << 40);
    let (store, expected) = filled(&disk, FORMAT_WITH_OUTLINES);
    let before = io_of_thread("rchar");
    assert_eq!(outlined_bytes(&store, &expected), [113, 17, 17]);
    assert_eq!(outlined_bytes(&store.view(), &expected), [113, 17, 17]);
    assert!(io_of_thread("rchar") - before < 50_000);
    // The cache must not take an outline for the value.
    assert!(pairs(&store) == expected);
}

#[test]
fn the_outlines_of_an_earlier_format_are_its_whole_values() {
    let disk = SmallDisk::new(1 << 40);
    let (store, expected) = filled(&disk, FORMAT_WITH_OUTLINES - 1);
    assert_eq!(outlined_bytes(&store, &expected), expected.values().map(Bytes::len).collect::<Vec<_>>());
}

#[test]
fn the_garbage_collection_of_format_18_finds_no_value_whose_pointer_it_cannot_read() {
    const PREFIX_OF_FORMAT_18: &[u8] = b"\xff\xff\xff\xffpartsv";
    for format in [FORMAT_WITH_OUTLINES - 1, FORMAT_WITH_OUTLINES] {
        let disk = SmallDisk::new(1 << 40);
        let version = filled(&disk, format).0.tree.version();
        let finds_values = version.tables().any(|(_, table)| table.last_key().starts_with(PREFIX_OF_FORMAT_18));
        assert_eq!(finds_values, format < FORMAT_WITH_OUTLINES);
    }
}
