//! The limits of drey that users can reach.

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 4096;
/// The longest bound of a range, in bytes. It may be one byte longer than a key, because the range
/// `[min, max]` is written as `[min, max + "\0")`.
pub const KEY_BOUND_BYTES_MAX: usize = KEY_BYTES_MAX + 1;
/// The longest bucket name, in bytes.
pub const BUCKET_NAME_BYTES_MAX: usize = 128;
/// The maximum number of buckets in a group.
pub const BUCKETS_PER_GROUP_MAX: usize = 4096;
/// The largest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// The largest value before format 14, and the largest result of an append before format 17.
pub const FORMER_VALUE_BYTES_MAX: usize = 1 << 20;
/// The longest time to live, in milliseconds: 100 years of 365 days.
pub const TTL_MS_MAX: u64 = 100 * 365 * 24 * 3600 * 1000;
/// How many entries of the expiry index, due or out of date, are removed before the commands of a
/// log entry are applied.
pub const EXPIRED_PER_ENTRY: usize = 64;
/// The same for a log entry without commands, which has nothing but a stamp of the clock.
pub const EXPIRED_PER_STAMP: usize = 512;
/// The size of the values after which a step of drey's own work ends, however few keys it has. Such steps let keys
/// expire, purge dropped buckets, and delete ranges in a bucket with history.
pub const STEP_BYTES_MAX: usize = 8 << 20;
/// The longest jump of a group's clock that is not reported, in milliseconds.
pub const CLOCK_JUMP_MS_MAX: u64 = 3_600_000;
/// The longest time that the report of a leader's clock may be under way, in milliseconds. If a
/// report takes longer, keys may expire too early by the rest. This needs two more changes of the
/// leader, and restarts of all members that followed the first one. The same constant limits how
/// much a single wrong wall clock can add to a time to live.
pub const CLOCK_REPORT_DELAY_MS_MAX: u64 = 5_000;
/// The longest name of an identity, in bytes.
pub const IDENTITY_NAME_BYTES_MAX: usize = 64;
/// The maximum number of grants of an identity.
pub const GRANTS_MAX: usize = 16;
/// The maximum size of all identities together. Every node keeps them in memory.
pub const IDENTITIES_BYTES_MAX: usize = 256 << 10;
/// The maximum number of operations in a batch.
pub const BATCH_OPS_MAX: usize = 250_000;
/// The maximum size of the keys and values in a batch, a transaction or a script, in bytes.
pub const BATCH_BYTES_MAX: usize = 64 << 20;
/// The maximum size of an encoded command. It has room for the headers of the largest batch.
pub const COMMAND_BYTES_MAX: usize = BATCH_BYTES_MAX + BATCH_BYTES_MAX / 2;
/// The maximum size of the values that one batch or transaction stores. An append, or a new time to
/// live, stores the whole value again.
pub const WRITE_STORED_BYTES_MAX: usize = 64 << 20;
/// The size of the replies to a log entry above which it refuses further writes to the buckets that
/// have had large replies.
pub const ENTRY_REPLY_BYTES_MAX: usize = 64 << 20;
/// The size of the replies to entries that are applied together above which further large replies
/// are dropped.
pub const APPLIED_REPLY_BYTES_MAX: usize = 256 << 20;
/// The maximum number of ranges that one batch deletes.
pub const BATCH_RANGES_MAX: usize = 4;
/// The maximum number of keys that the range deletes of one write remove, unless it empties a bucket.
pub const DELETE_RANGE_KEYS_MAX: usize = BATCH_OPS_MAX;
/// The maximum size of these keys with their values.
pub const DELETE_RANGE_BYTES_MAX: usize = 128 << 20;
/// The number of keys in one step of a range delete in steps.
pub const DELETE_STEP_KEYS_MAX: usize = 10_000;
/// The maximum size of these keys with their values.
pub const DELETE_STEP_BYTES_MAX: usize = 64 << 20;
/// The maximum number of keys in a `GetMany`.
pub const GET_MANY_KEYS_MAX: usize = 4096;
/// The maximum size of the entries in the answer to a batch or `GetMany`, in bytes.
pub const REPLY_BYTES_MAX: usize = BATCH_BYTES_MAX;
/// The largest reply that a session keeps for a repeated write. It has room for any one value.
pub const KEPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + (1 << 20);
/// The maximum size of the keys and values in a page of a scan, in bytes. A single entry may be
/// larger.
pub const SCAN_PAGE_BYTES_MAX: usize = 256 << 10;
/// The maximum number of entries in a page of a scan.
pub const SCAN_PAGE_ENTRIES_MAX: usize = 1024;
/// The maximum number of bytes that a page of a scan reads. This limits pages without values.
pub const SCAN_PAGE_READ_BYTES_MAX: usize = 4 << 20;
/// The maximum number of keys that the description of a bucket counts. If there are more,
/// `keys_estimate` is a lower limit.
pub const KEYS_COUNTED_MAX: usize = 10_000;
/// The maximum number of bytes that the description of a bucket reads. If there are more, the
/// estimates are lower limits.
pub const BYTES_COUNTED_MAX: usize = 16 << 20;
/// The longest text of an error between nodes, in bytes. Longer texts are cut.
pub const ERROR_TEXT_BYTES_MAX: usize = 8192;
/// The maximum number of open views of a shard. Each scan in progress has one.
pub const VIEWS_MAX: usize = 256;
/// How long a view stays open if no page is read from it, in milliseconds.
pub const VIEW_IDLE_MS_MAX: u64 = 30_000;
/// How long a view stays open at least if no page is read from it, in milliseconds. After that, a
/// new scan may take its place if the shard has no free view. Active scans never close each other.
pub const VIEW_IDLE_MS_MIN: u64 = 1_000;
/// The maximum number of unanswered requests of a shard, without those that wait for a change.
pub const REQUESTS_PENDING_MAX: usize = 16_384;
/// The largest program of a task, in bytes.
pub const TASK_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// The maximum size of the keys and values that a task reads.
pub const TASK_READ_BYTES_MAX: usize = 128 << 20;
/// The maximum size of the unanswered tasks that a shard has received from its clients.
pub const TASKS_PENDING_BYTES_MAX: usize = 2 * TASK_BYTES_MAX;
/// The maximum number of watches of a shard that wait for a change.
pub const WATCHES_WAITING_MAX: usize = 65_536;
/// The maximum size of the changes that are kept for watchers while entries are applied together.
/// Small writes can change much: a batch can append to a large value thousands of times. Above the
/// limit, watchers learn that changes are missing.
pub const CHANGES_APPLIED_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// The maximum number of recent changes that one read examines, so that other reads do not wait.
pub const CHANGES_EXAMINED_MAX: usize = 20_000;
/// The shortest time for which a bucket keeps its history, in milliseconds.
pub const HISTORY_MS_MIN: u64 = 1_000;
/// The longest such time.
pub const HISTORY_MS_MAX: u64 = TTL_MS_MAX;
/// The time that means "forever". The next one, [`HISTORY_MS_MAX`], means "until compacted": it is that of a new keyspace,
/// and the only one with which the compaction of an etcd client removes changes.
pub const HISTORY_FOREVER_MS: u64 = HISTORY_MS_MAX - 1;
/// The maximum size of the keys and values that one write replaces in a bucket with history.
pub const HISTORY_WRITE_BYTES_MAX: u64 = 128 << 20;
/// How many times its maximum size the history of a bucket may have. That leaves room to fill it,
/// to empty it by mistake, and to revert that.
pub const HISTORY_PER_BOUND: u64 = 3;
/// How often a bucket can be emptied at once within its history. After that, the limits of a range
/// delete apply.
pub const EMPTYINGS_KEPT_MAX: usize = 256;
/// The maximum number of versions in a page of a key's history.
pub const KEY_VERSIONS_MAX: u64 = 256;
/// How many old changes a log entry removes at least, if they are due. It removes twice as many as
/// it makes.
pub const COMPACTED_PER_ENTRY: usize = 64;
/// The same for a log entry without commands.
pub const COMPACTED_PER_STAMP: usize = 512;
/// The maximum number of scans of buckets with history whose position a shard remembers.
pub const HISTORY_SCANS_MAX: usize = 4_096;
/// The maximum number of transactions inside each other.
pub const TRANSACTION_DEPTH_MAX: usize = 16;
/// The maximum size of the keys and values in the ranges of a transaction, with 256 bytes more for
/// each key.
pub const TRANSACTION_READ_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the values of the keys that a transaction compares, each as often as it is
/// named. It is above what a task reads.
pub const COMPARED_BYTES_MAX: usize = 128 << 20;
/// The maximum number of keys that a lease loses in one version. Before format 17, it also limited those
/// that the transaction of a keyspace removes.
pub const REMOVED_KEYS_MAX: usize = 16_384;
/// The maximum size of these keys with their values.
pub const REMOVED_BYTES_MAX: usize = 32 << 20;
/// The maximum number of events of one version that the watcher of a keyspace can get.
pub const EVENTS_PER_VERSION_MAX: usize = 1 << 18;
/// The maximum size of these events.
pub const EVENT_BYTES_PER_VERSION_MAX: usize = 256 << 20;
/// The maximum number of leases of a keyspace.
pub const LEASES_MAX: u64 = 4_000_000;
/// The longest time to live of a lease, as in etcd.
pub const LEASE_MS_MAX: u64 = 9_000_000_000_000;
/// How long no lease expires after a change of the leader, so that their holders can renew them.
pub const LEASE_GRACE_MS: u64 = 2_000;
/// The maximum number of sessions of a group. Above it, those of the tenant that has most expire.
pub const SESSIONS_PER_GROUP_MAX: usize = 4096;
/// After this time without a write, a session expires before all others, in milliseconds.
pub const SESSION_IDLE_MS_MIN: u64 = 3_600_000;
/// The maximum number of writes in a session whose replies the client has not acknowledged.
pub const SESSION_REPLIES_MAX: u64 = 1024;
/// The maximum size of the replies that a group keeps for its sessions. Above it, the tenant that
/// has most loses replies or sessions.
pub const SESSION_REPLY_BYTES_PER_GROUP_MAX: usize = 32 << 20;
/// How long a group remembers an idempotency key, in milliseconds.
pub const IDEMPOTENCY_KEY_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// A group that has more idempotency keys than this forgets the oldest ones earlier.
pub const IDEMPOTENCY_KEYS_KEPT_LONG_MAX: u64 = 4_000_000;
/// How long a group remembers an idempotency key, however many it has, in milliseconds.
pub const IDEMPOTENCY_KEY_MS_MIN: u64 = 60 * 60 * 1_000;
/// The maximum number of large replies that a group keeps for idempotency keys. Above it, it
/// forgets the oldest of the tenant that has most.
pub const IDEMPOTENCY_KEYS_MAX: usize = 10_000;
/// The maximum size of those replies. Above it, the group forgets the oldest of the tenant that has
/// most.
pub const IDEMPOTENCY_REPLY_BYTES_MAX: usize = 8 << 20;
/// The maximum size of the commands in a Raft entry. A turn with more commands makes several
/// entries, and a larger command travels in pieces.
pub const ENTRY_BYTES_MAX: usize = (2 << 20) + (64 << 10);
/// The maximum size of a group's uncommitted entries. Above it, the leader refuses writes.
pub const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a group's committed entries that are not applied. Above it, a leader refuses
/// writes, and a follower accepts no entries.
pub const UNAPPLIED_BYTES_MAX: usize = 32 << 20;
/// The longest name of a node, in bytes.
pub const NODE_NAME_BYTES_MAX: usize = 64;
/// The longest address of a node, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// The maximum number of members of a cluster.
pub const MEMBERS_MAX: usize = 64;
/// The maximum number of voters. Further members are read replicas. More voters would make each
/// write slower, and seven of them already tolerate the loss of three.
pub const VOTERS_MAX: usize = 7;
/// The maximum number of new members that have joined, but have not started yet.
///
/// It is checked before a join is proposed, not when it is applied, because older versions would
/// apply the join.
pub const JOINS_PENDING_MAX: usize = 8;
/// How many removed members the cluster remembers, so that they cannot join again with the same
/// data directory.
pub const REMOVED_MEMBERS_MAX: usize = 64;
/// The maximum number of groups of a cluster, without the system group.
pub const GROUPS_MAX: u32 = 1024;
/// The largest frame between peers, in bytes.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// The largest part of a group's state that replicas compare at once, in bytes.
pub const SCRUB_PART_BYTES_MAX: u64 = 16 << 20;
/// The maximum size of the data that a replica keeps for `drey recover` when it replaces a group's
/// data with the leader's, in bytes.
///
/// The data stays in the store, where saving it is one atomic batch with any engine, and needs no
/// second file format.
pub const DIVERGENT_DATA_BYTES_MAX: u64 = 1 << 30;

