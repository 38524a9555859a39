//! Repeats the edits of a round in memory while its entry is synced and replicated. Applying the entry
//! then only stores the pages.
//!
//! The version of a head determines all its pages. So the result holds if the comparisons of the
//! same edits succeed, whatever was applied in between.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::head::Head;
use drey_types::collection::page::Subtree;
use drey_types::collection::write::{Expected, Step};
use drey_types::collection::{Edits, Summary};
use drey_types::knobs::Knob;
use drey_types::name::Key;
use drey_types::operation::{Command, Write};
use drey_types::store::{Read, StoreError};

use super::StoredPages;
use super::edits::key_of;
use crate::entry::EntryCommands;
use crate::record::ValueRecord;
use crate::state::Machine;

/// How much is read for an entry. Each group keeps these pages until the entry is applied.
const READ_BYTES_MAX: usize = 4 << 20;

/// A round that is not applied yet.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    data_version: Version,
    edits: Edits,
    collections: BTreeMap<Key, Edited>,
}

/// A collection after all its steps.
#[derive(Clone, Debug)]
pub(super) struct Edited {
    pub head: Head,
    pub unused: Vec<Subtree>,
    /// One after each step.
    pub summaries: VecDeque<Summary>,
}

impl Machine {
    /// Prepares the rounds of an entry, in place of those of any other. It leaves all errors to the applier.
    pub fn prepare(&mut self, reader: &dyn Read, commands: Bytes) {
        let reader = &LimitedReader { reader, left_bytes: Cell::new(Knob::PreparedReadBytes.or(READ_BYTES_MAX)) };
        let commands = EntryCommands::readable(commands);
        self.prepared = commands.filter_map(|command| self.prepare_round(reader, command)).collect();
    }

    pub fn forget_prepared(&mut self) {
        self.prepared.clear();
    }

    pub(super) fn take_prepared(&mut self, data_version: Version, edits: &Edits) -> BTreeMap<Key, Edited> {
        let is_same = |round: &mut Prepared| round.data_version == data_version && round.edits == *edits;
        self.prepared.extract_if(.., is_same).next().map(|round| round.collections).unwrap_or_default()
    }

    fn prepare_round(&self, reader: &dyn Read, command: Command) -> Option<Prepared> {
        let Write::Edits(edits) = command.write else { return None };
        let data_version = self.buckets.records.get(&command.bucket)?.data_version();
        let (mut by_key, pages) =
            (only_edited(&edits.steps)?, StoredPages { reader, heap: self.generation().heap(data_version) });
        let edit = |Expected { key, version }: &Expected| {
            let steps = by_key.remove(key)??;
            let store_key = self.generation().data(data_version).key(key.as_bytes());
            let record = ValueRecord::decode(reader.get(&store_key).ok()??).ok()?;
            let head = record.head(&store_key).ok()?.filter(|_| record.version == *version)?;
            // The notifications of such a hash depend on the time at which each step is applied.
            if head.has_deadlines() {
                return None;
            }
            let mut edited = Edited { head, unused: Vec::new(), summaries: VecDeque::with_capacity(steps.len()) };
            for edits in steps {
                edited.head.repeat(&pages, edits.clone(), &mut edited.unused).ok().filter(|()| edited.head.exists())?;
                edited.summaries.push_back(edited.head.summary());
            }
            Some((key.clone(), edited))
        };
        let collections = edits.compare.iter().filter_map(edit).collect();
        Some(Prepared { data_version, edits, collections })
    }
}

/// Returns the edits of each key, or None for a key that also has other steps.
fn only_edited(steps: &[Step]) -> Option<BTreeMap<&Key, Option<Vec<&Bytes>>>> {
    let mut by_key = BTreeMap::new();
    for step in steps {
        match step {
            Step::Edit { key, new: None, edits, .. } => {
                by_key.entry(key).or_insert(Some(Vec::new())).iter_mut().for_each(|all| all.push(edits));
            }
            Step::Edit { key, .. } => _ = by_key.insert(key, None),
            Step::Rename { from, to } => by_key.extend([(from, None), (to, None)]),
            Step::Op(op) => _ = by_key.insert(key_of(op)?, None),
        }
    }
    Some(by_key)
}

/// Fails once it has returned so many bytes.
struct LimitedReader<'a> {
    reader: &'a dyn Read,
    left_bytes: Cell<usize>,
}

impl Read for LimitedReader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if self.left_bytes.get() == 0 {
            return Err(StoreError::Failed("too much to prepare".to_owned()));
        }
        let value = self.reader.get(key)?;
        self.left_bytes.update(|left| left.saturating_sub(value.as_ref().map_or(0, Bytes::len)));
        Ok(value)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.reader.scan(start, end, reverse, visit)
    }
}
