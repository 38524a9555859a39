//! Each test states what drey expects of a hidden item, so that an upgrade cannot change it
//! quietly.

use std::fs;

use lsm_tree::config::PartitioningPolicy;
use tempfile::TempDir;

use super::*;
use crate::store::lsm::manifest::Manifest;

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

fn tables(tree: &AnyTree) -> Vec<Table> {
    levels(tree).concat().concat()
}

fn files(directory: &TempDir) -> usize {
    fs::read_dir(directory.path().join("tables")).unwrap().count()
}

#[test]
fn the_levels_are_those_of_the_list_on_disk_with_the_newest_run_first() {
    let directory = TempDir::new().unwrap();
    let tree = open(&directory, true);
    [0..10, 5..20].into_iter().for_each(|keys| ingest(&tree, keys));
    let ranges: Vec<_> = tables(&tree).iter().map(|table| [table.first_key(), table.last_key()].concat()).collect();
    assert_eq!(ranges, [[key(5), key(19)].concat(), [key(0), key(9)].concat()]);
    let manifest = Manifest::read(directory.path()).unwrap();
    let listed = |level: &Vec<Run>| level.iter().map(|run| run.iter().map(Table::listed).collect()).collect();
    assert_eq!(manifest.levels, levels(&tree).iter().map(listed).collect::<Vec<Vec<Vec<ListedTable>>>>());
    assert_eq!(manifest.number, list_number(&tree));
}

#[test]
fn a_list_is_written_as_the_tree_writes_it() {
    let directory = TempDir::new().unwrap();
    [0..10, 5..20].into_iter().for_each(|keys| ingest(&open(&directory, true), keys));
    Manifest::read(directory.path()).unwrap().write_next(directory.path()).unwrap();
    let list = |name| fs::read(directory.path().join(name)).unwrap();
    assert_eq!(list("v2"), list("v3"));
    assert_eq!(list_number(&open(&directory, true)), 3);
}

#[test]
fn a_table_tells_its_entries_and_its_blocks() {
    for is_partitioned in [false, true] {
        let directory = TempDir::new().unwrap();
        let tree = open(&directory, is_partitioned);
        ingest(&tree, 0..20_000);
        let table = &tables(&tree)[0];
        assert_eq!([0, 1, 20_000].map(|number| table.has(&key(number)).unwrap()), [true, true, false]);
        let describe = |entry: Entry| (entry.key().to_vec(), entry.is_tombstone(), entry.bytes());
        let all: Vec<_> = table.entries().unwrap().map(|entry| describe(entry.unwrap())).collect();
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

#[test]
fn written_tables_keep_their_sequence_numbers_take_the_next_id_and_are_not_listed() {
    let directory = TempDir::new().unwrap();
    let tree = open(&directory, true);
    [0..10, 5..20].into_iter().for_each(|keys| ingest(&tree, keys));
    let (newest, next_id) = (&tables(&tree)[0], table_ids(&tree).get());
    let written = write_tables(&tree, newest.entries().unwrap()).unwrap();
    let seqnos = |table: &Table| table.entries().unwrap().map(|entry| entry.unwrap().0.key.seqno).collect::<Vec<_>>();
    assert_eq!((seqnos(newest), seqnos(&written[0])), (vec![1; 15], vec![1; 15]));
    assert_eq!((written[0].id(), tables(&tree).len(), files(&directory)), (next_id, 2, 3));
    assert!(write_tables(&tree, std::iter::empty()).unwrap().is_empty() && files(&directory) == 3);
}

#[test]
fn the_size_of_a_compaction_is_known_before_it_begins() {
    let directory = TempDir::new().unwrap();
    let (tree, strategy) = (open(&directory, true), Leveled::default().with_l0_threshold(3));
    (0..2).for_each(|_| ingest(&tree, 0..100));
    assert_eq!(bytes_to_compact(&tree, &strategy), 0);
    ingest(&tree, 0..100);
    assert_eq!(bytes_to_compact(&tree, &strategy), tables(&tree).iter().map(Table::bytes).sum::<u64>());
    tree.compact(Arc::new(strategy), SeqNo::MAX).unwrap();
    assert_eq!(tables(&tree).len(), 1);
}

#[test]
fn level_zero_is_compacted_with_itself_and_its_files_stay_until_they_are_freed() {
    let directory = TempDir::new().unwrap();
    let tree = open(&directory, true);
    (0..3).for_each(|_| ingest(&tree, 0..100));
    tree.compact(compaction_of_level_zero(), 3).unwrap();
    assert!(levels(&tree)[0].concat().len() == 1 && tables(&tree)[0].has(&key(1)).unwrap(), "tombstones stay");
    free_old_versions(&tree, 3).unwrap();
    assert_eq!(files(&directory), 4);
    free_old_versions(&tree, 4).unwrap();
    assert_eq!(files(&directory), 1);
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
