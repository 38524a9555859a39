//! Sessions, in which a batch or a transaction is never applied twice.
//!
//! The id of a write is in the query, and not in a header. So a node of an earlier release refuses the write, where
//! it would ignore a header and apply the write again.

use drey_core::operation::WriteId;
use drey_node::calls::requests::OpenSession;
use drey_service::Call;
use drey_service::keys::kv;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::BucketPath;
use crate::answer::Json;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Opens a session, in which batches and transactions can be repeated safely.
    OpenSession: POST "/v1/buckets/{bucket}/sessions" => open;
}

/// A new session.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct OpenedSession {
    /// The parameter `session` for writes to this bucket.
    session: u64,
}

pub(crate) async fn open(call: &Call, input: Input<BucketPath>) -> Result<Json<OpenedSession>, Refusal> {
    let session = kv::send(call, input.path.bucket.0, None, OpenSession {}).await?.session;
    Ok(Json(OpenedSession { session }))
}

/// The place of a write in a session.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SessionQuery {
    /// A session of this bucket, instead of an idempotency key. The write is applied once, and every attempt gets the
    /// same reply. If the cluster has forgotten the session, the write fails with `session_expired`.
    session: Option<u64>,
    /// The number of the write in its session, from 1. A session has one write at a time: a higher number ends the
    /// attempts of all earlier writes.
    sequence: Option<u64>,
}

impl SessionQuery {
    /// Returns the id of the write. `keyed` is the id for its idempotency key, if it has one.
    pub(crate) fn write_id(&self, keyed: Option<WriteId>) -> Result<Option<WriteId>, Refusal> {
        match (self.session, self.sequence) {
            (None, None) => Ok(keyed),
            _ if keyed.is_some() => Err(Refusal::invalid("use either a session or an Idempotency-Key")),
            (Some(session), Some(sequence @ 1..)) => Ok(Some(WriteId::in_session(session, sequence, sequence))),
            _ => Err(Refusal::invalid("a write in a session needs both session and sequence, which begins with 1")),
        }
    }
}
