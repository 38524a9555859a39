//! The effect of each write. [`drey_types::encoding::writes`] has its bytes.

mod batch;
mod batch_op;
mod bucket;
pub(super) mod condition;
mod delete;
mod delete_range;
mod expire;
pub(super) mod history;
mod keys_read;
pub(super) mod limits;
mod members;
mod put;
mod rename_bucket;
mod replay;
mod session;
mod skip_versions;
mod txn;

use drey_types::operation::{Command, Reply, Write};

use crate::applier::{Applier, Outcome};
use crate::evaluator::{Conditional, Evaluated};
pub(super) use batch_op::RunningBatch;

impl Applier<'_> {
    /// Applies a write.
    pub(super) fn write(&mut self, command: &Command) -> Outcome {
        let name = &command.bucket;
        self.check_not_imported(command)?;
        self.check_unprotected(command)?;
        self.machine.note_write(command);
        match &command.write {
            Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms } => {
                self.create_bucket(name, *default_ttl_ms, *max_bytes, *if_not_exists, *created_ms)
            }
            Write::DropBucket { created_version } => self.drop_bucket(name, *created_version),
            Write::RenameBucket { to, created_version, replace } => {
                self.rename_bucket(name, to, *created_version, *replace)
            }
            Write::SkipVersions { last } => self.skip_versions(*last),
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                self.put(name, (key, value, *ttl_ms), condition.as_ref(), *return_previous)
            }
            Write::Delete { key, condition, return_previous } => {
                self.delete(name, key, condition.as_ref(), *return_previous)
            }
            Write::Expire { key, ttl_ms, condition } => self.expire(name, key, *ttl_ms, condition.as_ref()),
            Write::DeleteRange { range, return_keys, in_steps } => {
                self.delete_range(name, range, *return_keys, *in_steps)
            }
            Write::Batch { ops } => self.batch(name, ops),
            Write::Txn { compare, success, failure } => self.txn(name, compare, success, failure),
            Write::OpenSession => Ok(self.open_session(command.session_owner(), name)),
            Write::System(write) => self.change_members(write),
            Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms } => {
                let reply = self.create_bucket(name, *default_ttl_ms, *max_bytes, *if_not_exists, *created_ms)?;
                if let Reply::Created { created: true, .. } = reply {
                    self.set_history(name, Some(*keep_ms))?;
                }
                Ok(reply)
            }
            Write::SetHistory { keep_ms } => self.set_history(name, *keep_ms),
            Write::Compact { to } => self.compact(name, *to),
            Write::Replay { part, steps, is_copy } => self.replay(name, *part, steps.clone(), *is_copy),
            Write::Transaction(transaction) => {
                let Evaluated { branch, version } = self.evaluate(name, Conditional::Transaction(transaction))?;
                Ok(Reply::Transaction { version, branch })
            }
            Write::Keyspace(write) => self.write_keyspace(name, write),
            Write::Edits(edits) => {
                let Evaluated { branch, version } = self.evaluate(name, Conditional::Edits(edits))?;
                Ok(Reply::Txn { succeeded: branch.succeeded, version, results: Vec::new() })
            }
            Write::Load { parts, is_restore } => self.load_parts(name, &parts.decode()?, *is_restore),
            Write::LoggedRound(round) => self.apply_logged_round(name, round),
            Write::SetFunctions { former, functions } => self.set_functions(name, *former, functions),
            Write::Protect { is_protected } => self.protect(name, *is_protected),
            Write::Replicate { token, step } => self.replicate(name, *token, step),
            Write::SetBackup { setting } => self.edit_members(|members| members.set_backup(setting)),
            Write::ChangeBackup(change) => self.edit_members(|members| members.change_backup(change)),
            Write::ChangeRegions(change) => self.change_regions(change),
            Write::ChangeAccess(change) => self.change_access(change),
            Write::SetLimits(change) => self.set_limits(name, change),
            Write::Evict { step, bytes } => self.evict(name, *step, *bytes),
        }
    }
}
