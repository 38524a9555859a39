//! A workload on queues: producers push numbers, and blocked clients take them from one list or two, or
//! wait for a stream. Some vanish meanwhile. [`crate::checkers::waiters`] follows them at the executor.
//! Other pushes and pops are [`operations`], and transactions give the lists new versions.
//!
//! Each element is taken once, and those of one list in their order. After the faults, the consumers
//! empty the lists, also those of a full bucket.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use drey_core::collection::operation::Returned;
use drey_core::collection::stream::Id;
use drey_core::collection::{Collection, Kind};
use drey_core::executor::{Overlay, Task, TaskView, ViewPages, Waiter};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Condition, Operation, Reply, Write};

use super::collections::operations::{self, IS_INDEXED};
use super::programs::{Program, Stop, Verb, difference, key, within_plan};
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::waiters::{Blocked, Queue};
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = CONSUMERS + 2;
/// The first clients wait. The others push.
const CONSUMERS: usize = 4;
const ONCE: &str = "each element of a queue is taken once";
/// The queues before it are lists.
const STREAM: Queue = 2;
/// The queues of a waiter, by the remainder of its place.
const WANTED: [&[Queue]; 5] = [&[0, 1], &[0], &[1, 0], &[1], &[STREAM]];
/// A producer pauses while so many of its elements may be left.
const BACKLOG_MAX: usize = 12;

pub(crate) fn bucket() -> BucketName {
    BucketName::new("queues").expect("a good name")
}

pub(super) fn key_of(queue: Queue) -> Key {
    key(format!("queue-{queue}"))
}

/// Returns the queue of an element.
pub(super) fn queue_of(element: u64) -> Queue {
    [0, 1, 0, 1, 0, 1, STREAM][element as usize % 7]
}

fn open(view: &mut Overlay, queue: Queue) -> Result<Collection<ViewPages>, Stop> {
    let kind = if queue == STREAM { Kind::Stream } else { Kind::List };
    Ok(view.collection(&key_of(queue))?.map_or_else(|| view.new_collection(kind), Ok)?)
}

/// Runs a task at a node. A pop replies with the number of elements that it has found, and the one that
/// it has taken.
pub(crate) fn run(program: Program, task: &Task, view: &mut Overlay, blocked: &mut Blocked) -> Result<Bytes, Stop> {
    task.waiter.into_iter().for_each(|waiter| blocked.returns(waiter));
    let result = match program.verb {
        Verb::Push => push(program.number, view, blocked).map(|()| Bytes::new()),
        _ => pop(WANTED[program.number as usize % WANTED.len()], task.waiter, view, blocked),
    };
    result.inspect_err(|_| blocked.forget_lens())
}

fn push(element: u64, view: &mut Overlay, blocked: &mut Blocked) -> Result<(), Stop> {
    let (queue, value) = (queue_of(element), Bytes::copy_from_slice(&element.to_be_bytes()));
    let mut real = open(view, queue)?;
    if queue == STREAM {
        // Its readers need not see old entries. A task that adds one may remove another.
        let len_before = real.len();
        real.add_entry((Id::new(element, 0), vec![value.clone(), value]))?;
        view.save(&key_of(queue), &mut real, "add")?;
        // An attempt that its client has given up finds its own entry, if the next attempt came first.
        if real.len() > len_before {
            blocked.extends(queue);
        }
        real.remove_ranks(0..real.len() - 1)?;
        return Ok(view.save(&key_of(queue), &mut real, "trim")?);
    }
    // A list also gets its first element from another key.
    let staging = key("staging");
    let is_moved = real.is_empty() && element.is_multiple_of(2);
    real.insert(real.len(), value)?;
    view.save(&if is_moved { staging.clone() } else { key_of(queue) }, &mut real, "push")?;
    if is_moved {
        view.rename_collection(&staging, &key_of(queue))?;
    }
    blocked.leaves(queue, real.len(), true);
    Ok(())
}

fn pop(queues: &[Queue], waiter: Option<Waiter>, view: &mut Overlay, blocked: &mut Blocked) -> Result<Bytes, Stop> {
    let mut found = 0_u64;
    for &queue in queues.iter().filter(|queue| **queue != STREAM) {
        let mut real = open(view, queue)?;
        found += real.len();
        let may_take = !real.is_empty() && view.may_take(&key_of(queue), &real);
        waiter.into_iter().for_each(|waiter| blocked.decided(waiter, queue, real.len(), may_take));
        blocked.leaves(queue, real.len() - u64::from(may_take), false);
        if may_take {
            let element = real.cells(0..1)?.remove(0).value;
            view.mark_as_worker();
            real.remove_ranks(0..1)?;
            view.save(&key_of(queue), &mut real, "pop")?;
            operations::remove_from_indexes(element.clone().get_u64(), view)?;
            // A worker notes its job, which makes a full bucket larger.
            view.put(&key("job"), element.repeat(4).into(), None);
            return Ok([&found.to_be_bytes()[..], &element].concat().into());
        }
    }
    let keys: Vec<Key> = queues.iter().map(|queue| key_of(*queue)).collect();
    view.wait_for(&keys, if queues == [STREAM] { Kind::Stream } else { Kind::List });
    waiter.into_iter().for_each(|waiter| blocked.waits(waiter, queues.to_vec()));
    Ok(Bytes::copy_from_slice(&found.to_be_bytes()))
}

