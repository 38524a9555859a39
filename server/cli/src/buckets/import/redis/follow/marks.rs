//! The imports of releases before format 18. They had no importing state, and ended each of their writes with a
//! *mark*: a key with their stage, the name of their source, a space, and its incarnation.

use bytes::Bytes;
use drey_client::{Bucket, Error, Scan};

use crate::buckets::import::failed;
use crate::{Context, Failure};

pub(crate) const MARK: &str = "drey:unfinished-import";

pub(super) struct Mark {
    pub source: String,
    pub incarnation: u64,
    pub is_complete: bool,
    version: u64,
}

impl Mark {
    pub(super) async fn read(bucket: &Bucket) -> Result<Option<Mark>, Error> {
        Ok(bucket.get(MARK).await?.and_then(|entry| {
            let (stage, rest) = str::from_utf8(&entry.value).ok()?.split_once(' ')?;
            let (source, incarnation) = rest.rsplit_once(' ')?;
            Some(Mark {
                source: source.to_owned(),
                incarnation: incarnation.parse().ok()?,
                is_complete: stage == "following",
                version: entry.version,
            })
        }))
    }

    /// Returns a key that a program has written after the import.
    pub(super) async fn newer_key(&self, bucket: &Bucket) -> Result<Option<Bytes>, Error> {
        if !self.is_complete {
            return Ok(None);
        }
        let mut keys = bucket.scan(Scan::all().keys_only(true).consistent(false)).await?;
        while let Some(chunk) = keys.next_chunk().await? {
            if let Some(entry) = chunk.entries.into_iter().find(|entry| entry.version > self.version) {
                return Ok(Some(entry.key));
            }
        }
        Ok(None)
    }
}

/// Removes the mark of an unfinished import, because the bucket gets other keys now.
pub(in crate::buckets::import) async fn abandon(context: &Context, name: &str) -> Result<(), Failure> {
    let bucket = context.client.bucket(name);
    let remove = async { if bucket.get(MARK).await?.is_some() { bucket.delete(MARK).await.map(drop) } else { Ok(()) } };
    remove.await.map_err(|error| failed(context, name, format!("cannot import into bucket `{name}`"), &error))
}
