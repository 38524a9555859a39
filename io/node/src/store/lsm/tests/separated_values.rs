//! Tests of the change to separated values, and of the way back before it.

use drey_core::GroupId;
use drey_core::machine::keys;
use lsm_tree::{AbstractTree, Guard, SeqNo};

use super::*;

fn is_separated(tree: &Tree, key: &[u8]) -> bool {
    version::newest(&tree.version().runs, key).unwrap().unwrap().is_pointer()
}

#[test]
fn values_are_separated_only_once_the_format_is_durable() {
    let disk = SmallDisk::new(1 << 40);
    let mut system = disk.store();
    let mut other = system.handle();
    let mut separates = |key: Bytes| {
        other.write(WriteSet { changes: [(key.clone(), Some(value(1, 4 << 10)))].into() }).unwrap();
        other.persist().unwrap();
        assert_eq!(other.handle().get(&key).unwrap(), Some(value(1, 4 << 10)));
        is_separated(&other.tree, &key)
    };
    system.note_format(separation::FIRST_FORMAT - 1);
    assert!(!separates("a".into()));
    system.write(WriteSet { changes: [("members".into(), Some("raised".into()))].into() }).unwrap();
    system.note_format(separation::FIRST_FORMAT);
    assert!(!separates("b".into()));
    system.persist().unwrap();
    assert!(separates("c".into()));
    assert!(!separates(keys::meta(GroupId(3))) && !separates(vec![7; KEY_BYTES_MAX].into()));
}

#[test]
fn compactions_separate_the_values_of_an_earlier_format() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    for flush in 0..4 {
        driven.flush((1 + flush..400).step_by(3).map(|number| (number, Some(value(number + flush, 4 << 10)))));
    }
    assert!(!is_separated(&driven.tree, &key(1)));
    driven.tree.raise_format(drey_core::format::FORMAT);
    driven.work();
    assert!((1..100).all(|number| is_separated(&driven.tree, &key(number))));
    let expected = driven.expected.clone();
    drop(driven);
    assert!(pairs(&disk.store()) == expected);
}

#[test]
fn the_tree_of_earlier_versions_reads_and_compacts_a_store_without_separated_values() {
    let disk = SmallDisk::new(1 << 40);
    let mut driven = Driven::on(&disk);
    driven.fill(3, 4 << 10);
    for flush in 1..12 {
        driven.flush((0..90).map(|at| (at * flush, (at % 3 > 0).then(|| value(flush, 64)))));
    }
    let expected = driven.expected.clone();
    drop(driven);
    let path = disk.directory.path().join(layout::DATA_TREE);
    let tree = lsm_tree::Config::new(path, Default::default(), Default::default()).open().unwrap();
    assert!(tree.l0_run_count() > 4);
    for _ in 0..4 {
        let found = tree.iter(SeqNo::MAX, None).map(|pair| pair.into_inner().unwrap());
        assert!(found.map(|(key, value)| (key.to_vec().into(), value.to_vec().into())).eq(expected.clone()));
        assert!(expected.iter().all(|(key, value)| *tree.get(key, SeqNo::MAX).unwrap().unwrap() == **value));
        tree.compact(Arc::new(lsm_tree::compaction::Leveled::default()), SeqNo::MAX).unwrap();
    }
    drop(tree);
    assert!(pairs(&disk.store()) == expected);
}
