//! The flags of keys, for `drey import`, `drey compare` and `drey revert`.

use bytes::Bytes;
use drey_client::proto::{
    FlaggedEntry, PutWithFlagsRequest, PutWithFlagsResponse, ScanFlagsRequest, ScanFlagsResponse,
};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::ReadMode::Linearizable;
use drey_core::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, Locking};
use drey_core::operation::keyspace::{Found, Query};
use drey_core::operation::{
    BatchOp, Comparison, Condition, KeyValue, Transaction, TransactionOp, TransactionResult, WriteId,
};
use drey_core::{Error, Version};
use drey_node::calls::requests::{Txn, TxnReply};

use super::ConsulKeyspace;
use crate::Call;
use crate::keys::kv;
use crate::keyspace::wrong_outcome;

/// The most keys whose flags one call sets.
const KEYS_MAX: usize = 4_096;
/// The most keys whose past flags one read scans.
const SCANS_PER_READ_MAX: usize = 256;
/// The flags by which Consul's clients mark the key that lists the holders of a semaphore. No session locks that key.
const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// Fails if a call would set the flags of too many keys.
pub fn check_count(keys: usize) -> Result<(), Error> {
    if keys <= KEYS_MAX {
        Ok(())
    } else {
        Err(Error::invalid(format!("one call sets the flags of at most {KEYS_MAX} keys")))
    }
}

fn unguarded(key: Key, action: Action) -> TransactionOp {
    TransactionOp::Guarded(GuardedOp { key, guard: Guard::Always, action })
}

fn without_values(range: KeyRange, at: Option<Version>) -> Query {
    let mut query = Query::new(range);
    query.read.keys_only = true;
    query.read.at = at;
    query
}

fn of_key(key: &Key, at: Option<Version>) -> Query {
    without_values(KeyRange::of_key(key.as_bytes().clone()), at)
}

/// Returns the flags in the result of a read of one key. A missing key has none.
fn flags_of(entries: &[KeyValue]) -> u64 {
    entries.first().map_or(0, |found| found.attributes.flags)
}

/// Returns the flags that keys had at a version, also if the compaction of a client has hidden that version.
async fn flags_at(keyspace: ConsulKeyspace<'_>, keys: &[&Key], at: Version) -> Result<Vec<u64>, Error> {
    // Queries come first, because a read can go to a leader whose program is too old to answer scans.
    let queried = keyspace.query_all(Linearizable, keys.iter().map(|key| of_key(key, Some(at))).collect()).await;
    let flags = match queried {
        Err(error) if matches!(error.plain(), Error::Compacted(_)) => scan_flags_at(keyspace, keys, at).await?,
        queried => queried?.1.iter().map(|found| flags_of(&found.entries)).collect(),
    };
    keyspace.release_reply();
    Ok(flags)
}

/// Reads the flags of keys with scans, which see all versions that the history keeps.
async fn scan_flags_at(keyspace: ConsulKeyspace<'_>, keys: &[&Key], at: Version) -> Result<Vec<u64>, Error> {
    let mut flags = Vec::with_capacity(keys.len());
    while flags.len() < keys.len() {
        let done = flags.len();
        let scans = keys[done..].iter().take(SCANS_PER_READ_MAX).map(|key| of_key(key, Some(at)).read);
        let transaction = Transaction::new(Vec::new(), scans.map(TransactionOp::Scan).collect(), Vec::new());
        keyspace.release_reply();
        let (_, branch) = keyspace.0.read(Linearizable, transaction).await?;
        // Large values can use up the effort of a read before its last scan.
        flags.extend(branch.results.iter().map_while(|result| match result {
            TransactionResult::Scan { entries, more: false } => Some(flags_of(entries)),
            _ => None,
        }));
        if flags.len() == done {
            return Err(wrong_outcome());
        }
    }
    Ok(flags)
}

/// `Buckets.PutWithFlags`.
pub async fn put_with_flags(call: &Call, request: PutWithFlagsRequest) -> Result<PutWithFlagsResponse, Error> {
    check_count(request.entries.len())?;
    let put = |FlaggedEntry { key, value, flags, .. }| {
        Ok(unguarded(Key::new(key)?, Action::Put { value, flags, locking: Locking::Keep }))
    };
    let ops = request.entries.into_iter().map(put).collect::<Result<_, Error>>()?;
    ConsulKeyspace::open(call, &BucketName::new(request.bucket)?).await?.apply(ops).await?;
    Ok(PutWithFlagsResponse {})
}

