//! A workload that increments shared counters in four ways: an increment; a task; a read and a put of the
//! sum, if the version is still the same; or a read and an increment in a transaction that compares
//! the version. Each successful increment returns the sum. [`crate::checkers::counters`] checks
//! that the sums add up.

use drey_core::GroupId;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{
    BatchOp, Command, Condition, Entry, OpResult, Operation, ReadMode, ReadOp, Reply, Write, WriteId,
};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::{Violation, counters};
use crate::plan::Plan;
use crate::rng::Rng;

/// The number of counters. They are few, so that the clients conflict.
const COUNTERS: usize = 2;
/// The largest increment.
const BY_MAX: u64 = 5;

/// The result of a call. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// The increment succeeded with this sum.
    Made(u64),
    /// The increment failed, and never takes effect.
    Nothing,
    /// A read returned this sum.
    Read(u64),
    /// The outcome is unknown.
    Unknown,
}

/// An increment or a read. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// The counter.
    pub counter: usize,
    /// The increment; 0 for a read.
    pub by: u64,
    /// The position of the call in the sequence of all calls and returns.
    pub called: u64,
    /// The position of the return.
    pub returned: u64,
    /// The result.
    pub counted: Counted,
}

/// How a client increments a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Increment,
    PutIfVersion,
    Txn,
    /// An increment that its node repeats.
    Repeated,
    /// A task for the executor, which may only read.
    Task,
    /// It only reads.
    ReadOnly,
}

/// The state of a client.
#[derive(Clone, Copy, Debug)]
enum State {
    Idle,
    /// It reads the counter.
    Reading {
        method: Method,
        counter: usize,
        called: u64,
    },
    /// It knows the sum, and will add to it.
    Found {
        method: Method,
        counter: usize,
        sum: u64,
        version: u64,
    },
    /// It increments the counter. `sum` is the one that it has read before.
    Adding {
        method: Method,
        counter: usize,
        by: u64,
        sum: Option<u64>,
        called: u64,
    },
}

/// The workload.
pub struct Counters {
    rng: Rng,
    groups: u32,
    keys: Vec<(BucketName, Key)>,
    states: Vec<State>,
    /// All increments and reads.
    pub counts: Vec<Count>,
    /// The final sums.
    pub last: Vec<Option<u64>>,
}

impl Counters {
    /// Creates the workload.
    pub fn new(plan: &Plan, buckets: &[BucketName]) -> Counters {
        let mut rng = Rng::stream(plan.seed, "counters", 0);
        let key = |number| Key::new(format!("counter-{number}")).expect("a good key");
        Counters {
            keys: (0..COUNTERS).map(|number| (rng.pick(buckets).clone(), key(number))).collect(),
            groups: plan.groups,
            states: vec![State::Idle; plan.workloads.counters],
            counts: Vec::new(),
            last: vec![None; COUNTERS],
            rng,
        }
    }

    fn group(&self, counter: usize) -> GroupId {
        group_of(&self.keys[counter].0, self.groups)
    }

    fn get(&self, counter: usize) -> Operation {
        let (bucket, key) = self.keys[counter].clone();
        Operation::Read(self.group(counter), ReadMode::Linearizable, ReadOp::get(bucket, key))
    }

    fn write(&self, counter: usize, id: Option<WriteId>, write: impl Fn(Key) -> Write) -> Operation {
        let (bucket, key) = self.keys[counter].clone();
        Operation::Write(Command { bucket, id, write: write(key) })
    }

    fn add(&self, method: Method, counter: usize, by: u64, found: Option<(u64, u64)>) -> Operation {
        let (sum, version) = found.unwrap_or_default();
        let condition = Condition::VersionIs(drey_core::Version(version));
        let increment = |key| BatchOp::Increment { key, by: by as i64 };
        let id = matches!(method, Method::Repeated | Method::Task).then_some(WriteId::AUTOMATIC);
        self.write(counter, id, |key| match method {
            Method::Task => Write::Txn { compare: Vec::new(), success: vec![increment(key)], failure: Vec::new() },
            Method::PutIfVersion => Write::Put {
                key,
                value: (sum + by).to_string().into(),
                ttl_ms: None,
                condition: Some(condition.clone()),
                return_previous: false,
            },
            Method::Txn => Write::Txn {
                compare: vec![(key.clone(), condition.clone())],
                success: vec![increment(key)],
                failure: Vec::new(),
            },
            Method::Increment | Method::Repeated | Method::ReadOnly => Write::Batch { ops: vec![increment(key)] },
        })
    }
}

