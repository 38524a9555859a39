//! Writes with several operations. All comparisons see the state before the write, and each operation
//! sees those before it.

use std::cmp::Ordering;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::format::corrections;
use drey_types::knobs::Knob;
use drey_types::limits::{DELETE_RANGE_KEYS_MAX, TTL_MS_MAX};
use drey_types::name::{BucketName, Key};
use drey_types::operation::keyspace::{Found, Outcome, Query, SortField};
use drey_types::operation::policy::LimitsChange;
use drey_types::operation::ttl_flags::CARRIED_TTL;
use drey_types::operation::{
    BatchOp, Branch, Comparison, Condition, KeyValue, OpResult, Operand, Relation, Reply, Transaction, TransactionOp,
    TransactionResult,
};

use super::Model;
use super::keys::{Expiry, Ties, holds};
use crate::refusal::{Why, require};
use crate::state::{Answer, ChangeKind, Content, Value};

/// Beside [`CARRIED_TTL`], this flag says that the time to live is the default of another bucket.
const COPIED_DEFAULT_TTL: u64 = 1 << 61;

/// Splits the time to live of an operation from its flags.
fn expiry_of(ttl_ms: u64) -> Expiry {
    if ttl_ms <= TTL_MS_MAX {
        Expiry::Chosen(Some(ttl_ms))
    } else {
        Expiry::Carried(ttl_ms & !(CARRIED_TTL | COPIED_DEFAULT_TTL))
    }
}

/// The operations that the comparisons of a transaction have chosen.
struct Path<'a> {
    succeeded: bool,
    ops: &'a [TransactionOp],
    /// The paths through the nested transactions among them.
    nested: Vec<Path<'a>>,
}

/// A transaction that is being applied.
struct Running {
    version: Version,
    removed_keys: usize,
    has_unmet_guard: bool,
}

impl Model {
    pub(super) fn batch(&mut self, name: &BucketName, ops: &[BatchOp]) -> Result<Vec<OpResult>, Why> {
        self.bucket(name)?;
        let version = self.next_version(name);
        ops.iter().map(|op| self.batch_op(name, op, version)).collect()
    }

    pub(super) fn txn(
        &mut self,
        name: &BucketName,
        compare: &[(Key, Condition)],
        success: &[BatchOp],
        failure: &[BatchOp],
    ) -> Result<Reply, Why> {
        let mut succeeded = true;
        for (key, condition) in compare {
            succeeded &= holds(Some(condition), self.get(name, key.as_bytes())?.as_ref());
        }
        let ops = if succeeded { success } else { failure };
        let results = self.batch(name, ops)?;
        // A bucket that has received default times to live must not evict those keys.
        let copies_default = |op: &BatchOp| {
            matches!(op, BatchOp::Put { ttl_ms: Some(ttl_ms), .. } | BatchOp::Expire { ttl_ms: Some(ttl_ms), .. }
                if ttl_ms & COPIED_DEFAULT_TTL != 0)
        };
        let knows_that = self.bucket(name)?.policy.as_ref().is_some_and(|policy| policy.had_default_ttl);
        if ops.iter().any(copies_default) && !knows_that {
            self.set_limits(name, &LimitsChange { had_default_ttl: true, ..LimitsChange::new(None, None, None) })?;
        }
        Ok(Reply::Txn { succeeded, version: self.version_of(name), results })
    }

    pub(super) fn batch_op(&mut self, name: &BucketName, op: &BatchOp, version: Version) -> Result<OpResult, Why> {
        let affected = |affected: usize| OpResult { affected: affected as u64, ..OpResult::default() };
        let write = |model: &mut Model, key: &Key, value: Bytes, expiry| {
            model.check_history_room(name)?;
            model.set(name, key.as_bytes(), Content::Plain(value), (expiry, Ties::Plain), version)
        };
        match op {
            BatchOp::Get { key } => {
                let entry = self.get_plain(name, key.as_bytes())?.map(|value| self.entry(key.as_bytes(), &value));
                Ok(OpResult { entry, ..affected(0) })
            }
            BatchOp::Put { key, value, ttl_ms } => {
                write(self, key, value.clone(), ttl_ms.map_or(Expiry::Default, expiry_of)).and(Ok(affected(1)))
            }
            BatchOp::Replace { key, value } => write(self, key, value.clone(), Expiry::Kept).and(Ok(affected(1))),
            BatchOp::Append { key, value } => {
                let start = self.get_plain(name, key.as_bytes())?.map(|old| old.shown()).unwrap_or_default();
                write(self, key, [start, value.clone()].concat().into(), Expiry::Kept).and(Ok(affected(1)))
            }
            BatchOp::Increment { key, by } => {
                let text = self.get_plain(name, key.as_bytes())?.map_or("0".into(), |old| old.shown());
                // Only the form that an increment writes is a number: no sign `+`, and no leading zeros.
                let number = String::from_utf8_lossy(&text).parse::<i64>().ok().filter(|it| it.to_string() == text);
                let sum = number.and_then(|number| number.checked_add(*by)).ok_or(Why::NotANumber)?;
                let new = write(self, key, sum.to_string().into(), Expiry::Kept)?;
                Ok(OpResult { entry: Some(self.entry(key.as_bytes(), &new)), ..affected(1) })
            }
            BatchOp::Expire { key, ttl_ms } => {
                let Some(old) = self.get(name, key.as_bytes())? else { return Ok(affected(0)) };
                let expiry = ttl_ms.map_or(Expiry::Chosen(None), expiry_of);
                self.change_expiry(name, key.as_bytes(), old, expiry, version).and(Ok(affected(1)))
            }
            BatchOp::Delete { key } => {
                if self.get(name, key.as_bytes())?.is_none() {
                    return Ok(affected(0));
                }
                self.change(name, key.as_bytes(), ChangeKind::Delete, None, version).and(Ok(affected(1)))
            }
            BatchOp::DeleteRange { range, return_keys } => {
                let keys = self.remove_range(name, range, usize::MAX, version)?;
                let result = affected(keys.len());
                Ok(OpResult { keys: if *return_keys { keys } else { Vec::new() }, ..result })
            }
        }
    }

