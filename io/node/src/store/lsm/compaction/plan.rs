//! Finds the tables that are worth merging. Each search takes time in proportion to the number of tables.
//!
//! A merge begins with one table, and takes the tables below it that it overlaps, run by run, until the next ones are much
//! larger than all that it has. So each range of keys gets its own levels, whatever the size of the other ranges.

use std::cmp::Reverse;
use std::slice;

use super::job::Job;
use crate::store::lsm::hidden_api::Table;
use crate::store::lsm::version::{Claim, Version, bytes_of, overlapping};
use crate::store::lsm::writer::{BLOCK_BYTES, INDEX_BYTES_MAX, LONG_STRETCH_BYTES};

/// The ratio of the sizes of two levels.
const FANOUT: u64 = 4;
/// Flushed tables are merged when this many runs overlap, and small ones are joined when this many are adjacent.
const BATCH: usize = 4;
/// A merge reads at most as much as this many full tables have.
const MERGED_TABLES_MAX: u64 = 16;
/// A merge always takes this part of a full table. Otherwise, tiny flushes would form levels of their own.
const FIRST_LEVEL_ONE_IN: u64 = 16;
/// Small tables are joined so that a store has about this many at most, until they have a quarter of the full size.
const TABLES_WANTED: u64 = 4_096;

/// Returns how many more runs a version has than its size calls for.
pub(in crate::store::lsm) fn excess_runs(version: &Version, table_bytes: u64) -> usize {
    let levels = (version.bytes() / table_bytes).max(1).ilog(FANOUT) + 1;
    version.runs.len().saturating_sub(levels as usize)
}

/// A version, and the limits of a job in it.
#[derive(Clone, Copy)]
pub(super) struct Planner<'a> {
    pub version: &'a Version,
    pub claims: &'a [Claim],
    pub table_bytes: u64,
    pub bytes_max: u64,
}

impl<'a> Planner<'a> {
    /// Returns the due merge of the most runs. A quiet store merges earlier, which makes its reads faster.
    pub(super) fn merge(&self, is_quiet: bool) -> Option<Job> {
        let due = self.version.tables().filter(|(height, _)| *height > 0).filter_map(|(height, table)| {
            let (inputs, bytes) = self.inputs_below(height, table);
            let is_ripe = match is_quiet {
                true => table.bytes() >= self.table_bytes / FIRST_LEVEL_ONE_IN,
                false => table.bytes() >= self.table_bytes / 2 && !table.is_flushed(),
            };
            (inputs.len() >= if is_ripe { 2 } else { BATCH }).then_some((height, inputs, bytes))
        });
        let (height, inputs, _) = due.max_by_key(|(_, inputs, bytes)| (inputs.len(), Reverse(*bytes)))?;
        Some(Job::new(height, &inputs))
    }

    /// Returns the tables of each run that a merge from one table downwards would take, and their size.
    fn inputs_below(&self, top: usize, table: &'a Table) -> (Vec<&'a [Table]>, u64) {
        let mut inputs = vec![slice::from_ref(table)];
        let mut bytes = table.bytes();
        let mut first_key = table.first_key();
        let mut last_key = table.last_key();
        for height in (0..top).rev() {
            let below = overlapping(&self.version.runs[height], first_key, last_key);
            let Some((first, last)) = below.first().zip(below.last()) else { break };
            first_key = first_key.min(first.first_key());
            last_key = last_key.max(last.last_key());
            // Flushed tables that rest on others need a merge anyway.
            let settled: u64 = below.iter().filter(|table| height == 0 || !table.is_flushed()).map(Table::bytes).sum();
            if settled > (FANOUT * bytes).max(self.table_bytes / FIRST_LEVEL_ONE_IN)
                || bytes + bytes_of(below) > self.merged_bytes_max()
                || self.claims.iter().any(|claim| claim.meets(height..=top, first_key, last_key))
            {
                break;
            }
            bytes += bytes_of(below);
            inputs.push(below);
        }
        (inputs, bytes)
    }

    fn merged_bytes_max(&self) -> u64 {
        self.bytes_max.min(MERGED_TABLES_MAX * self.table_bytes)
    }

    /// Returns a job that joins small adjacent tables. None of them is more than half of the result, so no byte is
    /// written often.
    pub(super) fn join(&self) -> Option<Job> {
        let small_bytes =
            (self.version.bytes() / TABLES_WANTED).max(LONG_STRETCH_BYTES as u64).min(self.table_bytes / 4);
        // A table can also be full of blocks that are compressed very well.
        let size = |table: &Table| table.bytes().max(table.blocks() * BLOCK_BYTES as u64 / 2);
        for (height, run) in self.version.runs.iter().enumerate() {
            for start in 0..run.len() {
                let mut bytes = 0;
                let mut largest = 0;
                let mut chosen = None;
                for (end, table) in run.iter().enumerate().skip(start).take(BATCH.pow(3)) {
                    bytes += size(table);
                    largest = largest.max(size(table));
                    // A table with a large index has ended early, and so would the result.
                    if largest >= small_bytes
                        || table.index_bytes() >= INDEX_BYTES_MAX / 4
                        || bytes > self.bytes_max.min(self.table_bytes)
                        || (end > start && self.has_table_between(height, &run[end - 1], table))
                    {
                        break;
                    }
                    if end + 1 - start >= BATCH && 2 * largest <= bytes {
                        chosen = Some(&run[start..=end]);
                    }
                }
                if let Some(job) = chosen.and_then(|tables| self.if_unclaimed(Job::new(height, &[tables]))) {
                    return Some(job);
                }
            }
        }
        None
    }

    /// A table that spans others below it would draw them into its merges.
    fn has_table_between(&self, height: usize, left: &Table, right: &Table) -> bool {
        let is_between = |table: &Table| left.last_key() < table.first_key() && table.last_key() < right.first_key();
        let below = self.version.runs[..height].iter();
        below.flat_map(|run| overlapping(run, left.last_key(), right.first_key())).any(is_between)
    }

    /// Returns a step that merges the two smallest adjacent runs, whatever their ratio. One table of the newer run
    /// moves into the older run, as far as the space allows. There is none if even one table of each run is too much.
    pub(super) fn step(&self) -> Option<Job> {
        let runs = &self.version.runs;
        let mut heights: Vec<usize> = (1..runs.len()).collect();
        heights.sort_by_cached_key(|height| bytes_of(&runs[*height]) + bytes_of(&runs[height - 1]));
        heights.into_iter().find_map(|height| runs[height].iter().find_map(|table| self.step_of(height, table)))
    }

    fn step_of(&self, height: usize, moved: &Table) -> Option<Job> {
        let below = overlapping(&self.version.runs[height - 1], moved.first_key(), moved.last_key());
        let mut bytes = moved.bytes();
        let fitting = below.iter().take_while(|table| {
            bytes += table.bytes();
            bytes <= self.bytes_max
        });
        let taken = &below[..fitting.take(MERGED_TABLES_MAX as usize).count()];
        let mut job = Job::new(height, &[slice::from_ref(moved), taken]);
        if taken.len() < below.len() {
            job.stop_after(taken.last()?.last_key());
        }
        self.if_unclaimed(job)
    }

    pub(super) fn if_unclaimed(&self, job: Job) -> Option<Job> {
        let Claim { heights, first_key, last_key } = &job.claim;
        (!self.claims.iter().any(|claim| claim.meets(heights.clone(), first_key, last_key))).then_some(job)
    }
}
