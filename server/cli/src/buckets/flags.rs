//! Finds the flags of Consul's API, which a copy and most formats of an export cannot carry.

use bytes::Bytes;
use drey_client::proto::KeyRange;
use drey_client::{Bucket, Error};

/// Returns the first key in a range that has flags.
pub(crate) async fn first_flagged_key(bucket: &Bucket, range: KeyRange) -> Result<Option<Bytes>, Error> {
    let mut next = Some(range.start.unwrap_or_default());
    while let Some(start) = next {
        let page = bucket.scan_flags(start, range.end.clone(), None).await?;
        if let Some(flagged) = page.entries.into_iter().find(|entry| entry.flags != 0) {
            return Ok(Some(flagged.key));
        }
        next = page.next;
    }
    Ok(None)
}
