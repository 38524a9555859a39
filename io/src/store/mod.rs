//! The storage engines, which implement core's `Store` trait. The engine memory is part of core.

mod any;
mod btree;
mod copy;
mod create;
mod engine;
mod journal;
mod lsm;
mod reclaim;
mod writeback;

pub(crate) use any::{AnyStore, without_panic};
pub use btree::{BtreeOptions, BtreeStore, BtreeView};
pub(crate) use copy::StoreCopy;
pub(crate) use create::is_absent_or_empty;
pub use engine::Engine;
pub(crate) use journal::{cut_behind_damage, cut_broken_tail};
pub use lsm::{LsmOptions, LsmStore, LsmView};
