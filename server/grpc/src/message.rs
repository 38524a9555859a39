//! gRPC messages on the wire: five bytes (the compression flag and the length), then the message.
//!
//! A request that arrives in one frame, as small ones do, is decoded in place. A larger one needs
//! memory from the budgets of its client and of the node. The memory is reserved once the length is
//! known, until the shards have processed the request.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use drey_core::Error;
use drey_core::codec::protobuf::Fields;
use drey_core::limits::{BATCH_OPS_MAX, VALUE_BYTES_MAX};
use drey_node::runtime;
use drey_service::Client;
use drey_service::budgets::in_transit::{IncomingRequest, Reserved};
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use drey_service::call::decoding::Decodable;
use http_body::Body;
use prost::Message;

use crate::encoding::Encoding;
use crate::refusal::Refusal;

/// The size of the prefix before a message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The maximum number of requests of one client that wait for memory. Their first parts can fill
/// half of the flow-control window that all requests of a connection share. The other half is for
/// the other requests.
const WAITING_MAX: u32 = crate::STREAM_WINDOWS / 2;

/// How much of a refused request is read and discarded, so that the client finishes sending and
/// receives the error. Even larger requests are interrupted.
const DISCARDED_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;

/// The maximum size of a response message, which is also the limit of the client in this
/// repository. The changes of the largest write fit.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The maximum number of fields of a request, where each element of a list is one. A list that is
/// only a little too long gets the error of its call. Lists are at the top of each request, except
/// in the options of a restore, which only administrators can send.
const FIELDS_MAX: usize = 2 * BATCH_OPS_MAX + 1_000;
/// The fields of a smaller message take little memory.
const UNCOUNTED_BYTES_MAX: usize = 2 << 10;

/// The message of a request, and the time that was left when it had arrived.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) bytes: Bytes,
    /// The remaining time of the call.
    pub(crate) left_ms: u64,
    pub(crate) reserved: Option<Reserved>,
}

/// Returns the number of fields of a message, if they can matter. Fails if it has too many.
pub(crate) fn count_fields(bytes: &[u8]) -> Result<usize, Refusal> {
    match if bytes.len() > UNCOUNTED_BYTES_MAX { Fields(bytes).take(FIELDS_MAX + 1).count() } else { 0 } {
        count @ ..=FIELDS_MAX => Ok(count),
        _ => Err(Refusal::invalid(format!(
            "the request has more than {FIELDS_MAX} operations, keys or other fields; the maximum of a list is \
             {BATCH_OPS_MAX}"
        ))),
    }
}

/// Decodes a message without its prefix.
#[inline(never)] // It has several callers, and each would get a copy of the decoder.
pub(crate) fn decode<M: Message + Default>(message: Decodable) -> Result<M, Refusal> {
    M::decode(message.into_bytes()).map_err(undecodable)
}

/// Like [`decode`], for a call that outlives the reservation of its request. It copies the fields, because as slices
/// they would keep the whole message in memory.
pub(crate) fn decode_copy<M: Message + Default>(message: Decodable) -> Result<M, Refusal> {
    M::decode(&message.into_bytes()[..]).map_err(undecodable)
}

fn undecodable(error: prost::DecodeError) -> Refusal {
    Refusal::malformed(format!("cannot decode the request: {error}"))
}

/// Receives the only message of a request. Its kind of call allows `bytes_max`.
pub(crate) async fn receive<B>(
    body: B,
    encoding: Encoding,
    timeout_ms: u64,
    client: &Rc<Client>,
    bytes_max: usize,
) -> Result<Received, Refusal>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut receiving =
        Receiving { body, encoding, client, timeout_ms, bytes_max, state: State::Prefix(BytesMut::new()), rest: None };
    let (outcome, left_ms) = match poll_fn(|context| Poll::Ready(receiving.poll(context))).await {
        Poll::Ready(outcome) => (outcome, timeout_ms),
        Poll::Pending => {
            let started_ms = runtime::now().mono_ms;
            let late = async {
                runtime::sleep(Duration::from_millis(timeout_ms)).await;
                Err(Error::DeadlineExceeded.into())
            };
            let received = poll_fn(|context| receiving.poll(context));
            let outcome = Box::pin(futures_lite::future::or(received, late)).await;
            (outcome, timeout_ms.saturating_sub(runtime::now().mono_ms - started_ms))
        }
    };
    let (bytes, reserved) = outcome?;
    Ok(Received { bytes, left_ms, reserved })
}

