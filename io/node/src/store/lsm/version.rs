//! One state of the tables, which never changes, and the reads from it.
//!
//! The tables form a stack of sorted runs. Of two entries with one key, the newer is in the higher run. Each table sinks
//! until it rests on one that it overlaps, so data that is written in the order of its keys goes straight to the bottom.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::store::Visit;
use drey_core::store::outline::Detail;
use lsm_tree::Result;

use super::hidden_api::{self, Entry, Run, Table};
use super::large_values::stub_of;
use super::separation;

/// The runs of a tree, the oldest first. The place of a run is its height.
#[derive(Default)]
pub(super) struct Version {
    pub runs: Vec<Run>,
}

/// The part of a tree that a compaction works in. No other table enters it, and none leaves it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub heights: RangeInclusive<usize>,
    pub first_key: Vec<u8>,
    pub last_key: Vec<u8>,
}

impl Claim {
    pub(super) fn meets(&self, heights: RangeInclusive<usize>, first_key: &[u8], last_key: &[u8]) -> bool {
        heights.start() <= self.heights.end()
            && self.heights.start() <= heights.end()
            && *first_key <= *self.last_key
            && *self.first_key <= *last_key
    }
}

/// A change of the tables, which takes effect as a whole.
#[derive(Default)]
pub(super) struct Edit {
    pub removed: Vec<Table>,
    /// Tables that take the place of removed ones, with their height. A removed table can be among them.
    pub placed: Vec<(usize, Run)>,
    /// Runs that are newer than all others.
    pub stacked: Vec<Run>,
}

impl Edit {
    pub(super) fn added(&self) -> impl Iterator<Item = &Table> {
        self.placed.iter().map(|(_, run)| run).chain(&self.stacked).flatten()
    }
}

/// Returns the tables of a run that overlap the keys from `first` up to and including `last`.
pub(super) fn overlapping<'a>(run: &'a [Table], first: &[u8], last: &[u8]) -> &'a [Table] {
    let run = &run[run.partition_point(|table| table.last_key() < first)..];
    &run[..run.partition_point(|table| table.first_key() <= last)]
}

pub(super) fn bytes_of(tables: &[Table]) -> u64 {
    tables.iter().map(Table::bytes).sum()
}

/// Returns the newest entry of a key in some runs. It may be a tombstone or a pointer.
pub(super) fn newest(runs: &[Run], key: &[u8]) -> Result<Option<Entry>> {
    for run in runs.iter().rev() {
        if let Some(table) = run.get(run.partition_point(|table| table.last_key() < key))
            && table.first_key() <= key
            && let Some(entry) = table.get(key)?
        {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

impl Version {
    pub(super) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| bytes_of(run)).sum()
    }

    /// Returns all tables, each with its height.
    pub(super) fn tables(&self) -> impl Iterator<Item = (usize, &Table)> {
        self.runs.iter().enumerate().flat_map(|(height, run)| run.iter().map(move |table| (height, table)))
    }

    /// Returns the value of a key, or its stub if that has enough detail.
    pub(super) fn get(&self, key: &[u8], detail: Detail) -> Result<Option<Bytes>> {
        let Some(entry) = newest(&self.runs, key)?.filter(|entry| !entry.is_tombstone()) else { return Ok(None) };
        self.with_value(&entry, detail, Bytes::copy_from_slice).map(Some)
    }

    fn with_value<T>(&self, entry: &Entry, detail: Detail, take: impl FnOnce(&[u8]) -> T) -> Result<T> {
        if !entry.is_pointer() {
            return Ok(take(entry.value()));
        }
        Ok(match (detail, separation::outline(entry)) {
            (Detail::Outlines, Some(outline)) => take(&stub_of(outline)),
            _ => take(separation::resolve(self, entry)?.value()),
        })
    }

    pub(super) fn scan(
        &self,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        detail: Detail,
        visit: Visit<'_>,
    ) -> Result<()> {
        let mut ranges = separation::around_values(start, end);
        if reverse {
            ranges.reverse();
        }
        for (start, end) in ranges.into_iter().filter(|(start, end)| start < end) {
            let runs = self.runs.iter().map(|run| overlapping(run, start, end));
            let mut entries = hidden_api::merged_range(runs, start, end);
            while let Some(entry) = if reverse { entries.next_back() } else { entries.next() } {
                let entry = entry?;
                if !entry.is_tombstone()
                    && self.with_value(&entry, detail, |value| visit(entry.key(), value))?.is_break()
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the version after an edit, while other compactions have these claims.
    pub(super) fn edited(&self, edit: &Edit, claims: &[Claim]) -> Version {
        let removed: HashSet<u64> = edit.removed.iter().map(Table::id).collect();
        let remaining = |run: &Run| run.iter().filter(|table| !removed.contains(&table.id())).cloned().collect();
        let mut runs: Vec<Run> = self.runs.iter().map(remaining).chain(edit.stacked.iter().cloned()).collect();
        for (height, tables) in &edit.placed {
            insert(&mut runs[*height], tables.clone());
        }
        Version::settled(runs, claims)
    }

    /// Lets each table sink as far as it can.
    pub(super) fn settled(mut runs: Vec<Run>, claims: &[Claim]) -> Version {
        for height in 1..runs.len() {
            let mut landed = vec![Run::new(); height + 1];
            for table in std::mem::take(&mut runs[height]) {
                let rests_at = |at: &usize| {
                    !overlapping(&runs[at - 1], table.first_key(), table.last_key()).is_empty()
                        || claims.iter().any(|claim| claim.meets(at - 1..=*at, table.first_key(), table.last_key()))
                };
                landed[(1..=height).rev().find(rests_at).unwrap_or(0)].push(table);
            }
            runs.iter_mut().zip(landed).for_each(|(run, tables)| insert(run, tables));
        }
        runs.truncate(runs.iter().rposition(|run| !run.is_empty()).map_or(0, |top| top + 1));
        Version { runs }
    }
}

fn insert(run: &mut Run, tables: Run) {
    if tables.is_empty() {
        return;
    }
    run.extend(tables);
    // A stable sort merges sorted sequences in linear time.
    run.sort_by(|one, other| one.first_key().cmp(other.first_key()));
    assert!(run.is_sorted_by(|one, next| one.last_key() < next.first_key()), "the tables of a run do not overlap");
}
