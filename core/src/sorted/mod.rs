//! Ordered collections and a sort that compile to little code.
//!
//! `BTreeMap` compiles to about 20 KB for each pair of types, and the standard sort to about 8 KB
//! for each comparison. drey has hundreds of both, so they would dominate its build time.
//!
//! Use [`SortedMap`] and [`SortedSet`] for members, groups, buckets, sessions and requests. Use
//! `BTreeMap` in public interfaces, and for users' keys, of which there can be many millions.

#![allow(missing_docs, reason = "the methods are those of the standard library")]

mod entry;
mod iter;
mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use map::SortedMap;
pub use set::SortedSet;
pub use sort::IndirectSort;
