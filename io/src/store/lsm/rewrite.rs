//! Changes of a tree that need little disk space, because they write only a few tables.
//!
//! lsm-tree chooses the tables of a compaction itself, and always takes all of level 0. It has no
//! way to replace a chosen table. So a rewrite writes its tables, edits the list, and opens the
//! tree again ([`Tree::install`](super::tree::Tree::install)). It only leaves out entries that no
//! read returns, and keeps the sequence numbers of the others.

use std::collections::BTreeMap;
use std::iter::Peekable;

use lsm_tree::{AnyTree, Result};

use super::garbage::Neighbors;
use super::hidden_api::{self, Entry, Run, Table};
use super::manifest::{ListedTable, Manifest};
use super::throttle::Steps;

/// A change of the list, whose new tables are on disk.
pub(super) enum Edit {
    /// The tables with these ids are replaced by tables with some of their entries.
    Shrink(BTreeMap<u64, Vec<ListedTable>>),
    /// Level 0 gets other runs.
    LevelZero { before: Vec<Vec<ListedTable>>, after: Vec<Vec<ListedTable>> },
}

impl Edit {
    /// Changes a list. Returns false if a flush or a compaction has changed the same tables
    /// meanwhile.
    pub(super) fn apply(&self, manifest: &mut Manifest) -> bool {
        match self {
            Edit::Shrink(replaced) => {
                let found = manifest.tables().filter(|table| replaced.contains_key(&table.id)).count();
                for run in manifest.levels.iter_mut().flatten() {
                    let tables = |table: &ListedTable| replaced.get(&table.id).cloned().unwrap_or_else(|| vec![*table]);
                    *run = run.iter().flat_map(tables).collect();
                }
                found == replaced.len()
            }
            Edit::LevelZero { before, after } => {
                manifest.levels.first_mut().is_some_and(|level| std::mem::replace(level, after.clone()) == *before)
            }
        }
    }

    /// Returns whether this edit has written a table.
    pub(super) fn has_written(&self, id: u64) -> bool {
        let has = |runs: &[Vec<ListedTable>]| runs.iter().flatten().any(|table| table.id == id);
        match self {
            Edit::Shrink(replaced) => replaced.values().flatten().any(|table| table.id == id),
            Edit::LevelZero { before, after } => has(after) && !has(before),
        }
    }
}

/// Writes the tables of one edit.
pub(super) struct Rewrite<'a> {
    pub tree: &'a AnyTree,
    /// The runs of all levels, the newest first.
    pub runs: &'a [Run],
    pub steps: Steps,
}

impl Rewrite<'_> {
    /// Writes a table of the run at `at` again, without its garbage.
    pub(super) fn shrink(&mut self, at: usize, table: &Table) -> Result<Run> {
        self.write(table.entries()?, Neighbors { newer: &self.runs[..at], older: &self.runs[at + 1..] })
    }

    /// Takes a step to merge the two smallest adjacent runs among the first `count`, which are
    /// those of level 0. The first table of the newer run moves into the older run, as far as
    /// `bytes_max` allows. Returns `None` if even one table of each run is too much.
    pub(super) fn compaction_step(&mut self, count: usize, bytes_max: u64) -> Result<Option<Edit>> {
        let runs = self.runs;
        let bytes = |tables: &[Table]| tables.iter().map(Table::bytes).sum::<u64>();
        let Some(at) = (1..count).min_by_key(|at| bytes(&runs[at - 1]) + bytes(&runs[*at])) else { return Ok(None) };
        let (newer, older) = (&runs[at - 1], &runs[at]);
        let Some(moved) = newer.first() else { return Ok(None) };
        let start = older.partition_point(|table| table.last_key() < moved.first_key());
        let overlap_end = older.partition_point(|table| table.first_key() <= moved.last_key());
        let fits = |end: &usize| moved.bytes() + bytes(&older[start..*end]) <= bytes_max;
        let end = (start + 1..=overlap_end).take_while(fits).last().unwrap_or(start);
        let (merged, rest) = if start == overlap_end {
            (vec![moved.clone()], Vec::new())
        } else if end == start {
            return Ok(None);
        } else {
            let last_key = if end == overlap_end { moved.last_key() } else { older[end - 1].last_key() };
            self.merge(at, moved, &older[start..end], last_key)?
        };
        let before: Vec<_> = runs[..count].iter().map(|run| listed(run)).collect();
        let mut after = before.clone();
        after[at - 1].splice(..1, listed(&rest));
        after[at].splice(start..end, listed(&merged));
        Ok(Some(Edit::LevelZero { before, after }))
    }

    /// Merges the entries of `moved` up to `last_key` with `tables`, which are of the run at `at`.
    /// Returns the result, and the rest of `moved`.
    fn merge(&mut self, at: usize, moved: &Table, tables: &[Table], last_key: &[u8]) -> Result<(Run, Run)> {
        let newer = &self.runs[..at - 1];
        let is_merged = |entry: &Result<Entry>| entry.as_ref().ok().is_none_or(|entry| entry.key() <= last_key);
        let mut upper = moved.entries()?.peekable();
        // Each table is opened when its turn comes.
        let mut lower = tables.iter().flat_map(entries_or_error).peekable();
        let both = std::iter::from_fn(|| match upper.peek().is_some_and(is_merged) {
            true => next_in_order(&mut upper, &mut lower),
            false => lower.next(),
        });
        let merged = self.write(both, Neighbors { newer, older: &self.runs[at + 1..] })?;
        Ok((merged, self.write(upper, Neighbors { newer, older: &self.runs[at..] })?))
    }

    /// Writes the first entry of each key, unless it is garbage.
    fn write(&mut self, entries: impl Iterator<Item = Result<Entry>>, neighbors: Neighbors<'_>) -> Result<Run> {
        let mut last_key = Vec::new();
        let steps = &mut self.steps;
        let mut kept = |entry: Result<Entry>| -> Result<Option<Entry>> {
            let entry = entry?;
            steps.count_or_stop(entry.bytes())?;
            if entry.key() == last_key {
                return Ok(None);
            }
            entry.key().clone_into(&mut last_key);
            Ok((!neighbors.make_garbage(entry.key(), entry.is_tombstone())?).then_some(entry))
        };
        hidden_api::write_tables(self.tree, entries.filter_map(|entry| kept(entry).transpose()))
    }
}

pub(super) fn listed(tables: &[Table]) -> Vec<ListedTable> {
    tables.iter().map(Table::listed).collect()
}

fn entries_or_error(table: &Table) -> impl Iterator<Item = Result<Entry>> + use<> {
    let (entries, error) = table.entries().map_or_else(|error| (None, Some(error)), |entries| (Some(entries), None));
    entries.into_iter().flatten().chain(error.map(Err))
}

/// Returns the entry with the lower key, or an error. Of equal keys, that of `upper` comes first.
fn next_in_order(
    upper: &mut Peekable<impl Iterator<Item = Result<Entry>>>,
    lower: &mut Peekable<impl Iterator<Item = Result<Entry>>>,
) -> Option<Result<Entry>> {
    match (upper.peek(), lower.peek()) {
        (Some(Ok(above)), Some(Ok(below))) if below.key() < above.key() => lower.next(),
        (_, Some(Err(_))) => lower.next(),
        _ => upper.next(),
    }
}
