//! Checks the requests on keys, in etcd's order, and translates them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::limits::{BATCH_OPS_MAX, KEY_BOUND_BYTES_MAX, TRANSACTION_DEPTH_MAX, VALUE_BYTES_MAX};
use drey_core::name::{Key, KeyRange};
use drey_core::operation::keyspace::{Query, SortField};
use drey_core::operation::{Comparison, Operand, ReadMode, Relation, Transaction, TransactionOp};
use drey_core::{Error, Version, small_limits};
use drey_etcd_api::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};
use drey_service::budgets::etcd_limits::EtcdLimits;
use prost::Message;

use crate::errors::{
    DUPLICATE_KEY, EMPTY_KEY, INVALID_SORT, KEY_NOT_FOUND, LEASE_PROVIDED, Served, TOO_LARGE, TOO_MANY_OPS,
    VALUE_PROVIDED,
};

/// Returns the most items of a transaction, with all those in it.
pub(crate) fn items_max(limits: EtcdLimits) -> usize {
    (32 * limits.txn_ops).clamp(small_limits::BATCH_OPS_MAX, BATCH_OPS_MAX)
}

/// Returns the keys that a request names. The range is empty if it ends too early.
pub(crate) fn range(key: Bytes, end: Bytes) -> Served<KeyRange> {
    // A longer bound has the same stored keys on each side.
    let bound = |bytes: Bytes| Some(bytes.slice(..bytes.len().min(KEY_BOUND_BYTES_MAX)));
    match &end[..] {
        _ if key.is_empty() => Err(EMPTY_KEY.into()),
        [] if key.len() < KEY_BOUND_BYTES_MAX => Ok(KeyRange::of_key(key)),
        [0] => Ok(KeyRange { start: bound(key), end: None }),
        _ => Ok(KeyRange { end: bound(end.max(key.clone())), start: bound(key) }),
    }
}

pub(crate) fn key(key: Bytes) -> Served<Key> {
    let error = if key.is_empty() { EMPTY_KEY } else { TOO_LARGE };
    Key::new(key).map_err(|_| error.into())
}

/// Negative revisions mean the same as 0.
pub(crate) fn version(revision: i64) -> Version {
    Version(revision.max(0).cast_unsigned())
}

pub(crate) fn mode(is_serializable: bool) -> ReadMode {
    if is_serializable { ReadMode::Local } else { ReadMode::Linearizable }
}

fn between(min: i64, max: i64) -> RangeInclusive<Version> {
    version(min)..=version(if max == 0 { i64::MAX } else { max })
}

pub(crate) fn check_size(bytes: usize, limits: EtcdLimits) -> Served<()> {
    if bytes > limits.request_bytes { Err(TOO_LARGE.into()) } else { Ok(()) }
}

pub(crate) fn query(request: RangeRequest) -> Served<Query> {
    let mut query = Query::new(range(request.key, request.range_end)?);
    query.read.reverse = SortOrder::try_from(request.sort_order).map_err(|_| INVALID_SORT)? == SortOrder::Descend;
    query.sort = match SortTarget::try_from(request.sort_target).map_err(|_| INVALID_SORT)? {
        SortTarget::Key => None,
        SortTarget::Version => Some(SortField::Puts),
        SortTarget::Create => Some(SortField::Created),
        SortTarget::Mod => Some(SortField::Version),
        SortTarget::Value => Some(SortField::Value),
    };
    query.read.limit = request.limit.max(0).cast_unsigned();
    query.read.at = (request.revision > 0).then(|| version(request.revision));
    (query.read.keys_only, query.count_only) = (request.keys_only, request.count_only);
    query.versions = between(request.min_mod_revision, request.max_mod_revision);
    query.created = between(request.min_create_revision, request.max_create_revision);
    Ok(query)
}

pub(crate) fn put(request: PutRequest, limits: EtcdLimits) -> Served<TransactionOp> {
    let bytes = request.encoded_len();
    set(request).and_then(|op| check_size(bytes, limits).map(|()| op))
}

fn set(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest) -> Served<TransactionOp> {
    let key = self::key(key)?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(TOO_LARGE.into());
    }
    if ignore_value && !value.is_empty() {
        return Err(VALUE_PROVIDED.into());
    }
    if ignore_lease && lease != 0 {
        return Err(LEASE_PROVIDED.into());
    }
    let (value, lease) = ((!ignore_value).then_some(value), (!ignore_lease).then_some(lease.cast_unsigned()));
    Ok(TransactionOp::Set { key, value, lease, with_previous: prev_kv })
}

pub(crate) fn delete_range(request: DeleteRangeRequest) -> Served<TransactionOp> {
    Ok(TransactionOp::Remove { range: range(request.key, request.range_end)?, with_previous: request.prev_kv })
}

pub(crate) fn txn(request: TxnRequest, limits: EtcdLimits) -> Served<Transaction> {
    let bytes = request.encoded_len();
    let transaction = transaction(request, limits.txn_ops, 1, &mut items_max(limits))?;
    for ops in [&transaction.success, &transaction.failure] {
        if !matches!(ops[..], [] | [TransactionOp::Set { .. } | TransactionOp::Query(_)]) {
            Written::by(ops)?;
        }
    }
    check_size(bytes, limits).map(|()| transaction)
}

