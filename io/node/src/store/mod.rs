//! The storage engines, which implement core's `Store` trait. The engine memory is part of core.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use drey_core::store::{Read, StoreError};

mod any;
mod btree;
mod copy;
mod counted;
mod create;
mod engine;
mod lsm;

pub(crate) use any::{AnyStore, without_panic};
pub use btree::{BtreeOptions, BtreeStore, BtreeView};
pub(crate) use copy::StoreCopy;
pub(crate) use counted::Counted;
pub use counted::StoreReads;
pub(crate) use create::{is_absent_or_empty, move_store, remove_store};
pub use engine::Engine;
pub use lsm::{LsmOptions, LsmStore, LsmView};
pub(crate) use lsm::{Verify, cut_behind_damage, cut_broken_tail, remove_leftovers};

/// Returns whether a path within the directory of a store belongs to one of the engines.
fn is_own(path: &Path) -> bool {
    lsm::is_own(path) || path == Path::new(btree::FILE)
}

/// Implements [`Read::scan`] by [`Read::scan_borrowed`].
fn scan_copies(
    reader: &impl Read,
    start: &[u8],
    end: &[u8],
    reverse: bool,
    visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let mut visit_copies = |key: &[u8], value: &[u8]| visit(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
    reader.scan_borrowed(start, end, reverse, &mut visit_copies)
}
