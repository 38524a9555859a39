//! Decides when to look for garbage, and which tables are worth a rewrite.

use std::cmp::Reverse;
use std::collections::hash_map::Entry::Vacant;
use std::collections::{HashMap, VecDeque};
use std::slice;
use std::time::{Duration, Instant};

use lsm_tree::Result;

use super::UNCOMPACTED_MAX;
use super::job::Job;
use super::plan::Planner;
use super::samples::Samples;
use crate::store::lsm::tree::Tree;
use crate::store::lsm::version::overlapping;

/// Less garbage than this in all chosen tables together stays.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// A busy store leaves smaller tables to its merges, because the syncs of each rewrite delay those of the log.
const BUSY_TABLE_BYTES_MIN: u64 = 64 << 10;
/// A busy store saves writes at the cost of space only while this much, and half of its size, is free.
const AMPLE_BYTES_MIN: u64 = 2 << 30;
/// One piece of work samples this many tables.
const SAMPLED_TABLES_MAX: usize = 64;
/// The lookups for a sample take about as long as copying this much.
const LOOKUP_BYTES: usize = 512;
/// A search is followed by a pause of this many times its duration, and in a busy store of at least this long.
const SEARCH_PAUSE_FACTOR: u32 = 4;
const BUSY_SEARCH_EVERY: Duration = Duration::from_secs(5);

/// How much garbage a store tolerates.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tolerance {
    /// On a low disk, any garbage goes.
    None,
    /// A table is rewritten if a fifth of it is garbage, so freeing a byte writes at most four.
    #[default]
    Fifth,
    /// In a busy store, more of a table will soon be garbage. So tables wait until they are nearly empty, unless half of
    /// the store is garbage.
    Half,
}

impl Tolerance {
    fn of(tree: &Tree) -> Tolerance {
        if tree.space().is_low() {
            return Tolerance::None;
        }
        let is_ample = || tree.space().for_compaction() >= (tree.version().bytes() / 2).max(AMPLE_BYTES_MIN);
        if !tree.is_quiet() && is_ample() { Tolerance::Half } else { Tolerance::Fifth }
    }
}

/// A table with garbage.
struct Candidate {
    id: u64,
    first_key: Vec<u8>,
    bytes: u64,
    garbage_bytes: u64,
}

/// The state of the garbage collection.
#[derive(Default)]
pub(super) struct Collector {
    samples: Samples,
    /// The tables to rewrite, those with the largest share of garbage first.
    queue: VecDeque<Candidate>,
    /// The garbage in each table that a search in progress has looked at, by its id.
    estimates: HashMap<u64, u64>,
    tolerance: Tolerance,
    store_bytes: u64,
    /// The number of the tree's changes when a search last found nothing to do.
    clean_at: Option<u64>,
    pub search_from: Option<Instant>,
}

impl Collector {
    /// Returns the garbage that waits for its removal, in percent of the store.
    pub(super) fn backlog_percent(&self) -> u64 {
        100 * self.queue.iter().map(|table| table.garbage_bytes).sum::<u64>() / self.store_bytes.max(1)
    }

    pub(super) fn sample_bytes(&self) -> usize {
        self.samples.memory_bytes()
    }

    /// Searches for garbage, if that is due. Returns whether the search needs another call, because it has
    /// given way to merges.
    pub(super) fn search(&mut self, tree: &Tree) -> Result<bool> {
        let tolerance = Tolerance::of(tree);
        if tolerance != self.tolerance {
            *self = Collector { samples: std::mem::take(&mut self.samples), tolerance, ..Collector::default() };
        }
        let changes = tree.changes();
        let began = Instant::now();
        if !self.queue.is_empty() || self.clean_at == Some(changes) || Some(began) < self.search_from {
            return Ok(false);
        }
        let version = tree.version();
        let mut steps = tree.throttle().steps(0);
        if !self.samples.update(&version, SAMPLED_TABLES_MAX)? {
            return Ok(true);
        }
        // A search that was interrupted has seen several versions.
        let is_whole = self.estimates.is_empty();
        let yields_at = self.estimates.len() + SAMPLED_TABLES_MAX;
        for (height, table) in version.tables() {
            if !self.samples.has(table) {
                continue;
            }
            if self.estimates.len() >= yields_at && tree.uncompacted_flushes() > UNCOMPACTED_MAX {
                return Ok(true);
            }
            if let Vacant(estimate) = self.estimates.entry(table.id()) {
                steps.count_or_stop(self.samples.unchecked(table) * LOOKUP_BYTES)?;
                estimate.insert(self.samples.garbage_bytes(&version, height, table)?);
            }
        }
        let estimates = std::mem::take(&mut self.estimates);
        let found = version.tables().filter_map(|(_, table)| {
            let garbage_bytes = estimates.get(&table.id()).copied().filter(|bytes| *bytes > 0)?;
            Some(Candidate {
                id: table.id(),
                first_key: table.first_key().to_vec(),
                bytes: table.bytes(),
                garbage_bytes,
            })
        });
        self.store_bytes = version.bytes();
        self.queue = self.choose(found.collect());
        self.clean_at = (is_whole && self.queue.is_empty()).then_some(changes);
        let pause_min = if tolerance == Tolerance::Half { BUSY_SEARCH_EVERY } else { Duration::ZERO };
        self.search_from = Some(Instant::now() + (began.elapsed() * SEARCH_PAUSE_FACTOR).max(pause_min));
        Ok(false)
    }

    fn choose(&self, mut found: Vec<Candidate>) -> VecDeque<Candidate> {
        let garbage_of = |tables: &[Candidate]| tables.iter().map(|table| table.garbage_bytes).sum::<u64>();
        found.sort_by_key(|table| Reverse((table.garbage_bytes << 10) / table.bytes));
        let mut left_bytes = garbage_of(&found);
        let live_bytes = self.store_bytes - left_bytes;
        found.retain(|table| {
            let is_too_much = left_bytes > live_bytes;
            left_bytes -= table.garbage_bytes;
            match self.tolerance {
                Tolerance::None => true,
                Tolerance::Fifth => table.garbage_bytes >= table.bytes / 5,
                Tolerance::Half if table.bytes < BUSY_TABLE_BYTES_MIN => false,
                Tolerance::Half => is_too_much || table.garbage_bytes >= table.bytes / 16 * 15,
            }
        });
        if garbage_of(&found) >= GARBAGE_BYTES_MIN { found.into() } else { VecDeque::new() }
    }

    /// Returns the next rewrite. A table that cannot be rewritten now is left to a later search.
    pub(super) fn next(&mut self, planner: &Planner<'_>) -> Option<Job> {
        let job = std::iter::from_fn(|| self.queue.pop_front()).find_map(|candidate| {
            let Candidate { id, first_key, bytes, garbage_bytes } = candidate;
            let mut job = planner.version.runs.iter().enumerate().find_map(|(height, run)| {
                let table = overlapping(run, &first_key, &first_key).iter().find(|table| table.id() == id)?;
                Some(Job::new(height, &[slice::from_ref(table)]))
            })?;
            job.bytes = bytes - garbage_bytes;
            planner.if_unclaimed(job).filter(|job| job.bytes <= planner.bytes_max)
        })?;
        if self.tolerance != Tolerance::Half {
            // The rewrite makes room for others, and may turn tombstones into garbage.
            self.search_from = None;
        }
        Some(job)
    }
}
