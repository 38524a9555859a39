//! The one model of access: users with their secrets, roles, and grants for ranges of keys. The users of etcd's API and
//! the ACLs of Redis are views of it.
//!
//! - `users` and `grants` have the stored records, and `directory` holds all of them;
//! - `homes` says which buckets the clients of a user get, and `issuers` has the identity providers;
//! - `logouts` has the sessions of the dashboard that were closed, and `grant_times` says since when a user may read;
//! - `change` is the write that replaces some records;
//! - `privileges` resolves the roles of a user, and `key_set` merges the ranges for one bucket;
//! - `checks` decides whether these allow an operation, and `lock_queues` adds what the waiters of a lock need.

mod change;
mod checks;
pub(super) mod directory;
mod grant_times;
mod grants;
mod homes;
mod issuers;
mod key_set;
mod lock_queues;
mod logouts;
mod privileges;
#[cfg(test)]
mod tests;
mod users;

pub(super) use change::remembered;
pub use change::{AccessChange, Record, RecordName};
pub use grant_times::{GrantTime, Grantee};
pub use grants::{Buckets, KeyGrant, Level};
pub use homes::{CONSUL_BUCKET, ETCD_BUCKET, Home, Residence};
pub use issuers::{ClaimRule, Issuer, KeySource};
pub use key_set::KeySet;
pub use lock_queues::is_place;
pub use logouts::{Logouts, Session};
pub use privileges::{BucketRights, Privileges};
pub use users::{Channels, Role, Secret, SecretKind, User};

/// The most [records](Record) of a cluster, such as users and roles.
pub const RECORDS_MAX: usize = 30_000;
/// Their total size. Each node holds them in memory, and can send them in one message.
pub const RECORDS_BYTES_MAX: usize = 8 << 20;
/// The size of one user or role.
pub const RECORD_BYTES_MAX: usize = 128 << 10;
/// The length of its name. Vault generates names of up to 100 characters.
pub const NAME_BYTES_MAX: usize = 128;
/// Its grants, and also its rules for commands and its patterns of channels.
pub const KEY_GRANTS_MAX: usize = 1_024;
/// The roles of a user.
pub const ROLES_MAX: usize = 64;
/// The tokens and passwords of a user.
pub const SECRETS_MAX: usize = 16;
