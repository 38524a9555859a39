//! The collections of a round's view, and the clients that wait for them.
//!
//! The writes of a plain key are combined into one. Those of collections are steps in their order.

use std::mem;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::write::Step;
use drey_types::collection::{Collection, Kind};
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_BUFFERS};
use drey_types::knobs::Knob;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, Key};
use drey_types::operation::{Entry, Owner};
use drey_types::store::StoreError;

use super::{Overlay, Pending, Unread};
use crate::executor::source::ViewHead;
use crate::executor::{Task, ViewPages, Waiter};

/// A task that has written so much buffers no more changes: a removal by rank takes less room in the log.
const BUFFERED_BYTES_MAX: usize = 64 << 10;
/// About the memory of a changed collection until its round ends, and that of each of its tables.
const HEAD_BYTES: usize = 1 << 10;
const TABLE_BYTES: usize = 256;

impl Overlay {
    /// Returns a copy of the collection at a key, if there is one. See [`Overlay::save`].
    pub fn collection(&mut self, key: &Key) -> Result<Option<Collection<ViewPages>>, Unread> {
        let head = if self.entry(key)?.is_some() { self.head(key).cloned() } else { None };
        self.uses_collections |= head.is_some();
        let pages = head.as_ref().and_then(|head| self.source.as_ref()?.pages_of(head).ok());
        let mut found = head.zip(pages).map(|(found, pages)| Collection::open(found.head, pages));
        if let (Some(found), Some(source)) = (&mut found, &self.source) {
            found.clock = source.clock();
            found.edit_bytes_max = self.edit_bytes_max.unwrap_or(found.edit_bytes_max);
            found.has_format_17 = self.format >= FORMAT_WITH_BOUNDS;
            if self.format >= FORMAT_WITH_BUFFERS {
                found.buffered_bytes_max =
                    Knob::BufferedEditBytes.or(BUFFERED_BYTES_MAX).saturating_sub(self.pending.bytes);
            }
        }
        Ok(found)
    }

    /// Returns an empty collection. Fails if the bucket cannot have any.
    pub fn new_collection(&self, kind: Kind) -> Result<Collection<ViewPages>, Error> {
        let source = self.source.as_ref().ok_or_else(|| Error::invalid("only a task can use collections"))?;
        let mut collection = Collection::new(kind, source.pages()?);
        collection.has_format_17 = self.format >= FORMAT_WITH_BOUNDS;
        collection.clock = source.clock();
        collection.edit_bytes_max = self.edit_bytes_max.unwrap_or(collection.edit_bytes_max);
        Ok(collection)
    }

    /// Writes the changes of a collection, if it has any. A new one replaces the value of the key. Any
    /// other must be the latest copy of that key's. Watchers get the `event`.
    pub fn save(
        &mut self,
        key: &Key,
        collection: &mut Collection<ViewPages>,
        event: &'static str,
    ) -> Result<(), Unread> {
        if collection.edits.is_empty() {
            return Ok(());
        }
        let (head, bytes) = (collection.head.clone(), collection.head.user_bytes());
        let before = mem::replace(&mut collection.bytes_before, head.exists().then_some(bytes));
        let ttl_ms =
            if before.is_some() { self.entry(key)?.and_then(|entry| entry.ttl_ms) } else { self.default_ttl_ms() };
        if !self.waiters.is_empty()
            && (before.is_none() || self.head(key).is_none_or(|former| former.head.len() < head.len()))
        {
            self.wake(key, head.kind);
        }
        if !self.pending.by_key.contains_key(key) {
            // Its first page can have a copy of the elements, in two tables.
            self.head_bytes += HEAD_BYTES + TABLE_BYTES * head.kind.tables() + 2 * collection.edits.len().min(4 << 10);
        }
        self.saved_ttl_ms = ttl_ms;
        self.pending.growth += bytes as i64 - before.unwrap_or(0) as i64;
        self.set_head(key, head.exists().then(|| collection.pages.with_head(head)), ttl_ms);
        let (new, edits) = (before.is_none().then_some(collection.kind()), mem::take(&mut collection.edits).into());
        self.push_step(Step::Edit { key: key.clone(), new, event: Bytes::from_static(event.as_bytes()), edits });
        Ok(())
    }

