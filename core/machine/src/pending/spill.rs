//! How the applier reads and changes records, spills its changes, and rolls a command back.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::store::{
    Outline, Read, StoreError, VisitOutline, WriteSet, scan_outlines_with_changes, scan_with_changes,
};

use super::undo_log::Observer;
use super::{UndoLog, change_bytes};
use crate::applier::{Applier, TargetBucket};
use crate::collections::Heap;
use crate::deletions::KeyDeletions;
use crate::history::Savepoint;

/// The deletions that a spill defers may take so many times the memory of other pending changes. That is enough for the
/// largest range delete, unless its keys are longer than about 100 bytes.
const DEFERRED_PER_PENDING_BYTE: usize = 2;

/// The applier's access to the store.
pub(crate) enum Access<'a> {
    /// All changes stay in memory, and the caller writes them.
    Read(&'a dyn Read),
    Write(UndoLog<'a>),
}

impl Access<'_> {
    fn reader(&self) -> &dyn Read {
        match self {
            Access::Read(reader) => *reader,
            Access::Write(log) => log.reader(),
        }
    }
}

/// The state that [`Applier::roll_back`] restores.
pub(crate) struct Undo {
    version: Version,
    /// The keys that the command has changed since the last spill, each with its pending change
    /// before that.
    writes: BTreeMap<Bytes, Option<Option<Bytes>>>,
    /// If changes of the command were spilled: the length of the undo log without them.
    spilled_from: Option<u64>,
    /// The deletions of earlier commands that the command's first spill has deferred. A later spill may write them, and
    /// then a rollback of the undo log takes them back, too.
    deferred: Vec<Bytes>,
    /// The length of [`Applier::changes`].
    changes: usize,
    history: Option<Savepoint>,
    /// The heap of the bucket, with its data version.
    heap: (Version, Option<Heap>),
    /// The command's deletions, which count against undelivered pops only once it commits.
    pub(crate) deletions: KeyDeletions,
}

/// The deletions that a spill leaves pending.
struct Deferred {
    keys: Vec<Bytes>,
    bytes: usize,
    bytes_max: usize,
}

impl Deferred {
    fn up_to(bytes_max: usize) -> Deferred {
        Deferred { keys: Vec::new(), bytes: 0, bytes_max }
    }

    /// Adds a key if there is room for it, and returns whether there was.
    fn add(&mut self, key: &Bytes) -> bool {
        let bytes = self.bytes + change_bytes(key.len(), None);
        if bytes > self.bytes_max {
            return false;
        }
        self.bytes = bytes;
        self.keys.push(key.clone());
        true
    }
}

