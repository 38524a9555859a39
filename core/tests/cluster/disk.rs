//! A node's log on a simulated disk. The files have the real bytes. A crash keeps what was synced,
//! and loses the rest.

use std::collections::{BTreeMap, VecDeque};

use drey_core::Ticket;
use drey_core::log::{BLOCK_BYTES, Damage, LogConfig, LogScan, LogWrite, RecoveredLog, SegmentId};

/// A job that the disk has not completed yet.
enum Job {
    Write { shard: u32, ticket: Ticket, segment: SegmentId, offset: usize, bytes: Vec<u8> },
    Prepare { shard: u32, config: LogConfig, segment: SegmentId },
}

/// A completed job.
pub(crate) enum Done {
    Synced { shard: u32, ticket: Ticket },
    Prepared { shard: u32, segment: SegmentId },
    Failed { shard: u32, ticket: Ticket },
}

/// What a crash leaves of the write in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Torn {
    /// Nothing.
    Lost,
    /// Its first block.
    FirstBlock,
    /// All of it, although the node was not told.
    Whole,
}

/// The disk of a node.
#[derive(Default)]
pub(crate) struct Disk {
    files: BTreeMap<SegmentId, Vec<u8>>,
    jobs: VecDeque<Job>,
    /// While set, the disk completes nothing.
    pub held: bool,
    /// While set, writes fail.
    pub failing: bool,
}

impl Disk {
    pub(crate) fn write(&mut self, shard: u32, ticket: Ticket, write: &LogWrite) {
        let mut bytes = vec![0; write.len()];
        write.encode_into(&mut bytes);
        let (segment, offset) = (write.segment, write.offset as usize);
        self.jobs.push_back(Job::Write { shard, ticket, segment, offset, bytes });
    }

    pub(crate) fn prepare(&mut self, shard: u32, config: LogConfig, segment: SegmentId) {
        self.jobs.push_back(Job::Prepare { shard, config, segment });
    }

    pub(crate) fn remove(&mut self, segment: SegmentId) {
        let removed = self.files.remove(&segment);
        assert!(removed.is_some(), "segment {segment} is released once");
    }

    /// Completes all jobs, unless the disk is held.
    pub(crate) fn work(&mut self) -> Vec<Done> {
        let mut done = Vec::new();
        while !self.held
            && let Some(job) = self.jobs.pop_front()
        {
            done.push(match job {
                Job::Write { shard, ticket, .. } if self.failing => Done::Failed { shard, ticket },
                Job::Write { shard, ticket, segment, offset, bytes } => {
                    self.put(segment, offset, &bytes);
                    Done::Synced { shard, ticket }
                }
                Job::Prepare { shard, config, segment } => {
                    let mut file = vec![0; config.segment_bytes as usize];
                    config.header(segment).encode_into(&mut file[..BLOCK_BYTES]);
                    let before = self.files.insert(segment, file);
                    assert!(before.is_none(), "segment {segment} is prepared once");
                    Done::Prepared { shard, segment }
                }
            });
        }
        done
    }

    /// Whether `work` would complete a job.
    pub(crate) fn has_work(&self) -> bool {
        !self.held && !self.jobs.is_empty()
    }

    /// Loses the power. Unsynced writes are lost, completely or in part.
    pub(crate) fn crash(&mut self, torn: Torn) {
        for job in std::mem::take(&mut self.jobs) {
            if let Job::Write { segment, offset, bytes, .. } = job {
                match torn {
                    Torn::Lost => {}
                    Torn::FirstBlock => self.put(segment, offset, &bytes[..BLOCK_BYTES]),
                    Torn::Whole => self.put(segment, offset, &bytes),
                }
            }
        }
    }

    /// Recovers the log as a starting node does, and seals an unfinished tail.
    pub(crate) fn recover(&mut self, config: &LogConfig) -> Result<RecoveredLog, Damage> {
        let found = self.scan(config)?;
        for seal in &found.seals {
            self.put(seal.segment, seal.offset as usize, &seal.bytes);
        }
        Ok(found)
    }

    /// Returns what a starting node would find.
    pub(crate) fn scan(&self, config: &LogConfig) -> Result<RecoveredLog, Damage> {
        let mut scan = LogScan::new(config.cluster, config.node);
        for (&segment, bytes) in &self.files {
            scan.segment(segment, bytes)?;
        }
        scan.finish()
    }

    /// Returns the segments in order.
    pub(crate) fn segments(&self) -> impl Iterator<Item = SegmentId> {
        self.files.keys().copied()
    }

    /// Adds a complete file that is synced.
    pub(crate) fn add(&mut self, segment: SegmentId, bytes: Vec<u8>) {
        assert!(self.files.insert(segment, bytes).is_none(), "segment {segment} is new");
    }

    /// Flips one bit.
    pub(crate) fn damage(&mut self, segment: SegmentId, offset: usize) {
        self.files.get_mut(&segment).expect("the segment is there")[offset] ^= 1;
    }

    /// Returns the present files, for a later `restore`.
    pub(crate) fn copy(&self) -> BTreeMap<SegmentId, Vec<u8>> {
        self.files.clone()
    }

    /// Rolls the disk back to a copy.
    pub(crate) fn restore(&mut self, files: BTreeMap<SegmentId, Vec<u8>>) {
        self.files = files;
    }

    fn put(&mut self, segment: SegmentId, offset: usize, bytes: &[u8]) {
        let file = self.files.get_mut(&segment).expect("written segments were prepared");
        file[offset..offset + bytes.len()].copy_from_slice(bytes);
    }
}
