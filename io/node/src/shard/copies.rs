//! A shard's part in the copies of its node: runs the jobs of its spool, takes its share of the
//! rate of snapshots, and publishes its progress.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use drey_core::Shard;
use drey_core::copies::{CopyStatus, SpoolJob};

use super::handle::ShardHandle;
use super::mail::Mail;
use super::spool_file::SpoolFile;
use crate::node::handle::NodeHandle;
use crate::read_pool::{ClientId, Job, Lane, ReadPool};

/// How often a shard publishes its progress.
const PUBLISH_EVERY_MS: u64 = 250;

/// What other threads know of a shard's copies.
#[derive(Debug, Default)]
pub(crate) struct PublishedCopies {
    sends_snapshots: AtomicBool,
    copies: Mutex<Vec<CopyStatus>>,
}

/// The shard's own side.
pub(crate) struct Copies {
    pool: Arc<ReadPool>,
    /// `None` if the node keeps everything in memory.
    spool: Option<Arc<Mutex<SpoolFile>>>,
    publish_at_ms: u64,
}

impl Copies {
    pub(crate) fn new(pool: Arc<ReadPool>) -> Copies {
        Copies { pool, spool: None, publish_at_ms: 0 }
    }

    /// Gives the shard a spool, if the node has a disk.
    pub(crate) fn open_spool(&mut self, shard: &mut Shard, node: &NodeHandle) {
        if let Some(directories) = &node.shared.directories {
            self.spool = Some(Arc::new(Mutex::new(SpoolFile::new(directories.data.clone()))));
            shard.enable_spool();
        }
    }

    /// Starts a job of the spool.
    pub(crate) fn start(&self, job: SpoolJob, handle: &ShardHandle) {
        let Some(spool) = self.spool.clone() else { return };
        let mailbox = handle.node.mailboxes[handle.shard.0 as usize].clone();
        let run = move || {
            let done = spool.lock().unwrap_or_else(PoisonError::into_inner).run(job);
            if let Some(done) = done {
                // A closed mailbox means that the node is stopping.
                let _ = mailbox.send_blocking(Mail::Spool(done));
            }
        };
        self.pool.submit([(Lane::Background, ClientId::default(), Box::new(run) as Job)]);
    }

    /// Called after each turn.
    pub(crate) fn follow(&mut self, shard: &mut Shard, handle: &ShardHandle, now_ms: u64) {
        let own = &handle.metrics.copies;
        let sends_snapshots = shard.sends_snapshots();
        own.sends_snapshots.store(sends_snapshots, Ordering::Relaxed);
        if sends_snapshots {
            let shards = handle.node.shared.metrics.iter();
            let senders = shards.filter(|shard| shard.copies.sends_snapshots.load(Ordering::Relaxed)).count();
            shard.share_snapshot_rate(senders as u32);
        }
        if now_ms >= self.publish_at_ms {
            self.publish_at_ms = now_ms + PUBLISH_EVERY_MS;
            *own.copies.lock().unwrap_or_else(PoisonError::into_inner) = shard.copies();
        }
    }
}

impl NodeHandle {
    /// Returns the copies that this node sends or receives, as of a moment ago.
    pub fn copies(&self) -> Vec<CopyStatus> {
        let shards = self.shared.metrics.iter().map(|shard| &shard.copies.copies);
        let mut copies: Vec<_> =
            shards.flat_map(|copies| copies.lock().unwrap_or_else(PoisonError::into_inner).clone()).collect();
        copies.sort_by_key(|copy| (copy.group, copy.to));
        copies
    }
}
