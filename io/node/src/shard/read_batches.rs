//! Runs the [`ReadBatches`] of an executor. Each batch has a task that asks for its read index. The callers then read the
//! view themselves, in their own tasks.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use drey_core::operation::{Operation, ReadMode, ReadOp, Reply};
use drey_core::placement::shard_of;
use drey_core::storage_jobs::read_batches::{ReadBatches, Verdict};
use drey_core::{Error, GroupId};

use super::handle::ShardHandle;
use super::published::{Latest, Published, User};
use crate::read_pool::{ClientId, ReadPool};
use crate::runtime;
use crate::store::without_panic;

/// How long a batch keeps its view for callers that are slow to use it. A view keeps a write buffer in memory.
const VIEW_KEPT_MAX: Duration = Duration::from_millis(20);

/// What an executor needs to read the groups of all shards.
pub(crate) struct LocalReads {
    batches: RefCell<ReadBatches<Rc<Batch>>>,
    /// By shard.
    views: Arc<[Arc<Published>]>,
    pool: Weak<ReadPool>,
}

impl LocalReads {
    pub(crate) fn new(views: Arc<[Arc<Published>]>, pool: Weak<ReadPool>) -> LocalReads {
        LocalReads { batches: RefCell::default(), views, pool }
    }
}

#[derive(Default)]
pub(crate) struct Batch {
    verdict: RefCell<Option<Verdict>>,
    /// The source of its view, for a caller that continues on another thread.
    latest: Cell<Option<Arc<Latest>>>,
    wakers: RefCell<Vec<Waker>>,
}

impl Batch {
    /// Waits for the verdict, and passes it to `read`.
    pub(crate) fn settled<T>(&self, mut read: impl FnMut(&Verdict) -> T) -> impl Future<Output = T> {
        let mut place = None;
        poll_fn(move |context| {
            if let Some(verdict) = &*self.verdict.borrow() {
                return Poll::Ready(read(verdict));
            }
            let mut wakers = self.wakers.borrow_mut();
            match place {
                Some(place) => Waker::clone_from(&mut wakers[place], context.waker()),
                None => {
                    place = Some(wakers.len());
                    wakers.push(context.waker().clone());
                }
            }
            Poll::Pending
        })
    }

    pub(crate) fn latest(&self) -> Option<Arc<Latest>> {
        let latest = self.latest.take();
        self.latest.set(latest.clone());
        latest
    }
}

/// A read that has joined a batch.
pub(super) struct BatchedRead {
    batch: Rc<Batch>,
    group: GroupId,
    read: ReadOp,
    client: ClientId,
    deadline_ms: u64,
}

impl ShardHandle {
    /// Lets an operation join a batch, or returns it.
    #[allow(clippy::result_large_err, reason = "the caller gets its own operation back")]
    pub(super) fn join_batch(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> Result<BatchedRead, Operation> {
        let Operation::Read(group, ReadMode::Linearizable, read) = operation else { return Err(operation) };
        let now_ms = runtime::now().mono_ms;
        let deadline_ms = now_ms.saturating_add(timeout_ms);
        let is_own = shard_of(group, self.node.shared.shards) == self.shard;
        let open = || self.open_batch(group);
        match self.local_reads.batches.borrow_mut().join((group, is_own), &read, now_ms, deadline_ms, open) {
            Some(batch) => Ok(BatchedRead { batch, group, read, client, deadline_ms }),
            None => Err(Operation::Read(group, ReadMode::Linearizable, read)),
        }
    }

    /// Returns the batch that a task which only reads has joined, if it can.
    pub(crate) fn join_batch_with_query(&self, group: GroupId, now_ms: u64, deadline_ms: u64) -> Option<Rc<Batch>> {
        self.local_reads.batches.borrow_mut().join_query(group, now_ms, deadline_ms, || self.open_batch(group))
    }

    /// The new task runs after all that are ready, so their reads can still join.
    fn open_batch(&self, group: GroupId) -> Rc<Batch> {
        let batch = Rc::new(Batch::default());
        runtime::spawn(self.owned().confirm(group, Rc::clone(&batch)));
        batch
    }

    async fn confirm(self: Rc<Self>, group: GroupId, batch: Rc<Batch>) {
        let LocalReads { batches, views, pool } = &self.local_reads;
        let shard = shard_of(group, self.node.shared.shards);
        let timeout_ms = batches.borrow_mut().close(group).saturating_sub(runtime::now().mono_ms);
        let operation = Operation::Read(group, ReadMode::Linearizable, ReadOp::ReadIndex);
        let answer = self.send(ClientId::BATCH, shard, operation, timeout_ms).await;
        let view = || {
            let latest = views[shard.0 as usize].use_latest(User::Read)?;
            let view = latest.view();
            batch.latest.set(Some(latest));
            Some(view)
        };
        let verdict = batches.borrow_mut().settle(group, answer, runtime::now().mono_ms, view);
        let has_view = matches!(verdict, Verdict::Read(_));
        batch.verdict.replace(Some(verdict));
        batch.wakers.take().into_iter().for_each(Waker::wake);
        if !has_view {
            return;
        }
        let of_callers = Rc::downgrade(&batch);
        drop(batch);
        runtime::yield_now().await;
        if self.take_has_bystander() {
            pool.upgrade().inspect(|pool| pool.give_way());
        }
        if of_callers.strong_count() > 0 {
            runtime::sleep(VIEW_KEPT_MAX).await;
        }
        if let Some(batch) = of_callers.upgrade() {
            batch.verdict.replace(Some(Verdict::CONFIRMED));
            batch.latest.take();
        }
    }

    /// Returns the reply to a read of a batch.
    pub(super) async fn read_in_batch(&self, read: BatchedRead) -> Result<Reply, Error> {
        // The shard of the group meets the same panic, and reports it.
        let answer =
            |verdict: &Verdict| without_panic(|| verdict.answer(&read.read)).unwrap_or(Err(ReadMode::Linearizable));
        let answer = read.batch.settled(answer).await;
        drop(read.batch);
        self.note_read_in_batch(read.client, answer.is_ok());
        let mode = match answer {
            Ok(answer) => return answer,
            Err(mode) => mode,
        };
        let timeout_ms = read.deadline_ms.saturating_sub(runtime::now().mono_ms);
        if timeout_ms == 0 {
            return Err(Error::DeadlineExceeded);
        }
        let shard = shard_of(read.group, self.node.shared.shards);
        self.send(read.client, shard, Operation::Read(read.group, mode, read.read), timeout_ms).await
    }
}
