//! The replicated state of one group, as plain maps.
//!
//! The maps are persistent, so a copy of the whole state is cheap. A write runs on such a copy, which
//! is dropped if the write is refused.

use bytes::Bytes;
use drey_types::collection::Kind;
use drey_types::error::Error;
use drey_types::name::BucketName;
use drey_types::operation::Reply;
use drey_types::operation::keyspace::ImportState;
use drey_types::operation::keyspace::locks::{Attributes, LockSession};
use drey_types::operation::replication::Import;
use drey_types::system::access::{Record, RecordName};
use drey_types::system::{BackupSetting, BackupState, Member};
use drey_types::{Incarnation, NodeId, Term, Version};
use imbl::{OrdMap, OrdSet, Vector};

/// The reply to a write, or its refusal.
pub(crate) type Answer = Result<Reply, Error>;

/// Something that the model remembers for its own checks. drey does not store it in this form, so
/// comparisons ignore it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Note<T>(pub T);

impl<T> PartialEq for Note<T> {
    fn eq(&self, _: &Note<T>) -> bool {
        true
    }
}

/// The state of a group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct State {
    /// The version of the last write that has changed anything in the group.
    pub version: Version,
    /// The group's clock, which the stamps of the entries set.
    pub clock_ms: u64,
    pub buckets: OrdMap<BucketName, Bucket>,
    /// The sessions of clients, by the number under which they are stored.
    pub sessions: OrdMap<u64, Session>,
    /// Only the system group has the cluster's members.
    pub cluster: Option<Cluster>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Bucket {
    pub created_version: Version,
    pub created_ms: u64,
    /// The version of the group at which the bucket last lost all its keys at once.
    pub emptied_version: Option<Version>,
    pub default_ttl_ms: Option<u64>,
    pub max_bytes: Option<u64>,
    /// A key that has expired stays here until a write or a sweep removes it, but no operation sees it.
    pub keys: OrdMap<Bytes, Value>,
    pub history: Option<History>,
    /// The code that tasks can run, with the version of its write.
    pub functions: Option<(Version, Bytes)>,
    pub protection: Option<Protection>,
    pub policy: Option<Policy>,
    pub import: Option<Import>,
    /// drey removes the pages of a deleted collection in later steps, and refuses a history meanwhile.
    pub had_collections: Note<bool>,
}

/// The range deletes that a protected bucket refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    AllKeys,
    NearlyAllKeys,
}

/// The eviction policy, which a bucket has once its limits were changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Policy {
    pub evicts: bool,
    /// Once this is set, only keys whose time to live a client has chosen may be evicted.
    pub had_default_ttl: bool,
    pub evicted_keys: u64,
    /// Counts evictions and changes of the limits. An eviction names the number that it was planned for.
    pub step: u64,
    /// Whether the last eviction has freed too little, so that the next one may continue its search.
    pub is_resumed: Note<bool>,
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Value {
    pub content: Content,
    pub version: Version,
    pub expiry_ms: Option<u64>,
    /// The version that created the key, and the number of puts since. Only a history counts these.
    pub created: Version,
    pub puts: u64,
    /// The lease of the key, or the session that has locked it. 0 means none.
    pub lease: u64,
    pub attributes: Attributes,
    pub has_client_ttl: Note<bool>,
    /// A key or its fields need not expire while a restore or a load is still writing it.
    pub is_unfinished: Note<bool>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content {
    Plain(Bytes),
    Collection(Collection),
}

/// A collection is up to four tables of keys and values. The first has the elements. A list is in
/// the order of its elements, which have no keys, and each other table in the order of its keys.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Collection {
    pub kind: Kind,
    pub tables: Box<[Vector<(Bytes, Bytes)>; 4]>,
}

/// The past of a bucket, which counts its own versions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History {
    /// The version of the group at which the history began.
    pub id: Version,
    /// A number that only this history and its restored copies have.
    pub origin: u64,
    pub keep_ms: u64,
    /// Keys that had expired at this time are in no state. Later ones exist until a sweep removes them.
    pub began_ms: u64,
    /// The first version that can be read, and its time.
    pub first: Version,
    pub first_ms: u64,
    /// The first version whose changes can be watched.
    pub first_change: Version,
    /// Watchers of lower versions may have followed another bucket of this name.
    pub named_since: Version,
    pub version: Version,
    /// The number of the last change within that version, from 0. `u32::MAX` closes the version.
    pub ordinal: u32,
    pub last_ms: u64,
    /// The oldest change comes first. Compacted changes stay until a sweep forgets them.
    pub changes: Vector<Change>,
    /// The size of the keys and the former values of these changes.
    pub bytes: u64,
    /// The versions between the two of each pair were skipped by a restore or a recovery.
    pub gaps: Vec<(Version, Version)>,
    /// The number of the next part, while a restore replays the history.
    pub replaying: Option<u64>,
    pub keyspace: Option<Keyspace>,
}

