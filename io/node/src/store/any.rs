//! The store of a node, with any of the engines.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use drey_core::store::{Read, StoreError};

use super::{BtreeStore, Engine, LsmOptions, LsmStore, Verify};
use crate::memory::MemoryPlan;

/// The store of a node. Each shard gets a handle of it; with the engine memory, each has its own
/// store.
#[expect(clippy::large_enum_variant, reason = "a node has one")]
pub(crate) enum AnyStore {
    Lsm(LsmStore),
    Btree(BtreeStore),
    Memory,
}

/// Runs code that uses a storage engine, and returns a panic as an error. An engine may panic over
/// damage that it does not expect. Whatever it was about to change must not be used after that.
pub(crate) fn without_panic<T>(work: impl FnOnce() -> T) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let said = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        StoreError::Damaged(format!(
            "the engine panicked, most likely over damaged files: {}",
            said.unwrap_or("it gave no reason")
        ))
    })
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreSize {
    pub count: u64,
    /// The size of all keys and values.
    pub bytes: u64,
}

impl AnyStore {
    pub(crate) fn open(engine: Engine, path: &Path) -> Result<AnyStore, StoreError> {
        AnyStore::open_with(engine, path, LsmOptions::default())
    }

    /// Verifies and opens a store. A B-tree only uses the reserve of `lsm`.
    pub(crate) fn open_with(engine: Engine, path: &Path, lsm: LsmOptions) -> Result<AnyStore, StoreError> {
        AnyStore::open_verified(engine, path, lsm, Verify::Files)
    }

    /// Like [`AnyStore::open_with`], and verifies more or less of the files.
    pub(crate) fn open_verified(
        engine: Engine,
        path: &Path,
        lsm: LsmOptions,
        depth: Verify,
    ) -> Result<AnyStore, StoreError> {
        let open = || match engine {
            Engine::Lsm => Ok(AnyStore::Lsm(LsmStore::open_verified(path, lsm, depth)?)),
            Engine::Btree => {
                let mut store =
                    BtreeStore::open(path, MemoryPlan::current().btree_options())?.with_reserve(lsm.reserve_bytes);
                if depth != Verify::Needed {
                    store.verify()?;
                }
                Ok(AnyStore::Btree(store))
            }
            Engine::Memory => Ok(AnyStore::Memory),
        };
        without_panic(open).map_err(|panic| panic.at(path.display())).flatten()
    }

    /// Reads all data, which verifies the checksums of its values.
    pub(crate) fn verify(&self) -> Result<StoreSize, StoreError> {
        match self {
            AnyStore::Lsm(store) => count(store),
            AnyStore::Btree(store) => count(store),
            AnyStore::Memory => Ok(StoreSize::default()),
        }
    }
}

fn count(store: &impl Read) -> Result<StoreSize, StoreError> {
    /// A bound above all keys: each key begins with the number of its kind.
    const END: &[u8] = &[0xff; 16];
    let mut pairs = StoreSize::default();
    // A get also reads the filters, which a scan does not.
    let mut got = Ok(None);
    store.scan(b"", END, false, &mut |key, value| {
        pairs.count += 1;
        pairs.bytes += (key.len() + value.len()) as u64;
        got = store.get(&key);
        if got.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    got.map(|_| pairs)
}