/// Returns a transaction that stores the head of a list again.
fn touch(key: Key) -> Request {
    let compare = vec![(key.clone(), Condition::Exists(true))];
    let write = Write::Txn { compare, success: vec![BatchOp::Expire { key, ttl_ms: None }], failure: Vec::new() };
    Request::any(Operation::Write(Command { bucket: bucket(), id: None, write }))
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Idle,
    Pushing(u64),
    PushingOperation(u64),
    PoppingOperation,
    Touching,
    /// With its place among the waiters, and the time of its next attempt.
    Popping(u64, u64),
}

pub(super) struct Queues {
    rng: Rng,
    has_bucket: bool,
    states: [State; CLIENTS],
    /// The event at which each client's request began.
    called: [u64; CLIENTS],
    /// Of all turns of a producer.
    pushes: u32,
    /// The share of operations among pushes and pops. Only a high one leaves times without a blocked client.
    operations: u32,
    max_bytes: Option<u64>,
    /// The elements that may have been pushed, with the events at which that began and was acknowledged.
    pushed: BTreeMap<u64, (u64, Option<u64>)>,
    /// The events at which the pop of each element began and was answered.
    taken: BTreeMap<u64, (u64, u64)>,
    unknown_pops: usize,
    count: u64,
    /// After the faults: the clients that are not done. A consumer is done when it finds both lists empty.
    unserved: Option<BTreeSet<usize>>,
}

impl Queues {
    pub(super) fn new(plan: &Plan) -> Queues {
        let mut rng = Rng::stream(plan.seed, "queues", 0);
        let operations = *rng.pick(&[0, 300, 950, 995]);
        Queues {
            pushes: *rng.pick(if operations > 500 { &[300, 1_000] } else { &[15, 60, 300] }),
            operations,
            max_bytes: *rng.pick(&[None, None, Some(150)]),
            rng,
            has_bucket: false,
            states: Default::default(),
            called: [0; CLIENTS],
            pushed: BTreeMap::new(),
            taken: BTreeMap::new(),
            unknown_pops: 0,
            count: 0,
            unserved: None,
        }
    }

    /// Returns the acknowledged elements of lists that no client has got.
    fn missing(&self) -> Vec<u64> {
        let is_missing = |element: &u64| queue_of(*element) != STREAM && !self.taken.contains_key(element);
        let acknowledged = self.pushed.iter().filter(|(_, (_, acknowledged))| acknowledged.is_some());
        acknowledged.map(|(element, _)| *element).filter(is_missing).collect()
    }

    fn new_place(&mut self) -> u64 {
        let wanted = if self.unserved.is_some() { 0 } else { self.rng.below(WANTED.len() as u64) };
        self.count * WANTED.len() as u64 + wanted
    }

    fn take(&mut self, client: usize, element: u64, now: &Context<'_>) -> Result<(), Violation> {
        let before = self.taken.insert(element, (self.called[client], now.event));
        let is_right = before.is_none() && self.pushed.contains_key(&element);
        ensure(is_right, ONCE, || format!("{element} was taken before, at {before:?}, or never pushed"))
    }

    fn popped(&mut self, client: usize, place: u64, mut reply: &[u8], now: &Context<'_>) -> Result<(), Violation> {
        let (found, taken) = (reply.get_u64(), reply.try_get_u64().ok());
        if let Some(element) = taken {
            return self.take(client, element, now);
        }
        match &mut self.unserved {
            Some(unserved) if place.is_multiple_of(WANTED.len() as u64) && found == 0 => {
                // A push that was under way may have come after it.
                let is_last = self.pushed.values().all(|(_, at)| at.is_none_or(|at| at < self.called[client]));
                if is_last && self.states[CONSUMERS..].iter().all(|state| matches!(state, State::Idle)) {
                    unserved.remove(&client);
                }
            }
            Some(_) if place.is_multiple_of(WANTED.len() as u64) => self.states[client] = State::Popping(place, now.ms),
            Some(_) => {}
            None => {
                let pause_ms = self.rng.pick(&[0, 50, 100, 300, Waiter::POLL_MS]);
                self.states[client] = State::Popping(place, now.ms + pause_ms);
            }
        }
        Ok(())
    }
}

