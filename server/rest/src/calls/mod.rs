//! The calls, by subject. Each is a function whose arguments describe the request.

pub(crate) mod batches;
pub(crate) mod buckets;
pub(crate) mod cluster;
pub(crate) mod collections;
pub(crate) mod dashboard;
pub(crate) mod descriptions;
pub(crate) mod history;
pub(crate) mod keys;
pub(crate) mod live;
pub(crate) mod login;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod overview;
pub(crate) mod probes;
pub(crate) mod ranges;
pub(crate) mod roles;
pub(crate) mod sessions;
pub(crate) mod simple;
pub(crate) mod snapshots;
pub(crate) mod tokens;
pub(crate) mod watch;