    pub(super) fn transaction(&mut self, name: &BucketName, transaction: &Transaction) -> Result<Branch, Why> {
        self.bucket(name)?;
        let path = self.decide(name, transaction)?;
        self.check_versions_read(name, &path)?;
        let before = self.clone();
        let mut running = Running { version: self.next_version(name), removed_keys: 0, has_unmet_guard: false };
        let mut branch = self.follow_path(name, &path, &mut running)?;
        // A transaction of Consul's API reports all its unmet guards, and then has no effect.
        if running.has_unmet_guard {
            *self = before;
            branch.succeeded = false;
        }
        Ok(branch)
    }

    /// A caller can limit the size of the reply. A transaction whose reply is larger has no effect.
    pub(super) fn keyspace_transaction(
        &mut self,
        name: &BucketName,
        transaction: &Transaction,
        reply_bytes_max: usize,
        answer: &Answer,
    ) -> Result<Outcome, Why> {
        self.history(name)?;
        let before = self.clone();
        let branch = self.transaction(name, transaction)?;
        let is_withheld = matches!(answer, Ok(Reply::Keyspace { outcome: Outcome::Unfinished, .. }));
        // The text of a reply is longer than its bytes.
        if is_withheld && format!("{branch:?}").len() > reply_bytes_max {
            *self = before;
            return Ok(Outcome::Unfinished);
        }
        Ok(Outcome::Branch(branch))
    }

