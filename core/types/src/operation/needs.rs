//! What each operation needs. No match here has a default arm, so a new operation does not compile until
//! it has stated all of this. The format that a write needs is in `machine::writes::format`, and its keys are in
//! [`super::key_uses`].

use super::key_uses::{Keys, Reading, UsesKeys};
use super::keyspace::{ImportStep, KeyspaceWrite};
use super::{BatchOp, Operation, ReadOp, Write};
use crate::limits::{KEY_BYTES_MAX, SCAN_PAGE_BYTES_MAX};
use crate::name::{BucketName, Key};
use crate::operation::replication::ReplicationStep;
use crate::small_limits::{REPLY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::system::Permission;

/// The size of a key with a large value.
const ENTRY_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX;
/// The cost of the search for a missing key, as the size of a reply that takes as long.
const MISSING_KEY_BYTES: usize = 256;

/// The room that a write needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SpaceNeeded {
    /// So little that it is always accepted: otherwise no member could be replaced.
    Nothing,
    /// A little, to record that something was removed.
    Little,
    /// It adds to the store, but not to the size of a bucket.
    OnDisk,
    /// It adds to a bucket, which refuses it when it is full. So does a lease, which has no size.
    InBucket,
}

impl Write {
    /// Returns the name of the write for metrics and logs.
    pub fn name(&self) -> &'static str {
        use KeyspaceWrite as Of;
        match self {
            Write::Put { .. } => "put",
            Write::Delete { .. } => "delete",
            // The writes of leases change when keys expire.
            Write::Expire { .. }
            | Write::Keyspace(
                Of::Grant { .. }
                | Of::GrantSession { .. }
                | Of::Revoke { .. }
                | Of::RevokeWithin { .. }
                | Of::Renew { .. },
            ) => "expire",
            Write::Batch { .. } | Write::Load { .. } | Write::Replicate { .. } => "batch",
            Write::Txn { .. }
            | Write::Transaction(_)
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::Keyspace(Of::Transaction { .. }) => "txn",
            Write::DeleteRange { .. } => "delete_range",
            Write::OpenSession => "open_session",
            Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::Keyspace(Of::Create { .. } | Of::CreateYielding { .. }) => "create_bucket",
            Write::DropBucket { .. } => "drop_bucket",
            Write::RenameBucket { .. } => "rename_bucket",
            Write::SkipVersions { .. } => "skip_versions",
            Write::System(_) => "change_members",
            Write::SetFunctions { .. } => "set_functions",
            Write::Protect { .. } => "protect",
            Write::SetLimits(_) => "set_limits",
            Write::Evict { .. } => "delete",
            Write::ChangeAccess(_) => "change_access",
            Write::SetBackup { .. } | Write::ChangeBackup(_) => "set_backup",
            Write::ChangeRegions(_) => "change_regions",
            Write::SetHistory { .. } => "set_history",
            Write::Compact { .. } | Write::Keyspace(Of::Compact { .. }) => "compact",
            Write::Replay { .. } | Write::Keyspace(Of::Import { .. }) => "replay",
        }
    }

    /// Returns whether the write grants, renews or revokes a lease, and deletes no key beyond those that it names.
    pub fn concerns_only_a_lease(&self) -> bool {
        use KeyspaceWrite as Of;
        matches!(self, Write::Keyspace(Of::Grant { .. } | Of::Renew { .. } | Of::RevokeWithin { .. }))
    }

    /// Returns whether the write can leave its bucket with another maximum size, or with data that the maximum has not
    /// checked. If the quota is bound, only an administrator of the cluster may send it.
    pub fn can_escape_quota(&self) -> bool {
        use KeyspaceWrite as Of;
        match self {
            Write::SetLimits(change) => change.max_bytes.is_some(),
            Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::DropBucket { .. }
            | Write::RenameBucket { .. }
            | Write::Replay { .. }
            | Write::Replicate { .. }
            | Write::Keyspace(Of::Create { .. } | Of::CreateYielding { .. } | Of::Import { .. }) => true,
            Write::Load { is_restore, .. } => *is_restore,
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_)
            | Write::Protect { .. }
            | Write::Evict { .. }
            | Write::SkipVersions { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::DeleteRange { .. }
            | Write::Batch { .. }
            | Write::Txn { .. }
            | Write::OpenSession
            | Write::Transaction(_)
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::SetFunctions { .. }
            | Write::Keyspace(
                Of::Compact { .. }
                | Of::Transaction { .. }
                | Of::Grant { .. }
                | Of::GrantSession { .. }
                | Of::Renew { .. }
                | Of::Revoke { .. }
                | Of::RevokeWithin { .. },
            ) => false,
        }
    }

    /// Returns the permission that the write needs for its bucket. None: it has no bucket, and only an
    /// administrator of the cluster can send it.
    pub fn permission(&self) -> Option<Permission> {
        use KeyspaceWrite as Of;
        match self {
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => None,
            Write::CreateBucket { .. }
            | Write::Protect { .. }
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::CreateWithHistory { .. }
            | Write::DropBucket { .. }
            | Write::RenameBucket { .. }
            | Write::SkipVersions { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Keyspace(Of::Create { .. } | Of::CreateYielding { .. } | Of::Compact { .. } | Of::Import { .. }) => {
                Some(Permission::Admin)
            }
            Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::DeleteRange { .. }
            | Write::Batch { .. }
            | Write::Txn { .. }
            | Write::OpenSession
            | Write::Transaction(_)
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::Load { .. }
            | Write::Replicate { .. }
            | Write::SetFunctions { .. }
            | Write::Keyspace(
                Of::Transaction { .. }
                | Of::Grant { .. }
                | Of::GrantSession { .. }
                | Of::Revoke { .. }
                | Of::RevokeWithin { .. }
                | Of::Renew { .. },
            ) => Some(Permission::Write),
        }
    }

    pub fn space_needed(&self) -> SpaceNeeded {
        use KeyspaceWrite as Of;
        let in_bucket_if = |adds: bool| if adds { SpaceNeeded::InBucket } else { SpaceNeeded::Little };
        match self {
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => SpaceNeeded::Nothing,
            Write::Delete { .. }
            | Write::Protect { .. }
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::Expire { .. }
            | Write::DeleteRange { .. }
            | Write::DropBucket { .. }
            | Write::RenameBucket { .. }
            | Write::SkipVersions { .. }
            | Write::OpenSession
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Keyspace(Of::Compact { .. } | Of::Revoke { .. } | Of::RevokeWithin { .. } | Of::Renew { .. }) => {
                SpaceNeeded::Little
            }
            Write::SetFunctions { functions, .. } if functions.is_empty() => SpaceNeeded::Little,
            Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::Replay { .. }
            | Write::SetFunctions { .. }
            | Write::Keyspace(Of::Create { .. } | Of::CreateYielding { .. }) => SpaceNeeded::OnDisk,
            Write::Put { .. } | Write::Load { .. } | Write::Keyspace(Of::Grant { .. } | Of::GrantSession { .. }) => {
                SpaceNeeded::InBucket
            }
            Write::Batch { .. }
            | Write::Txn { .. }
            | Write::Transaction(_)
            | Write::Keyspace(Of::Transaction { .. }) => in_bucket_if(self.any_key_use(|key_use| key_use.adds_data())),
            Write::Edits(edits) | Write::Replicate { step: ReplicationStep::Edit { edits, .. }, .. } => {
                in_bucket_if(edits.adds_data)
            }
            Write::Replicate { step, .. } => in_bucket_if(matches!(step, ReplicationStep::Load { .. })),
            Write::LoggedRound(round) => in_bucket_if(round.adds_data),
            Write::Keyspace(Of::Import { step, .. }) => {
                in_bucket_if(matches!(step, ImportStep::Keys { .. } | ImportStep::Changes(_)))
            }
        }
    }

    /// A write is applied whatever the size of its reply is, so large values count. For still larger ones, see
    /// [`Write::returned_keys`].
    fn reply_bytes_max(&self) -> usize {
        use KeyspaceWrite as Of;
        let of_ops = |ops: &[BatchOp]| {
            let reads = ops.iter().filter(|op| matches!(op, BatchOp::Get { .. })).count();
            (reads * ENTRY_BYTES_MAX).min(REPLY_BYTES_MAX)
        };
        match self {
            Write::Put { return_previous, .. } | Write::Delete { return_previous, .. } => {
                usize::from(*return_previous) * ENTRY_BYTES_MAX
            }
            Write::Batch { ops } => of_ops(ops),
            Write::Txn { success, failure, .. } => of_ops(success).max(of_ops(failure)),
            Write::Transaction(_) => REPLY_BYTES_MAX,
            Write::Keyspace(Of::Transaction { reply_bytes_max, .. }) => *reply_bytes_max,
            Write::Expire { .. }
            | Write::DeleteRange { .. }
            | Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::DropBucket { .. }
            | Write::RenameBucket { .. }
            | Write::SkipVersions { .. }
            | Write::OpenSession
            | Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_)
            | Write::Protect { .. }
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::Load { .. }
            | Write::Replicate { .. }
            | Write::SetFunctions { .. }
            | Write::Keyspace(Of::Create { .. } | Of::CreateYielding { .. } | Of::Compact { .. } | Of::Import { .. })
            | Write::Keyspace(
                Of::Grant { .. }
                | Of::GrantSession { .. }
                | Of::Revoke { .. }
                | Of::RevokeWithin { .. }
                | Of::Renew { .. },
            ) => 0,
        }
    }

    /// Returns the keys whose stored values its reply may have.
    pub fn returned_keys(&self) -> Vec<Key> {
        let mut keys = Vec::new();
        // The transaction of a keyspace limits its own reply.
        if !matches!(self, Write::Keyspace(_)) {
            self.for_each_key_use(|key_use| {
                if let (Keys::One(key), Reading::Returned) = (key_use.keys, key_use.reading) {
                    keys.push(Key::unchecked(key.clone()));
                }
            });
        }
        keys
    }
}

