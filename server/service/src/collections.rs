//! Collections, for all protocols. A [task](Call::execute) changes their elements, and
//! [`scan_elements`](crate::scan::scan_elements) reads them. Replicas and the simulator need the same
//! types, so core defines them.

use drey_core::Error;
pub use drey_core::collection::{Cell, Collection, Element, Failure, Kind, Part, Scored, Summary, check_count, stream};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{Entry, ReadMode};
use futures_lite::StreamExt;

use crate::Call;
use crate::scan::scan_elements;

/// Reads the part of a collection that begins at a position. Also returns the part of the call that
/// holds its memory.
pub async fn read_part(
    call: &Call,
    mode: ReadMode,
    bucket: BucketName,
    key: &Key,
    position: u64,
) -> Result<(Part, Call), Error> {
    let range = KeyRange::new(Some(key.as_bytes().clone()), Some([key.as_bytes(), &[0][..]].concat().into()))?;
    let page = scan_elements(call, bucket, mode, range, position).await?.next().await.transpose()?;
    let part = page.and_then(|(page, call)| Some((page.entries.first().and_then(Entry::collection_part)?, call)));
    part.ok_or_else(|| Error::NotFound(format!("key {:?} has no collection", String::from_utf8_lossy(key.as_bytes()))))
}
