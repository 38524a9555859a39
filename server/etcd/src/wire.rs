//! Decodes requests and encodes responses, as protobuf or as JSON.

use std::any::TypeId;

use bytes::{BufMut, Bytes};
use drey_core::Error;
use drey_core::codec::protobuf::Fields;
use drey_core::limits::{BATCH_OPS_MAX, TRANSACTION_DEPTH_MAX};
use drey_etcd_api::{PutRequest, TxnRequest};
use drey_service::budgets::etcd_limits::EtcdLimits;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::call::decoding::Decodable;
use drey_service::rpc::{Code, Format, Messages};
use drey_service::{Call, large_json};
use futures_lite::StreamExt;
use futures_lite::stream::{self, BoxedLocal};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::errors::{Failure, Served, TOO_LARGE, TOO_MANY_OPS};
use crate::requests;

/// The items of a smaller request take little memory.
const SMALL_BYTES_MAX: usize = 2 << 10;
/// The largest text with the requests of a stream. It is kept without a reservation.
const JSON_STREAM_BYTES_MAX: usize = 64 << 10;

pub(crate) trait Request: Message + Default + DeserializeOwned + 'static {}
impl<T: Message + Default + DeserializeOwned + 'static> Request for T {}

pub(crate) trait Response: Message + Serialize + 'static {}
impl<T: Message + Serialize + 'static> Response for T {}

/// Decodes the only request of a call.
pub(crate) async fn decode<Q: Request>(call: &Call, format: Format, bytes: Bytes) -> Served<Q> {
    let len = bytes.len();
    let bytes = match len {
        ..=SMALL_BYTES_MAX => Decodable::without_items(bytes),
        _ => Box::pin(admit(call, TypeId::of::<Q>(), format, bytes)).await?,
    };
    match format {
        Format::Grpc if len <= USUAL_BYTES_MAX => from_protobuf(bytes),
        Format::Grpc => Box::pin(large_json::on_own_thread(|| from_protobuf(bytes))).await,
        Format::Json => {
            let first = || from_json(&mut bytes.into_bytes()).map(Option::unwrap_or_default);
            Box::pin(large_json::process_any(len, first)).await
        }
    }
}

/// Refuses a request that is far above the limits, or waits for the memory of its items.
async fn admit(call: &Call, request: TypeId, format: Format, bytes: Bytes) -> Served<Decodable> {
    let is_txn = request == TypeId::of::<TxnRequest>();
    let is_oversized = bytes.len() > USUAL_BYTES_MAX;
    if is_oversized && !is_txn && request != TypeId::of::<PutRequest>() {
        return Err(TOO_LARGE.into());
    }
    if format == Format::Grpc && !is_txn {
        return Ok(Decodable::without_items(bytes));
    }
    let items_max = requests::items_max(EtcdLimits::of(call.client()));
    let count = move || (count_items(format, &bytes, items_max), bytes);
    let (items, bytes) = if is_oversized { large_json::on_own_thread(count).await } else { count() };
    match items {
        Some(items) if is_txn => Ok(Decodable::reserve(call, bytes, 2 * items).await?),
        Some(_) => Ok(Decodable::without_items(bytes)),
        None => Err(TOO_MANY_OPS.into()),
    }
}

/// Returns the number of items in a transaction or in any JSON request, unless it has too many.
fn count_items(format: Format, bytes: &[u8], items_max: usize) -> Option<usize> {
    match format {
        Format::Grpc => {
            let mut items = 0;
            is_small_txn(bytes, 1, &mut items, items_max).then_some(items)
        }
        // Each object can take hundreds of bytes of memory.
        Format::Json => Some(large_json::count_parts(bytes) / 4).filter(|items| *items <= items_max),
    }
}

