//! Reads a backup archive and prints its contents, as a table or as JSON.

use std::io::Read;
use std::time::{SystemTime, UNIX_EPOCH};

use drey_backup::Span;
use drey_core::archive::loader::Loader;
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
    identities: u64,
    /// What it lacks of buckets that were importing.
    pub(super) omissions: Vec<String>,
}

/// The contents of an archive in JSON.
#[derive(Serialize)]
struct ContentsView<'a> {
    cluster: &'a str,
    written_ms: u64,
    version: &'a str,
    buckets: Vec<BucketView<'a>>,
    identities: u64,
    /// The periods to which a continuous backup can be restored, each as its first and last time.
    #[serde(skip_serializing_if = "Option::is_none")]
    restorable_ms: Option<Vec<[u64; 2]>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    notes: &'a [String],
}

/// The times that a continuous backup reaches.
pub(crate) struct Reach {
    pub spans: Vec<Span>,
    pub text: String,
    /// What else its verification has to say.
    pub notes: Vec<String>,
}

#[derive(Serialize)]
struct BucketView<'a> {
    bucket: &'a str,
    keys: u64,
    bytes: u64,
}

impl Contents {
    /// Reads and verifies a whole archive, and makes each write that its restore would commit.
    pub(crate) fn read(input: impl Read) -> Result<Contents, ArchiveError> {
        let mut reader = Reader::new(input)?;
        let mut buckets = Vec::new();
        let mut identities = 0;
        let mut omissions = Vec::new();
        let mut current: Option<(String, Loader)> = None;
        while let Some(part) = reader.next_part()? {
            match (part, &mut current) {
                (Part::Identities(all), _) => identities = all.iter().count() as u64,
                (Part::Omission(omission), _) => omissions.push(omission.to_string()),
                (Part::Record(Record::Bucket(bucket)), _) => {
                    let name = bucket.name.as_str().to_owned();
                    current = Some((name, Loader::new(bucket.name, bucket.default_ttl_ms.is_some(), false)));
                }
                (Part::Record(Record::EndOfBucket(count)), _) => {
                    buckets.extend(current.take().map(|(name, _)| (name, count)))
                }
                (part, Some((name, loader))) => {
                    loader.load(part, drey_node::runtime::now().wall_ms).map_err(|error| ArchiveError::Damaged {
                        at: reader.position(),
                        why: format!("a restore of bucket {name:?} would fail: {error}"),
                    })?;
                }
                _ => {}
            }
        }
        Ok(Contents { source: reader.source().clone(), buckets, identities, omissions })
    }

    /// Returns the numbers of buckets and keys, such as `3 buckets with 1,000,000 keys`.
    pub(crate) fn summary(&self) -> String {
        let keys = self.buckets.iter().map(|(_, count)| count.keys).sum();
        let (buckets, keys) = (format_quantity(self.buckets.len() as u64, "bucket"), format_quantity(keys, "key"));
        match self.identities {
            0 => format!("{buckets} with {keys}"),
            identities => format!("{buckets} with {keys}, and {}", format_identities(identities)),
        }
    }

    pub(crate) fn print(&self, output: &mut Output, reach: Option<&Reach>) -> Result<(), Failure> {
        let Source { written_ms, cluster, program } = &self.source;
        let notes = &[&self.omissions[..], reach.map_or(&[], |reach| &reach.notes)].concat();
        if output.is_json() {
            let view = |(bucket, count): &'_ (String, Count)| (bucket.clone(), *count);
            let buckets: Vec<(String, Count)> = self.buckets.iter().map(view).collect();
            let buckets =
                buckets.iter().map(|(bucket, count)| BucketView { bucket, keys: count.keys, bytes: count.bytes });
            let view = ContentsView {
                cluster,
                written_ms: *written_ms,
                version: program,
                buckets: buckets.collect(),
                identities: self.identities,
                notes,
                restorable_ms: reach.map(|reach| reach.spans.iter().map(|it| [it.from_ms, it.until_ms]).collect()),
            };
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
        reach.iter().try_for_each(|reach| output.line(&format!("Read {}.", reach.text)))?;
        super::print_notes(output, notes)?;
        let kind = if reach.is_some() { "backup" } else { "archive" };
        Ok(output.line(&format!("The {kind} is complete and undamaged: {}.", self.summary()))?)
    }
}

pub(super) fn format_identities(count: u64) -> String {
    format!("{} {}", format_count(count), if count == 1 { "identity" } else { "identities" })
}
