//! Finds the largest keys of a bucket. No index has their sizes, so it scans, one part for each call.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_client::proto::{KeySize, LargestKeysRequest, LargestKeysResponse};
use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::Entry;
use futures_lite::StreamExt;

use super::scan::{Scan, scan};
use crate::Call;

const LIMIT_DEFAULT: usize = 10;
const LIMIT_MAX: usize = 128;
/// A call begins no further page after this time.
const SCAN_TIME: Duration = Duration::from_secs(1);

/// Returns the largest keys of the part that begins at the request's `start`.
pub async fn largest_keys(call: &Call, request: LargestKeysRequest) -> Result<LargestKeysResponse, Error> {
    let limit = if request.limit == 0 { LIMIT_DEFAULT } else { LIMIT_MAX.min(request.limit as usize) };
    // The key after the longest one is longer than a key may be.
    if request.start.len() > drey_core::limits::KEY_BYTES_MAX + 1 {
        return Err(Error::invalid("start is longer than any key"));
    }
    let range = KeyRange { start: Some(request.start).filter(|start| !start.is_empty()), end: None };
    let mut pages = scan(call, BucketName::new(request.bucket)?, Scan { range, ..Scan::default() }).await?;
    let (began, mut found) = (Instant::now(), LargestKeysResponse::default());
    while let Some((page, _memory)) = pages.try_next().await? {
        found.examined += page.entries.len() as u64;
        for entry in &page.entries {
            keep_if_large(&mut found.keys, entry, limit);
        }
        if let Some(last) = page.entries.last().filter(|_| page.next.is_some() && began.elapsed() >= SCAN_TIME) {
            found.next = Some([&last.key[..], &[0]].concat().into());
            break;
        }
    }
    Ok(found)
}

fn keep_if_large(largest: &mut Vec<KeySize>, entry: &Entry, limit: usize) {
    let collection = entry.collection();
    let bytes = collection.as_ref().map_or(entry.value.len() as u64, |summary| summary.bytes);
    let place = largest.partition_point(|known| known.bytes >= bytes);
    if place < limit {
        let (kind, elements) = collection.map_or(("string", 0), |summary| (summary.kind.name(), summary.len));
        // A copy does not keep the page in memory.
        let key = Bytes::copy_from_slice(&entry.key);
        largest.insert(place, KeySize { key, bytes, r#type: kind.to_owned(), elements });
        largest.truncate(limit);
    }
}
