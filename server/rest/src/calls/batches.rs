//! The calls for batches and transactions.

use drey_node::calls::requests::{self, BatchReply, TxnReply};
use drey_service::Call;
use drey_service::json::batches::{Batch, BatchResults, Txn, TxnResults, result_bytes};
use drey_service::keys::kv;
use drey_service::keyspace::consul;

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
    let BatchReply { version, results } = kv::send(call, bucket.0, id, requests::Batch::try_from(batch)?).await?;
    Ok(WithData(result_bytes(&results), Json(BatchResults::new(version, results))))
}

pub(crate) async fn txn(
    call: &Call,
    input: Input<BucketPath, SessionQuery, IdempotencyHeader, JsonBody<Txn>>,
) -> Result<WithData<Json<TxnResults>>, Refusal> {
    let Input { path: BucketPath { bucket }, query, body: JsonBody(txn), id, .. } = input;
    let id = query.write_id(id)?;
    let flags_of_version = txn.flags_of_version.map(drey_core::Version);
    let txn = requests::Txn::try_from(txn)?;
    let TxnReply { succeeded, version, results } = match flags_of_version {
        Some(version) => Box::pin(consul::write_with_former_flags(call, bucket.0, id, txn, version)).await?,
        None => kv::send(call, bucket.0, id, txn).await?,
    };
    Ok(WithData(result_bytes(&results), Json(TxnResults::new(succeeded, version, results))))
}
