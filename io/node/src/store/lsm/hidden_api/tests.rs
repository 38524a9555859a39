//! Each test states what drey expects of a hidden item, so that an upgrade cannot change it
//! quietly.

use std::fs;

use lsm_tree::AnyTree;
use lsm_tree::config::PartitioningPolicy;
use tempfile::TempDir;

use super::*;
use crate::store::lsm::manifest::Manifest;

/// Opens a tree as earlier versions do.
fn open(directory: &TempDir, is_partitioned: bool) -> AnyTree {
    let config = lsm_tree::Config::new(directory.path(), Default::default(), Default::default());
    config.index_block_partitioning_policy(PartitioningPolicy::all(is_partitioned)).open().unwrap()
}

fn key(number: u32) -> [u8; 4] {
    number.to_be_bytes()
}

/// Adds a table with values for the even keys, and tombstones for the odd ones.
fn ingest(tree: &AnyTree, keys: std::ops::Range<u32>) {
    let mut table = tree.ingestion().unwrap();
    for number in keys {
        if number % 2 == 0 { table.write(key(number), [7; 200]) } else { table.write_tombstone(key(number)) }.unwrap();
    }
    table.finish().unwrap();
}

fn runs(directory: &TempDir) -> Vec<Run> {
    let files = TableFiles::new(directory.path().into(), LsmOptions::default());
    let manifest = Manifest::read(directory.path()).unwrap();
    manifest.runs().map(|run| run.iter().map(|table| files.open(*table).unwrap()).collect()).collect()
}

#[test]
fn the_runs_of_a_list_begin_with_the_oldest() {
    let directory = TempDir::new().unwrap();
    let tree = open(&directory, true);
    [0..10, 5..20].into_iter().for_each(|keys| ingest(&tree, keys));
    let describe = |table: &Table| ([table.first_key(), table.last_key()].concat(), table.last_seqno());
    let tables: Vec<_> = runs(&directory).concat().iter().map(describe).collect();
    assert_eq!(tables, [([key(0), key(9)].concat(), 0), ([key(5), key(19)].concat(), 1)]);
}

#[test]
fn a_table_tells_its_entries_and_its_blocks() {
    for is_partitioned in [false, true] {
        let directory = TempDir::new().unwrap();
        ingest(&open(&directory, is_partitioned), 0..20_000);
        let runs = runs(&directory);
        let table = &runs[0][0];
        assert_eq!([0, 1, 20_000].map(|number| table.get(&key(number)).unwrap().is_some()), [true, true, false]);
        assert!(table.has_any(&key(7), &key(7)).unwrap() && !table.has_any(&[0; 5], &[0; 6]).unwrap());
        let describe = |entry: Entry| (entry.key().to_vec(), entry.is_tombstone(), entry.bytes());
        let all: Vec<_> = merged_tables(&runs).map(|entry| describe(entry.unwrap())).collect();
        assert_eq!(all[..2], [(key(0).to_vec(), false, 204), (key(1).to_vec(), true, 4)]);
        let (mut by_blocks, mut after, mut bytes) = (Vec::new(), Vec::new(), 0);
        let visit = |block: BlockSpan| {
            by_blocks.extend(table.entries_between(&after, &block.last_key)?.into_iter().map(describe));
            (after, bytes) = (block.last_key, bytes + block.bytes);
            Ok(())
        };
        table.visit_blocks(visit).unwrap();
        assert!(all.len() == 20_000 && by_blocks == all && bytes == table.data_bytes());
        let file_bytes = fs::metadata(directory.path().join(format!("tables/{}", table.id()))).unwrap().len();
        assert!((table.bytes()..table.bytes() + 2_048).contains(&file_bytes));
    }
}

/// Earlier versions kept several entries of a key in one table while views needed them.
#[test]
fn only_the_newest_entry_of_a_key_is_read() {
    let directory = TempDir::new().unwrap();
    let tree = open(&directory, true);
    for table in [[("a", 1), ("a", 2), ("b", 3)], [("b", 4), ("c", 5), ("c", 6)]] {
        for (key, seqno) in table {
            tree.insert(key, [seqno as u8], seqno);
        }
        tree.flush_active_memtable(0).unwrap();
    }
    let runs = runs(&directory);
    assert_eq!(runs[0][0].0.metadata.item_count, 3);
    let value = |entry: Result<Entry>| entry.unwrap().value()[0];
    let range = || merged_range(runs.iter().map(Vec::as_slice), b"a", b"d").map(value);
    assert!(merged_tables(&runs).map(value).eq([2, 4, 6]) && range().eq([2, 4, 6]) && range().rev().eq([6, 4, 2]));
}

#[test]
fn a_new_table_is_deleted_with_its_last_clone_unless_it_is_kept() {
    let directory = TempDir::new().unwrap();
    drop(open(&directory, true));
    let files = TableFiles::new(directory.path().into(), LsmOptions::default());
    for is_kept in [false, true] {
        let (mut writer, path) = files
            .create(TableOptions {
                block_bytes: 4 << 10,
                partition_bytes: 4 << 10,
                is_compressed: is_kept,
                has_filter: is_kept,
            })
            .unwrap();
        let (pointer, value) = Entry::new(b"a", Some(b"value")).into_pointer(b"to b", b"b");
        [pointer, value].into_iter().for_each(|entry| writer.write(entry).unwrap());
        let table = writer.finish(&files, 7).unwrap().unwrap();
        assert!(table.get(b"a").unwrap().is_some_and(|entry| entry.is_pointer() && entry.value() == b"to b"));
        assert!(table.get(b"b").unwrap().is_some_and(|entry| !entry.is_pointer() && entry.value() == b"value"));
        assert!(table.is_flushed() && table.last_seqno() == 7 && table.is_compressed() == is_kept);
        if is_kept {
            table.set_obsolete(false);
        }
        drop(table);
        assert_eq!(path.exists(), is_kept);
    }
}

#[test]
fn journals_are_flushed_into_the_tree_of_the_data() {
    let directory = TempDir::new().unwrap();
    let database = Database::builder(directory.path()).open().unwrap();
    database.keyspace("drey", KeyspaceCreateOptions::default).unwrap().insert("k", "v").unwrap();
    drop(database);
    flush_journals(directory.path(), "drey").unwrap();
    let config = lsm_tree::Config::new(directory.path().join("keyspaces/1"), Default::default(), Default::default());
    assert_eq!(config.open().unwrap().get("k", SeqNo::MAX).unwrap().unwrap(), b"v");
}
