//! `drey txn`: reads a transaction from stdin and prints its result, both in JSON.

use std::io::{self, IsTerminal, Read};

use clap::Args;
use drey_client::proto::{self, op};
use drey_client::{Batch, Code};
use drey_core::limits::BATCH_BYTES_MAX;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::{BatchOp, Condition, Entry, OpResult};
use drey_core::{Error, Version};
use drey_node::calls::requests;
use drey_service::json::batches::{Txn, TxnResults};

use super::key_path::implied_bucket;
use crate::habits::words;
use crate::{Context, Exit, Failure};

/// The longest input that is read. It is longer than the cluster's limit, because base64 and
/// escapes add to the length.
const STDIN_BYTES_MAX: u64 = 2 * BATCH_BYTES_MAX as u64;

/// The help of `drey txn`, below its options.
pub(crate) const EXAMPLES: &str = r#"Examples:
  Write a key only if another one has version 3, and read it otherwise:
    echo '{"compare": [{"key": "a", "condition": {"version_is": 3}}],
           "success": [{"put": {"key": "b", "value": "x", "ttl_ms": 300000}}],
           "failure": [{"get": "a"}]}' | drey txn

  Conditions: version_is, value_is, exists.
  Operations: put, delete, get, increment, append, expire, delete_range.
  HTTP takes the same JSON: docs/rest.md.
  Keys and values are text, or {"base64": "…"}."#;

/// Arguments of `drey txn`.
#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The bucket [default: default]
    bucket: Option<String>,
}

pub(crate) async fn txn(context: &mut Context, args: TxnArgs) -> Result<Exit, Failure> {
    let bucket = args.bucket.unwrap_or_else(|| implied_bucket().to_owned());
    let what = format!("cannot apply the transaction to bucket `{bucket}`");
    let invalid = |why: &str| Failure::usage("invalid transaction", why, "drey txn --help");
    let input = read()?;
    let txn: Txn = drey_service::json::parse(&input).map_err(|why| invalid(&why).with(words::text_for_json(&input)))?;
    let txn = request_of(txn.try_into().map_err(|error: Error| invalid(&error.to_string()))?);
    let answer = context.client.bucket(&bucket).txn(txn).await.map_err(|error| {
        Failure::of_call(&what, &error, |code| match code {
            Code::BucketNotFound => context.suggest("ls"),
            Code::InvalidArgument => "drey txn --help".to_owned(),
            code if code.outcome_is_unknown() => {
                format!("{} (it may or may not have happened)", context.suggest("scan"))
            }
            code => context.suggest_for(code),
        })
    })?;
    let results = answer.results.into_iter().map(result_of).collect();
    context.output.json(&TxnResults::new(answer.succeeded, Version(answer.version), results))?;
    // The JSON result already says that a comparison failed.
    Ok(if answer.succeeded { Exit::Success } else { Exit::ConditionFailed })
}

fn read() -> Result<Vec<u8>, Failure> {
    let stdin = io::stdin().lock();
    if stdin.is_terminal() {
        let why = "nothing is piped to stdin";
        return Err(Failure::usage("`drey txn` reads a transaction in JSON from stdin", why, "drey txn --help"));
    }
    let mut json = Vec::new();
    stdin
        .take(STDIN_BYTES_MAX + 1)
        .read_to_end(&mut json)
        .map_err(|error| Failure::local("cannot read stdin", &error))?;
    if json.len() as u64 > STDIN_BYTES_MAX {
        let why = format!("a transaction can have at most {} MiB of keys and values", BATCH_BYTES_MAX >> 20);
        return Err(Failure::usage("the transaction on stdin is too long", &why, "drey import, for many keys"));
    }
    let text = drey_text::decode(&json);
    Ok(text.map_err(|error| Failure::usage("invalid transaction", &error.to_string(), "drey txn --help"))?.into_bytes())
}

fn request_of(requests::Txn { compare, success, failure }: requests::Txn) -> drey_client::Txn {
    let batch = |ops: Vec<BatchOp>| ops.into_iter().fold(Batch::new(), |batch, op| batch.op(op_of(op)));
    let request = drey_client::Txn::new().then(batch(success)).otherwise(batch(failure));
    compare
        .into_iter()
        .fold(request, |request, (key, condition)| request.when(key.as_bytes().clone(), condition_of(condition)))
}

fn condition_of(condition: Condition) -> proto::Condition {
    match condition {
        Condition::VersionIs(Version(version)) => proto::Condition::version_is(version),
        Condition::ValueIs(value) => proto::Condition::value_is(value),
        Condition::Exists(exists) => proto::Condition::exists(exists),
    }
}

fn op_of(op: BatchOp) -> op::Op {
    let bytes = |key: Key| key.as_bytes().clone();
    match op {
        BatchOp::Put { key, value, ttl_ms } => {
            op::Op::Put(proto::PutOp { key: bytes(key), value, ttl_ms, keep_ttl: false })
        }
        BatchOp::Replace { key, value } => {
            op::Op::Put(proto::PutOp { key: bytes(key), value, ttl_ms: None, keep_ttl: true })
        }
        BatchOp::Delete { key } => op::Op::Delete(proto::DeleteOp { key: bytes(key) }),
        BatchOp::Get { key } => op::Op::Get(bytes(key)),
        BatchOp::Increment { key, by } => op::Op::Increment(proto::IncrementOp { key: bytes(key), by }),
        BatchOp::Append { key, value } => op::Op::Append(proto::AppendOp { key: bytes(key), value }),
        BatchOp::Expire { key, ttl_ms } => op::Op::Expire(proto::ExpireOp { key: bytes(key), ttl_ms }),
        BatchOp::DeleteRange { range: KeyRange { start, end }, return_keys } => {
            let range = Some(proto::KeyRange { start, end, prefix: None });
            op::Op::DeleteRange(proto::RangeOp { range, return_keys })
        }
    }
}

fn result_of(result: proto::OpResult) -> OpResult {
    let entry = |entry: proto::Entry| Entry::plain(entry.key, entry.value, Version(entry.version), entry.ttl_ms);
    OpResult { affected: result.affected, entry: result.entry.map(entry), keys: result.keys }
}
