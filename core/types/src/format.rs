//! The formats of messages, logs and stores, and what each of them introduced. They make it
//! possible to replace nodes by newer versions one after the other.
//!
//! | format | introduced |
//! | --- | --- |
//! | 2 | the present clock messages |
//! | 3 | [`super::Body::DiskSpace`] |
//! | 4 | [`super::Body::Scrub`], [`super::Body::Scrubbed`], [`super::Body::Differs`] |
//! | 5 | [`super::Body::Read`], and its replies |
//! | 6 | [`crate::system::SystemWrite::RaiseFormat`], and the writes that need it: see [`crate::operation::Command::format`] |
//! | 7 | [`crate::system::SystemWrite::CreateIdentity`] and [`crate::system::SystemWrite::RevokeIdentity`] |
//! | 8 | members without a vote, and [`crate::system::SystemWrite::GiveVote`] |
//! | 9 | [`crate::system::SystemWrite::Move`], and leaders that know which members have lost their state |
//! | 10 | [`crate::operation::Write::RenameBucket`] and [`crate::operation::Write::SkipVersions`] |
//! | 11 | sessions and idempotency keys with an [`crate::operation::Owner`] |
//! | 12 | [`super::Notice`], and the receipts of [tasks](crate::executor) |
//! | 13 | buckets with history: their writes and reads |
//! | 14 | [keyspaces](crate::operation::keyspace) with their leases, and values above 1 MiB |
//! | 15 | [collections](crate::collection), and the tasks of blocked clients |
//! | 16 | buffers in the pages of collections |
//! | 17 | each entry has the cluster's format; bounds on what a write stores and returns; tenants of sessions; entries that end an outage; a flag in replies for values that begin like a collection; functions of buckets; fields that expire; patches of bitmaps; the present [limits](crate::limits), with writes in pieces and messages in fragments; links between rounds; replaced values by version |
//! | 18 | the interval, the forks and the verifications of continuous backups; protections that also refuse to delete nearly all keys; the limits of forwarded reads; the importing state; copies that another leader continues; separated values in the engine `lsm`; operations on collections; users, roles and grants for keys; changed limits and evictions; the flags, sessions and guarded operations of Consul's API |
//! | 19 | corrected results of writes, which the module `corrections` lists; homes, issuers, admitted nodes, bound quotas and restored names of former users; links with acknowledgements, links through a third member, and several chunks of a snapshot in flight; steps of expiry, compaction and range deletes that are bounded by bytes; outlines beside the pointers of the engine `lsm`; regions; the withdrawal of a task |
//! | 20 | the keys of members without a secret; logouts, and the times at which grants grew |
//!
//! **A link** uses the newest format that both ends support, as their handshakes say. No end sends
//! what the other could not read. So nothing may depend on a message that older versions do not
//! know: a node that does not get it must work as before that message existed.
//!
//! **Commands and records** are read by all members, now and later. So the cluster has a format
//! too, which the system group stores with the members. Its leader raises it once every member
//! supports a newer one ([`crate::system::format_upgrade`]). Before that, no member writes a
//! command or a record that needs the newer format. Afterward, members refuse links to nodes that
//! do not support it.

/// The newest format that this version supports.
pub const FORMAT: u16 = 20;
/// The oldest format that this version supports.
pub const FORMAT_OLDEST: u16 = 2;
/// The first format that a cluster can be raised to. All versions read what was written before.
pub const FORMAT_RAISED_FIRST: u16 = 6;
/// The format that introduced range deletes and the other writes in its row. Versions that support
/// it also know bounded buckets.
pub const FORMAT_WITH_RANGES: u16 = 6;
/// The format that introduced identities.
pub const FORMAT_WITH_IDENTITIES: u16 = 7;
/// The format that introduced members without a vote.
pub const FORMAT_WITH_READ_REPLICAS: u16 = 8;
/// The format that introduced members that change their address.
pub const FORMAT_WITH_MOVES: u16 = 9;
/// The format that introduced leaders that let members fetch a lost state, one after the other.
pub const FORMAT_WITH_LOST_STATES: u16 = 9;
/// The format that introduced buckets that get another name.
pub const FORMAT_WITH_RENAMES: u16 = 10;
/// The format that introduced owners of sessions and idempotency keys.
pub const FORMAT_WITH_OWNERS: u16 = 11;
/// The format that introduced notices, and the receipts of tasks.
pub const FORMAT_WITH_TASKS: u16 = 12;
/// The format that introduced buckets with history, and extended operations.
pub const FORMAT_WITH_HISTORY: u16 = 13;
/// The format that introduced keyspaces, and values above 1 MiB.
pub const FORMAT_WITH_KEYSPACES: u16 = 14;

