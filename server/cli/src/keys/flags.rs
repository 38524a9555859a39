//! Reads the flags, leases and locks of a bucket's keys beside a scan.

use bytes::Bytes;
use drey_client::proto::{FlaggedEntry, KeyRange};
use drey_client::{Bucket, Error};

pub(crate) struct Flags {
    page: Vec<FlaggedEntry>,
    /// The keys behind the page.
    rest: Option<KeyRange>,
    version: Option<u64>,
}

impl Flags {
    /// Without a range, no key has anything. Without a version, the present state is read.
    pub(crate) fn new(range: Option<KeyRange>, version: Option<u64>) -> Flags {
        Flags { page: Vec::new(), rest: range, version }
    }

    /// Returns what a key has. The keys must come in order.
    pub(crate) async fn of(&mut self, bucket: &Bucket, key: &Bytes) -> Result<FlaggedEntry, Error> {
        while let Some(rest) = self.rest.take_if(|rest| rest.start.as_ref() <= Some(key)) {
            let page = bucket.scan_flags(key.clone(), rest.end.clone(), self.version).await?;
            self.page = page.entries;
            self.rest = page.next.map(|next| KeyRange { start: Some(next), ..rest });
        }
        let found = self.page.binary_search_by(|entry| entry.key.cmp(key));
        Ok(found.map_or_else(|_| FlaggedEntry::default(), |at| self.page[at].clone()))
    }
}
