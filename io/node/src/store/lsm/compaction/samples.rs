//! Finds the tables with many entries that no read returns any more.
//!
//! Merges follow the sizes of tables, and a tombstone or a pointer is small, so they free little of that space.
//! Reading all tables again and again would be too much work. So each table is sampled once, evenly over its bytes,
//! and lookups in the other tables tell which samples are garbage.
//!
//! Garbage stays garbage, and an entry only becomes garbage through a change of the tables with its key. So a sample is
//! looked up again only if a new table has its key, or if a table around its key is gone.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use lsm_tree::Result;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::store::lsm::hidden_api::{Entry, Run, Table};
use crate::store::lsm::separation;
use crate::store::lsm::version::{Version, newest, overlapping};

/// The number of samples of a table.
const SAMPLES: u64 = 64;
/// A table with long keys keeps fewer of them: so many bytes or this fraction of its size, but at least so many samples.
const SAMPLE_BYTES_MAX: u64 = 8 << 10;
const TABLE_BYTES_PER_SAMPLE_BYTE: u64 = 1 << 10;
const SAMPLES_MIN: usize = 4;
/// Nearly all of a block of this size is its last value, so a sample need not read it.
const LARGE_BLOCK_BYTES: u64 = 64 << 10;

/// Returns whether an entry of the run at `height` can go: a newer one hides it, it is a tombstone that hides none, or
/// it is a separated value without a pointer. Any set of such entries can go at once, also from any later version.
pub(super) fn is_garbage(version: &Version, height: usize, key: &[u8], is_tombstone: bool) -> Result<bool> {
    let runs = &version.runs;
    if let Some((number, key)) = separation::owner(key) {
        return Ok(!newest(runs, key)?.is_some_and(|entry| entry.is_pointer() && separation::number(&entry) == number));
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
    /// None until it is looked up, and after a change that may concern it.
    is_garbage: Option<bool>,
}

impl Sample {
    fn new(key: &[u8], is_tombstone: bool) -> Sample {
        Sample { key: key.into(), is_tombstone, is_garbage: None }
    }

    /// Returns the key whose entries decide whether the sample is garbage.
    fn deciding_key(&self) -> &[u8] {
        separation::owner(&self.key).map_or(&self.key, |(_, key)| key)
    }
}

/// The samples of one table.
struct Sampled {
    samples: Vec<Sample>,
    /// For how many of the table's [`SAMPLES`] parts each sample stands.
    weight: u64,
    /// The range of their deciding keys.
    keys: Keys,
}

/// The keys from a first one up to and including a last one.
type Keys = RangeInclusive<Box<[u8]>>;

fn overlaps(keys: &Keys, first: &[u8], last: &[u8]) -> bool {
    **keys.start() <= *last && *first <= **keys.end()
}

impl Sampled {
    fn of(table: &Table) -> Result<Sampled> {
        let mut samples = sample(table)?;
        let mut weight = 1;
        let bytes_max = SAMPLE_BYTES_MAX.max(table.bytes() / TABLE_BYTES_PER_SAMPLE_BYTE) as usize;
        while samples.len() > SAMPLES_MIN && samples.iter().map(|sample| sample.key.len()).sum::<usize>() > bytes_max {
            samples = samples.into_iter().step_by(2).collect();
            weight *= 2;
        }
        samples.shrink_to_fit();
        let keys = || samples.iter().map(Sample::deciding_key);
        let keys = keys().min().unwrap_or_default().into()..=keys().max().unwrap_or_default().into();
        Ok(Sampled { samples, weight, keys })
    }

    /// Forgets what is known about the live samples that these changes of the tables may have turned into garbage.
    fn note(&mut self, added: &[&Table], removed: &[Keys]) -> Result<()> {
        let added: Vec<_> = added.iter().filter(|new| overlaps(&self.keys, new.first_key(), new.last_key())).collect();
        let removed: Vec<_> = removed.iter().filter(|old| overlaps(&self.keys, old.start(), old.end())).collect();
        if added.is_empty() && removed.is_empty() {
            return Ok(());
        }
        for sample in self.samples.iter_mut().filter(|sample| sample.is_garbage == Some(false)) {
            let key = sample.deciding_key();
            let mut is_concerned = removed.iter().any(|old| overlaps(old, key, key));
            for new in added.iter().filter(|new| (new.first_key()..=new.last_key()).contains(&key)) {
                is_concerned = is_concerned || new.get(key)?.is_some();
            }
            if is_concerned {
                sample.is_garbage = None;
            }
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        let samples = self.samples.iter().map(|sample| size_of::<Sample>() + sample.key.len());
        size_of::<Sampled>() + self.keys.start().len() + self.keys.end().len() + samples.sum::<usize>()
    }
}

/// The samples of the tables.
#[derive(Default)]
pub(in crate::store::lsm) struct Samples {
    /// By the ids of the tables that can have garbage.
    sampled: HashMap<u64, Sampled>,
    /// The ranges of all tables at the last update, by their ids.
    seen: HashMap<u64, Keys>,
    memory_bytes: usize,
}

impl Samples {
    /// Forgets the tables that are gone, and samples up to `tables_max` new ones. Returns whether
    /// all tables that can have garbage are sampled.
    pub(in crate::store::lsm) fn update(&mut self, version: &Version, tables_max: usize) -> Result<bool> {
        let mut gone = std::mem::take(&mut self.seen);
        let mut added = Vec::new();
        for (_, table) in version.tables() {
            let keys = gone.remove(&table.id()).unwrap_or_else(|| {
                added.push(table);
                table.first_key().into()..=table.last_key().into()
            });
            self.seen.insert(table.id(), keys);
        }
        self.sampled.retain(|id, _| !gone.contains_key(id));
        let removed: Vec<Keys> = gone.into_values().collect();
        self.sampled.values_mut().try_for_each(|sampled| sampled.note(&added, &removed))?;

        let mut missing = 0;
        for (height, table) in version.tables() {
            if !self.has(table) && may_have_garbage(version, height, table) {
                missing += 1;
                if missing <= tables_max {
                    self.sampled.insert(table.id(), Sampled::of(table)?);
                }
            }
        }
        let ranges = self.seen.values().map(|keys| size_of::<Keys>() + keys.start().len() + keys.end().len());
        self.memory_bytes = ranges.chain(self.sampled.values().map(Sampled::memory_bytes)).sum();
        Ok(missing <= tables_max)
    }

    pub(super) fn has(&self, table: &Table) -> bool {
        self.sampled.contains_key(&table.id())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the number of a table's samples that [`Samples::garbage_bytes`] must look up.
    pub(in crate::store::lsm) fn unchecked(&self, table: &Table) -> usize {
        let samples = self.sampled.get(&table.id()).into_iter().flat_map(|sampled| &sampled.samples);
        samples.filter(|sample| sample.is_garbage.is_none()).count()
    }

    /// Returns the estimated size of the garbage in a table, in the version of the last update. It is 0 if the table
    /// has none.
    pub(in crate::store::lsm) fn garbage_bytes(
        &mut self,
        version: &Version,
        height: usize,
        table: &Table,
    ) -> Result<u64> {
        let Some(Sampled { samples, weight, .. }) = self.sampled.get_mut(&table.id()) else { return Ok(0) };
        for sample in samples.iter_mut().filter(|sample| sample.is_garbage.is_none()) {
            sample.is_garbage = Some(is_garbage(version, height, &sample.key, sample.is_tombstone)?);
        }
        let found = samples.iter().filter(|sample| sample.is_garbage == Some(true)).count() as u64;
        Ok(table.bytes() * (found * *weight).min(SAMPLES) / SAMPLES)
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
                samples.push(Sample::new(&block.last_key, false));
            } else if after < block.last_key {
                let entries = table.entries_between(&after, &block.last_key)?;
                let entry = entry_at(&entries, place - start, block.bytes);
                samples.extend(entry.map(|entry| Sample::new(entry.key(), entry.is_tombstone())));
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
