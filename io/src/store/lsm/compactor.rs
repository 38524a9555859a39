//! Chooses the next piece of work of the compaction thread.
//!
//! 1. A compaction by lsm-tree, if one is due and the disk has space for it.
//! 2. A rewrite of the tables with the most garbage, if the store is quiet or the disk is low.
//! 3. A small step that compacts two runs of level 0, if they pile up for lack of space.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drey_core::store::StoreError;
use lsm_tree::SeqNo;

use super::error::failed;
use super::garbage::{Neighbors, Samples};
use super::hidden_api::{Run, Table};
use super::rewrite::{self, Edit};
use super::tree::{Compacted, Installed, Tree};

/// A table is rewritten if one in this many bytes is garbage, so freeing a byte writes at most
/// four. On a low disk, any garbage counts.
const GARBAGE_ONE_IN: u64 = 5;
/// Less garbage than this in all such tables together stays.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// Unless the disk is low, so does less than this part of the store. Reads wait longer for the
/// rewrite of a large store, so it must be rarer.
const STORE_GARBAGE_ONE_IN: u64 = 256;
/// One rewrite reads about this much, so that compactions do not wait long for it.
const REWRITE_BYTES: u64 = 256 << 20;
/// One piece of work samples this many tables.
const SAMPLED_TABLES_MAX: usize = 16;
/// A search for garbage is followed by a pause of this many times its duration.
const SEARCH_PAUSE_FACTOR: u32 = 20;
/// The compactions of a busy store remove most garbage. It is searched only this often.
const BUSY_SEARCH_EVERY: Duration = Duration::from_secs(120);
/// The pause after work that has run out of space.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(20);
/// Without space for a compaction, level 0 is kept at this many runs.
const UNCOMPACTED_MAX: usize = 8;

/// The state of the compaction thread.
pub(super) struct Compactor {
    samples: Samples,
    /// The state of the tree, and whether the disk was low, when a search last found nothing to do.
    searched: Option<(SeqNo, bool)>,
    searched_at: Instant,
    search_from: Instant,
    compaction_from: Instant,
    rewrite_from: Instant,
    /// An edit that waits for old views to close.
    pending: Option<Edit>,
}

/// A table that is worth a rewrite.
struct Candidate<'a> {
    /// The place of its run among all runs.
    at: usize,
    table: &'a Table,
    garbage_bytes: u64,
}

impl Compactor {
    pub(super) fn new() -> Compactor {
        let now = Instant::now();
        Compactor {
            samples: Samples::default(),
            searched: None,
            searched_at: now,
            search_from: now,
            compaction_from: now,
            rewrite_from: now,
            pending: None,
        }
    }

    /// Does the most urgent work. Returns false if there was none.
    pub(super) fn work(&mut self, tree: &Tree) -> Result<bool, StoreError> {
        tree.free_old_versions()?;
        if self.install(tree)? {
            return Ok(true);
        }
        let compacted = if Instant::now() < self.compaction_from { Compacted::TooLarge } else { tree.compact()? };
        match compacted {
            Compacted::Changed => return Ok(true),
            Compacted::GivenUp => self.compaction_from = Instant::now() + TRY_AGAIN_AFTER,
            Compacted::NoneDue | Compacted::TooLarge => {}
        }
        if self.pending.is_some() || Instant::now() < self.rewrite_from || tree.has_old_views() {
            return Ok(false);
        }
        if self.is_search_due(tree) && self.free_garbage(tree)? {
            return Ok(true);
        }
        if compacted == Compacted::NoneDue || tree.uncompacted_flushes() <= UNCOMPACTED_MAX {
            return Ok(false);
        }
        let levels = tree.levels();
        let (count, runs) = (levels.first().map_or(0, Vec::len), levels.concat());
        // The estimate of a step's size leaves a margin.
        let bytes_max = (tree.space().for_rewrite() / 4 * 3).min(REWRITE_BYTES);
        let edit = tree.rewrite(&runs, |rewrite| rewrite.compaction_step(count, bytes_max))?;
        Ok(self.keep(edit.flatten()))
    }

    #[cfg(test)]
    pub(super) fn end_pauses(&mut self) {
        let now = Instant::now();
        (self.search_from, self.compaction_from, self.rewrite_from) = (now, now, now);
    }

    /// Installs the pending edit, if that is possible. Returns whether it is no longer pending.
    fn install(&mut self, tree: &Tree) -> Result<bool, StoreError> {
        let Some(edit) = self.pending.take() else { return Ok(false) };
        if tree.install(&edit)? == Installed::NotYet {
            self.pending = Some(edit);
        }
        Ok(self.pending.is_none())
    }

