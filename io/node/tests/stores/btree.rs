//! Tests that only apply to the B-tree engine.

use std::fs;
use std::os::unix::fs::MetadataExt;

use bytes::Bytes;
use drey_core::store::{Store, WriteSet};
use tempfile::TempDir;

use super::{Btree, Engine, pairs};

#[test]
fn deleted_data_returns_its_space_when_no_view_is_open() {
    let directory = TempDir::new().unwrap();
    let file = || fs::metadata(directory.path().join("btree.redb")).unwrap();
    let change = |key: u32, value| WriteSet { changes: [(Bytes::copy_from_slice(&key.to_be_bytes()), value)].into() };
    let mut store = Btree::open(directory.path()).unwrap();
    store.maintain().unwrap();
    (0..400).for_each(|key| store.write(change(key, Some(vec![7; 60_000].into()))).unwrap());
    store.persist().unwrap();
    store.maintain().unwrap();
    let (full, view) = (file().blocks(), store.view());
    (0..400).filter(|key| key % 4 > 0).for_each(|key| store.write(change(key, None)).unwrap());
    (0..2).for_each(|_| store.maintain().unwrap());
    assert_eq!(pairs(&view).len(), 400);
    drop(view);
    store.maintain().unwrap();
    assert!(file().blocks() < full / 3, "{full} blocks became {}", file().blocks());
    assert_eq!(pairs(&store).len(), 100);
    let compacted_at = file().modified().unwrap();
    store.maintain().unwrap();
    assert_eq!(file().modified().unwrap(), compacted_at, "it is compacted once");
}
