//! The stream of a scan.
//!
//! All chunks of a scan come from one consistent view of the bucket, which exists only on the node
//! that sends them. The node closes a view that is not read for half a minute, and loses all views
//! when it stops. The scan then continues after the last received key in a new view of the same
//! version: a bucket with history keeps that, and any other has it until its next write.

use crate::bucket::kind_of;
use crate::proto::{Entry, KeyRange, ScanChunk, ScanRequest};
use crate::{Bucket, Client, Code, Error, Scan, transport};
use bytes::Bytes;
use tonic::Streaming;

/// The maximum number of views that may be lost in a row without an entry in between. If more are
/// lost, another retry would not help.
const LOST_VIEWS_MAX: u32 = 3;

/// The chunks of a scan, in order. Made by [`Bucket::scan`](crate::Bucket::scan).
#[derive(Debug)]
pub struct ScanStream {
    client: Client,
    /// The request for the remaining entries.
    remaining: ScanRequest,
    /// The whole scan, until a chunk of it is delivered.
    untouched: Option<Scan>,
    /// Whether all requested entries have arrived.
    reached_limit: bool,
    /// The version at which any node can continue the scan.
    resumable_at: Option<u64>,
    may_mix: bool,
    /// The lowest version of the views so far.
    version: u64,
    first: Option<ScanChunk>,
    rest: Streaming<ScanChunk>,
    last_key: Option<Bytes>,
    /// The number of views that were lost since the last entry.
    lost_views: u32,
}

impl ScanStream {
    pub(crate) async fn open(client: &Client, bucket: &str, scan: Scan) -> Result<ScanStream, Error> {
        let remaining = ScanRequest { bucket: bucket.to_owned(), ..scan.request.clone() };
        let (first, rest) = open_view(client, &remaining).await?;
        let client = client.clone();
        let version = first.as_ref().map_or(0, |chunk| chunk.version);
        Ok(ScanStream {
            client,
            remaining,
            reached_limit: false,
            resumable_at: None,
            may_mix: scan.may_mix,
            untouched: Some(scan),
            version,
            first,
            rest,
            last_key: None,
            lost_views: 0,
        })
    }

    /// Returns the next chunk, or `None` at the end of the scan. A chunk may be empty. Its
    /// `version` identifies the view that it comes from.
    ///
    /// # Errors
    /// No entry arrived within the client's time limit ([`Code::DeadlineExceeded`]), or the scan
    /// cannot continue, for example because the bucket was dropped. It fails with [`Code::Compacted`]
    /// if its snapshot is lost: see [`Scan::consistent`].
    pub async fn next_chunk(&mut self) -> Result<Option<ScanChunk>, Error> {
        self.untouched = None;
        loop {
            match self.next_in_view().await {
                Ok(chunk) => {
                    if let Some(chunk) = &chunk {
                        self.advance(chunk);
                    }
                    return Ok(chunk);
                }
                Err(_) if self.reached_limit => return Ok(None),
                Err(error) if self.may_resume(error.code) => {
                    self.lost_views += 1;
                    let opened = self.resume().await;
                    (self.first, self.rest) = opened.map_err(|error| self.with_position(error))?;
                }
                Err(error) => return Err(self.with_position(error)),
            }
        }
    }

    async fn resume(&self) -> Result<(Option<ScanChunk>, Streaming<ScanChunk>), Error> {
        if let Some(version) = self.resumable_at {
            match open_view(&self.client, &ScanRequest { at_version: Some(version), ..self.remaining.clone() }).await {
                // The history no longer has that version, or the caller may not read the past.
                Err(error) if matches!(error.code, Code::Compacted | Code::Refused | Code::PermissionDenied) => {}
                opened => return opened,
            }
        }
        let (first, rest) = open_view(&self.client, &self.remaining).await?;
        if !self.may_mix && first.as_ref().is_none_or(|chunk| chunk.version != self.version) {
            let why =
                "its snapshot is gone, because the reader paused or the node stopped, and the bucket may have changed";
            return Err(Error::new(Code::Compacted, why));
        }
        Ok((first, rest))
    }

