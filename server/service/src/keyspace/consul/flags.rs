//! The flags of keys, for `drey import`, `drey compare` and `drey revert`.

use bytes::Bytes;
use drey_client::proto::{
    FlaggedEntry, PutWithFlagsRequest, PutWithFlagsResponse, ScanFlagsRequest, ScanFlagsResponse,
};
use drey_core::internal::locks::{Action, Guard, GuardedOp, Locking};
use drey_core::internal::{Command, Reply, Write};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::ReadMode::Linearizable;
use drey_core::operation::keyspace::{Found, Query};
use drey_core::operation::{BatchOp, Comparison, Condition, Transaction, TransactionOp};
use drey_core::{Error, Version};

use super::ConsulKeyspace;
use crate::Call;
use crate::keys::kv;

/// The most keys whose flags one call sets.
const KEYS_MAX: usize = 4_096;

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

/// `Buckets.PutWithFlags`.
pub async fn put_with_flags(call: &Call, request: PutWithFlagsRequest) -> Result<PutWithFlagsResponse, Error> {
    check_count(request.entries.len())?;
    let put = |FlaggedEntry { key, value, flags }| {
        Ok(unguarded(Key::new(key)?, Action::Put { value, flags, locking: Locking::Keep }))
    };
    let ops = request.entries.into_iter().map(put).collect::<Result<_, Error>>()?;
    ConsulKeyspace::open(call, &BucketName::new(request.bucket)?).await?.apply(ops).await?;
    Ok(PutWithFlagsResponse {})
}

/// `Buckets.ScanFlags`.
pub async fn scan_flags(call: &Call, request: ScanFlagsRequest) -> Result<ScanFlagsResponse, Error> {
    let name = BucketName::new(request.bucket)?;
    let query = without_values(KeyRange::new(Some(request.start), request.end)?, None);
    let (_, found) = ConsulKeyspace::open(call, &name).await?.0.page(Linearizable, query).await?;
    let flagged = found.entries.into_iter().filter(|found| found.attributes.flags != 0);
    let entries =
        flagged.map(|found| FlaggedEntry { key: found.entry.key, value: Bytes::new(), flags: found.attributes.flags });
    Ok(ScanFlagsResponse { entries: entries.collect(), next: found.rest.and_then(|rest| rest.start) })
}

/// Makes a [`Write::Txn`], and then gives the keys that it has put the flags which they had at a version. Its
/// comparisons fail if it would change a locked key, whose lock could then get a second holder.
pub async fn write_with_former_flags(call: &Call, mut command: Command, at: Version) -> Result<Reply, Error> {
    let name = command.bucket.clone();
    // The request keeps its memory for its own write, and then that of its reply.
    let part = call.new_part(call.left_ms());
    let (Write::Txn { compare, success, .. }, true) = (&mut command.write, ConsulKeyspace::is_supported(call)) else {
        return kv::write(call, command).await;
    };
    let keyspace = ConsulKeyspace::open(&part, &name).await?;
    check_count(success.len())?;
    let keys: Vec<_> = success
        .iter()
        .filter_map(|op| if let BatchOp::Put { key, .. } | BatchOp::Delete { key } = op { Some(key) } else { None })
        .collect();
    let both = |key: &&Key| [Some(at), None].map(|at| without_values(KeyRange::of_key(key.as_bytes().clone()), at));
    let flags_of = |found: &Found| found.entries.first().map_or(0, |found| found.attributes.flags);
    let (_, found) = keyspace.query_all(Linearizable, keys.iter().flat_map(both).collect()).await?;
    let pairs = keys.iter().zip(found.chunks(2)).filter(|(_, pair)| flags_of(&pair[0]) != flags_of(&pair[1]));
    let differing: Vec<_> = pairs.map(|(key, pair)| (Key::clone(key), flags_of(&pair[0]))).collect();
    let is_locked = |pair: &[Found]| pair[1].entries.iter().any(|found| found.attributes.lock.is_some());
    compare.extend(found.chunks(2).position(is_locked).map(|at| (keys[at].clone(), Condition::Exists(false))));
    drop(found);
    keyspace.release_reply();
    let reply = kv::write(call, command).await?;
    if let Reply::Txn { succeeded: true, version, .. } = reply
        && !differing.is_empty()
    {
        let if_unchanged = |(key, flags): (Key, u64)| {
            let compare = vec![Comparison::Key { key: key.clone(), condition: Condition::VersionIs(version) }];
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