/// The maximum size of a field of a hash, or a member of a set. A job must be able to move from a
/// list to any other collection.
pub const MEMBER_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// The maximum number of fields in an entry of a stream.
pub const STREAM_FIELDS_MAX: usize = 30_000;

/// The maximum length of a bitmap, as in Redis.
pub const BITMAP_BYTES_MAX: usize = 512 << 20;

/// The maximum number of elements that a command returns, combines, or removes one by one.
pub const ELEMENTS_PER_COMMAND_MAX: u64 = 250_000;

/// The maximum size of the pages of collections that a task reads, together with its keys and values.
pub const TASK_PAGE_BYTES_MAX: usize = 128 << 20;

/// The maximum size of the reply to a task, such as a whole collection, with the headers of its protocol.
pub const TASK_REPLY_BYTES_MAX: usize = REPLY_BYTES_MAX + REPLY_BYTES_MAX / 8;

/// The maximum number of comparisons and changes of a task that uses collections.
pub const EDITS_MAX: usize = 4 * BATCH_OPS_MAX;

/// The most blocked clients that an executor wakes, each once for each of its keys. Others poll.
pub const WAITERS_MAX: usize = 1 << 16;

/// The maximum length of the prefix that the store has in front of a user's key.
pub const PREFIX_BYTES_MAX: usize = 1 + (1 + 4) + (1 + 4) + SUFFIX_PREFIX_BYTES_MAX;

/// The longest prefix is that of the expiry index: kind, data version, time.
pub const SUFFIX_PREFIX_BYTES_MAX: usize = 1 + 2 * (1 + 8);

/// The longest rest is that of a replaced value: an escaped key with its end, an ordinal and a kind.
/// Its version takes the place of the time.
pub const REST_BYTES_MAX: usize = 2 * KEY_BYTES_MAX + 2 + (1 + 4) + 1;

/// The maximum length of a key of the store.
pub const STORE_KEY_BYTES_MAX: usize = PREFIX_BYTES_MAX + REST_BYTES_MAX;