    /// Moves a collection to another key. Returns whether `from` has one.
    pub fn rename_collection(&mut self, from: &Key, to: &Key) -> Result<bool, Unread> {
        let ttl_ms = self.entry(from)?.and_then(|entry| entry.ttl_ms);
        let Some(head) = self.head(from).cloned() else { return Ok(false) };
        self.wake(to, head.head.kind);
        self.set_head(from, None, None);
        self.set_head(to, Some(head), ttl_ms);
        self.push_step(Step::Rename { from: from.clone(), to: to.clone() });
        Ok(true)
    }

    /// Returns whether the task has opened or changed a collection.
    pub fn uses_collections(&self) -> bool {
        self.uses_collections
    }

    /// Returns the owner and the bucket of the task.
    pub fn caller(&self) -> Option<(Owner, &BucketName)> {
        Some((self.owner?, &self.source.as_ref()?.bucket))
    }

    /// Reports that a collection cannot read its pages. The task must stop.
    pub fn fail(&mut self, error: StoreError) -> Unread {
        if let Some(source) = &mut self.source {
            source.reads.failure = Some(Err(error));
        }
        Unread
    }

    /// Returns whether the task may take an element, because not all are kept for earlier waiters.
    pub fn may_take(&self, key: &Key, collection: &Collection<ViewPages>) -> bool {
        let count = collection.len() as usize;
        is_on(Mutation::TurnsIgnored)
            || self
                .waiter
                .is_none_or(|waiter| self.waiters.is_among_first(&(key.clone(), collection.kind()), waiter, count))
    }

    /// Lets the task's [`Waiter`] wait for elements at these keys. After any other task, it waits no more.
    pub fn wait_for(&mut self, keys: &[Key], kind: Kind) {
        // A key would keep the whole task in memory.
        let queue = |key: &Key| (Key::unchecked(Bytes::copy_from_slice(key.as_bytes())), kind);
        if let Some(waiter) = self.waiter {
            self.waiters.add(waiter, keys.iter().map(queue).collect());
        }
    }

    /// Wakes the waiters of a key after the round: one for each element, or all of a stream.
    pub fn wake(&mut self, key: &Key, kind: Kind) {
        self.waiters.touch((key.clone(), kind));
    }

    /// Returns whether the round has added elements that blocked clients wait for.
    pub fn has_woken(&self) -> bool {
        !self.waiters.touched.is_empty()
    }

    pub(in crate::executor) fn begin_task(&mut self, task: &Task) {
        (self.owner, self.waiter, self.uses_collections) = (Some(task.owner), task.waiter, false);
        (self.is_worker, self.edit_bytes_max, self.head_bytes) = (false, None, 0);
        self.rights = None;
        self.has_trespassed = false;
        self.deletions.clear();
        self.pending.deletions = 0;
        task.waiter.into_iter().for_each(|waiter| self.waiters.remove(waiter));
    }

    /// Returns the waiters to wake at the end of a round.
    pub(in crate::executor) fn take_woken(&mut self) -> Vec<Waiter> {
        let mut woken = Vec::new();
        for queue in mem::take(&mut self.waiters.touched).into_iter().filter(|_| !is_on(Mutation::WaitersNotWoken)) {
            let found = self.entry(&queue.0).ok().flatten().and_then(Entry::collection);
            let count = found.filter(|found| found.kind == queue.1).map_or(0, |found| found.len as usize);
            self.waiters.wake(&queue, if queue.1 == Kind::Stream { usize::MAX } else { count }, &mut woken);
        }
        woken
    }

    /// The key must have been read or written.
    pub(super) fn head(&self, key: &Key) -> Option<&ViewHead> {
        self.pending.by_key.get(key).map_or_else(|| self.heads.get(key), |pending| pending.head.as_ref())
    }

    /// Notes the result of the next step, and makes steps of the key's writes so far.
    fn set_head(&mut self, key: &Key, head: Option<ViewHead>, ttl_ms: Option<u64>) {
        let earlier = self.pending.by_key.get(key).map(|pending| self.operations_on(key, pending));
        earlier.into_iter().flatten().for_each(|operation| self.push_step(Step::Op(operation)));
        let entry = |ViewHead { head, .. }: &ViewHead| {
            Entry::of_collection(key.as_bytes().clone(), &head.summary(), Version(0), ttl_ms)
        };
        self.write(
            key,
            Pending {
                entry: head.as_ref().map(entry),
                head,
                value_changed: false,
                ttl_changed: false,
                has_default_ttl: false,
                is_ttl_carried: false,
                follows_delete: false,
            },
        );
    }

    fn push_step(&mut self, step: Step) {
        self.uses_collections = true;
        self.pending.bytes += step.size();
        self.steps.push(step);
        self.pending.steps = self.steps.len();
    }
}
