//! Decodes the messages of a request that can have several.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use drey_service::Client;
use drey_service::budgets::{Held, Resource};
use drey_service::call::decoding::Decodable;
use hyper::body::{Body, Incoming};
use prost::Message;

use crate::encoding::Encoding;
use crate::message::{PREFIX_BYTES, decode};
use crate::refusal::Refusal;

/// The bytes of a request's messages.
pub(crate) struct RequestBody {
    pub(crate) frames: Incoming,
    pub(crate) encoding: Encoding,
}

/// The messages of a request, as they arrive.
pub(crate) struct Requests<M> {
    body: RequestBody,
    received: BytesMut,
    /// The maximum size of a message.
    bytes_max: usize,
    /// Counts the buffer while the stream waits for the rest of a message.
    memory: Held,
    message: PhantomData<M>,
}

impl<M: Message + Default> Requests<M> {
    /// Reads the messages of a request.
    pub(crate) fn new(client: &Client, body: RequestBody, bytes_max: usize) -> Requests<M> {
        let memory = client.hold_nothing(Resource::BufferBytes);
        Requests { body, received: BytesMut::new(), bytes_max, memory, message: PhantomData }
    }

    /// Returns the next message, or `None` after the last one.
    pub(crate) async fn next(&mut self) -> Option<Result<M, Refusal>> {
        Some(self.next_bytes().await?.map(Decodable::without_items).and_then(decode))
    }

    /// Returns the same without decoding it.
    pub(crate) async fn next_bytes(&mut self) -> Option<Result<Bytes, Refusal>> {
        loop {
            if let Some(message) = take_message(&mut self.received, self.body.encoding, self.bytes_max).transpose() {
                return Some(message);
            }
            // A stream can be silent for days, and keeps no buffer meanwhile that it does not pay for.
            let memory = if self.received.is_empty() {
                self.received = BytesMut::new();
                None
            } else {
                Some(self.memory.another(self.received.capacity()))
            };
            if let Some(Err(error)) = memory {
                self.received.clear();
                return Some(Err(error.into()));
            }
            match poll_fn(|context| Pin::new(&mut self.body.frames).poll_frame(context)).await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.received.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => {
                    return Some(Err(Refusal::invalid(format!("the request was interrupted: {error}"))));
                }
                None if self.received.is_empty() => return None,
                None => {
                    self.received.clear();
                    return Some(Err(Refusal::malformed("the request is incomplete")));
                }
            }
        }
    }
}

/// Takes the first message from the received data, if it is complete.
fn take_message(received: &mut BytesMut, encoding: Encoding, bytes_max: usize) -> Result<Option<Bytes>, Refusal> {
    let Some((prefix, rest)) = received.split_first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let mut prefix = &prefix[..];
    let (flag, length) = (prefix.get_u8(), prefix.get_u32() as usize);
    encoding.check(flag)?;
    if length > bytes_max {
        return Err(Refusal::too_large(format!("the message has {length} bytes; the maximum is {bytes_max}")));
    }
    if rest.len() < length {
        return Ok(None);
    }
    received.advance(PREFIX_BYTES);
    Ok(Some(received.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::frame;
    use crate::proto::reflection::ServiceResponse;

    #[test]
    fn messages_are_taken_one_by_one_however_they_arrive() {
        let first = frame(&ServiceResponse { name: "one".into() }).unwrap();
        let second = frame(&ServiceResponse { name: "another".into() }).unwrap();
        let (mut received, mut taken) = (BytesMut::new(), Vec::new());
        for byte in [&first[..], &second[..]].concat() {
            received.extend_from_slice(&[byte]);
            taken.extend(take_message(&mut received, Encoding::Identity, 100).unwrap());
        }
        assert_eq!(taken, [first.slice(PREFIX_BYTES..), second.slice(PREFIX_BYTES..)]);
        assert!(take_message(&mut BytesMut::from(&[1, 0, 0, 0, 0][..]), Encoding::Identity, 100).is_err());
        assert!(take_message(&mut BytesMut::from(&[0, 0, 0, 0, 101][..]), Encoding::Identity, 100).is_err());
    }
}