struct Receiving<'a, B> {
    body: B,
    encoding: Encoding,
    client: &'a Rc<Client>,
    timeout_ms: u64,
    bytes_max: usize,
    state: State,
    /// Counts the missing data while the client must send more.
    rest: Option<IncomingRequest>,
}

enum State {
    /// The prefix is not complete.
    Prefix(BytesMut),
    /// The message waits for memory. In the meantime, the transport keeps everything after its
    /// first part.
    Waiting { data: Bytes, length: usize, memory: Memory },
    /// The message is not complete.
    Message { received: BytesMut, length: usize, reserved: Reserved },
    /// The message is complete, but the end of the request has not arrived.
    Complete { message: Bytes, reserved: Option<Reserved> },
    /// The request is refused once the rest of it has arrived.
    Discard { refusal: Option<Refusal>, left: usize },
}

impl State {
    /// Returns how much of the request is missing, as far as this is known.
    fn bytes_left(&self) -> usize {
        match self {
            State::Message { received, length, .. } => length - received.len(),
            State::Discard { left, .. } => *left,
            _ => 0,
        }
    }
}

type Memory = Pin<Box<dyn Future<Output = Result<Reserved, Error>>>>;

impl<B> Receiving<'_, B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(Bytes, Option<Reserved>), Refusal>> {
        loop {
            if let State::Waiting { data, length, memory } = &mut self.state {
                self.state = match ready!(memory.as_mut().poll(context)) {
                    Ok(reserved) => incomplete(data, *length, reserved),
                    Err(error) => discard(error.into(), *length - data.len()),
                };
            }
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
                self.rest.get_or_insert_with(|| self.client.expect_request(self.state.bytes_left()));
                return Poll::Pending;
            };
            match frame {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.data(data)?;
                    }
                    if self.body.is_end_stream() {
                        return Poll::Ready(self.end());
                    }
                }
                Some(Err(error)) => {
                    return Poll::Ready(Err(Refusal::invalid(format!("the request was interrupted: {error}"))));
                }
                None => return Poll::Ready(self.end()),
            }
        }
    }

    fn data(&mut self, data: Bytes) -> Result<(), Refusal> {
        if let Some(rest) = &mut self.rest {
            rest.received(data.len());
        }
        let state = std::mem::replace(&mut self.state, State::Prefix(BytesMut::new()));
        self.state = match state {
            State::Prefix(mut received) if !received.is_empty() || data.len() < PREFIX_BYTES => {
                received.extend_from_slice(&data);
                if received.len() < PREFIX_BYTES { State::Prefix(received) } else { self.begin(received.freeze())? }
            }
            State::Prefix(_) => self.begin(data)?,
            State::Waiting { .. } => unreachable!("nothing is read before there is memory for it"),
            State::Message { mut received, length, reserved } => {
                if received.len() + data.len() > length {
                    return Err(more_than_one());
                }
                received.extend_from_slice(&data);
                if received.len() == length {
                    State::Complete { message: received.freeze(), reserved: Some(reserved) }
                } else {
                    State::Message { received, length, reserved }
                }
            }
            State::Complete { message, reserved } if data.is_empty() => State::Complete { message, reserved },
            State::Complete { .. } => return Err(more_than_one()),
            State::Discard { mut refusal, left } => {
                if data.len() > left
                    && let Some(refusal) = refusal.take()
                {
                    return Err(refusal);
                }
                State::Discard { refusal, left: left.saturating_sub(data.len()) }
            }
        };
        Ok(())
    }

    fn end(&mut self) -> Result<(Bytes, Option<Reserved>), Refusal> {
        match std::mem::replace(&mut self.state, State::Prefix(BytesMut::new())) {
            State::Complete { message, reserved } => Ok((message, reserved)),
            State::Discard { refusal: Some(refusal), .. } => Err(refusal),
            State::Prefix(received) if received.is_empty() => {
                Err(Refusal::not_one_message("the request holds no message"))
            }
            _ => Err(Refusal::malformed("the request is incomplete")),
        }
    }

    /// Examines the start of a request, of which at least the prefix has arrived.
    fn begin(&mut self, mut data: Bytes) -> Result<State, Refusal> {
        // The size of the missing data was unknown until now. The client need not send it before
        // there is memory.
        self.rest = None;
        let flag = data.get_u8();
        let length = data.get_u32() as usize;
        let limit = &self.client.limits().call_request_bytes;
        let refusal = if let Err(refusal) = self.encoding.check(flag) {
            refusal
        } else if length > self.bytes_max.min(limit.max() as usize) {
            limit.refuse();
            let max = self.bytes_max.min(limit.max() as usize);
            let option = if max == self.bytes_max { "for this call" } else { limit.option() };
            Refusal::too_large(format!(
                "the message has {length} bytes; the maximum is {max} ({option}); a value may have \
                 {VALUE_BYTES_MAX}"
            ))
        } else if data.len() > length {
            return Err(more_than_one());
        } else if data.len() == length {
            return Ok(State::Complete { message: data, reserved: None });
        } else {
            return Ok(self.reserve(data, length));
        };
        Ok(discard(refusal, length.saturating_sub(data.len())))
    }

    fn reserve(&self, data: Bytes, length: usize) -> State {
        if let Some(reserved) = self.client.try_reserve_request(length) {
            return incomplete(&data, length, reserved);
        }
        // Stop waiting before the deadline, so that the error names the lack of memory.
        let wait_ms = self.timeout_ms - self.timeout_ms / 10;
        let memory = Box::pin(Rc::clone(self.client).reserve_request(length, wait_ms, WAITING_MAX));
        State::Waiting { data, length, memory }
    }
}

