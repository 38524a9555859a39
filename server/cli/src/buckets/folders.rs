//! `drey ls -d`: lists the keys of a bucket like files. Keys with a common prefix up to a delimiter
//! are shown as one folder.
//!
//! A folder costs one short read, however many keys it has, because the next read starts after it.

use bytes::Bytes;
use drey_client::proto::{Entry, KeyRange};
use drey_client::{Bucket, Error, Scan};
use drey_core::name::after_prefix;

use crate::Context;
use crate::keys::scan::{EntryLines, Listed, Printed, Stopped};

/// How many keys are read at once. A read that ends in a folder resets the number to the minimum,
/// since another large folder may follow. Every other read multiplies it by four.
const KEYS_MIN: u64 = 16;
const KEYS_MAX: u64 = 4_096;

/// The state of a listing: its prefix, and where the next read starts.
struct Listing {
    prefix: Bytes,
    delimiter: Bytes,
    next: Option<Bytes>,
    read_size: u64,
    /// The version of the first read.
    version: Option<u64>,
}

/// Lists the keys and folders below a prefix.
pub(crate) async fn list(
    context: &mut Context,
    bucket: &str,
    prefix: Bytes,
    delimiter: Bytes,
) -> Result<Printed, Stopped> {
    let bucket = context.client.bucket(bucket);
    let mut lines = EntryLines::new(false);
    let mut listing = Listing { next: Some(prefix.clone()), prefix, delimiter, read_size: KEYS_MIN, version: None };
    while listing.next.is_some() {
        let found = listing.read_next(&bucket).await?;
        lines.write(&mut context.output, &found)?;
        context.output.finish()?;
    }
    if lines.is_empty() && !context.output.is_json() {
        context.output.line("no keys")?;
    }
    Ok(Printed { has_keys: !lines.is_empty(), version: listing.version })
}

impl Listing {
    async fn read_next(&mut self, bucket: &Bucket) -> Result<Vec<Listed>, Error> {
        let range = KeyRange { start: self.next.take(), end: after_prefix(&self.prefix), prefix: None };
        let mut stream = bucket.scan(Scan::range(range).limit(self.read_size)).await?;
        let mut found = Vec::new();
        let (mut count, mut folder) = (0, None);
        while let Some(chunk) = stream.next_chunk().await? {
            self.version.get_or_insert(chunk.version);
            for entry in chunk.entries {
                count += 1;
                self.next = Some([&entry.key[..], b"\0"].concat().into());
                if folder.as_ref().is_some_and(|folder: &Bytes| entry.key.starts_with(folder)) {
                    continue;
                }
                folder = self.folder_of(&entry);
                found.push(folder.clone().map_or_else(|| Listed::Entry(entry), Listed::Folder));
            }
        }
        if count < self.read_size {
            self.next = None;
        } else if let Some(folder) = folder {
            self.next = after_prefix(&folder);
            self.read_size = KEYS_MIN;
        } else {
            self.read_size = (self.read_size * 4).min(KEYS_MAX);
        }
        Ok(found)
    }

    /// Returns the key up to the first delimiter after the prefix, if it has one.
    fn folder_of(&self, entry: &Entry) -> Option<Bytes> {
        if self.delimiter.is_empty() {
            return None;
        }
        let rest = &entry.key[self.prefix.len()..];
        let at = rest.windows(self.delimiter.len()).position(|window| window == self.delimiter)?;
        Some(entry.key.slice(..self.prefix.len() + at + self.delimiter.len()))
    }
}