/// Decodes the requests of a stream.
pub(crate) fn decode_all<Q: Request>(format: Format, parts: Messages<Bytes>) -> BoxedLocal<Served<Q>> {
    let in_text = |text: Bytes| {
        let mut text = if text.len() > JSON_STREAM_BYTES_MAX { Err(TOO_LARGE) } else { Ok(text) };
        std::iter::from_fn(move || match &mut text {
            Ok(text) => from_json(text).transpose(),
            Err(known) => Some(Err((*known).into())),
        })
    };
    match format {
        Format::Grpc => {
            parts.map(|part| from_protobuf(Decodable::without_items(part.map_err(Failure)?))).fuse().boxed_local()
        }
        Format::Json => {
            parts.flat_map(move |text| stream::iter(in_text(text.unwrap_or_default()))).fuse().boxed_local()
        }
    }
}

#[inline(never)] // It has several callers, and each would get a copy of the decoder.
fn from_protobuf<Q: Request>(message: Decodable) -> Served<Q> {
    let bytes = message.into_bytes();
    // Also a small one can be nested too deeply for the decoder.
    if TypeId::of::<Q>() == TypeId::of::<TxnRequest>() && !is_small_txn(&bytes, 1, &mut 0, BATCH_OPS_MAX) {
        return Err(TOO_MANY_OPS.into());
    }
    Q::decode(bytes).map_err(|error| Failure::new(Code::Internal, format!("cannot decode the request: {error}")))
}

/// Checks the nesting of a transaction and counts its items, before they take any memory.
fn is_small_txn(txn: &[u8], depth: usize, items: &mut usize, items_max: usize) -> bool {
    const BRANCHES: [u64; 2] = [2, 3];
    const NESTED: u64 = 4;
    depth <= TRANSACTION_DEPTH_MAX
        && Fields(txn).all(|(list, item)| {
            *items += 1;
            let mut nested = Fields(item.bytes()).filter(|(field, _)| BRANCHES.contains(&list) && *field == NESTED);
            *items <= items_max && nested.all(|(_, txn)| is_small_txn(txn.bytes(), depth + 1, items, items_max))
        })
}

/// Takes the first object from a text, unless that is empty.
fn from_json<Q: Request>(text: &mut Bytes) -> Served<Option<Q>> {
    let invalid = |why| Failure::new(Code::InvalidArgument, format!("the request is not the expected JSON: {why}"));
    if text.trim_ascii_start().first().is_some_and(|first| *first != b'{') {
        return Err(invalid("it is no object".to_owned()));
    }
    let mut objects = serde_json::Deserializer::from_slice(text).into_iter();
    let first = objects.next().transpose().map_err(|error| invalid(error.to_string()))?;
    *text = text.slice(objects.byte_offset()..);
    Ok(first)
}

/// Encodes a response. In a stream of JSON, each is a line.
pub(crate) async fn encode<A: Response>(format: Format, response: A, is_streamed: bool) -> Served<Bytes> {
    let length = response.encoded_len();
    let encode = move || match format {
        Format::Grpc => to_protobuf(&response, length),
        Format::Json => to_json(&response, length, is_streamed),
    };
    if format == Format::Grpc && length <= USUAL_BYTES_MAX {
        return Ok(encode()?);
    }
    let encode: Box<dyn FnOnce() -> Result<Bytes, Error> + Send> = Box::new(encode);
    Ok(Box::pin(large_json::process_any(length, encode)).await?)
}

/// Allocates the buffer of a response. No other block of a node is so large, so a limit on the
/// process's address space can refuse it although the budget has room.
fn buffer(bytes: usize) -> Result<Vec<u8>, Error> {
    let mut buffer = Vec::new();
    let refusal = |_| Error::Overloaded(format!("no memory is left for a response of {bytes} bytes: use a limit"));
    buffer.try_reserve_exact(bytes).map(|()| buffer).map_err(refusal)
}

fn to_protobuf(response: &impl Message, length: usize) -> Result<Bytes, Error> {
    let mut out = buffer(1 + 4 + length)?;
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("the service limits its results"));
    response.encode_raw(&mut out);
    Ok(out.into())
}

fn to_json(response: &impl Serialize, length: usize, is_streamed: bool) -> Result<Bytes, Error> {
    let mut out = buffer(256 + length + length / 2)?;
    out.put_slice(if is_streamed { b"{\"result\":" } else { b"" });
    serde_json::to_writer(&mut out, response).expect("all fields have a form");
    out.put_slice(if is_streamed { b"}\n" } else { b"" });
    Ok(out.into())
}
