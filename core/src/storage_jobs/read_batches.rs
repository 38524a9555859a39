//! Lets the shard of a connection answer small linearizable reads, so that the reads of one bucket use every core.
//!
//! The reads of a group that arrive together join a batch. The shard of the group gets one [`ReadOp::ReadIndex`] for
//! all of them, and each read then runs on a view that has that index. A batch takes no read once it has asked,
//! because its index says nothing about writes that were acknowledged since.
//!
//! A read that its batch cannot answer goes to the shard of its group, like any other read. That shard passes it to the
//! pool or to the leader, and reports damage.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drey_machine::executor::{Interpreter, Task, query};
use drey_machine::in_memory::Allowance;
use drey_machine::view::StateView;
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::{ReadMode, ReadOp, Reply};
use drey_types::{GroupId, LogIndex};

use super::reader::answer_from_memory;

/// A batch with fewer keys costs more than it saves.
const BATCHED_KEYS_MIN: usize = 3;
/// After such a batch, this many reads of few keys join none.
const UNBATCHED_READS: u8 = 16;
/// How long no read joins a batch after the replica was too far behind to answer one. Each would wait for it twice.
const BEHIND_FOR_MS: u64 = 10_000;
/// The most that a query may read on the thread of its connection.
const QUERY_BYTES_MAX: usize = 256 << 10;

/// The batches that the reads of one shard can join. `B` is the caller's handle of a batch.
pub struct ReadBatches<B> {
    groups: BTreeMap<GroupId, OfGroup<B>>,
}

struct OfGroup<B> {
    open: Option<Open<B>>,
    unbatched_reads: u8,
    behind_until_ms: u64,
}

struct Open<B> {
    batch: B,
    keys: usize,
    /// The earliest deadline of its reads.
    deadline_ms: u64,
}

/// What a batch asks its readers to do.
pub enum Verdict {
    /// The readers use this view.
    Read(ConfirmedView),
    /// The reads go to the shard of their group, with this mode.
    Send(ReadMode),
    /// The reads fail with the error that the shard of their group has returned.
    Fail(Error),
}

/// A view that has every write which was acknowledged before the reads of a batch arrived.
pub struct ConfirmedView {
    view: Arc<StateView>,
    point: ReadPoint,
    /// The part of the view that is in memory, once a query has needed it.
    in_memory: OnceCell<Option<(Arc<StateView>, Allowance)>>,
}

/// The read index of a batch. Its reads may use any view that has it.
#[derive(Clone, Copy, Debug)]
pub struct ReadPoint {
    group: GroupId,
    index: LogIndex,
    clock_ms: u64,
}

impl<B> Default for ReadBatches<B> {
    fn default() -> ReadBatches<B> {
        ReadBatches { groups: BTreeMap::new() }
    }
}

impl<B: Clone> ReadBatches<B> {
    /// Returns the batch that a linearizable read joins, or `None` if it goes to the shard of its group. `open` creates
    /// a new batch, which the caller must [close](Self::close) soon. `is_own` says that this shard has the group.
    pub fn join(
        &mut self,
        (group, is_own): (GroupId, bool),
        read: &ReadOp,
        now_ms: u64,
        deadline_ms: u64,
        open: impl FnOnce() -> B,
    ) -> Option<B> {
        let keys = batched_keys(read)?;
        // The shard of the group looks up its keys either way, so a batch only saves its requests.
        self.join_with_keys((group, if is_own { 1 } else { keys }), now_ms, deadline_ms, open)
    }

    /// Like [`Self::join`], for a task that only reads. Even a single one is worth a batch.
    pub fn join_query(&mut self, group: GroupId, now_ms: u64, deadline_ms: u64, open: impl FnOnce() -> B) -> Option<B> {
        self.join_with_keys((group, BATCHED_KEYS_MIN), now_ms, deadline_ms, open)
    }

    fn join_with_keys(
        &mut self,
        (group, keys): (GroupId, usize),
        now_ms: u64,
        deadline_ms: u64,
        open: impl FnOnce() -> B,
    ) -> Option<B> {
        let of_group =
            self.groups.entry(group).or_insert(OfGroup { open: None, unbatched_reads: 0, behind_until_ms: 0 });
        if now_ms < of_group.behind_until_ms {
            return None;
        }
        if of_group.open.is_none() && of_group.unbatched_reads > 0 && keys < BATCHED_KEYS_MIN {
            of_group.unbatched_reads -= 1;
            return None;
        }
        let open = of_group.open.get_or_insert_with(|| Open { batch: open(), keys: 0, deadline_ms });
        open.keys += keys;
        open.deadline_ms = open.deadline_ms.min(deadline_ms);
        Some(open.batch.clone())
    }

    /// Closes the open batch of a group. Returns the deadline of the linearizable [`ReadOp::ReadIndex`] that the caller
    /// must send for it.
    pub fn close(&mut self, group: GroupId) -> u64 {
        let Some(of_group) = self.groups.get_mut(&group) else { return 0 };
        let Some(Open { keys, deadline_ms, .. }) = of_group.open else { return 0 };
        if !is_on(Mutation::ReadJoinsAskedBatch) {
            of_group.open = None;
        }
        let is_small = keys < Knob::BatchedKeys.or(BATCHED_KEYS_MIN);
        of_group.unbatched_reads = if is_small { UNBATCHED_READS } else { 0 };
        deadline_ms
    }

