//! `/v1/txn`, with the verbs on keys.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::keyspace::Query;
use drey_core::operation::keyspace::locks::{Action, Unmet};
use drey_core::operation::{self, KeyValue, TransactionOp, TransactionResult};
use drey_core::system::Permission;
use drey_service::large_json;
use http::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::go::{Object, quote};
use crate::request::{Request, check_default};
use crate::response::{Entry, Failure, Served};
use crate::sessions::check_owners;
use crate::verbs::{Arguments, Verb};

/// The most operations of a transaction, as in Consul since 1.14.
pub const OPERATIONS_MAX: usize = 128;
/// The most ranges of a transaction, after the caller's grants have split its trees.
const RANGES_MAX: usize = 4_096;

struct Op {
    kind: Kind,
    arguments: Arguments,
}

#[derive(PartialEq, Eq)]
enum Kind {
    Key(Verb),
    GetTree,
    DeleteTree,
    Unknown(String),
}

/// A text that is not copied unless it has escapes.
#[derive(Default, Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Outcome {
    results: Option<Vec<OpResult>>,
    errors: Option<Vec<OpError>>,
    #[serde(flatten)]
    of_read: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct OpResult {
    #[serde(rename = "KV")]
    entry: Entry,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct OpError {
    op_index: usize,
    what: String,
}

fn unparsable(why: impl std::fmt::Display) -> Failure {
    Failure::bad(format!("Failed to parse body: {why}"))
}

fn parse(body: &[u8]) -> Served<Vec<Op>> {
    match body.trim_ascii() {
        b"null" => return Ok(Vec::new()),
        [b'[', ..] => {}
        _ => return Err(unparsable("expected a list of operations")),
    }
    // This list takes no memory, however long it is.
    let count = serde_json::from_slice::<Vec<IgnoredAny>>(body).map_err(unparsable)?.len();
    if count > OPERATIONS_MAX {
        return Err(Failure::too_large(format!(
            "Transaction contains too many operations ({count} > {OPERATIONS_MAX})"
        )));
    }
    let mut ops = Vec::new();
    for object in serde_json::from_slice::<Vec<Object>>(body).map_err(unparsable)? {
        for other in ["Node", "Service", "Check", "Session"] {
            if object.get::<IgnoredAny>(other).map_err(unparsable)?.is_some() {
                return Err(Failure::unsupported(&format!("{other} operations")));
            }
        }
        ops.extend(object.get("KV").map_err(unparsable)?.map(parse_op).transpose()?);
    }
    Ok(ops)
}

fn parse_op(object: Object) -> Served<Op> {
    let text = |name| match object.or_default(name).map_err(unparsable)? {
        Text(text) if text.len() > KEY_BYTES_MAX => {
            Err(Failure::bad(format!("{name} has more than {KEY_BYTES_MAX} bytes")))
        }
        Text(text) => Ok(text.into_owned()),
    };
    for name in ["Namespace", "Partition"] {
        check_default(name, text(name)?.as_bytes())?;
    }
    let Text(mut encoded) = object.or_default("Value").map_err(unparsable)?;
    if let Cow::Owned(lines) = &mut encoded {
        lines.retain(|letter| !matches!(letter, '\r' | '\n'));
    }
    let value = BASE64_STANDARD.decode(&*encoded).map_err(|_| unparsable("a value is not base64"))?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(Failure::too_large(format!("Value is too large ({} > {VALUE_BYTES_MAX} bytes)", value.len())));
    }
    let arguments = Arguments {
        key: text("Key")?.into(),
        value: value.into(),
        flags: object.or_default("Flags").map_err(unparsable)?,
        index: object.or_default("Index").map_err(unparsable)?,
        session: text("Session")?,
    };
    let kind = match text("Verb")?.as_str() {
        "get-tree" => Kind::GetTree,
        "delete-tree" => Kind::DeleteTree,
        name => Verb::named(name).map_or_else(|| Kind::Unknown(name.to_owned()), Kind::Key),
    };
    Ok(Op { kind, arguments })
}

impl Op {
    fn is_write(&self) -> bool {
        self.kind == Kind::DeleteTree || matches!(self.kind, Kind::Key(verb) if verb.is_write())
    }

    /// Returns its operations on the keyspace. Consul reports a missing permission for each operation.
    fn translate(&self, request: &Request) -> Served<Vec<TransactionOp>> {
        let key = self.arguments.key.clone();
        let (op, range) = match &self.kind {
            Kind::DeleteTree => {
                let range = KeyRange::prefix(key)?;
                (TransactionOp::Remove { range: range.clone(), with_previous: false }, range)
            }
            _ if key.is_empty() => return Err(Failure::bad("Must provide key")),
            Kind::Unknown(name) => return Err(Failure::bad(format!("unknown KV verb {}", quote(name)))),
            Kind::GetTree => {
                let ranges = request.keyspace.readable(KeyRange::prefix(key)?);
                return Ok(ranges.into_iter().map(Query::new).map(TransactionOp::Query).collect());
            }
            Kind::Key(verb) => (TransactionOp::Guarded(verb.op(&self.arguments)?), KeyRange::of_key(key)),
        };
        let bucket = request.keyspace.0.name;
        match self.is_write() {
            true => {
                request.call().require_or(Permission::Write, bucket, "txn", |rights| rights.write.covers(&range))?
            }
            false => request.call().require_or(Permission::Read, bucket, "txn", |rights| rights.read.covers(&range))?,
        }
        Ok(vec![op])
    }
}