fn incomplete(data: &[u8], length: usize, reserved: Reserved) -> State {
    let mut received = BytesMut::with_capacity(length);
    received.extend_from_slice(data);
    State::Message { received, length, reserved }
}

/// Refuses a request once the rest of it has arrived. No further data is expected from the client,
/// which may be slow.
fn discard(refusal: Refusal, rest_bytes: usize) -> State {
    State::Discard { refusal: Some(refusal), left: rest_bytes.min(DISCARDED_BYTES_MAX) }
}

fn more_than_one() -> Refusal {
    Refusal::not_one_message("the request holds more than one message")
}

/// Encodes a message with its prefix into one buffer.
#[inline(never)] // It has several callers, and each would get a copy of the encoder.
pub(crate) fn frame<M: Message>(message: &M) -> Result<Bytes, Refusal> {
    let length = message.encoded_len();
    if length > ANSWER_BYTES_MAX {
        return Err(Refusal::too_large(format!("the reply has {length} bytes; the maximum is {ANSWER_BYTES_MAX}")));
    }
    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + length);
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(length).expect("checked to be below the limit"));
    message.encode_raw(&mut buffer);
    Ok(buffer.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_service::{Budgets, Settings};
    use futures_lite::future::{block_on, poll_once};
    use futures_lite::{StreamExt, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use std::convert::Infallible;

    /// Receives a request in these parts, from a client with this much memory for requests.
    fn receive_with(memory: u64, parts: &[&[u8]]) -> Result<Received, Refusal> {
        let budgets = Budgets::new(&Settings { max_request_memory_per_client: memory, ..Settings::default() });
        let frames: Vec<Result<_, Infallible>> =
            parts.iter().map(|part| Ok(Frame::data(Bytes::copy_from_slice(part)))).collect();
        let received = {
            let (client, _closed) = budgets.connect();
            block_on(receive(
                StreamBody::new(futures_lite::stream::iter(frames)),
                Encoding::Identity,
                1_000,
                &client,
                REQUEST_BYTES_MAX,
            ))
        };
        let held = budgets.status().iter().find(|limit| limit.name == "request_bytes").unwrap().used;
        assert_eq!(held > 0, received.as_ref().is_ok_and(|received| received.reserved.is_some()), "{held}");
        received
    }

    fn receive_all(parts: &[&[u8]]) -> Result<Received, Refusal> {
        receive_with(1 << 20, parts)
    }

    fn prefixed(flag: u8, length: u32, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &length.to_be_bytes(), message].concat()
    }

    #[test]
    fn a_message_can_be_split_anywhere() {
        let whole = prefixed(0, 6, b"abcdef");
        for cut in 0..=whole.len() {
            let (head, tail) = whole.split_at(cut);
            let received = receive_all(&[head, tail]).unwrap();
            assert_eq!((received.bytes.as_ref(), received.left_ms), (&b"abcdef"[..], 1_000), "cut at {cut}");
        }
        assert_eq!(receive_all(&[&prefixed(0, 0, b"")]).unwrap().bytes, "");
        let bytes: Vec<&[u8]> = whole.chunks(1).collect();
        assert_eq!(receive_all(&bytes).unwrap().bytes, "abcdef");
    }

    #[test]
    fn requests_without_exactly_one_message_are_refused() {
        let refused: [(&[&[u8]], &str); 7] = [
            (&[], "no message"),
            (&[b"\0\0"], "is incomplete"),
            (&[&prefixed(0, 6, b"abc")], "is incomplete"),
            (&[&prefixed(0, 1, b"abc")], "more than one"),
            (&[&prefixed(0, 3, b"abc"), b"d"], "more than one"),
            (&[&prefixed(1, 3, b"abc")], "compressed"),
            (&[&prefixed(2, 3, b"abc")], "not a gRPC message"),
        ];
        for (parts, why) in refused {
            let refusal = format!("{:?}", receive_all(parts).unwrap_err());
            assert!(refusal.contains(why), "{parts:?}: {refusal}");
        }
    }

    #[test]
    fn a_message_that_is_too_large_is_refused_with_the_limit() {
        let large = vec![0; 1 << 20];
        let head = prefixed(0, REQUEST_BYTES_MAX as u32 + 1, &[]);
        let mut parts: Vec<&[u8]> = vec![&head];
        parts.extend([large.as_slice(); 4]);
        let refusal = format!("{:?}", receive_all(&parts).unwrap_err());
        assert!(refusal.contains("100663297") && refusal.contains("100663296"), "{refusal}");
    }

    #[test]
    fn a_refused_request_expects_no_more_than_its_own_size() {
        const LENGTH: usize = REQUEST_BYTES_MAX + 1;
        let budgets = Budgets::new(&Settings::default());
        let (client, _closed) = budgets.connect();
        let head = Bytes::from(prefixed(0, LENGTH as u32, b"abc"));
        let frames = stream::once(Ok::<_, Infallible>(Frame::data(head))).chain(stream::pending());
        let state = State::Prefix(BytesMut::new());
        let mut receiving = Receiving {
            body: StreamBody::new(frames),
            encoding: Encoding::Identity,
            client: &client,
            timeout_ms: 1_000,
            bytes_max: REQUEST_BYTES_MAX,
            state,
            rest: None,
        };
        assert!(block_on(poll_once(poll_fn(|context| receiving.poll(context)))).is_none());
        assert_eq!(receiving.state.bytes_left(), LENGTH - 3);
    }

    #[test]
    fn an_encoded_frame_can_be_decoded() {
        let message = drey_client::proto::GetRequest { bucket: "b".into(), key: "k".into(), read: 1, at_version: None };
        let frame = frame(&message).unwrap();
        let again: drey_client::proto::GetRequest =
            decode(Decodable::without_items(receive_all(&[&frame]).unwrap().bytes)).unwrap();
        assert_eq!(again, message);
    }
}