impl ReadOp {
    /// Returns the bucket that the reader must be allowed to read.
    pub fn bucket(&self) -> Option<&BucketName> {
        match self {
            ReadOp::Get { bucket, .. }
            | ReadOp::GetMany { bucket, .. }
            | ReadOp::Outlines { bucket, .. }
            | ReadOp::Count { bucket, .. }
            | ReadOp::Scan { bucket, .. }
            | ReadOp::DescribeBucket { bucket }
            | ReadOp::GetAt { bucket, .. }
            | ReadOp::ScanAt { bucket, .. }
            | ReadOp::KeyHistory { bucket, .. }
            | ReadOp::Histories { bucket, .. }
            | ReadOp::Export { bucket }
            | ReadOp::Functions { bucket }
            | ReadOp::Protected { bucket }
            | ReadOp::Imports { bucket }
            | ReadOp::Policies { bucket }
            | ReadOp::Growing { bucket }
            | ReadOp::States { bucket, .. }
            | ReadOp::KeptReply { bucket, .. }
            | ReadOp::Elements { bucket, .. }
            | ReadOp::Keyspace { bucket, .. } => Some(bucket),
            ReadOp::Changes { read, .. } | ReadOp::StoredChanges(read) => Some(&read.bucket),
            // The permission was checked when the view was opened, and a list has only the buckets
            // that its reader may see.
            ReadOp::ScanNext { .. }
            | ReadOp::ScanEnd { .. }
            | ReadOp::ListBuckets { .. }
            | ReadOp::Members
            | ReadOp::ReadIndex
            | ReadOp::ChangesEnd => None,
        }
    }