pub(crate) async fn run(request: &Request<'_>, body: Bytes) -> Served {
    let ops = large_json::process_any(body.len(), move || parse(&body)).await?;
    let is_write = ops.iter().any(Op::is_write);
    let of_read = (!is_write).then(|| {
        serde_json::json!({ "Index": 0, "LastContact": 0, "KnownLeader": request.has_leader(), "ConsistencyLevel": "" })
    });
    let response = match evaluate(request, &ops, is_write).await? {
        Ok(entries) => {
            let bytes = request.json_bytes(&entries).map_err(|error| {
                Failure::internal(format!("the transaction has succeeded, but its results are lost: {error}"))
            })?;
            let results = entries.into_iter().map(|found| OpResult { entry: Entry(found) }).collect();
            request.large_json(bytes, Outcome { results: Some(results), errors: None, of_read }).await
        }
        Err(errors) => {
            let mut response = request.json(&Outcome { results: None, errors: Some(errors), of_read });
            *response.status_mut() = StatusCode::CONFLICT;
            response
        }
    };
    Ok(if is_write { response } else { request.with_index(response, None) })
}

async fn evaluate(request: &Request<'_>, ops: &[Op], is_write: bool) -> Served<Result<Vec<KeyValue>, Vec<OpError>>> {
    let mut errors = Vec::new();
    let mut translated = Vec::new();
    for (op_index, op) in ops.iter().enumerate() {
        match op.translate(request) {
            Ok(parts) => translated.extend(parts.into_iter().map(|part| (op_index, part))),
            Err(failure) => errors.push(OpError { op_index, what: failure.message }),
        }
        if translated.len() > RANGES_MAX {
            return Err(Failure::too_large("the trees of the transaction cover too many grants: split it"));
        }
    }
    if !errors.is_empty() {
        return Ok(Err(errors));
    }
    let (places, translated): (Vec<_>, Vec<_>) = translated.into_iter().unzip();
    check_owners(request, &translated).await?;
    let results =
        if is_write { request.keyspace.apply(translated).await?.results } else { read(request, &translated).await? };
    let mut entries = Vec::new();
    let mut delayed = Vec::new();
    for (op_index, result) in places.into_iter().zip(results) {
        let Op { kind, arguments } = &ops[op_index];
        match (result, kind) {
            (TransactionResult::Guarded { entry, unmet: Some(unmet) }, Kind::Key(verb)) => {
                let list = if unmet == Unmet::LockDelay { &mut delayed } else { &mut errors };
                list.push(OpError { op_index, what: verb.explain(arguments, entry.as_ref(), unmet) });
            }
            (TransactionResult::Guarded { entry: None, .. }, Kind::Key(Verb::GetOrEmpty)) => {
                let entry = operation::Entry::plain(arguments.key.clone(), Bytes::new(), Version(0), None);
                entries.push(KeyValue::new(entry, Version(0), 0, 0));
            }
            (TransactionResult::Guarded { entry, .. }, _) => entries.extend(entry),
            (TransactionResult::Found(found), _) => entries.extend(found.entries),
            _ => {}
        }
    }
    // Consul checks the lock delays before anything else.
    Ok([delayed, errors].into_iter().find(|errors| !errors.is_empty()).map_or(Ok(entries), Err))
}

/// Runs operations that write nothing, without an entry in the log.
async fn read(request: &Request<'_>, ops: &[TransactionOp]) -> Served<Vec<TransactionResult>> {
    let query = |op: &TransactionOp| match op {
        TransactionOp::Query(query) => query.clone(),
        TransactionOp::Guarded(op) => {
            let mut query = Query::new(KeyRange::of_key(op.key.as_bytes().clone()));
            query.read.keys_only = op.action != Action::Read;
            query
        }
        _ => unreachable!("all other operations write"),
    };
    let (_, found) = request.keyspace.query_all(request.mode, ops.iter().map(query).collect()).await?;
    let results = ops.iter().zip(found).map(|(op, mut found)| match op {
        TransactionOp::Guarded(op) => {
            let entry = found.entries.pop();
            TransactionResult::Guarded { unmet: (!op.guard.holds(entry.as_ref())).then_some(Unmet::Guard), entry }
        }
        _ => TransactionResult::Found(found),
    });
    Ok(results.collect())
}