impl Applier<'_> {
    /// Changes a record of the store, so that [`Applier::roll_back`] can restore it.
    pub(crate) fn put_record(&mut self, store_key: Bytes, change: Option<Bytes>) {
        self.read_ahead.take_if(|(key, _)| *key == store_key);
        match &mut self.undo {
            Some(undo) => {
                let before = self.writes.insert(store_key.clone(), change);
                undo.writes.entry(store_key).or_insert(before);
            }
            None => drop(self.writes.insert(store_key, change)),
        }
        self.spill_if_full();
    }

    /// Reads a record of the store, with the changes so far.
    pub(crate) fn find(&self, store_key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.check_spills()?;
        if let Some((key, record)) = &self.read_ahead
            && key == store_key
            && record.as_ref().is_none_or(Outline::is_whole)
        {
            return Ok(record.as_ref().map(|whole| whole.start.clone()));
        }
        let value = match self.writes.get(store_key) {
            Some(change) => change.clone(),
            None => self.store.reader().get(store_key)?,
        };
        self.footprint.add(value.as_ref().map_or(0, Bytes::len));
        Ok(value)
    }

    /// Writes the changes to the store if they take too much memory.
    ///
    /// The deletion of a large value stays pending instead, because the undo log would need a copy of that value.
    pub(crate) fn spill_if_full(&mut self) {
        if self.writes.bytes() <= self.bounds.pending_bytes_max + self.deferred_bytes || !self.can_spill() {
            return;
        }
        // The command's own changes need records of their own in the undo log.
        let mut of_command = WriteSet::default();
        for (key, before) in self.undo.as_mut().map(|undo| std::mem::take(&mut undo.writes)).unwrap_or_default() {
            let change = self.restore(key.clone(), before).expect("the command has changed the key");
            of_command.changes.insert(key, change);
        }
        let earlier = self.writes.take();
        let mut deferred = Deferred::up_to(DEFERRED_PER_PENDING_BYTE * self.bounds.pending_bytes_max);
        let mut deferred_earlier = 0;
        let mut len_without_command = 0;
        self.with_undo_log(|log, observe| {
            log.spill_or_defer(
                earlier,
                &mut |key| !of_command.changes.contains_key(key) && deferred.add(key),
                observe,
            )?;
            deferred_earlier = deferred.keys.len();
            len_without_command = log.len();
            log.spill_or_defer(of_command, &mut |key| deferred.add(key), observe)
        });
        self.deferred_bytes = deferred.bytes;
        for key in &deferred.keys {
            self.writes.insert(key.clone(), None);
        }
        if let Some(undo) = &mut self.undo {
            undo.writes.extend(deferred.keys.drain(deferred_earlier..).map(|key| (key, None)));
            if undo.spilled_from.is_none() {
                undo.spilled_from = Some(len_without_command);
                undo.deferred = deferred.keys;
            }
        }
    }

    pub(crate) fn can_spill(&self) -> bool {
        matches!(self.store, Access::Write(_))
    }

    /// Keeps bytes out of memory until the end of the present command. Returns their number.
    pub(crate) fn write_scratch(&mut self, bytes: Bytes, former: Option<u64>) -> u64 {
        let mut number = 0;
        self.with_undo_log(|log, observe| log.write_scratch(bytes, former, observe).map(|written| number = written));
        number
    }

    pub(crate) fn read_scratch(&self, number: u64) -> Result<Bytes, StoreError> {
        self.check_spills()?;
        let Access::Write(log) = &self.store else {
            unreachable!("only an applier that can spill has scratch records")
        };
        log.read_scratch(number)
    }

    /// Between two entries, spills all changes. Returns the length of the undo log.
    pub(crate) fn spill_all(&mut self) -> Result<u64, StoreError> {
        let writes = self.writes.take();
        let mut len = 0;
        self.with_undo_log(|log, observe| log.spill(writes, observe).map(|()| len = log.len()));
        self.check_spills().map(|()| len)
    }

    /// Writes all changes with the group's position, if the applier may write.
    pub(crate) fn commit_entries(&mut self) -> Result<(), StoreError> {
        let mut batch = self.writes.take();
        self.deferred_bytes = 0;
        self.machine.put_meta(&mut batch);
        self.with_undo_log(|log, observe| log.commit(batch, observe));
        self.check_spills()
    }

    /// Returns whether the changes should be committed at the end of an entry.
    pub(crate) fn is_commit_due(&self) -> bool {
        matches!(&self.store, Access::Write(log) if log.len() > 0 || self.writes.bytes() > self.bounds.pending_bytes_max / 2)
    }

    /// Fails if the store has failed during a spill or a rollback.
    fn check_spills(&self) -> Result<(), StoreError> {
        self.spill_failure.clone().map_or(Ok(()), Err)
    }

    /// Keeps a failure for [`Applier::check_spills`]. After one, nothing is written.
    fn with_undo_log(&mut self, work: impl FnOnce(&mut UndoLog, Observer) -> Result<(), StoreError>) {
        if let (Access::Write(log), None) = (&mut self.store, &self.spill_failure) {
            self.spill_failure = work(log, &mut |reader, batch| self.machine.follow(reader, batch)).err();
        }
    }

    /// Begins a command that may be refused after it has changed keys.
    /// [`Applier::commit`] or [`Applier::roll_back`] must follow.
    pub(crate) fn begin(&mut self, target: &TargetBucket) {
        assert!(self.undo.is_none(), "the last command has ended");
        self.undo = Some(Undo {
            version: self.machine.meta.version,
            writes: BTreeMap::new(),
            spilled_from: None,
            deferred: Vec::new(),
            changes: self.changes.len(),
            history: self.savepoint(target.name),
            heap: (target.data_version, self.machine.heaps.get(&target.data_version).copied()),
            deletions: KeyDeletions::default(),
        });
    }

    /// Ends a command that is not refused.
    pub(crate) fn commit(&mut self) {
        if let Some(undo) = self.undo.take() {
            self.machine.deletions.extend(undo.deletions);
        }
    }

    /// Restores all keys that the command has changed.
    pub(crate) fn roll_back(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        self.machine.meta.version = undo.version;
        self.changes.truncate(undo.changes);
        self.machine.set_heap(undo.heap.0, undo.heap.1);
        if let Some(savepoint) = undo.history {
            self.return_to(savepoint);
        }
        for (key, before) in undo.writes {
            self.restore(key, before);
        }
        if let Some(len) = undo.spilled_from {
            self.with_undo_log(|log, observe| log.roll_back_to(len, observe));
        }
        for key in undo.deferred {
            self.writes.insert(key, None);
        }
    }

    /// Gives a key its former pending change, or none. Returns the present one.
    fn restore(&mut self, key: Bytes, before: Option<Option<Bytes>>) -> Option<Option<Bytes>> {
        match before {
            Some(change) => self.writes.insert(key, change),
            None => self.writes.remove(&key),
        }
    }
}

/// Reads the store with the changes so far.
impl Read for Applier<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.find(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.check_spills()?;
        let mut changes = self.writes.range(start, end).map(|(key, change)| (&key[..], change));
        let changes = std::iter::from_fn(|| if reverse { changes.next_back() } else { changes.next() });
        scan_with_changes(self.store.reader(), changes, (start, end), reverse, &mut |key, value| {
            self.footprint.add(key.len() + value.len());
            visit(key, value)
        })
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.check_spills()?;
        if let Some((_, record)) = self.read_ahead.as_ref().filter(|(ahead, _)| ahead == key) {
            return Ok(record.clone());
        }
        let record = match self.writes.get(key) {
            Some(change) => change.clone().map(Outline::whole),
            None => self.store.reader().get_outline(key)?,
        };
        self.footprint.add(record.as_ref().map_or(0, |record| record.start.len()));
        Ok(record)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.check_spills()?;
        let mut changes = self.writes.range(start, end).map(|(key, change)| (&key[..], change));
        let changes = std::iter::from_fn(|| if reverse { changes.next_back() } else { changes.next() });
        scan_outlines_with_changes(self.store.reader(), changes, (start, end), reverse, &mut |key, record| {
            self.footprint.add(key.len() + record.start.len());
            visit(key, record)
        })
    }
}
