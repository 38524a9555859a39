//! One compaction: it writes the entries of some tables again, without those that no read returns.
//!
//! A job with tables of several runs is a merge. One with tables of one run is a rewrite, which also looks up each
//! entry to find garbage.

use std::iter::Peekable;

use lsm_tree::Result;

use super::samples::is_garbage;
use crate::store::lsm::hidden_api::{self, Entry, Run, Table};
use crate::store::lsm::separation;
use crate::store::lsm::throttle::Steps;
use crate::store::lsm::tree::Tree;
use crate::store::lsm::version::{Claim, Edit, Version, bytes_of, newest, overlapping};
use crate::store::lsm::writer::LONG_STRETCH_BYTES;

/// A lookup takes about as long as reading this many entries in order.
const ENTRIES_PER_LOOKUP: u64 = 8;

pub(super) struct Job {
    pub claim: Claim,
    /// The estimated size of the tables that it writes.
    pub bytes: u64,
    /// The tables of each claimed run, the newest first.
    inputs: Vec<Run>,
    /// The entries behind this key stay in the highest run.
    last_merged_key: Option<Vec<u8>>,
}

impl Job {
    /// Takes tables of the run at the height `top`, and of the runs below it. Each run must give all its tables that
    /// overlap those above.
    pub(super) fn new(top: usize, inputs: &[&[Table]]) -> Job {
        let tables = || inputs.iter().copied().flatten();
        let claim = Claim {
            heights: top + 1 - inputs.len()..=top,
            first_key: tables().map(Table::first_key).min().unwrap_or_default().to_vec(),
            last_key: tables().map(Table::last_key).max().unwrap_or_default().to_vec(),
        };
        let bytes = inputs.iter().copied().map(bytes_of).sum();
        Job { claim, bytes, inputs: inputs.iter().map(|run| run.to_vec()).collect(), last_merged_key: None }
    }

    /// Merges only the keys up to this one. Only the highest run may have later ones.
    pub(super) fn stop_after(&mut self, key: &[u8]) {
        self.last_merged_key = Some(key.to_vec());
    }

    fn is_merge(&self) -> bool {
        self.inputs.len() > 1
    }

    fn is_merged(&self, key: &[u8]) -> bool {
        self.last_merged_key.as_deref().is_none_or(|last| key <= last)
    }

    /// Writes the new tables. `version` is the one in which the job was planned.
    pub(super) fn run(&self, tree: &Tree, version: &Version, mut steps: Steps<'_>) -> Result<Edit> {
        let bottom = *self.claim.heights.start();
        let (intact, read) = self.divide_inputs()?;
        let mut options = tree.output_options();
        options.may_compress |= !self.is_merge() || read.iter().flatten().any(Table::is_compressed);
        options.splits_stretches = self.is_merge();
        let mut merged = tree.output(options);
        let mut rest = tree.output(options);
        let end = [&self.claim.last_key[..], &[0]].concat();
        let mut newer = self
            .few_newer_tables(version)
            .map(|runs| hidden_api::merged_range(runs.into_iter(), &self.claim.first_key, &end).peekable());
        let mut ahead = intact.iter().peekable();
        for entry in hidden_api::merged_tables(&read) {
            let entry = entry?;
            steps.count_or_stop(entry.bytes())?;
            if !self.is_merged(entry.key()) {
                rest.add(entry.detached())?;
                continue;
            }
            if self.is_merge() {
                tree.throttle().note_compacted(entry.bytes());
            }
            let is_dead = match &mut newer {
                _ if self.is_merge() => false,
                Some(newer) => advance_to(newer, entry.key())?,
                None => is_garbage(version, bottom, entry.key(), false)?,
            };
            if is_dead || (entry.is_tombstone() && newest(&version.runs[..bottom], entry.key())?.is_none()) {
                continue;
            }
            while ahead.next_if(|table| table.first_key() < entry.key()).is_some() {
                merged.cut()?;
            }
            merged.add(entry.detached())?;
        }
        let mut edit = Edit { removed: self.inputs.concat(), placed: vec![(bottom, intact)], stacked: Vec::new() };
        for (height, output) in [(bottom, merged), (*self.claim.heights.end(), rest)] {
            let (keys, values) = output.finish()?;
            edit.placed.push((height, keys));
            edit.stacked.push(values);
        }
        tracing::debug!(
            heights = ?self.claim.heights,
            read_bytes = ?read.iter().map(|run| bytes_of(run)).collect::<Vec<_>>(),
            resulting_bytes = edit.added().map(Table::bytes).sum::<u64>(),
            "compacted tables"
        );
        Ok(edit)
    }

    /// Returns the tables above a rewrite, if reading them finds its garbage faster than lookups do.
    fn few_newer_tables<'a>(&self, version: &'a Version) -> Option<Vec<&'a [Table]>> {
        let Claim { heights, first_key, last_key } = &self.claim;
        let runs = version.runs[heights.end() + 1..].iter();
        let newer: Vec<&[Table]> = runs.map(|run| overlapping(run, first_key, last_key)).collect();
        let own: u64 = self.inputs.iter().flatten().map(Table::entries).sum();
        let are_few = newer.iter().copied().flatten().map(Table::entries).sum::<u64>() <= ENTRIES_PER_LOOKUP * own;
        (are_few && !self.is_merge() && !separation::may_have_values(first_key, last_key)).then_some(newer)
    }

    /// Returns the tables that become a part of the result as they are, and the runs of those that must be read.
    fn divide_inputs(&self) -> Result<(Run, Vec<Run>)> {
        let mut intact = Run::new();
        let mut read = vec![Run::new(); self.inputs.len()];
        for (run, read) in self.inputs.iter().zip(&mut read) {
            for table in run {
                if self.stays_intact(table)? { &mut intact } else { &mut *read }.push(table.clone());
            }
        }
        intact.sort_by(|one, other| one.first_key().cmp(other.first_key()));
        Ok((intact, read))
    }

    /// A merge need not write a table again if no other one has a key within its range.
    fn stays_intact(&self, table: &Table) -> Result<bool> {
        if !self.is_merge() || table.bytes() < LONG_STRETCH_BYTES as u64 || !self.is_merged(table.last_key()) {
            return Ok(false);
        }
        for other in self.inputs.iter().flat_map(|run| overlapping(run, table.first_key(), table.last_key())) {
            if other.id() != table.id() && other.has_any(table.first_key(), table.last_key())? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Takes the entries up to a key, and returns whether one has that key.
fn advance_to(entries: &mut Peekable<impl Iterator<Item = Result<Entry>>>, key: &[u8]) -> Result<bool> {
    while let Some(entry) = entries.next_if(|entry| !entry.as_ref().is_ok_and(|entry| entry.key() > key)) {
        if entry?.key() == key {
            return Ok(true);
        }
    }
    Ok(false)
}
