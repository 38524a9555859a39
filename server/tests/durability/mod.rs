//! Tests that real nodes lose no write: after kills, with old disks, and across versions.

mod backup_claims;
pub(crate) mod continuous_backups;
mod copies;
mod earlier_versions;
mod killed_nodes;
mod protected_buckets;
mod retried_creates;
mod rolled_back_disks;
mod scrubs;
mod sessions;
mod snapshot;