impl Workload for Counters {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let called = context.event;
        if let State::Found { method, counter, sum, version } = self.states[client] {
            let by = self.rng.between(1, BY_MAX);
            self.states[client] = State::Adding { method, counter, by, sum: Some(sum), called };
            return Some(Request::any(self.add(method, counter, by, Some((sum, version)))));
        }
        let counter = self.rng.below(COUNTERS as u64) as usize;
        let method = *self.rng.pick(&[
            Method::Increment,
            Method::Increment,
            Method::PutIfVersion,
            Method::Txn,
            Method::ReadOnly,
            Method::Repeated,
            Method::Task,
            Method::Task,
            Method::Task,
            Method::Task,
        ]);
        if matches!(method, Method::Increment | Method::Repeated | Method::Task) {
            let by = self.rng.between((method != Method::Task).into(), BY_MAX);
            self.states[client] = State::Adding { method, counter, by, sum: None, called };
            return Some(Request::any(self.add(method, counter, by, None)));
        }
        self.states[client] = State::Reading { method, counter, called };
        Some(Request::any(self.get(counter)))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let state = std::mem::replace(&mut self.states[client], State::Idle);
        let answer = answer.before_buckets();
        let (counter, by, called, counted) = match (state, answer) {
            (State::Reading { .. }, Answer::Refused | Answer::Unknown) => return Ok(()),
            (State::Reading { method, counter, called }, Answer::Reply(Reply::Entry(entry))) => {
                let Some((sum, version)) = sum_of(entry.as_ref()) else { return Err(unexpected_reply(state, answer)) };
                if method != Method::ReadOnly {
                    self.states[client] = State::Found { method, counter, sum, version };
                }
                (counter, 0, called, Counted::Read(sum))
            }
            (State::Adding { counter, by, called, .. }, Answer::Refused) => (counter, by, called, Counted::Nothing),
            (State::Adding { counter, by, called, .. }, Answer::Unknown) => (counter, by, called, Counted::Unknown),
            (State::Adding { method, counter, by, sum, called }, Answer::Reply(reply)) => {
                match added(method, by, sum, reply) {
                    Some(counted) => (counter, by, called, counted),
                    None => return Err(unexpected_reply(state, answer)),
                }
            }
            _ => return Err(unexpected_reply(state, answer)),
        };
        self.counts.push(Count { counter, by, called, returned: context.event, counted });
        Ok(())
    }

    fn final_reads(&self) -> usize {
        COUNTERS
    }

    fn final_read(&self, number: usize) -> Operation {
        self.get(number)
    }

    fn final_read_answered(&mut self, number: usize, reply: &Reply) -> Result<(), Violation> {
        let sum = match reply {
            Reply::Entry(entry) => sum_of(entry.as_ref()),
            _ => None,
        };
        self.last[number] = Some(sum.ok_or_else(|| unexpected_reply("a last look", Answer::Reply(reply)))?.0);
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        counters::check(&self.counts, &self.last)
    }
}

/// Returns the sum and its version. `None`: the value is not a number.
fn sum_of(entry: Option<&Entry>) -> Option<(u64, u64)> {
    let Some(entry) = entry else { return Some((0, 0)) };
    Some((std::str::from_utf8(&entry.value).ok()?.parse().ok()?, entry.version.0))
}

fn added(method: Method, by: u64, sum: Option<u64>, reply: &Reply) -> Option<Counted> {
    let made = |results: &[OpResult]| match results {
        [OpResult { affected: 1, entry: Some(entry), .. }] => Some(Counted::Made(sum_of(Some(entry))?.0)),
        _ => None,
    };
    match (method, reply) {
        (Method::Task, Reply::Task(sum)) if by == 0 => Some(Counted::Read(str::from_utf8(sum).ok()?.parse().ok()?)),
        (Method::Task, Reply::Task(sum)) => Some(Counted::Made(str::from_utf8(sum).ok()?.parse().ok()?)),
        (Method::Increment | Method::Repeated, Reply::Batch { results, .. }) => made(results),
        (Method::PutIfVersion, Reply::Put { applied: true, .. }) => Some(Counted::Made(sum? + by)),
        (Method::PutIfVersion, Reply::Put { applied: false, .. }) => Some(Counted::Nothing),
        (Method::Txn, Reply::Txn { succeeded: true, results, .. }) => made(results),
        (Method::Txn, Reply::Txn { succeeded: false, .. }) => Some(Counted::Nothing),
        _ => None,
    }
}
