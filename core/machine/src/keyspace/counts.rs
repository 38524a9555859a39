//! Counts the keys of a range without reading most of them.
//!
//! Each page of a list asks for the number of all keys that follow. So a count remembers the blocks
//! of keys that it has read, as of one version. The lists of changes say which keys were created or
//! removed between two versions, and so bring these blocks to any other. Writes pay nothing for this.

use std::collections::VecDeque;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_types::Version;
use drey_types::knobs::Knob;
use drey_types::name::KeyRange;
use drey_types::operation::keyspace::Found;
use drey_types::operation::replay::Kind;
use drey_types::store::StoreError;
use imbl::OrdMap;

use crate::history::{Order, Past, Position, visit_changes};

/// The number of keys in a new block. A count reads half a block at each end of its range.
const BLOCK_KEYS: usize = 128;
/// A block with fewer keys is not worth its memory, and one with more is read again to split it.
const BLOCK_KEYS_MIN: u64 = 8;
const BLOCK_KEYS_MAX: u64 = 8 * BLOCK_KEYS as u64;
/// The memory of a block, without its bounds.
const BLOCK_BYTES: usize = 160;
/// The memory for the blocks of a group.
const BYTES_MAX: usize = 64 << 20;
/// The number of versions of a history that have blocks. A read can have an older view than others.
const VERSIONS_MAX: usize = 3;

/// The blocks of a replica's histories, last used first. All its views share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyCounts(Arc<Mutex<VecDeque<Blocks>>>);

/// Ranges that do not overlap, with the numbers of their keys at a version.
#[derive(Clone, Debug)]
struct Blocks {
    history: Version,
    version: Version,
    by_start: OrdMap<Bytes, Block>,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Block {
    end: Bytes,
    keys: u64,
}

impl KeyCounts {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Blocks>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the first keys of a range, with about this effort. Returns also the actual effort.
    pub(super) fn count(
        &self,
        past: &Past,
        version: Version,
        range: &KeyRange,
        cost_max: usize,
    ) -> Result<(Found, usize), StoreError> {
        let history = past.history.id;
        let readable = past.history.first_change.previous()..=past.history.version();
        let known = self.lock().iter().find(|it| it.history == history && readable.contains(&it.version)).cloned();
        let known = known.map(|known| known.at(past, version)).transpose()?.flatten();
        let mut blocks = known.unwrap_or(Blocks { history, version, by_start: OrdMap::new(), bytes: 0 });
        let counted = blocks.count(past, range, cost_max)?;
        if !blocks.by_start.is_empty() {
            self.remember(blocks);
        }
        Ok(counted)
    }

    fn remember(&self, blocks: Blocks) {
        let (mut all, mut versions, mut bytes) = (self.lock(), 1, blocks.bytes);
        all.retain(|other| (other.history, other.version) != (blocks.history, blocks.version));
        all.retain(|other| {
            versions += usize::from(other.history == blocks.history);
            bytes += other.bytes;
            bytes <= BYTES_MAX && (other.history != blocks.history || versions <= VERSIONS_MAX)
        });
        all.push_front(blocks);
    }
}

impl Blocks {
    /// Returns the blocks at another version. None: it is faster to count again, or necessary.
    fn at(mut self, past: &Past, version: Version) -> Result<Option<Blocks>, StoreError> {
        let (between, is_later) =
            (self.version.min(version).next()..=self.version.max(version), version > self.version);
        let (mut changes_left, mut is_valid) = (self.by_start.len() * BLOCK_KEYS_MAX as usize, true);
        if !between.is_empty() {
            visit_changes(past.reader, past.keys(), Position::first_of(*between.start()), &mut |last, changes| {
                changes_left = changes_left.saturating_sub(changes.len());
                is_valid = changes_left > 0;
                for change in changes.iter().filter(|change| between.contains(&change.mark.position.version)) {
                    match (change.kind, change.replaced_bytes) {
                        (Kind::Clear, _) => is_valid = false,
                        (Kind::Put, None) => self.adjust(&change.key, is_later),
                        (Kind::Delete | Kind::Expire, Some(_)) => self.adjust(&change.key, !is_later),
                        _ => {}
                    }
                }
                let continues = is_valid && last.position.version <= *between.end();
                if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        Ok(is_valid.then_some(Blocks { version, ..self }))
    }

    fn around(&self, key: &Bytes) -> Option<(&Bytes, &Block)> {
        self.by_start.get_prev(key).filter(|(_, block)| *key < block.end)
    }

    fn adjust(&mut self, key: &Bytes, adds: bool) {
        let Some((start, block)) = self.around(key).map(|(start, block)| (start.clone(), block.clone())) else {
            return;
        };
        self.by_start.remove(&start);
        self.bytes -= BLOCK_BYTES + start.len() + block.end.len();
        self.insert(start, Block { keys: if adds { block.keys + 1 } else { block.keys - 1 }, ..block });
    }

    fn insert(&mut self, start: Bytes, block: Block) {
        if (1..=BLOCK_KEYS_MAX).contains(&block.keys) && self.bytes < BYTES_MAX {
            self.bytes += BLOCK_BYTES + start.len() + block.end.len();
            self.by_start.insert(start, block);
        }
    }

    fn count(&mut self, past: &Past, range: &KeyRange, cost_max: usize) -> Result<(Found, usize), StoreError> {
        let is_within = |bound: &Bytes| range.end.as_ref().is_none_or(|end| bound <= end);
        let (mut found, mut cost, mut start) = (Found::default(), 0, range.start.clone().unwrap_or_default());
        loop {
            for (next, block) in self.by_start.range(start.clone()..) {
                if *next != start || !is_within(&block.end) {
                    break;
                }
                (found.count, start) = (found.count + block.keys, block.end.clone());
            }
            if !range.contains(&start) || cost >= cost_max {
                found.rest = range.contains(&start).then(|| KeyRange { start: Some(start), end: range.end.clone() });
                return Ok((found, cost));
            }
            let inside = self.around(&start).map(|(_, block)| &block.end);
            let border = inside
                .or_else(|| self.by_start.range::<_, Bytes>((Excluded(&start), Unbounded)).next().map(|(at, _)| at));
            let (is_new, border) = (inside.is_none(), border.filter(|border| is_within(border)));
            let joins_blocks = border.is_some() && found.count > 0;
            let part = KeyRange { start: Some(start.clone()), end: border.or(range.end.as_ref()).cloned() };
            let span = past.state(self.version).span(
                &part,
                Order { reverse: false, keys_only: true },
                Knob::CountBlockKeys.or(BLOCK_KEYS),
            )?;
            let (keys, is_full) = (span.records.len() as u64, span.rest.is_some());
            (found.count, cost) = (found.count + keys, cost + span.cost);
            let Some(end) = span.rest.map_or(part.end, |rest| rest.start) else { return Ok((found, cost)) };
            if is_new && (keys >= BLOCK_KEYS_MIN || is_full || joins_blocks) {
                // The bounds of the range share the buffer of their request.
                self.insert(Bytes::copy_from_slice(&start), Block { end: Bytes::copy_from_slice(&end), keys });
            }
            start = end;
        }
    }
}
