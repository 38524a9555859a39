//! The limits of buckets: their [`sizes`], changes of their [`settings`], and the [`eviction`] of keys.

pub mod bounds;
pub mod eviction;
pub mod settings;
pub(super) mod sizes;
