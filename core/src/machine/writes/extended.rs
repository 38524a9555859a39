//! The table of [`ExtendedWrite`]s, and those that begin, change and compact a history.
//!
//! ```text
//! command  length u32 | the write, as `operation::codec` describes
//! ```

use crate::collection::write::Step;
use crate::error::Error;
use crate::limits::{EDITS_MAX, ENTRY_BYTES_MAX, HISTORY_MS_MAX, HISTORY_MS_MIN};
use crate::machine::applier::{Applier, Failure, Outcome};
use crate::machine::history::{History, Past};
use crate::machine::writes::{batch_op, bucket, limits, transaction};
use crate::name::BucketName;
use crate::operation::{ExtendedReply, ExtendedWrite, Moment, Reply};

/// The largest extended write. An entry has room for it with all headers.
pub(super) const BYTES_MAX: usize = ENTRY_BYTES_MAX - 1_024;

pub(super) fn check_keep(keep_ms: u64) -> Result<(), Error> {
    if (HISTORY_MS_MIN..=HISTORY_MS_MAX).contains(&keep_ms) {
        return Ok(());
    }
    Err(Error::invalid(format!("history cannot be kept for {keep_ms} ms: the limits are one second and 100 years")))
}

impl ExtendedWrite {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        match self {
            ExtendedWrite::CreateBucket { default_ttl_ms, max_bytes, keep_ms, .. } => {
                bucket::validate_create(*default_ttl_ms, *max_bytes).and(check_keep(*keep_ms))
            }
            ExtendedWrite::SetHistory { keep_ms } => keep_ms.map_or(Ok(()), check_keep),
            ExtendedWrite::Compact { .. } | ExtendedWrite::Replay { .. } => Ok(()),
            ExtendedWrite::Transaction(transaction) => transaction::validate(transaction, false),
            ExtendedWrite::Keyspace(write) => write.validate(),
            ExtendedWrite::Edits(edits) if edits.compare.len() + edits.steps.len() > EDITS_MAX => {
                Err(Error::invalid(format!("the commands make more than {EDITS_MAX} reads and changes of keys")))
            }
            ExtendedWrite::Edits(edits) => edits.steps.iter().try_for_each(|step| match step {
                Step::Op(op) => batch_op::validate(op),
                Step::Edit { .. } | Step::Rename { .. } => Ok(()),
            }),
            ExtendedWrite::Load { parts, .. } => parts.iter().try_for_each(|part| limits::check_ttl(part.ttl_ms)),
        }
    }
}

impl Applier<'_> {
    pub(super) fn write_extended(&mut self, name: &BucketName, write: ExtendedWrite) -> Outcome {
        match write {
            ExtendedWrite::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms } => {
                let reply = self.create_bucket(name, default_ttl_ms, max_bytes, if_not_exists, created_ms)?;
                if let Reply::Created { created: true, .. } = reply {
                    self.set_history(name, Some(keep_ms))?;
                }
                Ok(reply)
            }
            ExtendedWrite::SetHistory { keep_ms } => self.set_history(name, keep_ms),
            ExtendedWrite::Compact { to } => self.compact(name, to),
            ExtendedWrite::Replay { part, steps, is_copy } => self.replay(name, part, steps, is_copy),
            ExtendedWrite::Transaction(transaction) => {
                let branch = self.transaction(name, &transaction, usize::MAX)?.expect("no reply is so large");
                Ok(Reply::carrying(&ExtendedReply::Transaction { version: self.machine.version_of(name), branch }))
            }
            ExtendedWrite::Keyspace(write) => self.write_keyspace(name, write),
            ExtendedWrite::Edits(edits) => self.apply_edits(name, edits),
            ExtendedWrite::Load { parts, is_restore } => self.load_parts(name, &parts, is_restore),
        }
    }

    fn set_history(&mut self, name: &BucketName, keep_ms: Option<u64>) -> Outcome {
        match (self.target(name)?.has_history, keep_ms) {
            (true, Some(keep_ms)) => self.history_mut(name).keep_ms = keep_ms,
            (false, Some(_)) if self.machine.heaps.contains_key(&self.target(name)?.data_version) => {
                let why = "the bucket has collections, or is still removing some, so it cannot have history";
                return Err(Error::Refused(why.to_owned()).into());
            }
            (false, Some(keep_ms)) => {
                let id = self.take_version();
                let history = History::new(name, id, keep_ms, self.machine.clock_ms());
                self.attach_history(name, history);
            }
            (true, None) if self.machine.histories[name].has_leases() => {
                return Err(Error::Refused(
                    "the bucket has leases, which need its history: revoke them first".to_owned(),
                )
                .into());
            }
            (_, None) => _ = self.remove_history(name),
        }
        Ok(self.describe_history(name))
    }

    pub(in crate::machine) fn compact(&mut self, name: &BucketName, to: Moment) -> Outcome {
        // The times of this entry's changes are needed.
        self.write_histories();
        let past = self.past(name)?;
        if past.history.replaying.is_some() {
            return Err(Error::Refused("the bucket is being restored".to_owned()).into());
        }
        let first = match (past.resolve(to), to) {
            (Err(failure), Moment::Version(version)) if version >= past.history.first => return Err(failure),
            (Err(Failure::Refused(Error::Compacted(_))), _) => return Ok(self.describe_history(name)),
            (version, _) => version?,
        };
        let first_ms = past.clock_of(first)?.unwrap_or(past.clock_ms);
        let history = self.history_mut(name);
        (history.first, history.first_ms) = (first, first_ms);
        let first_change = if matches!(to, Moment::Version(_)) { first } else { first.next() };
        history.first_change = history.first_change.max(first_change);
        self.purge_emptied(name);
        Ok(self.describe_history(name))
    }

    fn describe_history(&self, name: &BucketName) -> Reply {
        // Each replica counts sizes at its own pace, so a reply to a write must not have them.
        let (walls_ahead_ms, sizes) = (self.machine.meta.stamp.walls_ahead_ms, [].into());
        let info = self.machine.histories.get(name).map(|history| history.describe(walls_ahead_ms, &sizes));
        Reply::carrying(&ExtendedReply::Histories(vec![info]))
    }

    /// Returns a history, with the changes so far.
    pub(in crate::machine) fn past(&self, name: &BucketName) -> Result<Past<'_>, Error> {
        Ok(Past {
            reader: self,
            data_version: self.machine.bucket(name)?.data_version(),
            history: self.machine.histories.get(name).ok_or_else(|| Error::no_history(name))?,
            generation: self.machine.generation(),
            clock_ms: self.machine.clock_ms(),
            walls_ahead_ms: self.machine.meta.stamp.walls_ahead_ms,
        })
    }
}