fn transaction(request: TxnRequest, list_max: usize, depth: usize, items_left: &mut usize) -> Served<Transaction> {
    let TxnRequest { compare, success, failure } = request;
    *items_left = items_left.checked_sub(compare.len() + success.len() + failure.len()).ok_or(TOO_MANY_OPS)?;
    let left = list_max.checked_sub(compare.len().max(success.len()).max(failure.len()));
    let left = left.filter(|_| depth <= TRANSACTION_DEPTH_MAX).ok_or(TOO_MANY_OPS)?;
    let compare = compare.into_iter().map(comparison).collect::<Served<_>>()?;
    let mut op = |op| match op {
        RequestOp { request_range: Some(range), request_put: None, request_delete_range: None, request_txn: None } => {
            query(range).map(TransactionOp::Query)
        }
        RequestOp { request_range: None, request_put: Some(put), request_delete_range: None, request_txn: None } => {
            set(put)
        }
        RequestOp { request_range: None, request_put: None, request_delete_range: Some(delete), request_txn: None } => {
            delete_range(delete)
        }
        RequestOp { request_range: None, request_put: None, request_delete_range: None, request_txn: Some(nested) } => {
            transaction(nested, left, depth + 1, items_left).map(TransactionOp::Transaction)
        }
        op if op == RequestOp::default() => Err(KEY_NOT_FOUND.into()),
        _ => Err(Error::invalid("an operation has several requests").into()),
    };
    // Collecting would keep the list of the requests, which is several times as large.
    let mut convert = |requests: Vec<RequestOp>| {
        let mut ops = Vec::with_capacity(requests.len());
        requests.into_iter().try_for_each(|request| op(request).map(|op| ops.push(op))).map(|()| ops)
    };
    Ok(Transaction::new(compare, convert(success)?, convert(failure)?))
}

fn comparison(compare: Compare) -> Served<Comparison> {
    let range = range(compare.key, compare.range_end)?;
    let unknown = |_| Error::invalid("a comparison has an unknown result or target");
    let relation = match CompareResult::try_from(compare.result).map_err(unknown)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    // A negative number becomes one above those of all keys, so the relation turns around.
    let with = |number: i64, operand: fn(u64) -> Operand| match relation {
        Relation::Greater if number < 0 => (Relation::Less, operand(u64::MAX)),
        Relation::Less if number < 0 => (Relation::Greater, operand(u64::MAX)),
        _ => (relation, operand(number.cast_unsigned())),
    };
    let (relation, operand) = match CompareTarget::try_from(compare.target).map_err(unknown)? {
        CompareTarget::Version => with(compare.version, Operand::Puts),
        CompareTarget::Create => with(compare.create_revision, |number| Operand::Created(Version(number))),
        CompareTarget::Mod => with(compare.mod_revision, |number| Operand::Version(Version(number))),
        CompareTarget::Value => (relation, Operand::Value(compare.value)),
        CompareTarget::Lease => (relation, Operand::Lease(compare.lease.cast_unsigned())),
    };
    Ok(Comparison::Range { range, relation, operand })
}

/// The keys that operations may change.
#[derive(Default)]
struct Written<'a> {
    puts: BTreeSet<&'a Bytes>,
    /// The starts and ends of the deleted ranges, which are merged where they overlap.
    deletes: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> Written<'a> {
    /// Fails if two of the operations can change one key, unless both delete it.
    fn by(ops: &'a [TransactionOp]) -> Served<Written<'a>> {
        let mut all = Written::default();
        for op in ops {
            let mut own = Written::default();
            match op {
                TransactionOp::Set { key, .. } => own.puts.extend([key.as_bytes()]),
                TransactionOp::Remove { range, .. } => {
                    own.delete(range.start.clone().unwrap_or_default(), range.end.clone())
                }
                TransactionOp::Transaction(nested) => {
                    own = Written::by(&nested.success)?;
                    own.add(Written::by(&nested.failure)?);
                }
                _ => continue,
            }
            if own.puts.iter().any(|key| all.changes(key)) || own.deletes.iter().any(|range| all.has_put_in(range)) {
                return Err(DUPLICATE_KEY.into());
            }
            all.add(own);
        }
        Ok(all)
    }

    fn add(&mut self, other: Written<'a>) {
        self.puts.extend(other.puts);
        other.deletes.into_iter().for_each(|(start, end)| self.delete(start, end));
    }

    fn delete(&mut self, mut start: Bytes, mut end: Option<Bytes>) {
        if let Some((earlier, _)) = self.deleted_with(&start) {
            start = earlier.clone();
        }
        while let Some((next, _)) = self.deletes.range(start.clone()..).next()
            && (is_before(next, end.as_ref()) || *next == start)
        {
            let other_end = self.deletes.remove(&next.clone()).flatten();
            end = end.zip(other_end).map(|(one, other)| one.max(other));
        }
        self.deletes.insert(start, end);
    }

    fn deleted_with(&self, key: &Bytes) -> Option<(&Bytes, &Option<Bytes>)> {
        self.deletes.range::<Bytes, _>(..=key).next_back().filter(|(_, end)| is_before(key, end.as_ref()))
    }

    fn changes(&self, key: &Bytes) -> bool {
        self.puts.contains(key) || self.deleted_with(key).is_some()
    }

    fn has_put_in(&self, (start, end): (&Bytes, &Option<Bytes>)) -> bool {
        self.puts.range::<Bytes, _>(start..).next().is_some_and(|key| is_before(key, end.as_ref()))
    }
}

fn is_before(key: &Bytes, end: Option<&Bytes>) -> bool {
    end.is_none_or(|end| key < end)
}
