//! Lets the shard of a client's connection answer its small reads and its queries, as a real node does.

use std::collections::BTreeMap;
use std::mem;

use drey_core::executor::Task;
use drey_core::operation::{Operation, ReadMode, ReadOp, Reply, Request};
use drey_core::placement::{group_of, shard_of};
use drey_core::storage_jobs::read_batches::{ReadBatches, Verdict};
use drey_core::{Error, GroupId, RequestId};

use super::{Process, SUBMITTED};
use crate::checkers::Violation;
use crate::node::store::noting_reads;
use crate::rng::Rng;
use crate::world::shared::Shared;

/// How often a batch finds the view of its group's shard withdrawn, in thousandths.
const WITHDRAWN_PER_MILLE: u32 = 50;

/// The batches of all shards. Each has the id of its request for a read index.
pub(super) struct Batches {
    rng: Rng,
    /// By the shard of the connections.
    of_shards: Vec<ReadBatches<RequestId>>,
    batches: BTreeMap<RequestId, Batch>,
    /// The batches that have not asked yet.
    open: Vec<RequestId>,
    /// The answers on their way between two shards, with the times of their arrival.
    answers: Vec<(u64, RequestId, Result<Reply, Error>)>,
}

struct Batch {
    shard: usize,
    group: GroupId,
    /// Each has its deadline.
    calls: Vec<(RequestId, u64, Call)>,
    /// How many of them had arrived when it asked.
    early_calls: usize,
}

/// What can join a batch.
pub(super) enum Call {
    Read(GroupId, ReadOp),
    Query(Task),
}

impl Batches {
    pub(super) fn new(rng: Rng, shards: usize) -> Batches {
        let of_shards = (0..shards).map(|_| ReadBatches::default()).collect();
        Batches { rng, of_shards, batches: BTreeMap::new(), open: Vec::new(), answers: Vec::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn has(&self, id: RequestId) -> bool {
        self.batches.contains_key(&id)
    }

    /// Takes the answer to the request of a batch.
    pub(super) fn take_answer(&mut self, id: RequestId, answer: Result<Reply, Error>, now_ms: u64) {
        let delay_ms = *self.rng.pick(&[0, 0, 0, 0, 0, 0, 0, 10]);
        self.answers.push((now_ms + delay_ms, id, answer));
    }
}

impl Process {
    /// Lets a linearizable read or a query join a batch of any shard, or passes it to the shard of its group.
    pub(super) fn accept_in_batch(
        &mut self,
        id: RequestId,
        deadline_ms: u64,
        call: Call,
        now_ms: u64,
    ) -> Result<(), Error> {
        let Batches { rng, of_shards, batches, open, .. } = &mut self.batches;
        let shard = rng.below(of_shards.len() as u64) as usize;
        let open = || {
            self.submitted += 1;
            open.push(RequestId(SUBMITTED + self.submitted));
            RequestId(SUBMITTED + self.submitted)
        };
        let (group, batch) = match &call {
            Call::Read(group, read) => {
                let is_own = shard_of(*group, self.config.shards).0 as usize == shard;
                (*group, of_shards[shard].join((*group, is_own), read, now_ms, deadline_ms, open))
            }
            Call::Query(task) => {
                let group = group_of(&task.bucket, self.config.groups);
                (group, of_shards[shard].join_query(group, now_ms, deadline_ms, open))
            }
        };
        let Some(batch) = batch else {
            return self.pass_to_group(group, (id, deadline_ms, call), ReadMode::Linearizable);
        };
        batches.entry(batch).or_insert(Batch { shard, group, calls: Vec::new(), early_calls: 0 }).calls.push((
            id,
            deadline_ms,
            call,
        ));
        Ok(())
    }

    fn pass_to_group(
        &mut self,
        group: GroupId,
        (id, deadline_ms, call): (RequestId, u64, Call),
        mode: ReadMode,
    ) -> Result<(), Error> {
        let number = self.shard_of(group);
        let inbox = &mut self.shards[number].inbox;
        match call {
            Call::Read(_, read) => {
                inbox.add_request(id, Request { deadline_ms, operation: Operation::Read(group, mode, read) })
            }
            Call::Query(task) => inbox.task(id, deadline_ms, task),
        }
    }

    /// Lets the new batches ask, and those read that have their answers.
    pub(super) fn advance_batches(&mut self, shared: &mut Shared) {
        for id in mem::take(&mut self.batches.open) {
            let batch = self.batches.batches.get_mut(&id).expect("its first call has added it");
            batch.early_calls = batch.calls.len();
            let Batch { shard, group, .. } = *batch;
            let deadline_ms = self.batches.of_shards[shard].close(group);
            let call = Call::Read(group, ReadOp::ReadIndex);
            if let Err(error) = self.pass_to_group(group, (id, deadline_ms, call), ReadMode::Linearizable) {
                self.batches.take_answer(id, Err(error), shared.now_ms);
            }
        }
        let arrived: Vec<_> = self.batches.answers.extract_if(.., |(due_ms, ..)| *due_ms <= shared.now_ms).collect();
        for (_, id, answer) in arrived {
            let Batch { shard, group, calls, early_calls } =
                self.batches.batches.remove(&id).expect("a batch gets one answer");
            let now_ms = self.clock.read(shared.now_ms).mono_ms;
            let is_withdrawn = self.batches.rng.chance(WITHDRAWN_PER_MILLE);
            let published = self.shards[self.shard_of(group)].reads.view();
            let view = || if is_withdrawn { None } else { published.clone() };
            let verdict = self.batches.of_shards[shard].settle(group, answer, now_ms, view);
            if let (Verdict::Read(_), Some((late, ..))) = (&verdict, calls.get(early_calls)) {
                let seen = format!("node {} shard {shard}: {late} has joined a batch of group {group}", self.node);
                shared
                    .record_violation(Violation::new("a read uses no view that was requested before it arrived", seen));
            }
            for (id, deadline_ms, call) in calls {
                let (answer, has_read) = noting_reads(|| self.answer_from_memory(&verdict, &call));
                if has_read {
                    let seen = format!("node {} shard {shard}: a batch of group {group}", self.node);
                    shared.record_violation(Violation::new("no shard waits for its store's disk", seen));
                }
                let answer = match (answer, &verdict, &call, &published) {
                    (Err(mode), Verdict::Read(confirmed), Call::Query(task), Some(view)) => {
                        let reply = self.tasks.query(|tasks| confirmed.point().query(view.clone(), task, tasks));
                        reply.ok_or(mode)
                    }
                    (answer, ..) => answer,
                };
                let answer = answer.map(Some).unwrap_or_else(|mode| match now_ms < deadline_ms {
                    true => self.pass_to_group(group, (id, deadline_ms, call), mode).err().map(Err),
                    false => Some(Err(Error::DeadlineExceeded)),
                });
                answer.into_iter().for_each(|answer| self.answer(id, answer, shared));
            }
        }
    }

    fn answer_from_memory(&mut self, verdict: &Verdict, call: &Call) -> Result<Result<Reply, Error>, ReadMode> {
        match (call, verdict) {
            (Call::Read(_, read), _) => verdict.answer(read),
            (Call::Query(task), Verdict::Read(view)) => {
                self.tasks.query(|tasks| view.query(task, tasks)).ok_or(ReadMode::Linearizable)
            }
            (Call::Query(_), Verdict::Send(mode)) => Err(*mode),
            (Call::Query(_), Verdict::Fail(error)) => Ok(Err(error.clone())),
        }
    }
}
