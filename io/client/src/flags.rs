//! What the other protocols store with keys: for imports, comparisons and screens.

use bytes::Bytes;

use crate::logic::Kind;
use crate::proto::{
    DescribeKeyRequest, FlaggedEntry, KeyFacts, PutWithFlagsRequest, ReadMode, ScanFlagsRequest, ScanFlagsResponse,
};
use crate::{Bucket, Error};

impl Bucket {
    /// Returns the lease, the lock and the flags of a key, or the consumer groups of its stream.
    pub async fn key_facts(&self, key: Bytes, read: ReadMode) -> Result<KeyFacts, Error> {
        let request = DescribeKeyRequest { bucket: self.name().to_owned(), key, read: read.into() };
        self.client.call(Kind::Read, Some(self.name()), request).await
    }

    /// A repeat changes nothing, because a put of the present value and flags is no change.
    pub async fn put_with_flags(&self, entries: Vec<FlaggedEntry>) -> Result<(), Error> {
        let request = PutWithFlagsRequest { bucket: self.name().to_owned(), entries };
        self.client.call(Kind::RepeatableWrite, Some(self.name()), request).await.map(drop)
    }

    /// Reads a page of the keys that have Consul's flags, a lease or a lock.
    pub async fn scan_flags(
        &self,
        start: Bytes,
        end: Option<Bytes>,
        at_version: Option<u64>,
    ) -> Result<ScanFlagsResponse, Error> {
        let request = ScanFlagsRequest { bucket: self.name().to_owned(), start, end, at_version };
        let page = self.client.call(Kind::Read, Some(self.name()), request).await?;
        // A node of 0.1.5 ignores the version.
        if page.at_version == at_version {
            return Ok(page);
        }
        Err(Error::new(crate::Code::Unimplemented, "the node cannot read the flags of a version before it is upgraded"))
    }
}