    /// Takes the answer to the read of a batch. `view` returns the view that the shard of the group has published.
    pub fn settle(
        &mut self,
        group: GroupId,
        answer: Result<Reply, Error>,
        now_ms: u64,
        view: impl FnOnce() -> Option<Arc<StateView>>,
    ) -> Verdict {
        let mut of_group = self.groups.get_mut(&group);
        if let Some(of_group) = &mut of_group
            && is_on(Mutation::ReadJoinsAskedBatch)
        {
            of_group.open = None;
        }
        match answer {
            Ok(Reply::ReadIndex { index, clock_ms }) => {
                let point = ReadPoint { group, index, clock_ms };
                match view().filter(|view| point.is_in(view)) {
                    Some(view) => Verdict::Read(ConfirmedView { view, point, in_memory: OnceCell::new() }),
                    None => Verdict::CONFIRMED,
                }
            }
            Ok(_) => {
                of_group.into_iter().for_each(|of_group| of_group.behind_until_ms = now_ms + BEHIND_FOR_MS);
                Verdict::Send(ReadMode::Linearizable)
            }
            // Only the earliest deadline has passed.
            Err(Error::DeadlineExceeded) => Verdict::Send(ReadMode::Linearizable),
            Err(error) => Verdict::Fail(error),
        }
    }
}

/// Returns the number of keys that a read looks up, if it can join a batch.
fn batched_keys(read: &ReadOp) -> Option<usize> {
    match read {
        ReadOp::Get { .. } => Some(1),
        ReadOp::Keyspace { read, .. } if read.is_small() => Some(1),
        ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } if read.is_small() && read.validate().is_ok() => {
            Some(keys.len())
        }
        _ => None,
    }
}

impl Verdict {
    /// The verdict for a batch whose view is not at hand. The replica has applied its index, so the reads need no other.
    pub const CONFIRMED: Verdict = Verdict::Send(ReadMode::Local);

    /// Answers a read of the batch without waiting for a disk, or returns the mode with which it must go to the shard
    /// of its group.
    pub fn answer(&self, read: &ReadOp) -> Result<Result<Reply, Error>, ReadMode> {
        match self {
            Verdict::Read(ConfirmedView { view, point, .. }) => {
                match answer_from_memory(view, point.group, read, point.clock_ms) {
                    Some(Ok(Reply::ExpiryAwaited(_))) => Err(ReadMode::Linearizable),
                    answer => answer.ok_or(ReadMode::Local),
                }
            }
            Verdict::Send(mode) => Err(*mode),
            Verdict::Fail(error) => Ok(Err(error.clone())),
        }
    }
}

impl ConfirmedView {
    /// Returns the reply to a task that only reads, unless it needs the disk or much data. [`ReadPoint::query`] can
    /// then run it on another thread.
    pub fn query(&self, task: &Task, interpreter: &mut dyn Interpreter) -> Option<Result<Bytes, Error>> {
        let (view, allowance) = self.in_memory.get_or_init(|| self.view.in_memory(self.point.group)).as_ref()?;
        allowance.set(QUERY_BYTES_MAX);
        self.point.query(Arc::clone(view), task, interpreter)
    }

    /// Returns its read index.
    pub fn point(&self) -> ReadPoint {
        self.point
    }
}

impl ReadPoint {
    fn is_in(self, view: &StateView) -> bool {
        view.applied(self.group) >= Some(self.index)
    }

    /// Returns the reply to a task that only reads. `None` means that it must go to the executor of its bucket.
    pub fn query(
        self,
        view: Arc<StateView>,
        task: &Task,
        interpreter: &mut dyn Interpreter,
    ) -> Option<Result<Bytes, Error>> {
        if !self.is_in(&view) {
            return None;
        }
        query::run(view, (self.group, self.clock_ms), task, interpreter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_types::name::{BucketName, Key};

    const GROUP: GroupId = GroupId(1);

    fn get(keys: usize) -> ReadOp {
        ReadOp::get_many(BucketName::DEFAULT, vec![Key::unchecked("key".into()); keys])
    }

    #[test]
    fn a_batch_has_the_earliest_deadline_and_takes_no_read_once_it_has_asked() {
        let mut batches = ReadBatches::default();
        let joined =
            [(1, 900), (2, 300), (3, 500)].map(|(new, at_ms)| batches.join((GROUP, false), &get(1), 0, at_ms, || new));
        assert_eq!(joined, [Some(1); 3]);
        assert_eq!(batches.join((GroupId(2), false), &get(1), 0, 100, || 4), Some(4));
        assert_eq!(batches.close(GROUP), 300);
        assert_eq!(batches.join((GROUP, false), &get(1), 0, 900, || 5), Some(5));
    }

    #[test]
    fn single_reads_seldom_get_a_batch() {
        let mut batches = ReadBatches::default();
        let mut is_batched =
            |keys| batches.join((GROUP, false), &get(keys), 0, 9, || ()).map(|()| batches.close(GROUP)).is_some();
        assert_eq!((0..170).filter(|_| is_batched(1)).count(), 10);
        assert!((0..20).all(|_| is_batched(16)));
        assert!(!is_batched(1_000), "a read of so many keys runs in the pool");
    }

    #[test]
    fn reads_avoid_batches_while_their_replica_is_behind() {
        let mut batches = ReadBatches::default();
        let verdict = batches.settle(GROUP, Err(Error::NoLeader), 0, || None);
        assert_eq!(verdict.answer(&get(1)), Ok(Err(Error::NoLeader)));
        batches.join((GROUP, false), &get(9), 0, 9, || ()).expect("an error says nothing about the replica");
        batches.close(GROUP);
        assert_eq!(batches.settle(GROUP, Ok(Reply::Done), 5, || None).answer(&get(1)), Err(ReadMode::Linearizable));
        let joins = [4, 5].map(|ms| batches.join_query(GROUP, BEHIND_FOR_MS + ms, u64::MAX, || ()).is_some());
        assert_eq!(joins, [false, true]);
    }
}
