//! Tests of a store whose files are damaged, or lie among those of other programs.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use drey_core::store::{Store, StoreError, WriteSet};
use tempfile::TempDir;

use super::{Btree, Engine, Lsm, one, pairs};

/// Returns a store in which an old value and a deleted key lie below newer tables, and its data.
fn made<E: Engine>() -> (TempDir, BTreeMap<Bytes, Bytes>) {
    let directory = TempDir::new().unwrap();
    let removal = WriteSet { changes: [("gone".into(), None), ("k".into(), Some("new".into()))].into() };
    let mut store = E::open(directory.path()).unwrap();
    for batches in [vec![one("k", "old"), one("gone", "soon")], vec![removal]] {
        batches.into_iter().for_each(|batch| store.write(batch).unwrap());
        store.persist().unwrap();
    }
    drop(store);
    // This removes the former lists of tables.
    let data = pairs(&E::open(directory.path()).unwrap());
    (directory, data)
}

/// Returns all files below a directory, with their contents.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below =
        |path: PathBuf| if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() };
    fs::read_dir(directory).unwrap().flat_map(|entry| below(entry.unwrap().path())).collect()
}

fn assert_refused(directory: &Path, file: &Path, how: &str) {
    // A wrong number in `current` shows as a missing list beside it.
    let named = if file.ends_with("current") { file.parent().unwrap() } else { file };
    match Lsm::open(directory) {
        Err(StoreError::Damaged(why)) => assert!(why.contains(named.to_str().unwrap()), "{file:?} {how}: {why}"),
        other => panic!("{file:?} {how}: {:?}", other.map(|_| "it opened")),
    }
}

#[test]
fn each_byte_of_each_file_is_verified_before_anything_is_changed() {
    let (directory, data) = made::<Lsm>();
    // fjall leaves former lists, which nothing reads.
    let options = directory.path().join("keyspaces/0");
    let present = fs::read(options.join("current")).unwrap()[0];
    (0..present).for_each(|number| drop(fs::remove_file(options.join(format!("v{number}")))));
    let intact = files(directory.path());
    let filled: Vec<_> = intact.iter().filter(|(_, content)| !content.is_empty()).collect();
    for kind in ["version", "0/current", "0/v", "0/tables/", "1/current", "1/v", "1/tables/"] {
        assert!(filled.iter().any(|(path, _)| path.to_str().unwrap().contains(kind)), "there is no {kind}");
    }
    for (path, content) in filled {
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        for (at, byte) in content.iter().enumerate() {
            file.write_all_at(&[byte ^ (1 << (at % 8))], at as u64).unwrap();
            assert_refused(directory.path(), path, &format!("with a flipped bit in byte {at}"));
            file.write_all_at(&[*byte], at as u64).unwrap();
        }
        for length in [0, content.len() / 2, content.len() - 1, content.len() + 1] {
            file.set_len(length as u64).unwrap();
            assert_refused(directory.path(), path, &format!("with {length} bytes"));
            file.write_all_at(content, 0).unwrap();
        }
        fs::remove_file(path).unwrap();
        assert_refused(directory.path(), path, "deleted");
        fs::write(path, content).unwrap();
    }
    assert!(files(directory.path()) == intact);
    assert_eq!(pairs(&Lsm::open(directory.path()).unwrap()), data);
}

/// lsm-tree would allocate memory for as many lines as a damaged table of contents claims.
#[test]
fn the_table_of_contents_of_a_large_table_is_verified() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    store.write(one("k", &"v".repeat(1 << 20))).unwrap();
    store.persist().unwrap();
    drop(store);
    let (path, content) = files(&directory.path().join("keyspaces/1/tables")).pop_first().unwrap();
    let start = content.windows(4).rposition(|bytes| bytes == b"TOC!").unwrap();
    let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
    // Nothing reads the last eight bytes.
    for at in start..content.len() - 8 {
        file.write_all_at(&[content[at] ^ 0x80], at as u64).unwrap();
        assert_refused(directory.path(), &path, &format!("with a flipped bit in byte {at}"));
        file.write_all_at(&content[at..=at], at as u64).unwrap();
    }
}

const STRAY_FILES: [&str; 7] = [".DS_Store", "._0.jnl", "notes.txt", "v1.bak", "007", "version.txt", ".nfs0001"];

/// Puts files and a directory of other programs into a directory and all below it.
fn litter(directory: &Path) {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).collect::<Vec<_>>().iter().for_each(|below| litter(below));
    STRAY_FILES.iter().for_each(|name| fs::write(directory.join(name), "stray").unwrap());
    fs::create_dir(directory.join("lost+found")).unwrap();
    fs::write(directory.join("lost+found/#12"), "stray").unwrap();
}

fn strays(directory: &Path) -> usize {
    files(directory).values().filter(|content| *content == b"stray").count()
}

fn files_of_other_programs_do_no_harm_and_suffer_none<E: Engine>() {
    let (existing, data) = made::<E>();
    for (directory, mut data) in [(existing, data), (TempDir::new().unwrap(), BTreeMap::new())] {
        litter(directory.path());
        let before = strays(directory.path());
        for key in ["first", "second"] {
            let mut store = E::open(directory.path()).unwrap();
            assert_eq!(pairs(&store), data);
            store.write(one(key, "v")).unwrap();
            store.persist().unwrap();
            data.insert(key.into(), "v".into());
        }
        assert_eq!(strays(directory.path()), before);
    }
}

#[test]
fn files_of_other_programs_do_no_harm_to_lsm() {
    files_of_other_programs_do_no_harm_and_suffer_none::<Lsm>();
}

#[test]
fn files_of_other_programs_do_no_harm_to_btree() {
    files_of_other_programs_do_no_harm_and_suffer_none::<Btree>();
}

#[test]
fn the_leftovers_of_an_interrupted_compaction_are_deleted() {
    let (directory, data) = made::<Lsm>();
    let leftovers = ["tables/900", "v900", ".tmpA1b2C3"].map(|name| directory.path().join("keyspaces/1").join(name));
    leftovers.iter().for_each(|path| fs::write(path, "half").unwrap());
    assert_eq!(pairs(&Lsm::open(directory.path()).unwrap()), data);
    assert!(!leftovers.iter().any(|path| path.exists()));
}