    /// Keeps the result of a rewrite for its installation. There is none if space was lacking.
    fn keep(&mut self, edit: Option<Edit>) -> bool {
        if edit.is_none() {
            self.rewrite_from = Instant::now() + TRY_AGAIN_AFTER / 4;
        }
        self.pending = edit;
        self.pending.is_some()
    }

    fn is_search_due(&self, tree: &Tree) -> bool {
        let is_low = tree.space().is_low();
        tree.is_maintained()
            && self.searched != Some((tree.changes(), is_low))
            && Instant::now() >= self.search_from
            && (is_low || tree.is_quiet() || self.searched_at.elapsed() >= BUSY_SEARCH_EVERY)
    }

    /// Takes the next step to find and remove garbage. Returns whether another step follows.
    fn free_garbage(&mut self, tree: &Tree) -> Result<bool, StoreError> {
        let state @ (_, is_low) = (tree.changes(), tree.space().is_low());
        let runs = tree.levels().concat();
        if !self.samples.update(&runs, SAMPLED_TABLES_MAX).map_err(failed)? {
            return Ok(true);
        }
        let began = Instant::now();
        let candidates = self.candidates(tree, &runs, is_low).map_err(failed)?;
        let store_bytes: u64 = runs.iter().flatten().map(Table::bytes).sum();
        let bytes_min = GARBAGE_BYTES_MIN.max(if is_low { 0 } else { store_bytes / STORE_GARBAGE_ONE_IN });
        let has_garbage = candidates.iter().map(|table| table.garbage_bytes).sum::<u64>() >= bytes_min;
        let chosen = choose(candidates, tree.space().for_compaction(), tree.space().for_rewrite());
        if !has_garbage || chosen.is_empty() {
            // Garbage that lacks only space is tried again.
            (self.searched, self.searched_at) = ((!has_garbage).then_some(state), Instant::now());
            self.search_from = self.searched_at + began.elapsed() * SEARCH_PAUSE_FACTOR;
            return Ok(false);
        }
        let edit = tree.rewrite(&runs, |rewrite| {
            let shrunk = chosen
                .iter()
                .map(|Candidate { at, table, .. }| Ok((table.id(), rewrite::listed(&rewrite.shrink(*at, table)?))));
            shrunk.collect::<lsm_tree::Result<BTreeMap<_, _>>>().map(Edit::Shrink)
        })?;
        Ok(self.keep(edit))
    }

    /// Returns the tables with enough garbage.
    fn candidates<'a>(&self, tree: &Tree, runs: &'a [Run], is_low: bool) -> lsm_tree::Result<Vec<Candidate<'a>>> {
        let (mut candidates, mut steps) = (Vec::new(), tree.throttle().steps());
        for (at, table) in runs.iter().enumerate().flat_map(|(at, run)| run.iter().map(move |table| (at, table))) {
            // The lookups for a table take about as long as copying this much.
            steps.count_or_stop(32 << 10)?;
            let garbage_bytes =
                self.samples.garbage_bytes(table, Neighbors { newer: &runs[..at], older: &runs[at + 1..] })?;
            if garbage_bytes > 0 && (is_low || garbage_bytes * GARBAGE_ONE_IN >= table.bytes()) {
                candidates.push(Candidate { at, table, garbage_bytes });
            }
        }
        Ok(candidates)
    }
}

/// Returns the tables of one rewrite, those with the largest share of garbage first. Together they
/// write at most `ample_bytes`. One table alone may write up to `bytes_max`.
fn choose(mut candidates: Vec<Candidate<'_>>, ample_bytes: u64, bytes_max: u64) -> Vec<Candidate<'_>> {
    candidates
        .sort_by_key(|candidate| std::cmp::Reverse((candidate.garbage_bytes << 10) / candidate.table.bytes().max(1)));
    let (mut read, mut written) = (0, 0);
    candidates.retain(|Candidate { table, garbage_bytes, .. }| {
        let kept_bytes = table.bytes() - garbage_bytes;
        let is_chosen = match read {
            0 => kept_bytes <= bytes_max,
            _ => read < REWRITE_BYTES && written + kept_bytes <= ample_bytes.max(bytes_max / 4),
        };
        if is_chosen {
            (read, written) = (read + table.bytes(), written + kept_bytes);
        }
        is_chosen
    });
    candidates
}
