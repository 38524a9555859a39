//! The table of the writes of keyspaces.

use drey_types::Version;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::limits::{HISTORY_MS_MAX, HISTORY_PER_BOUND};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{FIRST_VERSION, Header, KeyspaceWrite, Outcome};
use drey_types::operation::{Moment, Reply};
use drey_types::system::access::KeySet;

use crate::applier::{Applier, NewValue};
use crate::evaluator::Conditional;
use crate::history::History;

impl Applier<'_> {
    pub(crate) fn write_keyspace(&mut self, name: &BucketName, write: &KeyspaceWrite) -> Result<Reply, Failure> {
        let done = |()| Outcome::Done;
        let leases = |leases| Outcome::Leases { leases, next: None };
        let outcome = match *write {
            KeyspaceWrite::Create { .. } if self.machine.buckets.records.contains_key(name) => Outcome::Done,
            KeyspaceWrite::CreateYielding { .. } if self.machine.buckets.histories.contains_key(name) => Outcome::Done,
            KeyspaceWrite::Create { created_ms } => {
                self.create_bucket(name, None, None, false, created_ms)?;
                // The members that a recovery has given up may have had a keyspace of any name.
                let may_be_lost = self.machine.epoch() > 0 && self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES;
                let is_known = may_be_lost || self.machine.may_have_had_keyspace(name);
                self.begin_keyspace(name, if is_known { self.machine.version() } else { FIRST_VERSION });
                Outcome::Done
            }
            KeyspaceWrite::CreateYielding { created_ms, keep_ms } => {
                // The home of a tenant exists before its first client.
                if !self.machine.buckets.records.contains_key(name) {
                    self.create_bucket(name, None, None, false, created_ms)?;
                }
                self.set_history(name, Some(keep_ms))?;
                self.history_mut(name).set_yielding(true);
                Outcome::Done
            }
            KeyspaceWrite::Compact { to } => self.compact_once(name, to).map(done)?,
            KeyspaceWrite::Import { source, ref step } => self.import(name, source, step.clone()).map(done)?,
            KeyspaceWrite::Transaction { ref transaction, reply_bytes_max } => {
                self.past(name)?;
                let evaluated = self.evaluate_within(name, Conditional::Transaction(transaction), reply_bytes_max)?;
                evaluated.map_or(Outcome::Unfinished, |evaluated| Outcome::Branch(evaluated.branch))
            }
            KeyspaceWrite::Grant { id, ttl_ms } => leases(vec![self.grant(name, id, ttl_ms)?]),
            KeyspaceWrite::GrantSession { ref session, ttl_ms } => {
                leases(vec![self.grant_session(name, session, ttl_ms)?])
            }
            KeyspaceWrite::RevokeWithin { id, ref keys } if !self.is_lease_within(name, id, keys)? => {
                return Err(
                    Error::PermissionDenied("the lease has keys that the caller may not write".to_owned()).into()
                );
            }
            KeyspaceWrite::Revoke { id } | KeyspaceWrite::RevokeWithin { id, .. } => {
                match self.end_lease(name, id, NewValue::Delete)? {
                    true => Outcome::Done,
                    false => Outcome::Unfinished,
                }
            }
            KeyspaceWrite::Renew { ref ids } => {
                leases(ids.iter().map(|id| self.renew(name, *id)).collect::<Result<_, _>>()?)
            }
        };
        if self.past(name)?.history.keyspace.0.is_none() {
            self.keyspace_mut(name);
        }
        Ok(Header { version: self.past(name)?.history.version(), term: self.term }.reply(outcome))
    }

    /// Reads one key of the lease for each range that has any.
    fn is_lease_within(&self, name: &BucketName, id: u64, keys: &KeySet) -> Result<bool, Failure> {
        let past = self.past(name)?;
        let mut from: &[u8] = &[];
        while let Some(key) = past.members(id, from, 1)?.pop() {
            let Some(range) = keys.range_around(&key) else { return Ok(false) };
            let Some(end) = &range.end else { break };
            from = end;
        }
        Ok(true)
    }

    /// Gives a new bucket a history that begins at this version.
    pub(super) fn begin_keyspace(&mut self, name: &BucketName, first: Version) {
        self.machine.meta.version = self.machine.version().max(first);
        let history = History::of_keyspace(name, self.take_version(), first, self.machine.clock_ms());
        self.attach_history(name, history);
    }

    fn compact_once(&mut self, name: &BucketName, to: Version) -> Result<(), Failure> {
        let history = self.past(name)?.history;
        history.check_visible(to)?;
        if history.keyspace.0.is_some_and(|keyspace| keyspace.compacted == to) {
            return Err(Error::Compacted(format!("the history is compacted to version {to} already")).into());
        }
        if !self.keeps_compacted_changes(name)? {
            self.compact(name, Moment::Version(to))?;
        }
        self.keyspace_mut(name).compacted = to;
        Ok(())
    }

    /// Returns whether a client's compaction only hides changes, because an operator has chosen how long to
    /// keep them. Near the history's bound it removes them, since writes would soon be refused.
    fn keeps_compacted_changes(&mut self, name: &BucketName) -> Result<bool, Error> {
        let history = self.past(name)?.history;
        if !self.has_bounds() || history.keep_ms == HISTORY_MS_MAX || history.replaying.is_some() {
            return Ok(false);
        }
        // The size must include this entry's changes.
        self.write_histories();
        let bytes = self.machine.buckets.histories[name].bytes;
        Ok(self.machine.bucket(name)?.max_bytes.is_none_or(|max_bytes| bytes / (HISTORY_PER_BOUND - 1) < max_bytes))
    }
}