/// The format that introduced collections.
pub const FORMAT_WITH_COLLECTIONS: u16 = 15;
/// The format that introduced buffers in the pages of collections.
pub const FORMAT_WITH_BUFFERS: u16 = 16;
/// The format that introduced further bounds on what applying an entry does. From it on, the leader
/// gives each entry the cluster's format, so that all replicas apply it by the same rules.
pub const FORMAT_WITH_BOUNDS: u16 = 17;
/// The format that introduced forks of continuous backups, stricter protections, and a bound on the pages of a sweep.
pub const FORMAT_WITH_FORKS: u16 = 18;
/// The highest possible format: an entry stores its own in one byte.
pub const FORMAT_MAX: u16 = u8::MAX as u16;

/// The first format whose leaders describe all aspects of buckets in one read.
pub const FORMAT_WITH_BUCKET_STATES: u16 = 19;

/// The format that introduced stored homes and the other records of access in its row.
pub const FORMAT_WITH_HOMES: u16 = 19;

/// The first format of links whose receiver acknowledges frames, and takes several chunks of a snapshot at once.
pub const FORMAT_WITH_FLOW_CONTROL: u16 = 19;

/// The first format of members that relay the links of others.
pub const FORMAT_WITH_RELAYS: u16 = 19;

/// The first format of entries whose steps of expiry, compaction and range deletes end at a small size.
pub const FORMAT_WITH_STEP_BYTES: u16 = 19;

/// The first format of stores that keep the outline of a large value beside its key.
pub const FORMAT_WITH_OUTLINES: u16 = 19;

/// The format that introduced regions, promotions and fences.
pub const FORMAT_WITH_REGIONS: u16 = 19;

/// The format that introduced the message with which a node withdraws a task from its leader.
pub const FORMAT_WITH_WITHDRAWALS: u16 = 19;

/// The first format in which all members have keys, with which they prove themselves on links without the secret.
pub const FORMAT_WITH_MEMBER_KEYS: u16 = 20;

/// The format that introduced the records of logouts, and of the times at which grants grew.
pub const FORMAT_WITH_LOGOUTS: u16 = 20;

/// The format that introduced the stored keys of members, with which a cluster verifies a fence in its backup.
pub const FORMAT_WITH_SIGNED_FENCES: u16 = 20;

/// The first format of each corrected result. Entries of earlier formats keep the wrong one, so that all replicas and
/// all restores apply them alike.
pub mod corrections {
    /// A put of Consul's API takes a key off its lease of etcd's API, as the put of any other protocol does.
    pub const CONSUL_PUT_LEAVES_LEASE: u16 = 19;
    /// The leases and sessions of a restored bucket get their whole TTL when the restore ends, and not when it begins.
    pub const RESTORED_LEASES_RESTART: u16 = 19;
    /// An idempotency key does not keep a refusal for a quota, so that a retry succeeds once there is room.
    pub const QUOTA_REFUSAL_NOT_KEPT: u16 = 19;
    /// No comparison with a value holds for a collection.
    pub const COLLECTION_HAS_NO_VALUE: u16 = 19;
    /// A node that settles a write can tell the kept error of that write from a refusal of the settlement.
    pub const SETTLEMENT_NAMES_KEPT_ERROR: u16 = 19;
    /// A write that keeps the TTL of a key also keeps its lease.
    pub const UPDATE_KEEPS_LEASE: u16 = 19;
    /// After a recovery, a new keyspace does not begin at revision 1, and no index of a session repeats. An importing
    /// keyspace skips its versions only when the import ends.
    pub const RECOVERY_SKIPS_ALL_INDEXES: u16 = 19;
    /// The default history of a new bucket of Consul's API gives up its oldest changes instead of refusing writes.
    pub const CONSUL_HISTORY_YIELDS: u16 = 19;
    /// An import from etcd does not drop the complete copy in a protected bucket in order to begin again.
    pub const PROTECTION_KEEPS_IMPORTED_COPY: u16 = 19;
    /// In a bucket with history, an entry removes the expired keys that its commands name before it runs them.
    pub const WRITE_MEETS_NO_EXPIRED_KEY: u16 = 20;
    /// No number of later writes makes a group forget an idempotency key within the promised time.
    pub const IDEMPOTENCY_KEYS_STAY: u16 = 20;
    /// A keyspace repeats no version of a dropped bucket with its name, also if that was no keyspace.
    pub const DROPPED_NAMES_ARE_REMEMBERED: u16 = 20;
}
