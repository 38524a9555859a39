//! The storage engines, which implement core's `Store` trait. The engine memory is part of core.

mod any;
mod btree;
mod copy;
mod create;
mod engine;
mod lsm;

pub(crate) use any::{AnyStore, without_panic};
pub use btree::{BtreeOptions, BtreeStore, BtreeView};
pub(crate) use copy::StoreCopy;
pub(crate) use create::is_absent_or_empty;
pub use engine::Engine;
pub use lsm::{LsmOptions, LsmStore, LsmView};
pub(crate) use lsm::{cut_behind_damage, cut_broken_tail};