/// One change in a history.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    pub version: Version,
    pub clock_ms: u64,
    pub key: Bytes,
    pub kind: ChangeKind,
    /// The new value, for as long as a watcher can read this change.
    pub new: Option<Value>,
    pub previous: Option<Value>,
    /// The keys that an emptying has removed.
    pub cleared: Note<OrdMap<Bytes, Value>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Put,
    Delete,
    Expire,
    /// The bucket has lost all its keys.
    Clear,
    /// The bucket was dropped, or has another name now.
    Drop,
}

/// What the APIs of etcd and Consul add to a history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Keyspace {
    /// The version of a client's last compaction. Clients see nothing before it.
    pub compacted: Version,
    pub leases: OrdMap<u64, Lease>,
    /// The number of all leases that there ever were.
    pub granted: u64,
    /// The keys that each lease lists. An emptying of the bucket leaves them listed.
    pub attached: OrdSet<(u64, Bytes)>,
    /// For each key whose session has ended, the lease that stands for its lock delay, and the delay's end.
    pub lock_delays: OrdMap<Bytes, (u64, u64)>,
    pub import: Option<ImportState>,
    /// Its history gives up its oldest changes when it is full, and refuses no write.
    pub yields: bool,
    /// No lease ends while an import or a restore writes the keyspace.
    pub is_paused: bool,
    /// No lease ends before this time, so that holders can renew after an election or a pause.
    pub grace_until_ms: Note<u64>,
    /// After an election, drey may also give this time to leases that are granted later.
    pub may_wait_until_ms: Note<u64>,
    /// The last term in which a lease was written, or in which the leases got their grace period.
    pub term: Note<Term>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Lease {
    /// 0 for a lease that clients do not see: it is ending in steps, or stands for a lock delay.
    pub ttl_ms: u64,
    pub expiry_ms: u64,
    /// The description of a lease that is a session of Consul's API.
    pub session: Option<LockSession>,
}

/// A session in which each write is applied once.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Session {
    /// The bucket that its owner named to open it, if it has an owner.
    pub bucket: Note<Option<BucketName>>,
    /// The client has the replies to all writes with lower numbers.
    pub first_unacked: u64,
    pub replies: OrdMap<u64, Note<Option<Answer>>>,
}

/// The reply to a write with an idempotency key.
#[derive(Clone, Debug)]
pub(crate) struct KeyedReply {
    /// A hash of the request.
    pub request: u64,
    pub made_ms: u64,
    pub answer: Answer,
    /// Whether the group must remember the key until it expires, even without its reply.
    pub stays: bool,
    pub has_lost_reply: bool,
}

/// The last rounds of tasks that have succeeded, by their numbers, with their terms and versions.
pub(crate) type Rounds = OrdMap<u64, (Term, Version)>;

/// The members of the cluster, and what belongs to them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Cluster {
    /// Counts the changes of all this.
    pub changes: u64,
    pub format: u16,
    pub members: OrdMap<NodeId, Member>,
    pub next_id: u64,
    /// The data directories of the members that were removed last.
    pub removed: Vector<Incarnation>,
    /// Whether clients must authenticate.
    pub is_enforced: bool,
    /// Users, roles and revoked certificates.
    pub records: OrdMap<RecordName, Record>,
    pub backup: Option<BackupSetting>,
    pub backup_state: BackupState,
    pub regions: OrdMap<NodeId, String>,
    /// The public keys that verify the fences of members.
    pub keys: OrdMap<NodeId, Bytes>,
    pub primary_region: Option<String>,
    pub promotions: u64,
}

/// What a watcher learns about one change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Event {
    pub bucket: BucketName,
    /// The [`History::id`] of the bucket, if it has a history.
    pub history: Option<Version>,
    pub version: Version,
    pub kind: ChangeKind,
    pub key: Bytes,
    /// The new value and its expiry time. A collection shows its summary.
    pub new: Option<(Bytes, Option<u64>)>,
    /// The former value and its version, unless the change or that value is of a collection.
    pub previous: Option<(Bytes, Version)>,
}