/// `Buckets.ScanFlags`.
pub async fn scan_flags(call: &Call, request: ScanFlagsRequest) -> Result<ScanFlagsResponse, Error> {
    let name = BucketName::new(request.bucket)?;
    let at = request.at_version.map(Version);
    let query = without_values(KeyRange::new(Some(request.start), request.end)?, at);
    let keyspace = ConsulKeyspace::open(call, &name).await?;
    let (entries, next) = match keyspace.0.page(Linearizable, query.clone()).await {
        Err(error) if matches!(error.plain(), Error::Compacted(_)) => hidden_page(keyspace, query).await?,
        read => read.map(|(_, found)| (found.entries, found.rest.and_then(|rest| rest.start)))?,
    };
    let flagged = |found: KeyValue| FlaggedEntry {
        flags: found.attributes.flags,
        is_held: is_held(&found),
        ends_with_holder: found.lease != 0 && found.attributes.lock != Some(Behavior::Release),
        key: found.entry.key,
        value: Bytes::new(),
    };
    let entries = entries.into_iter().map(flagged).filter(|entry| entry.flags != 0 || entry.is_held).collect();
    Ok(ScanFlagsResponse { entries, next, at_version: request.at_version })
}

/// Reads a page of a version that the compaction of a client has hidden, and the start of the next page.
async fn hidden_page(keyspace: ConsulKeyspace<'_>, query: Query) -> Result<(Vec<KeyValue>, Option<Bytes>), Error> {
    let transaction = Transaction::new(Vec::new(), vec![TransactionOp::Scan(query.read)], Vec::new());
    match keyspace.0.read(Linearizable, transaction).await?.1.results.pop() {
        Some(TransactionResult::Scan { entries, more: false }) => Ok((entries, None)),
        Some(TransactionResult::Scan { entries, more: true }) => {
            let next = [&entries.last().ok_or_else(wrong_outcome)?.entry.key[..], &[0]].concat();
            Ok((entries, Some(next.into())))
        }
        _ => Err(wrong_outcome()),
    }
}

fn is_held(found: &KeyValue) -> bool {
    found.lease != 0 || found.attributes.lock.is_some() || found.attributes.flags == SEMAPHORE_FLAGS
}

/// Makes a transaction, and then gives the keys that it has put the flags which they had at a version. Its
/// comparisons fail if it would change a key with a lease or a lock, which could then get a second holder.
pub async fn write_with_former_flags(
    call: &Call,
    name: BucketName,
    id: Option<WriteId>,
    mut txn: Txn,
    at: Version,
) -> Result<TxnReply, Error> {
    // The request keeps its memory for its own write, and then that of its reply.
    let part = call.new_part(call.left_ms());
    if !ConsulKeyspace::is_supported(call) {
        return kv::send(call, name, id, txn).await;
    }
    let Txn { compare, success, .. } = &mut txn;
    let keyspace = ConsulKeyspace::open(&part, &name).await?;
    check_count(success.len())?;
    let keys: Vec<_> = success
        .iter()
        .filter_map(|op| if let BatchOp::Put { key, .. } | BatchOp::Delete { key } = op { Some(key) } else { None })
        .collect();
    keyspace.0.may_read_at(Linearizable, Some(at)).await?;
    let former_flags = flags_at(keyspace, &keys, at).await?;
    let (_, current) = keyspace.query_all(Linearizable, keys.iter().map(|key| of_key(key, None)).collect()).await?;
    let mut differing = Vec::new();
    for ((key, flags), found) in keys.iter().zip(former_flags).zip(&current) {
        if flags != flags_of(&found.entries) {
            differing.push((Key::clone(key), flags));
        }
    }
    let is_locked = |found: &Found| found.entries.iter().any(is_held);
    compare.extend(current.iter().position(is_locked).map(|at| (keys[at].clone(), Condition::Exists(false))));
    drop(current);
    keyspace.release_reply();
    let reply = kv::send(call, name.clone(), id, txn).await?;
    if reply.succeeded && !differing.is_empty() {
        let if_unchanged = |(key, flags): (Key, u64)| {
            let compare = vec![Comparison::Key { key: key.clone(), condition: Condition::VersionIs(reply.version) }];
            TransactionOp::Transaction(Transaction::new(
                compare,
                vec![unguarded(key, Action::SetFlags(flags))],
                Vec::new(),
            ))
        };
        // The values are written, so no error may say that nothing was.
        keyspace.apply(differing.into_iter().map(if_unchanged).collect()).await.map_err(|_| Error::OutcomeUnknown)?;
    }
    Ok(reply)
}
