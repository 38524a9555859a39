//! The storage engines, which implement core's `Store` trait. The engine memory is part of core.

use std::path::Path;

mod any;
mod btree;
mod copy;
mod create;
mod engine;
mod lsm;

pub(crate) use any::{AnyStore, without_panic};
pub use btree::{BtreeOptions, BtreeStore, BtreeView};
pub(crate) use copy::StoreCopy;
pub(crate) use create::{is_absent_or_empty, move_store, remove_store};
pub use engine::Engine;
pub use lsm::{LsmOptions, LsmStore, LsmView};
pub(crate) use lsm::{Verify, cut_behind_damage, cut_broken_tail, remove_leftovers};

/// Returns whether a path within the directory of a store belongs to one of the engines.
fn is_own(path: &Path) -> bool {
    lsm::is_own(path) || path == Path::new(btree::FILE)
}
