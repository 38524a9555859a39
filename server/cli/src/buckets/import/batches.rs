//! Writes rows in batches, several at the same time.
//!
//! If a key occurs more than once, its last row wins. Therefore no two pending batches have a key
//! in common.

use std::collections::{HashSet, VecDeque};

use drey_client::internal::Cause;
use drey_client::proto::{CollectionPart, PutOp, op::Op};
use drey_client::{Batch, Bucket, Code, Error};
use drey_rows::Row;
use drey_service::collections::part_message;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::xxh3_64;

/// The most pending batches.
const PENDING_MAX: usize = 8;

/// The pending batches, oldest first.
pub(super) struct Batches {
    bucket: Bucket,
    pending: VecDeque<PendingBatch>,
    /// The hashes of all keys in pending batches.
    keys: HashSet<u64>,
    /// The number of rows that are in the cluster.
    pub(super) rows_done: u64,
}

struct PendingBatch {
    reply: JoinHandle<Result<(), Error>>,
    keys: Vec<u64>,
    rows: u64,
}

impl Batches {
    pub(super) fn new(bucket: Bucket, rows_done: u64) -> Batches {
        Batches { bucket, pending: VecDeque::new(), keys: HashSet::new(), rows_done }
    }

    pub(super) async fn send(&mut self, rows: Vec<Row>) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        let keys: Vec<u64> = rows.iter().map(|row| xxh3_64(&row.key)).collect();
        if keys.iter().any(|key| self.keys.contains(key)) {
            self.finish().await?;
        }
        while self.pending.len() >= PENDING_MAX {
            self.receive().await?;
        }
        self.keys.extend(&keys);
        let count = rows.len() as u64;
        let reply = tokio::spawn(write(self.bucket.clone(), rows));
        self.pending.push_back(PendingBatch { reply, keys, rows: count });
        // Let the task send the batch before the next rows are read.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits until the oldest batch is written.
    async fn receive(&mut self) -> Result<(), Error> {
        let Some(batch) = self.pending.pop_front() else { return Ok(()) };
        batch.reply.await.map_err(|error| Error::new(Code::Internal, error.to_string()))??;
        for key in &batch.keys {
            self.keys.remove(key);
        }
        self.rows_done += batch.rows;
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        while !self.pending.is_empty() {
            self.receive().await?;
        }
        Ok(())
    }
}

/// Writes the collections, and then the values that no collection follows.
async fn write(bucket: Bucket, rows: Vec<Row>) -> Result<(), Error> {
    let (mut puts, mut parts, mut bytes) = (Vec::<PutOp>::new(), Vec::new(), 0);
    for Row { key, value, ttl_ms, part } in rows {
        let Some(mut part) = part else {
            puts.push(PutOp { key, value, ttl_ms, keep_ttl: false });
            continue;
        };
        puts.retain(|put| put.key != key);
        bytes += part.size();
        // Only the last part of a batch can be large.
        if bytes > 2 * super::BATCH_BYTES_MAX && !parts.is_empty() {
            load(&bucket, std::mem::take(&mut parts)).await?;
        }
        part.ttl_ms = ttl_ms;
        parts.push(part_message(*part));
    }
    if !parts.is_empty() {
        load(&bucket, parts).await?;
    }
    if !puts.is_empty() {
        bucket.batch(puts.into_iter().map(Op::Put).fold(Batch::new(), Batch::op)).await?;
    }
    Ok(())
}

/// Loads parts of collections, in halves if they are stored beside too many large elements for one write.
pub(crate) async fn load(bucket: &Bucket, parts: Vec<CollectionPart>) -> Result<(), Error> {
    let mut writes = vec![parts];
    while let Some(mut parts) = writes.pop() {
        let Err(error) = bucket.load(parts.clone()).await else { continue };
        let rest = match &mut parts[..] {
            _ if Cause::of(&error) != Some(Cause::NeedsSteps) => return Err(error),
            [_, _, ..] => parts.split_off(parts.len() / 2),
            [part] if part.elements.len() > 1 => {
                let elements = part.elements.split_off(part.elements.len() / 2);
                let position = part.position + part.elements.len() as u64;
                let more = std::mem::replace(&mut part.more, true);
                vec![CollectionPart { entry: part.entry.clone(), position, elements, more }]
            }
            _ => return Err(error),
        };
        writes.extend([rest, parts]);
    }
    Ok(())
}