    async fn next_in_view(&mut self) -> Result<Option<ScanChunk>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let pause_max = self.client.timeout();
        match tokio::time::timeout(pause_max, self.rest.message()).await {
            Ok(chunk) => chunk.map_err(|status| transport::classify(&status, "the node").1),
            Err(_) => Err(Error::new(Code::DeadlineExceeded, format!("no entry was received for {pause_max:?}"))),
        }
    }

    /// Reads all remaining entries into memory. If the bucket may be large, set a limit for the
    /// scan. Unless a chunk was taken before, a scan that loses its snapshot begins again.
    ///
    /// # Errors
    /// As [`ScanStream::next_chunk`].
    pub async fn collect(self) -> Result<Vec<Entry>, Error> {
        Ok(self.collect_with_version().await?.0)
    }

    /// Like [`ScanStream::collect`], and also returns the [version](ScanStream::version) after which
    /// a watch continues.
    ///
    /// ```no_run
    /// # async fn example(bucket: drey_client::Bucket) -> Result<(), drey_client::Error> {
    /// use drey_client::{Scan, Watch};
    ///
    /// let (flags, version) = bucket.scan(Scan::prefix("flags/")).await?.collect_with_version().await?;
    /// let changes = bucket.watch(Watch::prefix("flags/").from(version + 1)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`ScanStream::next_chunk`].
    pub async fn collect_with_version(self) -> Result<(Vec<Entry>, u64), Error> {
        self.fold(|entries: &mut Vec<Entry>, chunk| entries.extend(chunk.entries)).await
    }

    /// Sums up the remaining chunks, and returns their version, too.
    async fn fold<T: Default>(mut self, add: impl Fn(&mut T, ScanChunk)) -> Result<(T, u64), Error> {
        let whole = self.untouched.take();
        let mut sum = T::default();
        let mut beginnings = 1;
        loop {
            match (self.next_chunk().await, &whole) {
                (Ok(Some(chunk)), _) => add(&mut sum, chunk),
                (Ok(None), _) => return Ok((sum, self.version)),
                (Err(error), Some(scan)) if error.code == Code::Compacted && beginnings < LOST_VIEWS_MAX => {
                    self = ScanStream::open(&self.client, &self.remaining.bucket, scan.clone()).await?;
                    sum = T::default();
                    beginnings += 1;
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Returns the version up to which the chunks so far show all writes, even if they have no
    /// entries. A watch from the next version misses no change.
    ///
    /// If the scan has continued in a newer view, this is the lowest version of its views, so the
    /// watch can repeat changes that some entries already show. A local scan can continue in an
    /// older view, so ask after its last chunk.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the key of the last entry that was delivered. After an error, a new scan can
    /// continue from it.
    pub fn last_key(&self) -> Option<&Bytes> {
        self.last_key.as_ref()
    }

    /// Removes the delivered entries from the remaining request, so that a new view starts after
    /// them.
    fn advance(&mut self, chunk: &ScanChunk) {
        self.version = self.version.min(chunk.version);
        self.resumable_at = chunk.resumable.then_some(chunk.version);
        let completed = chunk.parts.iter().rfind(|part| !part.more).and_then(|part| part.entry.as_ref());
        let delivered = chunk.entries.last().into_iter().chain(completed).map(|last| &last.key).max();
        let Some(last) = Some(&chunk.searched_to).filter(|key| !key.is_empty()).or(delivered) else { return };
        self.lost_views = 0;
        self.last_key = delivered.cloned().or(self.last_key.take());
        self.remaining.range = Some(range_after(self.remaining.range.take(), last, self.remaining.reverse));
        if self.remaining.limit > 0 {
            self.remaining.limit =
                self.remaining.limit.saturating_sub(chunk.count.unwrap_or(chunk.entries.len() as u64));
            self.reached_limit = self.remaining.limit == 0;
        }
    }

    /// Returns whether the scan can continue in a new view after this error.
    fn may_resume(&self, code: Code) -> bool {
        let view_is_gone = matches!(
            code,
            Code::Compacted
                | Code::Unavailable
                | Code::Unreachable
                | Code::NotReady
                | Code::NoLeader
                | Code::Overloaded
        );
        view_is_gone && self.lost_views < LOST_VIEWS_MAX
    }

    fn with_position(&self, error: Error) -> Error {
        let place = match &self.last_key {
            Some(key) => format!("the scan ended after key \"{}\"", key.escape_ascii()),
            None => "the scan ended before its first entry".to_owned(),
        };
        Error { message: format!("{place}: {}", error.message), ..error }
    }
}

impl Bucket {
    /// Like [`Bucket::count`]. Returns the number of entries, and then the
    /// [version](ScanStream::version) after which a watch continues.
    ///
    /// # Errors
    /// As [`Bucket::count`].
    pub async fn count_with_version(&self, mut scan: Scan) -> Result<(u64, u64), Error> {
        scan.request.count_only = true;
        let add = |count: &mut u64, chunk: ScanChunk| {
            *count = count.saturating_add(chunk.count.unwrap_or(chunk.entries.len() as u64));
        };
        self.scan(scan).await?.fold(add).await
    }
}

/// Opens a view and waits for its first chunk. Until then, failures are retried like those of other
/// reads.
async fn open_view(client: &Client, request: &ScanRequest) -> Result<(Option<ScanChunk>, Streaming<ScanChunk>), Error> {
    client
        .attempts(kind_of(request.read()), Some(&request.bucket), |mut stubs, _| {
            // No `grpc-timeout`: it would limit the whole stream. The server ends the stream when
            // the client drops it.
            let request = client.request(request.clone());
            async move {
                let (metadata, mut stream, extensions) = stubs.kv.scan(request).await?.into_parts();
                let first = stream.message().await?;
                Ok(tonic::Response::from_parts(metadata, (first, stream), extensions))
            }
        })
        .await
}

/// Returns the part of a range that follows a key in the direction of the scan.
fn range_after(range: Option<KeyRange>, key: &Bytes, reverse: bool) -> KeyRange {
    let (start, end) = match range.unwrap_or_default() {
        // A prefix replaces both bounds.
        KeyRange { prefix: Some(prefix), .. } => {
            let end = prefix_end(&prefix);
            (Some(prefix), end)
        }
        KeyRange { start, end, prefix: None } => (start, end),
    };
    if reverse {
        KeyRange { start, end: Some(key.clone()), prefix: None }
    } else {
        let next = [key.as_ref(), &[0]].concat();
        KeyRange { start: Some(next.into()), end, prefix: None }
    }
}

/// Returns the first key after all keys that start with `prefix`, if there is one.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: Option<&'static str>, end: Option<&'static str>, prefix: Option<&'static str>) -> KeyRange {
        KeyRange { start: start.map(Bytes::from), end: end.map(Bytes::from), prefix: prefix.map(Bytes::from) }
    }

    #[test]
    fn a_resumed_scan_starts_after_the_last_key_and_keeps_its_range() {
        let key = Bytes::from("b5");
        let remaining = |of, reverse| range_after(of, &key, reverse);
        assert_eq!(remaining(None, false), range(Some("b5\0"), None, None));
        assert_eq!(remaining(None, true), range(None, Some("b5"), None));
        assert_eq!(remaining(Some(range(Some("a"), Some("c"), None)), false), range(Some("b5\0"), Some("c"), None));
        assert_eq!(remaining(Some(range(Some("a"), Some("c"), None)), true), range(Some("a"), Some("b5"), None));
        assert_eq!(remaining(Some(range(None, None, Some("b"))), false), range(Some("b5\0"), Some("c"), None));
        assert_eq!(remaining(Some(range(None, None, Some("b"))), true), range(Some("b"), Some("b5"), None));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(Bytes::from("b")));
        assert_eq!(prefix_end(b"\xff"), None);
    }
}
