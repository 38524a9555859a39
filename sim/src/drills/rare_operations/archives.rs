//! Takes a bucket through an archive, as a backup and a restore do.

use drey_core::archive::{ArchiveError, ArchivedBucket, Part, Reader, Source, Writer};
use drey_core::operation::ReadOp;

use crate::drills::client::{DrillClient, Stop, broken};

/// Archives the client's bucket. Returns what a restore reads.
pub(super) fn archive(client: &mut DrillClient<'_>) -> Result<Vec<Part>, Stop> {
    let pages = client.pages(ReadOp::Export { bucket: client.bucket.clone() })?;
    let (name, version) = (client.bucket.clone(), pages[0].version);
    let (mut writer, start) = Writer::start(&Source::default());
    let bucket = ArchivedBucket { name, created_ms: 1, version, default_ttl_ms: None, max_bytes: None };
    let mut blocks = vec![start, writer.bucket(&bucket)];
    blocks.extend(pages.iter().map(|page| writer.page(0, &page.entries)));
    blocks.extend([writer.end_bucket(), writer.end()]);
    read(&blocks.concat()).map_err(|error| broken("an archive can be read", error))
}

fn read(archive: &[u8]) -> Result<Vec<Part>, ArchiveError> {
    let mut reader = Reader::new(archive)?;
    std::iter::from_fn(|| reader.next_part().transpose()).collect()
}
