//! Finds the tables with many entries that no read returns any more.
//!
//! Merges follow the sizes of tables, and a tombstone or a pointer is small, so they free little of that space.
//! Reading all tables again and again would be too much work. So each table is sampled once, evenly over its bytes,
//! and lookups in the other tables tell which samples are garbage.

use std::collections::HashMap;

use lsm_tree::Result;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::store::lsm::hidden_api::{Entry, Run, Table};
use crate::store::lsm::separation;
use crate::store::lsm::version::{Version, newest, overlapping};

/// The number of samples of a table.
const SAMPLES: u64 = 64;
/// Nearly all of a block of this size is its last value, so a sample need not read it.
const LARGE_BLOCK_BYTES: u64 = 64 << 10;

/// Returns whether an entry of the run at `height` can go: a newer one hides it, it is a tombstone that hides none, or
/// it is a separated value without a pointer. Any set of such entries can go at once, also from any later version.
pub(super) fn is_garbage(version: &Version, height: usize, key: &[u8], is_tombstone: bool) -> Result<bool> {
    let runs = &version.runs;
    if let Some((number, key)) = separation::owner(key) {
        return Ok(!newest(runs, key)?.is_some_and(|entry| entry.is_pointer() && entry.value() == number));
    }
    Ok(newest(&runs[height + 1..], key)?.is_some() || (is_tombstone && newest(&runs[..height], key)?.is_none()))
}

fn may_have_garbage(version: &Version, height: usize, table: &Table) -> bool {
    let covers = |run: &Run| !overlapping(run, table.first_key(), table.last_key()).is_empty();
    table.has_tombstones()
        || separation::may_have_values(table.first_key(), table.last_key())
        || version.runs[height + 1..].iter().any(covers)
}

struct Sample {
    key: Box<[u8]>,
    is_tombstone: bool,
}

/// The samples of the tables, by their ids.
#[derive(Default)]
pub(super) struct Samples(HashMap<u64, Vec<Sample>>);

impl Samples {
    /// Forgets the tables that are gone, and samples up to `tables_max` new ones. Returns whether
    /// all tables that can have garbage are sampled.
    pub(super) fn update(&mut self, version: &Version, tables_max: usize) -> Result<bool> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut missing = 0;
        for (height, table) in version.tables() {
            let known = earlier.remove(&table.id());
            if known.is_none() && !may_have_garbage(version, height, table) {
                continue;
            }
            missing += usize::from(known.is_none());
            match known {
                Some(samples) => self.0.insert(table.id(), samples),
                None if missing <= tables_max => self.0.insert(table.id(), sample(table)?),
                None => None,
            };
        }
        Ok(missing <= tables_max)
    }

    pub(super) fn has(&self, table: &Table) -> bool {
        self.0.contains_key(&table.id())
    }

    /// Returns the estimated size of the garbage in a table. It is 0 if the table has none.
    pub(super) fn garbage_bytes(&self, version: &Version, height: usize, table: &Table) -> Result<u64> {
        let mut found = 0;
        for sample in self.0.get(&table.id()).into_iter().flatten() {
            found += u64::from(is_garbage(version, height, &sample.key, sample.is_tombstone)?);
        }
        Ok(table.bytes() * found / SAMPLES)
    }
}

/// Returns the entry at one place in each of equal parts of a table. The places vary, because the
/// deleted keys may have a pattern.
fn sample(table: &Table) -> Result<Vec<Sample>> {
    let bytes = table.data_bytes().max(1);
    let place = |part: u64| (part * bytes + xxh3_64_with_seed(&part.to_le_bytes(), table.id()) % bytes) / SAMPLES;
    let mut places = (0..SAMPLES).map(place).peekable();
    let (mut samples, mut start, mut after) = (Vec::new(), 0, Vec::new());
    table.visit_blocks(|block| {
        while let Some(place) = places.next_if(|place| *place < start + block.bytes) {
            if block.bytes >= LARGE_BLOCK_BYTES || table.has_one_value_per_block() {
                samples.push(Sample { key: block.last_key.as_slice().into(), is_tombstone: false });
            } else if after < block.last_key {
                let entries = table.entries_between(&after, &block.last_key)?;
                let entry = entry_at(&entries, place - start, block.bytes);
                samples
                    .extend(entry.map(|entry| Sample { key: entry.key().into(), is_tombstone: entry.is_tombstone() }));
            }
        }
        (start, after) = (start + block.bytes, block.last_key);
        Ok(())
    })?;
    Ok(samples)
}

/// Returns the entry at a place in a block, which may be compressed.
fn entry_at(entries: &[Entry], place: u64, block_bytes: u64) -> Option<&Entry> {
    let all: u64 = entries.iter().map(|entry| entry.bytes() as u64).sum();
    let mut end = 0;
    entries.iter().find(|entry| {
        end += entry.bytes() as u64;
        end > all * place / block_bytes
    })
}