    /// A slow read with a small reply counts like one with a large reply, because it delays the other
    /// reads of its shard.
    fn reply_bytes_max(&self) -> usize {
        let least = match self {
            ReadOp::Get { .. } | ReadOp::Histories { .. } => 0,
            ReadOp::ScanEnd { .. }
            | ReadOp::Members
            | ReadOp::ChangesEnd
            | ReadOp::ReadIndex
            | ReadOp::States { .. }
            | ReadOp::KeptReply { .. } => 0,
            ReadOp::Protected { .. } | ReadOp::Growing { .. } | ReadOp::Imports { .. } | ReadOp::Policies { .. } => 0,
            ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } | ReadOp::GetAt { keys, .. } => {
                keys.len() * MISSING_KEY_BYTES
            }
            ReadOp::Keyspace { read, .. } if read.is_small() => 0,
            ReadOp::Scan { .. }
            | ReadOp::ScanAt { .. }
            | ReadOp::Count { .. }
            | ReadOp::ScanNext { .. }
            | ReadOp::KeyHistory { .. }
            | ReadOp::Export { .. }
            | ReadOp::Elements { .. }
            | ReadOp::Keyspace { .. } => SCAN_PAGE_BYTES_MAX,
            ReadOp::Changes { read, .. } | ReadOp::StoredChanges(read) => read.bytes_max,
            ReadOp::Functions { .. } => ENTRY_BYTES_MAX,
            // These count keys, which is slow.
            ReadOp::ListBuckets { .. } | ReadOp::DescribeBucket { .. } => REPLY_BYTES_MAX,
        };
        least.max(self.bytes_max().unwrap_or_default())
    }
}

impl Operation {
    /// Returns the permission that the operation needs, and for which bucket. None: it concerns no bucket.
    pub fn permission(&self) -> Option<(Permission, &BucketName)> {
        match self {
            Operation::Write(command) => Some((command.write.permission()?, &command.bucket)),
            Operation::Read(_, _, read) => Some((Permission::Read, read.bucket()?)),
            Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => None,
        }
    }

    /// Returns the memory to reserve for the reply. A read must have [its limit](ReadOp::up_to).
    pub fn reply_bytes_max(&self) -> usize {
        match self {
            Operation::Write(command) => command.write.reply_bytes_max(),
            Operation::Read(_, _, read) => read.reply_bytes_max(),
            Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::GET_MANY_KEYS_MAX;
    use crate::name::Key;

    #[test]
    fn slow_reads_count_even_if_their_replies_are_small() {
        let bytes = |read: ReadOp| read.up_to(1).reply_bytes_max();
        let bucket = BucketName::DEFAULT;
        assert_eq!(bytes(ReadOp::DescribeBucket { bucket: bucket.clone() }), REPLY_BYTES_MAX);
        assert_eq!(bytes(ReadOp::ListBuckets { prefix: String::new() }), REPLY_BYTES_MAX);
        let keys = |count| vec![Key::new("missing").expect("a key"); count];
        let many = ReadOp::get_many(bucket.clone(), keys(GET_MANY_KEYS_MAX));
        assert!(bytes(many) > SCAN_PAGE_BYTES_MAX);
        assert_eq!(bytes(ReadOp::get_many(bucket, keys(10))), 10 * MISSING_KEY_BYTES);
    }
}
