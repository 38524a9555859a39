//! Copies a collection of any size: loads its parts under a temporary key, and then renames that.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drey_client::{Bucket, Error, ReadMode};
use drey_core::limits::KEY_BYTES_MAX;
use redis_protocol::resp2::types::OwnedFrame;

use crate::buckets::import::Writer;
use crate::keys::collection::scan_key;
use crate::resp::{Connection, Lost};

/// The time to live of the temporary key, which each part renews. It removes what a killed command leaves.
const STAGED_TTL_MS: u64 = 600_000;

pub(super) struct StagedCopy {
    target: Bucket,
    key: Bytes,
    temporary_key: Bytes,
    /// The time to live of the original.
    ttl_ms: Option<u64>,
}

impl StagedCopy {
    pub(super) fn new(target: Bucket, key: Bytes) -> StagedCopy {
        // The name is random, so that two commands do not mix their parts.
        let suffix = format!(".drey-copy-{:016x}", RandomState::new().hash_one(()));
        // It begins like the key, so that a grant for a prefix covers both.
        let temporary_key = [&key[..key.len().min(KEY_BYTES_MAX - suffix.len())], suffix.as_bytes()].concat().into();
        StagedCopy { target, key, temporary_key, ttl_ms: None }
    }

    /// Loads the collection as it is at one moment. Returns false if the source no longer has it.
    pub(super) async fn load(&mut self, source: &Bucket) -> Result<bool, Error> {
        let mut chunks = scan_key(source, &self.key, ReadMode::Linearizable).await?;
        let mut is_complete = false;
        while let Some(chunk) = chunks.next_chunk().await? {
            for mut part in chunk.parts {
                is_complete = !part.more;
                // A node ignores the time to live of a part that announces another one.
                part.more = false;
                let entry = part.entry.get_or_insert_default();
                entry.key = self.temporary_key.clone();
                self.ttl_ms = entry.ttl_ms.replace(STAGED_TTL_MS);
                Writer::plain(self.target.clone()).load(vec![part]).await?;
            }
        }
        Ok(is_complete)
    }

    /// Gives the copy its key and its time to live in one transaction. The connection must use the target.
    /// Returns the first error, or else the reply to `RENAME` or `RENAMENX`.
    pub(super) fn rename(&self, connection: &mut Connection, replaces: bool) -> Result<OwnedFrame, Lost> {
        let expire = match self.ttl_ms {
            Some(ttl_ms) => vec![Bytes::from("PEXPIRE"), self.temporary_key.clone(), Bytes::from(ttl_ms.to_string())],
            None => vec![Bytes::from("PERSIST"), self.temporary_key.clone()],
        };
        let name = if replaces { "RENAME" } else { "RENAMENX" };
        let rename = vec![Bytes::from(name), self.temporary_key.clone(), self.key.clone()];
        let commands = [vec![Bytes::from("MULTI")], expire, rename, vec![Bytes::from("EXEC")]];
        let mut replies = connection.run_all(&commands)?;
        if let Some(OwnedFrame::Array(results)) = replies.last().cloned() {
            replies = results;
        }
        let error = replies.iter().find(|reply| matches!(reply, OwnedFrame::Error(_)));
        Ok(error.or(replies.last()).cloned().unwrap_or_else(|| OwnedFrame::Error("EXEC has no results".to_owned())))
    }

    /// Deletes the temporary key, if it still exists.
    pub(super) async fn discard(self) -> Result<(), Error> {
        self.target.delete(self.temporary_key).await.map(drop)
    }
}
