//! Sends the calls that have one request and one reply.
//!
//! A generated stub compiles tonic's whole client for its two message types, in each crate that
//! awaits it. Here the types are erased, so all calls share one copy. Only the frequent calls of
//! [`crate::pipeline`] use their stubs, which saves them three allocations.

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;

use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;

use crate::logic::Kind;
use crate::transport::Stubs;
use crate::{Client, Error, codec, proto};

/// The request of a unary call.
pub(crate) trait Unary {
    type Response;

    /// Makes the call, with all its attempts.
    fn send(
        self,
        client: &Client,
        kind: Kind,
        bucket: Option<&str>,
    ) -> impl Future<Output = Result<Self::Response, Error>> + Send;
}

type AnyResponse = Box<dyn Any + Send + Sync>;

/// A request of any type, which knows its method and can decode its response.
trait AnyRequest: Send + Sync {
    fn path(&self) -> &'static str;
    fn size(&self) -> usize;
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>);
    fn decode_response(&self, message: &mut DecodeBuf<'_>) -> Result<AnyResponse, Status>;
}

macro_rules! unary {
    ($path:literal, $request:ident, $response:ident) => {
        impl AnyRequest for proto::$request {
            fn path(&self) -> &'static str {
                $path
            }

            fn size(&self) -> usize {
                self.encoded_len()
            }

            fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
                self.encode(buffer).expect("the buffer grows");
            }

            fn decode_response(&self, message: &mut DecodeBuf<'_>) -> Result<AnyResponse, Status> {
                Ok(Box::new(codec::decode::<proto::$response>(message)?))
            }
        }

        impl Unary for proto::$request {
            type Response = proto::$response;

            async fn send(self, client: &Client, kind: Kind, bucket: Option<&str>) -> Result<Self::Response, Error> {
                let response = send_any(client, kind, bucket, Arc::new(self)).await?;
                Ok(*response.downcast().expect("the request has decoded this type"))
            }
        }
    };
}

include!("generated/unary.rs");

/// Returns a boxed future, because each crate would compile its own copy of an `async fn`.
fn send_any<'a>(
    client: &'a Client,
    kind: Kind,
    bucket: Option<&'a str>,
    request: Arc<dyn AnyRequest>,
) -> Pin<Box<dyn Future<Output = Result<AnyResponse, Error>> + Send + 'a>> {
    let attempt = |mut stubs: Stubs, request: tonic::Request<Arc<dyn AnyRequest>>| async move {
        stubs.grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        let path = PathAndQuery::from_static(request.get_ref().path());
        let codec = AnyCodec(Arc::clone(request.get_ref()));
        stubs.grpc.unary(request, path, codec).await
    };
    Box::pin(client.call_with(kind, bucket, request.size(), request, attempt))
}

/// The codec for one request.
#[derive(Clone)]
struct AnyCodec(Arc<dyn AnyRequest>);

impl Codec for AnyCodec {
    type Encode = Arc<dyn AnyRequest>;
    type Decode = AnyResponse;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for AnyCodec {
    type Item = Arc<dyn AnyRequest>;
    type Error = Status;

    fn encode(&mut self, request: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode_to(buffer);
        Ok(())
    }
}

impl Decoder for AnyCodec {
    type Item = AnyResponse;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<AnyResponse>, Status> {
        self.0.decode_response(message).map(Some)
    }
}
