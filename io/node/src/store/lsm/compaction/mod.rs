//! Chooses the next compaction, and runs it. Several threads can do that at once, in different parts of the tree.
//!
//! 1. A [merge](plan) of overlapping tables, if one is due and the disk has space for it.
//! 2. A rewrite of the table with the most [garbage], which its [samples] show. If much garbage waits, this comes first.
//! 3. A rewrite that joins small tables.
//! 4. A small step that merges two runs, if runs pile up because no merge fits.
//!
//! Each of them is a [job].

mod garbage;
mod job;
mod plan;
mod samples;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use drey_core::store::StoreError;

use super::error::is_lack_of_space;
use super::tree::{Tree, locked};
use super::version::Version;
use garbage::Collector;
use job::Job;
use plan::Planner;
pub(super) use plan::excess_runs;
#[cfg(test)]
pub(super) use samples::Samples;

/// The pause after work that has run out of space.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// Steps keep the tree at this many uncompacted flushes.
const UNCOMPACTED_MAX: usize = 8;
/// A merge of up to this size may use the reserve, because a store on a low disk makes many small flushes.
const SMALL_MERGE_BYTES: u64 = 8 << 20;
/// This much waiting garbage, in percent of the store, is as urgent as one uncompacted flush, up to this many flushes.
/// So the removal of a large bucket does not take a whole core from clients.
const GARBAGE_PERCENT_PER_FLUSH: u64 = 3;
const GARBAGE_URGENCY_MAX: usize = 11;

/// The state that the compaction threads share.
#[derive(Default)]
pub(super) struct Compactor {
    collector: Mutex<Collector>,
    /// The memory of the collector's samples, as of its last search.
    pub sample_bytes: AtomicUsize,
    /// The space that the jobs in progress will need.
    promised_bytes: AtomicU64,
    /// When a job last ran out of space, and its estimated size.
    given_up: Mutex<Option<(Instant, u64)>>,
}

/// A job whose tables are claimed.
struct Claimed {
    job: Job,
    version: Arc<Version>,
    /// The free space at which it is given up.
    floor_bytes: u64,
}

impl Compactor {
    /// Does the most urgent work. Calls `has_begun` when another thread could find more. Returns false if there was none.
    pub(super) fn work(&self, tree: &Tree, has_begun: impl FnOnce()) -> Result<bool, StoreError> {
        tree.free_old_versions();
        // While one thread searches, the others merge.
        let mut collector = if tree.is_maintained() { self.collector.try_lock().ok() } else { None };
        let searched = collector.as_mut().map_or(Ok(false), |collector| collector.search(tree));
        let is_searching = searched.map_err(|error| tree.failed(error))?;
        if let Some(collector) = &collector {
            self.sample_bytes.store(collector.sample_bytes(), Ordering::Relaxed);
        }
        let Some(claimed) = self.claim(tree, collector.as_deref_mut()) else { return Ok(is_searching) };
        drop(collector);
        has_begun();
        self.run(tree, claimed).map_err(|error| tree.failed(error))?;
        tree.free_old_versions();
        Ok(true)
    }

    #[cfg(test)]
    pub(super) fn end_pauses(&self) {
        locked(&self.collector).search_from = None;
        *locked(&self.given_up) = None;
    }

    fn claim(&self, tree: &Tree, mut collector: Option<&mut Collector>) -> Option<Claimed> {
        let mut editor = tree.editor();
        let version = tree.version();
        let space = tree.space();
        let ample_bytes = space.for_compaction().saturating_sub(self.promised_bytes.load(Ordering::Relaxed));
        // A job that takes from the reserve runs alone. While old views keep its tables, it would return nothing.
        let reserve_bytes = if editor.claims.is_empty() { space.for_rewrite() } else { 0 };
        let lent_bytes = if tree.has_old_views() { 0 } else { reserve_bytes };
        let given_up = locked(&self.given_up).filter(|(at, _)| at.elapsed() < TRY_AGAIN_AFTER);
        let within = |of_reserve: u64| Planner {
            version: &version,
            claims: &editor.claims,
            table_bytes: tree.table_bytes(),
            bytes_max: ample_bytes.max(of_reserve).min(given_up.map_or(u64::MAX, |(_, bytes)| bytes / 2)),
        };
        // The estimate of a merge's size needs a margin.
        let usual = within((reserve_bytes / 2).min(SMALL_MERGE_BYTES));
        let mut urgency = 0;
        if let Some(collector) = &collector {
            urgency = ((collector.backlog_percent() / GARBAGE_PERCENT_PER_FLUSH) as usize).min(GARBAGE_URGENCY_MAX);
            tree.budget().note_garbage(urgency);
        }
        // Even a table whose samples are all garbage can need some space.
        let mut rewrite = || collector.as_mut()?.next(Some(&within(lent_bytes)).filter(|it| it.bytes_max > 0)?);
        let merge = || usual.merge(tree.is_maintained() && tree.is_quiet() && ample_bytes >= usual.bytes_max);
        let job =
            if urgency > tree.uncompacted_flushes() { rewrite().or_else(merge) } else { merge().or_else(rewrite) };
        let step =
            || if tree.uncompacted_flushes() > UNCOMPACTED_MAX { within(lent_bytes / 4 * 3).step() } else { None };
        let job = job.or_else(|| usual.join()).or_else(step)?;
        let floor_bytes = match job.bytes < ample_bytes {
            true => space.compaction_floor(),
            false => space.free_bytes().saturating_sub(reserve_bytes.max(ample_bytes)),
        };
        editor.claims.push(job.claim.clone());
        self.promised_bytes.fetch_add(job.bytes, Ordering::Relaxed);
        Some(Claimed { job, version, floor_bytes })
    }

    fn run(&self, tree: &Tree, Claimed { job, version, floor_bytes }: Claimed) -> lsm_tree::Result<()> {
        let written = job.run(tree, &version, tree.throttle().steps(floor_bytes));
        self.promised_bytes.fetch_sub(job.bytes, Ordering::Relaxed);
        if written.is_err() {
            tree.editor().claims.retain(|claim| *claim != job.claim);
        }
        match written.and_then(|edit| tree.install(edit, Some(&job.claim))) {
            Err(error) if is_lack_of_space(&error) => {
                tracing::warn!("gave up compacting the store's files, because the disk has too little space");
                *locked(&self.given_up) = Some((Instant::now(), job.bytes));
                Ok(())
            }
            installed => installed,
        }
    }
}
