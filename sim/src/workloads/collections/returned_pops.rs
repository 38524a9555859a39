//! A workload whose clients pop elements, and later put them back, as a node does if the reply to a pop has reached
//! no client. An element goes back unless its list was deleted in between. Each deletion also increments a counter,
//! which tells the tasks what has really happened. Tasks delete the list too, and roll some of those deletions back.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use drey_core::collection::Kind;
use drey_core::collection::operation::TaskPosition;
use drey_core::executor::{Overlay, TaskView};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{BatchOp, Condition, Reply, Write};
use drey_core::{LogIndex, Version};

use super::write_to;
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::programs::{Program, Stop, Verb, difference, key, within_plan};
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

pub(crate) const CLIENTS: usize = 3;
const GOES_BACK: &str = "an undelivered pop goes back unless its key was deleted";
const STAYS_DELETED: &str = "no undelivered pop goes back into a deleted key";
const LIST: &[u8] = b"list";
const MARKER: &[u8] = b"marker";
const DELETIONS: &[u8] = b"deletions";
/// These have a counter of their own, because a later leader may miss them.
const TASK_DELETIONS: &[u8] = b"deletions of tasks";
/// The size of the description of a pop.
const POP_BYTES: usize = 6 * size_of::<u64>();

fn bucket() -> BucketName {
    BucketName::new("returned-pops").expect("a good name")
}

/// Runs the tasks at a node.
#[derive(Default)]
pub(crate) struct Interpreter {
    /// The pops since which this process has applied each entry itself. Only then does it know all deletions.
    own_pops: BTreeSet<Bytes>,
}

impl Interpreter {
    pub(crate) fn snapshot_installed(&mut self) {
        self.own_pops.clear();
    }

    /// May delete the list. Then pushes one or two elements, and pops one. Replies with the description of that pop.
    pub(crate) fn pop(&mut self, number: u64, view: &mut Overlay) -> Result<Bytes, Stop> {
        // The marker keeps the bucket from being empty after a pop, because its emptying would then leave no trace.
        if view.entry(&key(MARKER))?.is_none() {
            view.put(&key(MARKER), Bytes::new(), None);
            return Ok(Bytes::new());
        }
        match number / 2 % 8 {
            0 => {
                let count = count(view, TASK_DELETIONS)? + 1;
                view.put(&key(TASK_DELETIONS), count.to_string().into(), None);
                view.delete(&key(LIST))?;
            }
            1 | 2 => {
                view.set_savepoint();
                view.delete(&key(LIST))?;
                view.roll_back();
            }
            _ => {}
        }
        let (of_writes, of_tasks) = (count(view, DELETIONS)?, count(view, TASK_DELETIONS)?);
        (0..=number % 2).try_for_each(|_| push(view))?;
        let mut list = view.collection(&key(LIST))?.expect("it has an element");
        list.remove_ranks(0..1)?;
        view.save(&key(LIST), &mut list, "lpop")?;
        let Some((data_version, position)) = view.position() else { return Ok(Bytes::new()) };
        let numbers = [of_writes, of_tasks, data_version.0, position.applied.0, position.predecessor, position.writes];
        let pop = Bytes::from(numbers.map(u64::to_be_bytes).concat());
        self.own_pops.insert(pop.clone());
        Ok(pop)
    }

    /// Takes a program that ends with the description of a pop.
    pub(crate) fn put_back(&self, program: &Bytes, view: &mut Overlay) -> Result<Bytes, Stop> {
        let mut pop = program.slice(program.len() - POP_BYTES..);
        let knows_deletions = self.own_pops.contains(&pop);
        let [of_writes, of_tasks, data_version, applied, predecessor, writes] = [(); 6].map(|()| pop.get_u64());
        let is_in_same_bucket = view.position().is_some_and(|(present, _)| present.0 == data_version);
        let was_deleted_by_write = count(view, DELETIONS)? != of_writes || !is_in_same_bucket;
        let was_deleted = count(view, TASK_DELETIONS)? != of_tasks || was_deleted_by_write;
        let since = TaskPosition { applied: LogIndex(applied), predecessor, writes };
        let is_dropped = view.was_deleted_since(&key(LIST), Version(data_version), since);
        // drey also knows the deletions after this view. With a write, the task then fails, and runs again.
        view.put(&key("returned"), Bytes::new(), Some(1_000));
        view.carry_ttl(&key("returned"));
        if is_dropped && !was_deleted {
            return Err(Stop::Differs(format!("{GOES_BACK}: dropped without a deletion since {since:?}")));
        }
        if !is_dropped && was_deleted_by_write && knows_deletions {
            return Err(Stop::Differs(format!("put back in spite of a deletion since {since:?}")));
        }
        if !is_dropped {
            push(view)?;
        }
        Ok(Bytes::new())
    }
}

