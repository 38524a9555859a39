//! The compression of messages (`grpc-encoding`). drey supports none.
//!
//! A call that names a compression is still served as long as its messages are not compressed.
//! Clients leave small ones as they are.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::refusal::Refusal;

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const IDENTITY: HeaderValue = HeaderValue::from_static("identity");

/// What a call says about its compressed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// There are none.
    Identity,
    /// They use some algorithm.
    Unsupported,
}

impl Encoding {
    /// Returns the encoding of a call.
    pub(crate) fn of(request: &HeaderMap) -> Encoding {
        match request.get(GRPC_ENCODING) {
            Some(name) if name != IDENTITY => Encoding::Unsupported,
            _ => Encoding::Identity,
        }
    }

    /// Checks the flag for compression before a message.
    pub(crate) fn check(self, flag: u8) -> Result<(), Refusal> {
        match (flag, self) {
            (0, _) => Ok(()),
            (1, Encoding::Unsupported) => {
                Err(Refusal::unimplemented("compressed messages are not supported: send with grpc-encoding: identity"))
            }
            (1, Encoding::Identity) => Err(Refusal::malformed(
                "the message has the flag for compressed ones, but the call has no grpc-encoding",
            )),
            _ => Err(Refusal::malformed("the request is not a gRPC message")),
        }
    }

    /// Tells a client that may compress what it can use instead. The headers of a stream leave
    /// before its messages arrive, so this does not wait for a compressed one.
    pub(crate) fn advise(self, response: &mut HeaderMap) {
        if self == Encoding::Unsupported {
            response.insert(GRPC_ACCEPT_ENCODING, IDENTITY);
        }
    }
}
