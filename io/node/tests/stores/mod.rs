//! Tests of the engines on disk: the contract of all engines, the state after a crash of the
//! process or the machine, and the properties of each engine.

mod batches;
mod btree;
mod crashes;
mod files;
mod journals;
mod lsm;
mod power_cuts;
mod suite;
mod traced_disk;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use drey_core::store::{Read, Store, StoreError, WriteSet};
use drey_node::store::{BtreeOptions, BtreeStore, LsmOptions, LsmStore};

/// An engine under test.
trait Engine {
    /// Its handle.
    type Handle: Store;
    /// Opens a store with the settings of a node.
    fn open(directory: &Path) -> Result<Self::Handle, StoreError>;
    /// Opens a store with so little memory that it constantly writes files.
    fn open_busy(directory: &Path) -> Self::Handle;
    /// Returns another handle of a store.
    fn handle(store: &Self::Handle) -> Self::Handle;
    /// The names and contents of the files that remain if the creation of the store is interrupted
    /// early.
    const HALF_MADE: &[(&str, &[u8])];
}

struct Lsm;

impl Engine for Lsm {
    type Handle = LsmStore;
    const HALF_MADE: &[(&str, &[u8])] = &[("keyspaces/x", b""), ("lock", b""), ("0.jnl", &[0; 100])];

    fn open(directory: &Path) -> Result<LsmStore, StoreError> {
        LsmStore::open(directory, LsmOptions::default())
    }

    fn open_busy(directory: &Path) -> LsmStore {
        LsmStore::open(directory, LsmOptions { buffer_bytes: 100 << 10, cache_bytes: 1 << 20, ..LsmOptions::default() })
            .unwrap()
    }

    fn handle(store: &LsmStore) -> LsmStore {
        store.handle()
    }
}

struct Btree;

impl Engine for Btree {
    type Handle = BtreeStore;
    const HALF_MADE: &[(&str, &[u8])] = &[("btree.redb", &[0; 100])];

    fn open(directory: &Path) -> Result<BtreeStore, StoreError> {
        BtreeStore::open(directory, BtreeOptions::default())
    }

    fn open_busy(directory: &Path) -> BtreeStore {
        BtreeStore::open(directory, BtreeOptions { cache_bytes: 100 << 10 }).unwrap()
    }

    fn handle(store: &BtreeStore) -> BtreeStore {
        store.clone()
    }
}

fn pairs(store: &impl Read) -> BTreeMap<Bytes, Bytes> {
    let mut pairs = BTreeMap::new();
    store
        .scan(b"\0", &[0xff; 8], false, &mut |key, value| {
            pairs.insert(key, value);
            ControlFlow::Continue(())
        })
        .unwrap();
    pairs
}

fn one(key: &str, value: &str) -> WriteSet {
    WriteSet { changes: [(key.to_owned().into(), Some(value.to_owned().into()))].into() }
}