fn count(view: &mut Overlay, counter: &'static [u8]) -> Result<u64, Stop> {
    Ok(view.entry(&key(counter))?.and_then(|entry| str::from_utf8(&entry.value).ok()?.parse().ok()).unwrap_or(0))
}

fn push(view: &mut Overlay) -> Result<(), Stop> {
    let mut list = view.collection(&key(LIST))?.map_or_else(|| view.new_collection(Kind::List), Ok)?;
    list.insert(0, "element".into())?;
    Ok(view.save(&key(LIST), &mut list, "lpush")?)
}

pub(crate) struct ReturnedPops {
    rng: Rng,
    has_bucket: bool,
    /// The descriptions of the pops that have not gone back yet.
    pops: Vec<Bytes>,
    idle_until_ms: [u64; CLIENTS],
}

impl ReturnedPops {
    pub(crate) fn new(plan: &Plan) -> ReturnedPops {
        let rng = Rng::stream(plan.seed, "returned pops", 0);
        ReturnedPops { rng, has_bucket: false, pops: Vec::new(), idle_until_ms: [0; CLIENTS] }
    }

    fn deletion(&mut self) -> Write {
        let ops = vec![BatchOp::Delete { key: key(LIST) }, BatchOp::Increment { key: key(DELETIONS), by: 1 }];
        match self.rng.below(8) {
            0 => Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false },
            // drey does not note the deletion of a plain key, so the put must find a list to replace.
            1 | 2 => Write::Txn {
                compare: vec![(key(LIST), Condition::Exists(true))],
                success: [vec![BatchOp::Put { key: key(LIST), value: Bytes::new(), ttl_ms: None }], ops].concat(),
                failure: Vec::new(),
            },
            _ => Write::Batch { ops },
        }
    }
}

impl Workload for ReturnedPops {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if context.ms < self.idle_until_ms[client] {
            return None;
        }
        self.idle_until_ms[client] = context.ms + self.rng.below(600);
        if !self.has_bucket {
            let creation =
                Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 };
            return Some(write_to(bucket(), creation));
        }
        let number = self.rng.next_u64();
        Some(match self.rng.below(5) {
            0 => write_to(bucket(), self.deletion()),
            1 | 2 if let Some(pop) = self.pops.pop() => {
                Request::any(Program { verb: Verb::PutBack, number }.request_with(bucket(), &pop))
            }
            _ => Request::any(Program { verb: Verb::PopUndelivered, number }.request(bucket())),
        })
    }

    fn answered(&mut self, _: usize, answer: Answer<'_>, _: ReplyOrigin, _: &Context<'_>) -> Result<(), Violation> {
        if let Some(seen) = difference(answer) {
            return Err(match seen.split_once(": ") {
                Some((GOES_BACK, seen)) => Violation::new(GOES_BACK, seen),
                _ => Violation::new(STAYS_DELETED, seen),
            });
        }
        match within_plan(answer) {
            Answer::Reply(Reply::Created { .. }) => self.has_bucket = true,
            Answer::Reply(Reply::Task(pop)) if pop.len() == POP_BYTES => self.pops.push(pop.clone()),
            Answer::Reply(_) | Answer::Refused | Answer::Unknown => {}
            Answer::Error(_) => return Err(unexpected_reply("a request about pops", answer)),
        }
        Ok(())
    }
}