    fn decide<'a>(&self, name: &BucketName, transaction: &'a Transaction) -> Result<Path<'a>, Why> {
        let mut succeeded = true;
        for comparison in &transaction.compare {
            succeeded &= self.compare(name, comparison)?;
        }
        let ops = if succeeded { &transaction.success } else { &transaction.failure };
        let mut nested = Vec::new();
        for op in ops {
            match op {
                TransactionOp::Transaction(inner) => nested.push(self.decide(name, inner)?),
                // As in etcd, these are checked before any operation runs.
                TransactionOp::Set { key, value, lease, .. } => {
                    let keeps_something = value.is_none() || lease.is_none();
                    require(!keeps_something || self.get(name, key.as_bytes())?.is_some(), Why::KeyNotFound)?;
                    require(lease.is_none_or(|id| id == 0 || self.live_lease(name, id).is_some()), Why::LeaseNotFound)?;
                }
                TransactionOp::Op(_)
                | TransactionOp::Scan(_)
                | TransactionOp::Query(_)
                | TransactionOp::Remove { .. }
                | TransactionOp::Guarded(_) => {}
            }
        }
        Ok(Path { succeeded, ops, nested })
    }

    fn check_versions_read(&self, name: &BucketName, path: &Path) -> Result<(), Why> {
        let mut nested = path.nested.iter();
        for op in path.ops {
            match op {
                TransactionOp::Scan(read) if let Some(at) = read.at => self.history(name)?.check_readable(at)?,
                TransactionOp::Query(query) if let Some(at) = query.read.at => self.history(name)?.check_visible(at)?,
                TransactionOp::Transaction(_) => {
                    nested.next().map_or(Ok(()), |it| self.check_versions_read(name, it))?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A comparison of a range must hold for each of its keys. An empty range counts as a missing key.
    fn compare(&self, name: &BucketName, comparison: &Comparison) -> Result<bool, Why> {
        let (range, relation, operand) = match comparison {
            Comparison::Key { key, condition } => {
                return Ok(holds(Some(condition), self.get(name, key.as_bytes())?.as_ref()));
            }
            Comparison::Range { range, relation, operand } => (range, relation, operand),
        };
        if matches!(operand, Operand::Created(_) | Operand::Puts(_)) {
            self.history(name)?;
        }
        let relates = |found: Option<&Value>| {
            let ordering = match operand {
                Operand::Version(other) => found.map_or(Version(0), |it| it.version).cmp(other),
                Operand::Created(other) => found.map_or(Version(0), |it| it.created).cmp(other),
                Operand::Puts(other) => found.map_or(0, |it| it.puts).cmp(other),
                Operand::Lease(other) => found.map_or(0, |it| it.lease).cast_signed().cmp(&other.cast_signed()),
                Operand::Value(other) => match found.map(|value| &value.content) {
                    Some(Content::Plain(value)) => value.cmp(other),
                    Some(Content::Collection(_)) if self.format >= corrections::COLLECTION_HAS_NO_VALUE => {
                        return false;
                    }
                    // In earlier formats, a collection sorts by the number of its type.
                    Some(Content::Collection(it)) => it.kind.to_bytes().cmp(other).then(Ordering::Greater),
                    None => return false,
                },
            };
            match relation {
                Relation::Equal => ordering == Ordering::Equal,
                Relation::NotEqual => ordering != Ordering::Equal,
                Relation::Less => ordering == Ordering::Less,
                Relation::Greater => ordering == Ordering::Greater,
            }
        };
        let found = self.list(name, range, None)?;
        Ok(if found.is_empty() { relates(None) } else { found.iter().all(|(_, value)| relates(Some(value))) })
    }

    fn follow_path(&mut self, name: &BucketName, path: &Path, running: &mut Running) -> Result<Branch, Why> {
        let mut nested = path.nested.iter();
        let mut results = Vec::new();
        for op in path.ops {
            results.push(match op {
                TransactionOp::Op(op) => TransactionResult::Op(self.batch_op(name, op, running.version)?),
                TransactionOp::Transaction(_) => {
                    let path = nested.next().expect("each nested transaction was decided");
                    TransactionResult::Transaction(self.follow_path(name, path, running)?)
                }
                TransactionOp::Scan(read) => {
                    let found = self.query(name, &Query { read: read.clone(), ..Query::new(read.range.clone()) })?;
                    TransactionResult::Scan { entries: found.entries, more: found.more }
                }
                TransactionOp::Query(query) => TransactionResult::Found(self.query(name, query)?),
                TransactionOp::Set { key, value, lease, with_previous } => {
                    let previous = self.set_with_lease(name, key.as_bytes(), value.clone(), *lease, running.version)?;
                    TransactionResult::Set(if *with_previous { previous } else { None })
                }
                TransactionOp::Remove { range, with_previous } => {
                    let found = self.list(name, range, None)?;
                    running.removed_keys += found.len();
                    require(running.removed_keys <= Knob::RemovedKeys.or(DELETE_RANGE_KEYS_MAX), Why::TooManyKeys)?;
                    for (key, _) in &found {
                        self.change(name, key, ChangeKind::Delete, None, running.version)?;
                    }
                    let shown = if *with_previous { &found[..] } else { &[] };
                    let previous = shown.iter().map(|(key, value)| self.key_value(key, value)).collect();
                    TransactionResult::Removed { count: found.len() as u64, previous }
                }
                TransactionOp::Guarded(op) => {
                    let (entry, unmet) = self.guarded(name, op, running.version)?;
                    running.has_unmet_guard |= unmet.is_some();
                    TransactionResult::Guarded { entry, unmet }
                }
            });
        }
        Ok(Branch { succeeded: path.succeeded, results })
    }

    /// The put of etcd's API can keep the key's value or its lease. Returns what the key had before.
    fn set_with_lease(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        value: Option<Bytes>,
        lease: Option<u64>,
        version: Version,
    ) -> Result<Option<KeyValue>, Why> {
        let old = self.get(name, key)?;
        let value = value.or(old.as_ref().map(Value::shown)).ok_or(Why::KeyNotFound)?;
        let lease = lease.or(old.as_ref().map(|old| old.lease)).ok_or(Why::KeyNotFound)?;
        self.check_history_room(name)?;
        let expiry = if lease == 0 { Expiry::Default } else { Expiry::At(None) };
        self.set(name, key, Content::Plain(value), (expiry, Ties::Lease(lease)), version)?;
        Ok(old.map(|old| self.key_value(key, &old)))
    }

    /// As in etcd, the count ignores the filters and the limit.
    pub(crate) fn query(&self, name: &BucketName, query: &Query) -> Result<Found, Why> {
        let Query { read, sort, count_only, versions, created } = query;
        let mut found = self.list(name, &read.range, read.at)?;
        let count = found.len() as u64;
        found.retain(|(_, value)| !count_only && versions.contains(&value.version) && created.contains(&value.created));
        found.sort_by(|(one_key, one), (other_key, other)| {
            let ordering = match sort {
                None => one_key.cmp(other_key),
                Some(SortField::Version) => one.version.cmp(&other.version),
                Some(SortField::Value) => one.shown().cmp(&other.shown()),
                Some(SortField::Created) => one.created.cmp(&other.created),
                Some(SortField::Puts) => one.puts.cmp(&other.puts),
            };
            if read.reverse { ordering.reverse() } else { ordering }
        });
        let limit = if read.limit == 0 { usize::MAX } else { read.limit as usize };
        let mut entries: Vec<KeyValue> =
            found.iter().take(limit).map(|(key, value)| self.key_value(key, value)).collect();
        if read.keys_only {
            entries.iter_mut().for_each(|found| found.entry.value = Bytes::new());
        }
        Ok(Found { entries, count, more: found.len() > limit, rest: None })
    }
}
