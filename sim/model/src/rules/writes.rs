//! The table of all writes. No match here has a default arm, so a new write does not compile without
//! its meaning.

use drey_types::collection::write::Step;
use drey_types::format::{FORMAT_WITH_FORKS, corrections};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::{FIRST_VERSION, Header, KeyspaceWrite, Outcome};
use drey_types::operation::{BatchOp, Command, Reply, Transaction, TransactionOp, Write};

use super::system::NO_MEMBER;
use super::{Expected, Model};
use crate::refusal::{Why, require};
use crate::state::Answer;

impl Model {
    /// Applies a write. The model looks at drey's answer only where drey is free to choose it.
    pub(super) fn write(&mut self, command: &Command, answer: &Answer) -> Result<Expected, Why> {
        let Command { bucket: name, write, .. } = command;
        self.check_importing(name, write)?;
        self.check_protection(name, write)?;
        let reply = match write {
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                self.put(name, key.as_bytes(), value, *ttl_ms, condition.as_ref(), *return_previous)?
            }
            Write::Delete { key, condition, return_previous } => {
                self.delete(name, key.as_bytes(), condition.as_ref(), *return_previous)?
            }
            Write::Expire { key, ttl_ms, condition } => {
                self.expire(name, key.as_bytes(), *ttl_ms, condition.as_ref())?
            }
            Write::DeleteRange { range, return_keys, in_steps } => {
                self.delete_range(name, range, *return_keys, *in_steps, answer)?
            }
            Write::Batch { ops } => {
                let results = self.batch(name, ops)?;
                Reply::Batch { version: self.version_of(name), results }
            }
            Write::Txn { compare, success, failure } => self.txn(name, compare, success, failure)?,
            Write::Transaction(transaction) => {
                let branch = self.transaction(name, transaction)?;
                Reply::Transaction { version: self.version_of(name), branch }
            }

            Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms } => {
                self.create(name, *default_ttl_ms, *max_bytes, *if_not_exists, *created_ms)?
            }
            Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms } => {
                let is_new = self.bucket(name).is_err();
                let reply = self.create(name, *default_ttl_ms, *max_bytes, *if_not_exists, *created_ms)?;
                if is_new {
                    self.begin_history(name, *keep_ms)?;
                }
                reply
            }
            Write::DropBucket { created_version } => self.drop_bucket(name, *created_version)?,
            Write::RenameBucket { to, created_version, replace } => {
                self.rename(name, to, *created_version, *replace)?
            }
            Write::Protect { is_protected } => self.protect(name, *is_protected)?,
            Write::SetLimits(change) => self.set_limits(name, change)?,
            Write::Evict { step, bytes } => self.evict(name, *step, *bytes)?,
            Write::SetFunctions { former, functions } => self.set_functions(name, *former, functions)?,
            Write::SkipVersions { last } => {
                self.state.version = self.state.version.max(*last);
                Reply::Done
            }

            Write::SetHistory { keep_ms } => self.set_history(name, *keep_ms, answer)?,
            Write::Compact { to } => {
                self.compact(name, *to)?;
                self.describe_history(name)
            }
            Write::Replay { part, steps, is_copy } => self.replay(name, *part, steps, *is_copy, answer)?,
            Write::Keyspace(write) => self.write_keyspace(name, write, answer)?,

            Write::Edits(edits) => {
                let succeeded = self.edit(name, edits)?;
                Reply::Txn { succeeded, version: self.version_of(name), results: Vec::new() }
            }
            Write::Load { parts, is_restore } => {
                self.load(name, parts, *is_restore)?;
                Reply::Batch { version: self.version_of(name), results: Vec::new() }
            }
            Write::LoggedRound(round) => return self.logged_round(name, round, answer),
            Write::Replicate { token, step } => self.replicate(name, *token, step)?,

            Write::OpenSession => self.open_session(command),
            Write::System(write) => return self.change_cluster(answer, |cluster, all| cluster.write(write, all)),
            Write::SetBackup { setting } => {
                return self.change_cluster(answer, |cluster, _| Ok(cluster.set_backup(setting)));
            }
            Write::ChangeBackup(change) => {
                return self.change_cluster(answer, |cluster, _| Ok(cluster.change_backup(change)));
            }
            Write::ChangeRegions(change) => {
                return self.change_cluster(answer, |cluster, _| cluster.change_regions(change).and(Ok(NO_MEMBER)));
            }
            Write::ChangeAccess(change) => self.change_access(change, answer)?,
        };
        Ok(Expected::Reply(reply))
    }

    fn write_keyspace(&mut self, name: &BucketName, write: &KeyspaceWrite, answer: &Answer) -> Result<Reply, Why> {
        let leases = |leases| Outcome::Leases { leases, next: None };
        let outcome = match write {
            KeyspaceWrite::Create { created_ms } => {
                if self.bucket(name).is_err() {
                    self.create(name, None, None, false, *created_ms)?;
                    // The first keyspace of a name begins like a new etcd. A later one repeats no version.
                    // drey remembers only the hashes of names, so it may mistake a name for another one.
                    let is_later =
                        matches!(answer, Ok(Reply::Keyspace { header, .. }) if header.version > FIRST_VERSION);
                    // After a recovery, nobody knows which names the lost members had.
                    let may_be_lost = self.epoch > 0 && self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES;
                    let is_first = !may_be_lost
                        && !self.former_keyspaces.contains(name)
                        && (self.former_keyspaces.is_empty() || !is_later);
                    self.begin_keyspace(name, if is_first { FIRST_VERSION } else { self.state.version })?;
                }
                Outcome::Done
            }
            KeyspaceWrite::CreateYielding { created_ms, keep_ms } => {
                if self.bucket(name).is_err() {
                    self.create(name, None, None, false, *created_ms)?;
                }
                if self.history(name).is_err() {
                    self.set_history(name, Some(*keep_ms), answer)?;
                    self.keyspace_mut(name)?.yields = true;
                }
                Outcome::Done
            }
            KeyspaceWrite::Compact { to } => self.compact_for_client(name, *to).map(|()| Outcome::Done)?,
            KeyspaceWrite::Import { source, step } => {
                self.import_keyspace(name, *source, step).map(|()| Outcome::Done)?
            }
            KeyspaceWrite::Transaction { transaction, reply_bytes_max } => {
                self.keyspace_transaction(name, transaction, *reply_bytes_max, answer)?
            }
            KeyspaceWrite::Grant { id, ttl_ms } => leases(vec![self.grant(name, *id, *ttl_ms)?]),
            KeyspaceWrite::GrantSession { session, ttl_ms } => {
                leases(vec![self.grant_session(name, session, *ttl_ms)?])
            }
            KeyspaceWrite::Renew { ids } => {
                leases(ids.iter().map(|id| self.renew(name, *id)).collect::<Result<_, _>>()?)
            }
            KeyspaceWrite::Revoke { id } => self.revoke(name, *id)?,
            KeyspaceWrite::RevokeWithin { id, keys } => {
                require(self.keys_of_lease(name, *id)?.iter().all(|key| keys.contains(key)), Why::LeaseOfOthers)?;
                self.revoke(name, *id)?
            }
        };
        self.keyspace_mut(name)?;
        Ok(Reply::Keyspace { header: Header { version: self.version_of(name), term: self.term }, outcome })
    }

    /// A bucket that follows another store refuses each write that could make it differ from that store.
    fn check_importing(&self, name: &BucketName, write: &Write) -> Result<(), Why> {
        let follows_etcd = self.import_of_keyspace(name).is_some();
        let is_allowed = match write {
            Write::DropBucket { .. } | Write::Protect { .. } | Write::OpenSession => true,
            Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => true,
            Write::SetLimits(change) => change.default_ttl_ms.flatten().is_none(),
            Write::Keyspace(KeyspaceWrite::Import { .. }) => follows_etcd,
            Write::Replicate { .. }
            | Write::SetFunctions { .. }
            | Write::CreateBucket { .. }
            | Write::SkipVersions { .. } => !follows_etcd,
            Write::RenameBucket { to, .. } => {
                require(self.format < FORMAT_WITH_FORKS || !self.is_importing(to), Why::Importing)?;
                false
            }
            Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::DeleteRange { .. }
            | Write::Batch { .. }
            | Write::Txn { .. }
            | Write::Transaction(_)
            | Write::CreateWithHistory { .. }
            | Write::Evict { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Keyspace(_)
            | Write::Edits(_)
            | Write::Load { .. }
            | Write::LoggedRound(_) => false,
        };
        require(is_allowed || !self.is_importing(name), Why::Importing)
    }

    /// A protected bucket refuses each write that could drop, rename or empty it, in whichever branch.
    fn check_protection(&self, name: &BucketName, write: &Write) -> Result<(), Why> {
        let Some(bucket) = self.state.buckets.get(name).filter(|bucket| bucket.protection.is_some()) else {
            return Ok(());
        };
        let mut ranges = Vec::new();
        match write {
            Write::DropBucket { .. } | Write::RenameBucket { .. } => return Err(Why::Protected),
            Write::DeleteRange { range, .. } => ranges.push(range),
            Write::Batch { ops } => ranges.extend(ops.iter().filter_map(deleted_range)),
            Write::Txn { success, failure, .. } => {
                ranges.extend(success.iter().chain(failure).filter_map(deleted_range))
            }
            Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                add_deleted_ranges(transaction, &mut ranges);
            }
            Write::Edits(edits) => {
                let ops = edits.steps.iter().filter_map(|step| if let Step::Op(op) = step { Some(op) } else { None });
                ranges.extend(ops.filter_map(deleted_range));
            }
            Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::Protect { .. }
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::SetFunctions { .. }
            | Write::SkipVersions { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Keyspace(_)
            | Write::Load { .. }
            | Write::LoggedRound(_)
            | Write::Replicate { .. }
            | Write::OpenSession
            | Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => {}
        }
        ranges.retain(|range| range.only_key().is_none());
        require(!bucket.would_be_emptied_by(&ranges), Why::Protected)
    }
}

fn deleted_range(op: &BatchOp) -> Option<&KeyRange> {
    if let BatchOp::DeleteRange { range, .. } = op { Some(range) } else { None }
}

fn add_deleted_ranges<'a>(transaction: &'a Transaction, ranges: &mut Vec<&'a KeyRange>) {
    for op in transaction.success.iter().chain(&transaction.failure) {
        match op {
            TransactionOp::Op(op) => ranges.extend(deleted_range(op)),
            TransactionOp::Remove { range, .. } => ranges.push(range),
            TransactionOp::Transaction(nested) => add_deleted_ranges(nested, ranges),
            TransactionOp::Scan(_)
            | TransactionOp::Query(_)
            | TransactionOp::Set { .. }
            | TransactionOp::Guarded(_) => {}
        }
    }
}
