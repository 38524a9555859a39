//! Measures the time from the acknowledgement of a put to its arrival at a watcher.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_load::Error;
use drey_load::grpc::{Access, CallError, Link};
use drey_load::protocol::{Messages, Target};
use hdrhistogram::Histogram;
use tokio::time::sleep;

use super::watcher::{Watch, key as key_of};

/// The pause between two puts.
const PAUSE: Duration = Duration::from_millis(5);

/// Puts one key through a node, and watches it on another one.
pub(super) struct Probe {
    writer: Link,
    watch: Watch,
    messages: Messages,
    key: u64,
}

impl Probe {
    /// Starts a probe of key number `key`, which nobody else may write.
    pub(super) async fn start(written_at: &str, watched_at: &str, key: u64) -> Result<Self, Error> {
        let connect = async |endpoint: &str| {
            let link = Link::connect(endpoint, &Access::default()).await;
            link.map_err(|source| Error::Connect { endpoint: endpoint.to_owned(), source })
        };
        let watch = Watch::start(&connect(watched_at).await?, key_of(key), key_of(key + 1)).await?;
        let messages = Messages::new(Target::Drey, "");
        Ok(Self { writer: connect(written_at).await?, watch, messages, key })
    }

    /// Measures until it is cancelled.
    pub(super) async fn run(mut self, delays: &RefCell<Histogram<u64>>) -> Result<Infallible, CallError> {
        let mut connection = self.writer.connection().await;
        let request = self.writer.request(Target::Drey.put_method());
        loop {
            let body = self.messages.put(self.key, Bytes::from_static(b"probe"));
            let acknowledged = async {
                connection.call(request.clone(), body).await?;
                Ok::<_, CallError>(Instant::now())
            };
            let arrived = async {
                while self.watch.next().await? == 0 {}
                Ok(Instant::now())
            };
            let (acknowledged, arrived) = tokio::try_join!(acknowledged, arrived)?;
            // It is zero if the change arrives first.
            let delay = arrived.saturating_duration_since(acknowledged);
            delays.borrow_mut().saturating_record(delay.as_micros() as u64);
            sleep(PAUSE).await;
        }
    }
}
