//! Writes rows in batches, several at the same time.
//!
//! If a key occurs more than once, its last row wins. Therefore no two pending batches have a key
//! in common.

use std::collections::{HashSet, VecDeque};

use drey_client::proto::FlaggedEntry;
use drey_client::proto::{PutOp, op::Op};
use drey_client::{Code, Error};
use drey_rows::Row;
use drey_service::collections::part_message;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::xxh3_64;

use super::Writer;

/// The most pending batches.
const PENDING_MAX: usize = 8;

/// The pending batches, oldest first.
pub(super) struct Batches {
    writer: Writer,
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
    pub(super) fn new(writer: Writer, rows_done: u64) -> Batches {
        Batches { writer, pending: VecDeque::new(), keys: HashSet::new(), rows_done }
    }

    /// `flags` has those of each row, if any row has them.
    pub(super) async fn send(&mut self, rows: Vec<Row>, flags: Vec<u64>) -> Result<(), Error> {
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
        let reply = tokio::spawn(write(self.writer.clone(), rows, flags));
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
async fn write(writer: Writer, rows: Vec<Row>, flags: Vec<u64>) -> Result<(), Error> {
    if !flags.is_empty() {
        let entry = |(row, flags): (&Row, u64)| FlaggedEntry {
            key: row.key.clone(),
            value: row.value.clone(),
            flags,
            ..FlaggedEntry::default()
        };
        writer.bucket.put_with_flags(rows.iter().zip(flags).map(entry).collect()).await?;
        // Consul writes no such rows. A second put adds their times to live, and keeps their flags.
        if rows.iter().all(|row| row.ttl_ms.is_none() && row.part.is_none()) {
            return Ok(());
        }
    }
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
            writer.load(std::mem::take(&mut parts)).await?;
        }
        part.ttl_ms = ttl_ms;
        parts.push(part_message(*part));
    }
    if !parts.is_empty() {
        writer.load(parts).await?;
    }
    if !puts.is_empty() {
        writer.apply(puts.into_iter().map(Op::Put)).await?;
    }
    Ok(())
}
