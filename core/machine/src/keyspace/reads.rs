//! The table of the reads of keyspaces that a view answers.

use bytes::Bytes;
use drey_types::Version;
use drey_types::encoding::writes::transaction;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT;
use drey_types::knobs::Knob;
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{FIRST_VERSION, Header, KeyspaceRead, Outcome};
use drey_types::operation::{Branch, Reply, TransactionOp, TransactionResult};
use drey_types::store::{MemoryStore, Read, StoreError};

use super::Allowance;
use crate::Catalog;
use crate::evaluator::{Conditional, Effort, Grounds, Op, Path};
use crate::history::{History, Past};
use crate::keyspace::KeyCounts;

/// The limits of one read. With the largest value on top, its reply is still within that of a call.
const PAGE: Allowance = Allowance { reply_bytes: 700 << 10, cost: 16 << 20 };
/// The number of keys of a lease in one reply.
const LEASE_KEYS_MAX: usize = 256;

impl Catalog {
    pub fn read_keyspace(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        read: &KeyspaceRead,
        clock_ms: u64,
    ) -> Result<Reply, Failure> {
        let answer = |past: Past| {
            let header = Header { version: past.history.version(), term: self.term };
            Ok(header.reply(past.read_keyspace(name, read, &self.key_counts)?))
        };
        if self.buckets.records.contains_key(name) {
            return answer(self.past(reader, name, clock_ms)?);
        }
        let (reader, history) = (&MemoryStore::default(), &History::of_keyspace(name, Version(0), FIRST_VERSION, 0));
        answer(Past {
            reader,
            history,
            generation: self.generation,
            data_version: Version(0),
            clock_ms,
            walls_ahead_ms: 0,
            has_chains: true,
        })
    }
}

impl Past<'_> {
    fn read_keyspace(&self, name: &BucketName, read: &KeyspaceRead, counts: &KeyCounts) -> Result<Outcome, Failure> {
        if !matches!(read, KeyspaceRead::Describe | KeyspaceRead::Leases { .. }) {
            self.history.check_complete()?;
        }
        let mut left = Allowance { cost: Knob::QueryCost.or(PAGE.cost), ..PAGE };
        Ok(match read {
            KeyspaceRead::Describe => {
                let first = self.history.first.max(self.history.first_visible());
                Outcome::Described { first, import: self.history.import() }
            }
            KeyspaceRead::Query(query) => Outcome::Found(self.query(query, Some(counts), &mut left)?),
            KeyspaceRead::Transaction(transaction) => {
                transaction::validate(transaction, true)?;
                let grounds =
                    Grounds { name, state: self.state(self.history.version()), past: Some(self), format: FORMAT };
                let path = grounds.decide(Conditional::Transaction(transaction), &mut Effort::default())?;
                Outcome::Branch(self.read_branch(path, counts, &mut left)?)
            }
            KeyspaceRead::Lease { id, keys_from } => self.lease_with_keys(*id, keys_from.clone())?,
            KeyspaceRead::Leases { from } => {
                let (mut leases, next) = self.leases(*from)?;
                leases.retain(|lease| lease.exists());
                Outcome::Leases { leases, next }
            }
            KeyspaceRead::Session { id } => {
                let sessions = Vec::from_iter(self.live_session(*id)?);
                Outcome::Sessions { sessions, next: None, index: self.history.session_index() }
            }
            KeyspaceRead::Sessions { from } => {
                let (sessions, next) = self.sessions(*from)?;
                Outcome::Sessions { sessions, next, index: self.history.session_index() }
            }
            KeyspaceRead::LastRemoval { ranges, until } => {
                Outcome::LastRemoval { version: self.last_removal(ranges, *until)?, first: self.history.first }
            }
            KeyspaceRead::StoredEvents(read) => Outcome::Events(self.stored_events(name, read)?),
            KeyspaceRead::Events(_) | KeyspaceRead::Wake(_) => unreachable!("the worker has the waiting reads"),
        })
    }

    fn read_branch(&self, path: Path, counts: &KeyCounts, left: &mut Allowance) -> Result<Branch, Failure> {
        let (succeeded, mut nested) = (path.succeeded, path.nested.into_iter());
        let results = path.ops.into_iter().map(|op| match op {
            Op::Transaction(TransactionOp::Query(query)) => {
                self.query(query, Some(counts), left).map(TransactionResult::Found)
            }
            Op::Transaction(TransactionOp::Scan(read)) => self.scan(read, counts, left),
            Op::Transaction(TransactionOp::Transaction(_)) => {
                let path = nested.next().expect("each nested transaction was decided");
                self.read_branch(path, counts, left).map(TransactionResult::Transaction)
            }
            _ => Err(Error::invalid("a transaction that is read can only have queries and scans").into()),
        });
        Ok(Branch { succeeded, results: results.collect::<Result<_, _>>()? })
    }

    fn lease_with_keys(&self, id: u64, from: Option<Bytes>) -> Result<Outcome, StoreError> {
        let (lease, state) = (self.lease(id)?, self.state(self.history.version()));
        let keys_max = Knob::LeasePageItems.or(LEASE_KEYS_MAX);
        let members = from.filter(|_| lease.exists()).map(|from| self.members(id, &from, keys_max + 1));
        let (mut members, mut keys) = (members.transpose()?.unwrap_or_default().into_iter(), Vec::new());
        for key in members.by_ref().take(keys_max) {
            if state.get(&key)?.is_some_and(|record| record.header.lineage.lease == id) {
                keys.push(key);
            }
        }
        Ok(Outcome::Lease { lease, keys, next: members.next() })
    }
}
