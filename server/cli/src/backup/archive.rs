//! Reads a backup archive and prints its contents, as a table or as JSON.

use std::io::Read;
use std::time::{SystemTime, UNIX_EPOCH};

use drey_core::archive::{ArchiveError, Count, Part, Reader, Record, Source};
use drey_service::text::duration;
use drey_service::text::numbers::{format_bytes, format_count, format_quantity};
use serde::Serialize;

use crate::Failure;
use crate::output::Output;

/// The buckets of an archive.
pub(crate) struct Contents {
    source: Source,
    buckets: Vec<(String, Count)>,
}

/// The contents of an archive in JSON.
#[derive(Serialize)]
struct ContentsView<'a> {
    cluster: &'a str,
    written_ms: u64,
    version: &'a str,
    buckets: Vec<BucketView<'a>>,
}

#[derive(Serialize)]
struct BucketView<'a> {
    bucket: &'a str,
    keys: u64,
    bytes: u64,
}

impl Contents {
    /// Reads and verifies a whole archive.
    pub(crate) fn read(input: impl Read) -> Result<Contents, ArchiveError> {
        let mut reader = Reader::new(input)?;
        let mut buckets = Vec::new();
        let mut current = None;
        while let Some(part) = reader.next_part()? {
            let Part::Record(record) = part else { continue };
            match record {
                Record::Bucket(bucket) => current = Some(bucket.name.as_str().to_owned()),
                Record::Entries { .. } => {}
                Record::EndOfBucket(count) => buckets.extend(current.take().map(|name| (name, count))),
            }
        }
        Ok(Contents { source: reader.source().clone(), buckets })
    }

    /// Returns the numbers of buckets and keys, such as `3 buckets with 1,000,000 keys`.
    pub(crate) fn summary(&self) -> String {
        let keys = self.buckets.iter().map(|(_, count)| count.keys).sum();
        format!("{} with {}", format_quantity(self.buckets.len() as u64, "bucket"), format_quantity(keys, "key"))
    }

    pub(crate) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let Source { written_ms, cluster, program } = &self.source;
        if output.is_json() {
            let view = |(bucket, count): &'_ (String, Count)| (bucket.clone(), *count);
            let buckets: Vec<(String, Count)> = self.buckets.iter().map(view).collect();
            let buckets =
                buckets.iter().map(|(bucket, count)| BucketView { bucket, keys: count.keys, bytes: count.bytes });
            let view = ContentsView { cluster, written_ms: *written_ms, version: program, buckets: buckets.collect() };
            return Ok(output.json(&view)?);
        }
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let age = duration::format(now_ms.saturating_sub(*written_ms));
        output.line(&format!("backup of cluster {cluster}, {age} old, written by drey {program}"))?;
        output.line("")?;
        let row =
            |(name, count): &(String, Count)| vec![name.clone(), format_count(count.keys), format_bytes(count.bytes)];
        output.table(&["BUCKET", "KEYS", "SIZE"], &[1, 2], self.buckets.iter().map(row).collect())?;
        output.line("")?;
        Ok(output.line(&format!("The archive is complete and undamaged: {}.", self.summary()))?)
    }
}
