//! The calls for batches and transactions.

use drey_core::internal::{Command, Reply};
use drey_core::operation::Write;
use drey_service::Call;
use drey_service::internal::{consul, kv, wrong_reply};
use drey_service::json::batches::{Batch, BatchResults, Txn, TxnResults, result_bytes};

use super::buckets::{BucketPath, IdempotencyHeader};
use super::sessions::SessionQuery;
use crate::answer::{Json, WithData};
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Applies all operations in order, or none.
    Batch: POST "/v1/buckets/{bucket}/batch" => batch;
    /// Compares keys, then applies one of two batches, atomically.
    Txn: POST "/v1/buckets/{bucket}/txn" => txn;
}

pub(crate) async fn batch(
    call: &Call,
    input: Input<BucketPath, SessionQuery, IdempotencyHeader, JsonBody<Batch>>,
) -> Result<WithData<Json<BatchResults>>, Refusal> {
    let Input { path: BucketPath { bucket }, query, body: JsonBody(batch), id, .. } = input;
    let id = query.write_id(id)?;
    let write = Write::try_from(batch)?.into();
    match kv::write(call, Command { bucket: bucket.0, id, write }).await? {
        Reply::Batch { version, results } => {
            Ok(WithData(result_bytes(&results), Json(BatchResults::new(version, results))))
        }
        other => Err(wrong_reply(&other).into()),
    }
}

pub(crate) async fn txn(
    call: &Call,
    input: Input<BucketPath, SessionQuery, IdempotencyHeader, JsonBody<Txn>>,
) -> Result<WithData<Json<TxnResults>>, Refusal> {
    let Input { path: BucketPath { bucket }, query, body: JsonBody(txn), id, .. } = input;
    let id = query.write_id(id)?;
    let flags_of_version = txn.flags_of_version.map(drey_core::Version);
    let command = Command { bucket: bucket.0, id, write: Write::try_from(txn)?.into() };
    let reply = match flags_of_version {
        Some(version) => Box::pin(consul::write_with_former_flags(call, command, version)).await?,
        None => kv::write(call, command).await?,
    };
    match reply {
        Reply::Txn { succeeded, version, results } => {
            Ok(WithData(result_bytes(&results), Json(TxnResults::new(succeeded, version, results))))
        }
        other => Err(wrong_reply(&other).into()),
    }
}
