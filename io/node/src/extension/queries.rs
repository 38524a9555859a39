//! Runs tasks that only read on this node's replica: on the thread of their connection if their data is in memory, and
//! otherwise on a thread for tasks. The executor of their bucket gets those that this replica cannot answer.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_core::placement::group_of;
use drey_core::storage_jobs::read_batches::{ReadPoint, Verdict};
use futures_lite::FutureExt;

use super::TimedInterpreter;
use crate::node::shared::Shared;
use crate::runtime;
use crate::shard::handle::ShardHandle;
use crate::shard::read_batches::Batch;
use crate::store::without_panic;

type Answer = Result<Bytes, Error>;

/// The way of a query after the verdict of its batch.
enum Way {
    Answered(Answer),
    ToPool(ReadPoint),
    ToExecutor,
}

impl ShardHandle {
    /// Like [`ShardHandle::execute`], for a task that only reads, and whose work is proportional to what it reads.
    pub async fn query(&self, task: Task, timeout_ms: u64) -> Result<Bytes, Error> {
        let now_ms = runtime::now().mono_ms;
        let deadline_ms = now_ms.saturating_add(timeout_ms);
        let left_ms = || deadline_ms.saturating_sub(runtime::now().mono_ms);
        let group = group_of(&task.bucket, self.groups());
        if let Some(batch) = self.join_batch_with_query(group, now_ms, deadline_ms) {
            let answer = match batch.settled(|verdict| self.try_query(verdict, &task)).await {
                Way::Answered(answer) => Some(answer),
                Way::ToPool(point) => Box::pin(self.query_in_pool(batch, point, task.clone(), left_ms())).await,
                Way::ToExecutor => None,
            };
            match answer {
                Some(Err(error)) => return Err(Box::pin(self.explain(group, error)).await),
                Some(reply) => return reply,
                None => {}
            }
        }
        Box::pin(self.execute(task, left_ms())).await
    }

    fn try_query(&self, verdict: &Verdict, task: &Task) -> Way {
        super::pool::keep_priority();
        match verdict {
            Verdict::Read(view) => match without_panic(|| view.query(task, &mut interpreter(&self.node.shared))) {
                Ok(Some(answer)) => Way::Answered(answer),
                Ok(None) => Way::ToPool(view.point()),
                Err(_) => Way::ToExecutor,
            },
            Verdict::Send(_) => Way::ToExecutor,
            Verdict::Fail(error) => Way::Answered(Err(error.clone())),
        }
    }

    async fn query_in_pool(&self, batch: Rc<Batch>, point: ReadPoint, task: Task, left_ms: u64) -> Option<Answer> {
        let latest = batch.latest()?;
        drop(batch);
        let mut interpreter = interpreter(&self.node.shared);
        let owner = task.owner;
        let query = move || without_panic(|| point.query(latest.view(), &task, &mut interpreter)).ok().flatten();
        let late = async {
            runtime::sleep(Duration::from_millis(left_ms)).await;
            Some(Err(Error::DeadlineExceeded))
        };
        async { self.node.compute(owner, query).await.ok().flatten() }.or(late).await
    }
}

fn interpreter(shared: &Shared) -> TimedInterpreter {
    let task_memory_bytes = shared.task_pool.task_memory_bytes;
    TimedInterpreter { extension: shared.extension.get().cloned(), began: Instant::now(), task_memory_bytes }
}
