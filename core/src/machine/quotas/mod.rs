//! The limits of buckets: their [`sizes`], changes of their [`settings`], and the [`eviction`] of keys.

pub(crate) mod eviction;
pub(crate) mod settings;
pub(super) mod sizes;
