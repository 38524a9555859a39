//! Reads the handshake at the start of a link.

use std::time::Duration;

use drey_core::wire::fence::Fence;
use drey_core::wire::handshake::{AnnouncedId, Demands, FIXED_BYTES, Hello};
use futures_lite::AsyncReadExt;

use crate::net::stream::Stream;
use crate::runtime;

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A peer's handshake.
pub(super) struct ReadHello {
    pub hello: Hello,
    /// The version of its program.
    pub version: Option<String>,
    pub id: AnnouncedId,
    pub demands: Demands,
    /// The forced promotion because of which it refuses the link.
    pub fence: Option<Fence>,
    pub bytes: Vec<u8>,
}

pub(super) async fn read_hello(stream: &mut Stream) -> Result<ReadHello, String> {
    let mut fixed = [0; FIXED_BYTES];
    let read = stream.read_exact(&mut fixed).await;
    read.map_err(|error| stream.explain(&error))?;
    let length = Hello::length(&fixed).map_err(|error| error.to_string())?;
    let mut bytes = fixed.to_vec();
    bytes.resize(length, 0);
    stream.read_exact(&mut bytes[FIXED_BYTES..]).await.map_err(|error| error.to_string())?;
    let (hello, id, demands) = Hello::decode_demanding(&bytes).map_err(|error| error.to_string())?;
    Ok(ReadHello { hello, version: Hello::version(&bytes), id, demands, fence: Hello::fence(&bytes), bytes })
}

pub(super) async fn with_time_limit<T>(
    limit: Duration,
    future: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let timeout = async {
        runtime::sleep(limit).await;
        Err("no reply in time".to_owned())
    };
    futures_lite::future::or(future, timeout).await
}
