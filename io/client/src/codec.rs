//! Encodes and decodes the messages of calls, with a limit on the number of fields in a reply.
//!
//! An empty element of a list takes two bytes in a message, and about a hundred in memory. So the
//! limit on the size of a message alone would allow gigabytes.

use crate::proto::{KeyHistoryResponse, ScanChunk};
use bytes::{Buf, Bytes};
use prost::Message;
use std::any::TypeId;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

/// The most steps in which a reply is decoded. A field takes two or three. The list of all buckets, and
/// the changes of the largest write, take most of this.
const STEPS_MAX: usize = 8 << 20;
/// The same for a page of entries. The largest of a node takes a quarter of this.
const PAGE_STEPS_MAX: usize = 2 << 20;

/// The codec of the generated stubs.
pub(crate) struct Codec<Request, Reply>(PhantomData<(Request, Reply)>);

impl<Request, Reply> Default for Codec<Request, Reply> {
    fn default() -> Self {
        Codec(PhantomData)
    }
}

impl<Request: Message + 'static, Reply: Message + Default + 'static> tonic::codec::Codec for Codec<Request, Reply> {
    type Encode = Request;
    type Decode = Reply;
    type Encoder = ProstEncoder<Request>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<Request, Reply: Message + Default + 'static> Decoder for Codec<Request, Reply> {
    type Item = Reply;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Reply>, Status> {
        decode(message).map(Some)
    }
}

/// Decodes a reply, unless it has too many fields.
pub(crate) fn decode<Reply: Message + Default + 'static>(message: &mut DecodeBuf<'_>) -> Result<Reply, Status> {
    let is_page = [TypeId::of::<ScanChunk>(), TypeId::of::<KeyHistoryResponse>()].contains(&TypeId::of::<Reply>());
    let steps_left = if is_page { PAGE_STEPS_MAX } else { STEPS_MAX };
    let mut counted = Counted { bytes: message.copy_to_bytes(message.remaining()), steps_left };
    let reply = Reply::decode(&mut counted);
    if counted.steps_left == 0 {
        return Err(Status::internal("the reply has more fields than any node sends"));
    }
    reply.map_err(|error| Status::internal(error.to_string()))
}

/// A message that ends early when the decoder has made too many steps.
struct Counted {
    bytes: Bytes,
    steps_left: usize,
}

impl Buf for Counted {
    fn remaining(&self) -> usize {
        self.chunk().len()
    }

    fn chunk(&self) -> &[u8] {
        if self.steps_left == 0 { &[] } else { &self.bytes }
    }

    fn advance(&mut self, count: usize) {
        self.steps_left = self.steps_left.saturating_sub(1);
        self.bytes.advance(count);
    }

    /// The decoder checks the length once before several of these, so the message must not end
    /// here.
    fn get_u8(&mut self) -> u8 {
        self.bytes.get_u8()
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        self.bytes.copy_to_bytes(length)
    }
}