impl Workload for Queues {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let is_calm = self.unserved.is_some();
        if self.unserved.as_ref().is_some_and(|unserved| !unserved.contains(&client)) {
            return None;
        }
        if !self.has_bucket {
            let max_bytes = self.max_bytes;
            let write = Write::CreateBucket { default_ttl_ms: None, max_bytes, if_not_exists: true, created_ms: 1 };
            return Some(Request::any(Operation::Write(Command { bucket: bucket(), id: None, write })));
        }
        self.count += 1;
        let is_operation = !is_calm && self.rng.chance(self.operations);
        // The indexes would fill a small bucket for good.
        let element = if self.max_bytes.is_none() { self.count | IS_INDEXED } else { self.count };
        let state = match self.states[client] {
            State::Popping(_, due_ms) if context.ms < due_ms && !is_calm => return None,
            // Otherwise it has vanished, and a new client takes its place.
            state @ State::Popping(..) if is_calm || self.rng.chance(900 - self.operations / 2) => state,
            _ if client < CONSUMERS && is_operation && self.missing().is_empty() && self.rng.chance(900) => {
                return None;
            }
            _ if client < CONSUMERS && is_operation => State::PoppingOperation,
            _ if client < CONSUMERS => State::Popping(self.new_place(), 0),
            _ if !self.rng.chance(self.pushes) || self.missing().len() > BACKLOG_MAX + self.unknown_pops => {
                return None;
            }
            _ if self.rng.chance(50) => State::Touching,
            _ if is_operation && queue_of(element) != STREAM => State::PushingOperation(element),
            _ => State::Pushing(self.count),
        };
        (self.states[client], self.called[client]) = (state, context.event);
        let program = match state {
            State::Popping(number, _) => Program { verb: Verb::Pop, number },
            State::PoppingOperation => Program { verb: Verb::PopOperation, number: self.rng.below(6) },
            State::PushingOperation(number) => {
                self.pushed.insert(number, (context.event, None));
                Program { verb: Verb::PushOperation, number }
            }
            State::Touching => return Some(touch(key_of(self.rng.below(2) as Queue))),
            _ => {
                self.pushed.insert(self.count, (context.event, None));
                Program { verb: Verb::Push, number: self.count }
            }
        };
        Some(Request::any(program.request(bucket())))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        now: &Context<'_>,
    ) -> Result<(), Violation> {
        if let Some(seen) = difference(answer) {
            return Err(Violation::new(ONCE, seen));
        }
        match (std::mem::take(&mut self.states[client]), within_plan(answer)) {
            (State::Popping(place, _), Answer::Reply(Reply::Task(reply))) => {
                self.popped(client, place, reply, now)?;
            }
            (State::PoppingOperation, Answer::Reply(Reply::Task(reply))) => {
                if let Some(Returned::Element(Some(mut element))) = operations::returned(reply).pop() {
                    self.take(client, element.get_u64(), now)?;
                }
            }
            (State::PushingOperation(element), Answer::Reply(Reply::Task(reply))) => {
                match &operations::returned(reply)[..] {
                    [] => _ = self.pushed.remove(&element),
                    returned => {
                        ensure(operations::is_first_push(element, returned), ONCE, || {
                            format!("{element}: {returned:?}")
                        })?;
                        self.pushed.insert(element, (self.called[client], Some(now.event)));
                    }
                }
            }
            (State::Touching, Answer::Reply(Reply::Txn { .. })) => {}
            (State::Popping(..) | State::PoppingOperation, Answer::Unknown) => self.unknown_pops += 1,
            (State::Pushing(element), Answer::Reply(_)) => {
                self.pushed.insert(element, (self.called[client], Some(now.event)));
            }
            (State::Pushing(element) | State::PushingOperation(element), Answer::Refused) => {
                _ = self.pushed.remove(&element)
            }
            (_, Answer::Reply(Reply::Created { .. })) => self.has_bucket = true,
            (_, Answer::Refused | Answer::Unknown) => {}
            (state, answer) => return Err(unexpected_reply(state, answer)),
        }
        Ok(())
    }

    fn wind_down(&mut self) {
        self.unserved = Some((0..CONSUMERS).collect());
    }

    fn unserved(&self) -> Option<String> {
        let unserved = self.unserved.as_ref().filter(|unserved| !unserved.is_empty())?;
        Some(format!("the consumers {unserved:?} of {:?}", self.missing()))
    }

    fn check(&self) -> Result<(), Violation> {
        let missing = self.missing();
        ensure(missing.len() <= self.unknown_pops, ONCE, || format!("{missing:?} are lost"))?;
        // An element that was pushed after another one is not taken before that one's pop begins.
        for (later, (_, answered)) in &self.taken {
            let pushed_at = self.pushed.get(later).map_or(0, |(began, _)| *began);
            let overtaken = self.taken.iter().find(|(earlier, (called, _))| {
                let acknowledged = self.pushed.get(earlier).and_then(|(_, acknowledged)| *acknowledged);
                queue_of(**earlier) == queue_of(*later)
                    && acknowledged.is_some_and(|at| at < pushed_at)
                    && called > answered
            });
            ensure(overtaken.is_none() && pushed_at > 0, ONCE, || {
                format!("{later} is refused, or overtook {overtaken:?}")
            })?;
        }
        Ok(())
    }
}
