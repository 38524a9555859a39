//! Tests what an engine contains after its process was killed or its machine failed: the state
//! after some batch, which must not be older than the last persist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::BufRead;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use drey_core::store::{Read, Store};
use tempfile::TempDir;

use super::batches::{batch, expected};
use super::{Btree, Engine, pairs};
use crate::child_process::this_test;

const BLOCK: usize = 4096;

/// Returns the number of the last batch. Panics if the state is not that after a complete batch.
pub(super) fn last_batch<E: Engine>(directory: &Path) -> u64 {
    let store = E::open(directory).unwrap();
    let found = pairs(&store);
    let last = found.get(&b"count"[..]).map_or(0, |count| String::from_utf8_lossy(count).parse().unwrap());
    assert!(found == expected(last), "the state is not that after batch {last}");
    last
}

pub(super) fn copy(from: &Path, to: &Path) {
    for (name, bytes) in files(from) {
        let target = to.join(name);
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::write(target, bytes).unwrap();
    }
}

/// Returns all files below a directory, with their relative paths, as they were at one moment. An
/// open store replaces files in the background, so they are read until two passes agree.
pub(super) fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut earlier = None;
    for _ in 0..1_000 {
        match read_files(directory) {
            Ok(files) if earlier.as_ref() == Some(&files) => return files,
            Ok(files) => earlier = Some(files),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}"),
        }
    }
    panic!("{} is missing, or keeps changing", directory.display());
}

fn read_files(directory: &Path) -> std::io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    let mut open = vec![directory.to_owned()];
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(next)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else {
                let name = entry.path().strip_prefix(directory).unwrap().to_owned();
                files.insert(name, fs::read(entry.path())?);
            }
        }
    }
    Ok(files)
}

/// Returns two copies of a store's directory: one after `persisted` synced batches, and one after
/// `all` batches, of which the later ones are not synced.
fn died<E: Engine>(open: fn(&Path) -> E::Handle, persisted: u64, all: u64) -> (TempDir, TempDir) {
    let lived = TempDir::new().unwrap();
    let mut store = open(lived.path());
    (1..=persisted).for_each(|number| store.write(batch(number)).unwrap());
    store.persist().unwrap();
    let [synced, unsynced] = [(); 2].map(|()| TempDir::new().unwrap());
    copy(lived.path(), synced.path());
    (persisted + 1..=all).for_each(|number| store.write(batch(number)).unwrap());
    // The store is copied while it is open, because closing it may write files.
    copy(lived.path(), unsynced.path());
    (synced, unsynced)
}

pub(super) fn a_killed_process_loses_nothing_persisted<E: Engine>() {
    let (synced, unsynced) = died::<E>(|directory| E::open(directory).unwrap(), 40, 60);
    assert_eq!(last_batch::<E>(synced.path()), 40);
    assert_eq!(last_batch::<E>(unsynced.path()), 40);
    // The store can still be written.
    let mut store = E::open(unsynced.path()).unwrap();
    store.write(batch(41)).unwrap();
    store.persist().unwrap();
    drop(store);
    assert_eq!(last_batch::<E>(unsynced.path()), 41);
}

/// The environment variable of the child process: the directory into which it writes until it is
/// killed.
const CHILD: &str = "DREY_TEST_WRITE_INTO";

fn write_until_killed<E: Engine>(directory: &Path) -> ! {
    let mut store = E::open_busy(directory);
    let count = store.get(b"count").unwrap().map_or(0, |count| String::from_utf8_lossy(&count).parse().unwrap());
    for number in count + 1..=u64::MAX {
        store.write(batch(number)).unwrap();
        if number % 8 == 0 {
            store.persist().unwrap();
            println!("persisted {number}");
        }
    }
    unreachable!("the numbers do not end");
}

pub(super) fn a_process_killed_amid_its_work_loses_nothing_persisted<E: Engine>() {
    if let Some(directory) = std::env::var_os(CHILD) {
        write_until_killed::<E>(Path::new(&directory));
    }
    let directory = TempDir::new().unwrap();
    let mut last = 0;
    for round in 0..5 {
        // The child process runs this test again.
        let mut child = this_test().env(CHILD, directory.path()).stdout(std::process::Stdio::piped()).spawn().unwrap();
        let mut persisted = 0;
        for line in std::io::BufReader::new(child.stdout.take().unwrap()).lines() {
            // The first line also has the name of the test.
            let line = line.unwrap();
            if let Some((_, number)) = line.split_once("persisted ") {
                persisted = number.parse().unwrap();
            }
            if persisted >= last + 40 + 7 * round {
                break;
            }
        }
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(persisted > last, "the child ended early");
        last = last_batch::<E>(directory.path());
        assert!(last >= persisted, "{persisted} batches were persisted, {last} are there");
    }
}

/// The engine `lsm` writes nothing to a file that it has synced.
#[test]
fn a_power_cut_returns_a_btree_to_its_last_persist_whatever_blocks_were_written() {
    let (synced, unsynced) = died::<Btree>(Btree::open_busy, 20, 40);
    assert_eq!(after_power_cuts::<Btree>(&synced, &unsynced), [20].into());
}

/// Writes random parts of the unsynced blocks over the synced files. Returns the last batches of
/// the states that result.
pub(super) fn after_power_cuts<E: Engine>(synced: &TempDir, unsynced: &TempDir) -> BTreeSet<u64> {
    let (before, after) = (files(synced.path()), files(unsynced.path()));
    let mut blocks = Vec::new();
    for (name, bytes) in &after {
        // After a power cut, a new file does not exist, unless its directory was synced.
        let Some(before) = before.get(name) else { continue };
        let differ = |at: &usize| before.get(*at..at + BLOCK) != bytes.get(*at..at + BLOCK);
        blocks.extend(
            (0..bytes.len())
                .step_by(BLOCK)
                .filter(differ)
                .map(|at| (name, &bytes[at..(at + BLOCK).min(bytes.len())], at as u64)),
        );
    }
    assert!(blocks.len() > 50, "{} blocks are not synced", blocks.len());
    let mut state = 7u64;
    let mut random = move |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let directory = TempDir::new().unwrap();
        copy(synced.path(), directory.path());
        // A random part of the unsynced blocks reaches the disk, in any order.
        let lost_in = 1 + random(60);
        for (name, block, at) in &blocks {
            if random(lost_in) > 0 {
                let file = fs::OpenOptions::new().write(true).open(directory.path().join(name)).unwrap();
                file.write_all_at(block, *at).unwrap();
            }
        }
        seen.insert(last_batch::<E>(directory.path()));
    }
    seen
}
