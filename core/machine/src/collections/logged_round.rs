//! A logged round: tasks whose [operations](drey_types::collection::operation) run only once, when their entry is
//! applied.
//!
//! Each collection is opened and stored once, so its edited pages stay decoded in between. Anything unusual refuses the
//! whole round, and its leader then runs the tasks itself.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::collection::field_expiry::Clock;
use drey_types::collection::logged_round::{LoggedReplies, LoggedRound, LoggedTask, too_large};
use drey_types::collection::operation::{Answer, Operation, Origin, Returned};
use drey_types::collection::{Collection, Pages};
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::name::{BucketName, Key};
use drey_types::operation::Reply;

use super::StoredPages;
use super::edited_pages::LARGE_PAGE_BYTES_MIN;
use super::edits::Opened;
use crate::applier::{Applier, Outcome, TargetBucket};
use crate::sessions::Lookup;

/// The size of the pages that a round may read, which also bounds its memory and its replies.
const READ_BYTES_MAX: usize = 8 << 20;

/// A round that is being applied.
struct Running<'a> {
    target: &'a TargetBucket<'a>,
    version: Version,
    open: BTreeMap<Key, Opened>,
    /// The number of operations that had effects.
    writes: u64,
    items_left: usize,
    read_bytes: Cell<usize>,
}

/// Refuses large pages. So each operation is quick, and no page needs to be spilled.
struct SmallPages<'a> {
    stored: StoredPages<'a>,
    read_bytes: &'a Cell<usize>,
}

impl Pages for SmallPages<'_> {
    fn read(&self, id: u64) -> Result<Bytes, Failure> {
        let page = self.stored.read(id)?;
        self.read_bytes.update(|bytes| bytes + page.len());
        let is_small = page.len() < LARGE_PAGE_BYTES_MIN && self.read_bytes.get() <= READ_BYTES_MAX;
        if is_small { Ok(page) } else { Err(too_large().into()) }
    }
}

impl Applier<'_> {
    pub(crate) fn apply_logged_round(&mut self, name: &BucketName, round: &LoggedRound) -> Outcome {
        let target = &self.target(name)?;
        if target.has_history {
            return Err(Error::no_collections(name).into());
        }
        let entry = self.applied_entry();
        for id in round.tasks.iter().filter_map(|task| task.id) {
            if !matches!(self.machine.sessions.look_up(id, entry, &mut self.writes), Lookup::New) {
                return Err(Error::invalid("the id of a task is used up").into());
            }
        }
        let mut running = Running {
            target,
            version: self.next_version(),
            open: BTreeMap::new(),
            writes: 0,
            items_left: round.items,
            read_bytes: Cell::new(0),
        };
        self.begin(target);
        let replies = self.apply_programs(&mut running, &round.tasks).inspect_err(|_| self.roll_back())?;
        self.commit();
        if running.writes > 0 {
            self.note_logged_round(target, self.position(running.version, running.writes));
        }
        self.close(target, running.open.into_values())?;
        for (task, reply) in round.tasks.iter().zip(&replies) {
            task.id.into_iter().for_each(|id| self.keep_receipt(id, Some(reply)));
        }
        Ok(Reply::Task(LoggedReplies { has_effects: running.writes > 0, replies }.to_bytes()))
    }

    fn apply_programs(&mut self, running: &mut Running, tasks: &[LoggedTask]) -> Result<Vec<Bytes>, Failure> {
        let mut answers = Vec::with_capacity(16 * running.items_left);
        let mut ranges = Vec::with_capacity(tasks.len());
        for task in tasks {
            let start = answers.len();
            let mut popped_bytes = 0;
            for operation in Operation::all_of(&task.program) {
                running.items_left = running.items_left.checked_sub(operation.items).ok_or_else(too_large)?;
                self.apply_operation(running, &operation, &mut popped_bytes)?.put(&mut answers);
            }
            ranges.push(start..answers.len());
        }
        let answers = Bytes::from(answers);
        Ok(ranges.into_iter().map(|range| answers.slice(range)).collect())
    }

    fn apply_operation(
        &mut self,
        running: &mut Running,
        operation: &Operation<'_>,
        popped_bytes: &mut usize,
    ) -> Result<Answer, Failure> {
        let Running { target, version, .. } = *running;
        let key = operation.key()?;
        let was_open = running.open.contains_key(&key);
        let mut place = match running.open.entry(key) {
            Occupied(place) => place,
            Vacant(place) => {
                let found = self.find_value(&target.store_key(place.key()))?;
                if found.as_ref().is_some_and(|record| record.value.len() >= LARGE_PAGE_BYTES_MIN) {
                    return Err(too_large().into());
                }
                let is_new = found.is_none_or(|record| !record.lives_at(target.hidden_ms));
                // Opening a new collection releases an expired one, so an element must follow.
                if is_new && operation.verb.is_pop() {
                    return Ok(Answer { returned: Returned::Element(None), origin: None });
                }
                let opened = self.open(target, place.key(), is_new.then_some(operation.verb.kind()), version)?;
                place.insert_entry(opened)
            }
        };
        let opened = place.get_mut();
        let now_ms = self.machine.clock_ms();
        // An operation could overwrite an expired field, whose notification would then be missing.
        if opened.head.sweep_ms.is_some_and(|sweep_ms| sweep_ms <= now_ms) {
            return Err(Error::invalid("the hash has expired fields").into());
        }
        let stored = StoredPages { reader: self, heap: self.machine.generation().heap(target.data_version) };
        let mut collection =
            Collection::open(opened.head.take(), SmallPages { stored, read_bytes: &running.read_bytes });
        collection.has_format_17 = true;
        collection.buffered_bytes_max = usize::MAX;
        collection.clock = Clock { now_ms, hidden_ms: target.hidden_ms };
        let returned = operation.run(&mut collection, popped_bytes)?;
        collection.head.plan_sweep(&collection.pages)?;
        opened.head = collection.head;
        opened.unused.append(&mut collection.unused);
        if collection.edits.is_empty() {
            // An unchanged collection keeps its version.
            if !was_open {
                place.remove();
            }
            return Ok(Answer { returned, origin: None });
        }
        running.writes += 1;
        self.note_event(target, opened, operation.verb.event().into())?;
        let origin = operation.verb.is_pop().then(|| Origin {
            data_version: target.data_version,
            position: self.position(version, running.writes),
            ttl_ms: opened.expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(now_ms).max(1)),
        });
        if !opened.head.exists() {
            self.close(target, [place.remove()])?;
        }
        Ok(Answer { returned, origin })
    }
}
