//! `MOVE`, and `COPY` to another database.
//!
//! Two buckets share no transaction. So a key is first written to its new place, and then deleted
//! from the old one, if it has not changed meanwhile. A failure in between leaves it in both.

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::ttl_flags::mark_default_ttls;
use drey_core::operation::{BatchOp, Condition, Entry, ReadMode, WriteId};
use drey_core::system::Permission;
use drey_core::{Error, Version};
use drey_node::calls::requests;
use drey_service::keys::{described, kv};
use drey_service::{Call, buckets};

use super::batch;
use crate::commands::{CopyOptions, Invocation, key};
use crate::databases::{bucket_named, first_of, is_unwritten};
use crate::refusal::Refusal;
use crate::value::Value;

/// How often a move begins again because its key has changed.
const ATTEMPTS_MAX: usize = 8;

/// Returns whether a command writes to another bucket than the selected one.
pub(super) fn is_between_buckets(Invocation { command, arguments }: Invocation, bucket: &BucketName) -> bool {
    command.name == "COPY"
        && CopyOptions::parse(arguments, &BucketName::DEFAULT)
            .is_ok_and(|options| options.bucket.is_some_and(|other| other != *bucket))
}

/// `COPY` to another database.
pub(super) async fn copy(call: &Call, bucket: &BucketName, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let CopyOptions { bucket: target, replaces } = CopyOptions::parse(arguments, &first_of(call))?;
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    let Some(entry) = read(call, bucket, &from).await? else { return Ok(Value::Integer(0)) };
    let written = put(call, bucket, target.as_ref().unwrap_or(bucket), &to, entry, replaces).await?;
    Ok(Value::Integer(written.is_some().into()))
}

/// `MOVE`.
pub(super) async fn move_key(call: &Call, bucket: &BucketName, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let (key, target) = (key(&arguments[0])?, bucket_named(&arguments[1], &first_of(call))?);
    if target == *bucket {
        return Err(Refusal::new("ERR source and destination objects are the same"));
    }
    // A denial or a refusal halfway would leave the key in both.
    for bucket in [bucket, &target] {
        call.require_or(Permission::Write, bucket, "move", |rights| rights.read_and_write.contains(key.as_bytes()))?;
    }
    described::require_writable(call, bucket).await?;
    for _ in 0..ATTEMPTS_MAX {
        let Some(entry) = read(call, bucket, &key).await? else { return Ok(Value::Integer(0)) };
        let version = entry.version;
        let Some(written) = put(call, bucket, &target, &key, entry, false).await? else { return Ok(Value::Integer(0)) };
        if delete(call, bucket, &key, version).await? {
            return Ok(Value::Integer(1));
        }
        if !delete(call, &target, &key, written).await? {
            return Err(Refusal::new("UNKNOWN other clients have changed the key in both databases during the move"));
        }
    }
    Err(Error::Overloaded("the key keeps changing, and was not moved".into()).into())
}

async fn read(call: &Call, bucket: &BucketName, key: &Key) -> Result<Option<Entry>, Refusal> {
    match kv::find(call, ReadMode::Linearizable, bucket.clone(), key.clone()).await {
        Ok(Some(entry)) if entry.collection().is_some() => Err(Refusal::unsupported(
            "collections and large bitmaps in MOVE and COPY DB",
            "use `drey export` and `drey import`",
        )),
        Err(error) if is_unwritten(bucket, &error) => Ok(None),
        found => Ok(found?),
    }
}

/// Returns the version of the key, if it was written.
async fn put(
    call: &Call,
    source: &BucketName,
    bucket: &BucketName,
    key: &Key,
    entry: Entry,
    replaces: bool,
) -> Result<Option<Version>, Error> {
    let compare = Vec::from_iter((!replaces).then(|| (key.clone(), Condition::Exists(false))));
    let ttl_ms = entry.ttl_ms.map(|ttl_ms| ttl_ms.max(1));
    let mut success = vec![BatchOp::Put { key: key.clone(), value: entry.value, ttl_ms }];
    if ttl_ms.is_some() {
        let info = buckets::describe(call, source.clone()).await?;
        if described::had_default_ttl(call, &described::state_of(call, info).await?) {
            mark_default_ttls(&mut success);
        }
    }
    let write = requests::Txn { compare, success, failure: Vec::new() };
    loop {
        match kv::send(call, bucket.clone(), Some(WriteId::AUTOMATIC), write.clone()).await {
            Ok(reply) => return Ok(reply.succeeded.then_some(reply.version)),
            Err(error) if is_unwritten(bucket, &error) => batch::create(call, bucket).await?,
            Err(error) => return Err(error),
        }
    }
}

/// Returns whether the key still had this version.
async fn delete(call: &Call, bucket: &BucketName, key: &Key, version: Version) -> Result<bool, Error> {
    let condition = Some(Condition::VersionIs(version));
    let delete = requests::Delete { key: key.clone(), condition, return_previous: false };
    Ok(kv::send(call, bucket.clone(), Some(WriteId::AUTOMATIC), delete).await?.applied)
}
