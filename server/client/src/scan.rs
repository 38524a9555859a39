//! The stream of a scan.
//!
//! All chunks of a scan come from one consistent view of the bucket, which exists only on the node
//! that sends them. The node closes a view that is not read for half a minute, and loses all views
//! when it stops. The scan then continues after the last received key in a new view, unless the
//! caller requires a single one. The scan of a bucket with history continues at the same version.

use crate::bucket::kind_of;
use crate::history::too_old;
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
    /// Whether all requested entries have arrived.
    reached_limit: bool,
    /// The version at which any node can continue the scan.
    resumable_at: Option<u64>,
    consistent: bool,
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
        let remaining = ScanRequest { bucket: bucket.to_owned(), ..scan.request };
        let (first, rest) = open_view(client, &remaining).await?;
        let client = client.clone();
        let consistent = scan.consistent;
        let version = first.as_ref().map_or(0, |chunk| chunk.version);
        Ok(ScanStream {
            client,
            remaining,
            reached_limit: false,
            resumable_at: None,
            consistent,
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
    /// cannot continue, for example because the bucket was dropped. A scan with
    /// [`Scan::consistent`] also fails if it was not read for too long ([`Code::Compacted`]), or if
    /// the connection broke ([`Code::Unavailable`]).
    pub async fn next_chunk(&mut self) -> Result<Option<ScanChunk>, Error> {
        loop {
            match self.next_in_view().await {
                Ok(Some(chunk)) if self.remaining.glob.is_some() && chunk.count.is_none() => {
                    return Err(Error::new(Code::Unimplemented, "the node is too old to search for a pattern"));
                }
                Ok(Some(chunk)) if self.remaining.at_version.is_some() && !chunk.resumable => return Err(too_old()),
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
        let Some(version) = self.resumable_at else { return open_view(&self.client, &self.remaining).await };
        match open_view(&self.client, &ScanRequest { at_version: Some(version), ..self.remaining.clone() }).await {
            // The history no longer has that version.
            Err(error) if matches!(error.code, Code::Compacted | Code::Refused) && !self.consistent => {
                open_view(&self.client, &self.remaining).await
            }
            opened => opened,
        }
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
    /// scan.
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
    pub async fn collect_with_version(mut self) -> Result<(Vec<Entry>, u64), Error> {
        let mut entries = Vec::new();
        while let Some(chunk) = self.next_chunk().await? {
            entries.extend(chunk.entries);
        }
        Ok((entries, self.version))
    }

    /// Returns the version up to which the chunks so far show all writes, even if they have no
    /// entries. A watch from the next version misses no change.
    ///
    /// If the scan has continued in another view, this is the lowest version of its views, so the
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
        view_is_gone && (!self.consistent || self.resumable_at.is_some()) && self.lost_views < LOST_VIEWS_MAX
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
        let mut chunks = self.scan(scan).await?;
        let mut count = 0_u64;
        while let Some(chunk) = chunks.next_chunk().await? {
            count = count.saturating_add(chunk.count.unwrap_or(chunk.entries.len() as u64));
        }
        Ok((count, chunks.version()))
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
