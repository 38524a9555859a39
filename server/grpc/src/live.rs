//! `Cluster.Tail`: the log lines and calls of a node, as a stream.

use drey_client::proto::TailRequest;
use drey_service::live::follow;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::StreamExt;

use crate::body::Messages;
use crate::message::frame;
use crate::refusal::Refusal;

/// `Cluster.Tail`.
pub(crate) async fn tail(call: &Call, request: TailRequest) -> Result<Messages, Refusal> {
    let permit = call.client().begin_watch()?;
    let part = call.new_part(TIMEOUT_DEFAULT_MS);
    Ok(Box::pin(follow(call, request).await?.map(move |news| {
        // The watch counts as long as the stream exists.
        let _ = &permit;
        Ok(part.reply_part(frame(&news?)?))
    })))
}
