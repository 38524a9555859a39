//! The answer to a call that returns a stream of messages.

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http::HeaderMap;

use super::frame::take_message;
use super::status::CallError;

/// The messages of a call, as they arrive.
pub struct Messages {
    /// They have the status of a call that fails at once.
    headers: HeaderMap,
    body: RecvStream,
    /// The received bytes of messages that were not returned yet.
    received: BytesMut,
}

impl Messages {
    pub(super) fn new(headers: HeaderMap, body: RecvStream) -> Self {
        Self { headers, body, received: BytesMut::new() }
    }

    /// Waits for the next message. The end of the stream is an error. Can be cancelled without
    /// losing a message.
    pub async fn next(&mut self) -> Result<Bytes, CallError> {
        self.next_or_end().await?.ok_or_else(|| CallError::Malformed("the stream has ended".into()))
    }

    /// Waits for the next message, or for the successful end of the stream.
    pub(crate) async fn next_or_end(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(message) = take_message(&mut self.received)? {
                return Ok(Some(message));
            }
            let Some(chunk) = self.body.data().await else {
                let trailers = self.body.trailers().await?;
                CallError::check(trailers.as_ref().unwrap_or(&self.headers))?;
                return Ok(None);
            };
            let chunk = chunk?;
            self.body.flow_control().release_capacity(chunk.len())?;
            self.received.extend_from_slice(&chunk);
        }
    }
}
