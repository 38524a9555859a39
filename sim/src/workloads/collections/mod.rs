//! A workload on collections. Tasks change them, plain writes replace them or let them expire, and
//! blocked clients take the elements of a queue. [`crate::checkers::collections`] has their model.

pub(crate) mod tasks;

use std::collections::BTreeSet;

use drey_core::collection::Kind;
use drey_core::executor::Waiter;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Entry, ExtendedRead, Operation, ReadMode, ReadOp, Reply, Write, WriteId};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::checkers::collections::{MODEL, agrees, decode, model_key};
use crate::plan::Plan;
use crate::rng::Rng;
use tasks::{CHANGE, DIFFERS, POP, PUSH, REFUSED};

pub(super) const CLIENTS: usize = 5;
/// The first clients take from the queue.
const CONSUMERS: usize = 3;
const ONCE: &str = "each element of a queue is taken once";

pub(crate) fn bucket() -> BucketName {
    BucketName::new("collections").expect("a good name")
}

fn queue() -> Key {
    Key::new("queue").expect("a good key")
}

fn random_key(rng: &mut Rng) -> (Key, Kind) {
    let kind = *rng.pick(&[Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream]);
    (Key::new(format!("{}-{}", kind.name(), rng.below(2))).expect("a good key"), kind)
}

fn write(id: Option<WriteId>, write: Write) -> Operation {
    Operation::Write(Command { bucket: bucket(), id, write })
}

/// A put with this id stands for a task.
fn task(action: u8, number: u64) -> Operation {
    let value = [action].into_iter().chain(number.to_be_bytes()).collect();
    write(
        Some(WriteId::AUTOMATIC),
        Write::Put { key: queue(), value, ttl_ms: None, condition: None, return_previous: false },
    )
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Idle,
    Pushing(u32),
    /// With its place among the waiters, and the time of its next attempt.
    Popping(u64, u64),
}

pub(super) struct Collections {
    rng: Rng,
    group: GroupId,
    has_bucket: bool,
    states: [State; CLIENTS],
    /// The elements whose push was acknowledged, and those that were taken or are left at the end.
    pushed: BTreeSet<u32>,
    found: BTreeSet<u32>,
    unknown_pops: usize,
    count: u32,
}

impl Collections {
    pub fn new(plan: &Plan) -> Collections {
        let (has_bucket, states, pushed, found, unknown_pops, count) = Default::default();
        let (rng, group) = (Rng::stream(plan.seed, "collections", 0), group_of(&bucket(), plan.groups));
        Collections { rng, group, has_bucket, states, pushed, found, unknown_pops, count }
    }

    fn change(&mut self) -> Operation {
        let ((key, _), ttl_ms) = (random_key(&mut self.rng), Some(self.rng.between(1, 2_000)));
        let model = model_key(&key);
        let ops = match self.rng.below(30) {
            0 => vec![BatchOp::Delete { key }, BatchOp::Delete { key: model }],
            1 => vec![BatchOp::Put { key, value: "plain".into(), ttl_ms: None }, BatchOp::Delete { key: model }],
            2 => vec![BatchOp::Expire { key, ttl_ms }, BatchOp::Expire { key: model, ttl_ms }],
            3..6 => {
                let read = ExtendedRead::Elements { range: KeyRange::default(), position: 0 };
                return Operation::Read(
                    self.group,
                    *self.rng.pick(&[ReadMode::Local, ReadMode::Linearizable]),
                    read.of(bucket()),
                );
            }
            6..10 => return task(REFUSED, self.rng.next_u64()),
            _ => return task(CHANGE, self.rng.next_u64()),
        };
        write(None, Write::Batch { ops })
    }

    fn find(&mut self, items: &[u8]) -> Result<(), Violation> {
        let again = decode(items).into_iter().find(|[element, _]| !self.found.insert(*element));
        again.map_or(Ok(()), |[element, _]| Err(Violation::new(ONCE, format!("{element} was found twice"))))
    }
}

/// Compares the collections of a page with those of their models that it has.
fn check_page(entries: &[Entry]) -> Result<(), Violation> {
    for part in entries.iter().filter_map(Entry::collection_part).filter(|part| !part.more) {
        let model = entries.iter().find(|entry| entry.key == model_key(&part.key).as_bytes());
        if model.is_some_and(|model| !agrees(part.summary.kind, &part.elements, &decode(&model.value))) {
            return Err(Violation::new(MODEL, format!("a scan has found a {} at {:?}", part.summary, part.key)));
        }
    }
    Ok(())
}

impl Workload for Collections {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        self.count += 1;
        let (count, state) = (self.count, self.states[client]);
        let operation;
        (self.states[client], operation) = match state {
            _ if !self.has_bucket => {
                let max_bytes = self.rng.chance(500).then_some(1 << 30);
                (
                    state,
                    write(
                        None,
                        Write::CreateBucket { default_ttl_ms: None, max_bytes, if_not_exists: true, created_ms: 1 },
                    ),
                )
            }
            State::Popping(_, due_ms) if context.ms < due_ms => return None,
            // Otherwise it has vanished, and a new client takes its place.
            State::Popping(place, _) if self.rng.chance(980) => (state, task(POP, place)),
            _ if client < CONSUMERS => (State::Popping(count.into(), 0), task(POP, count.into())),
            _ if self.rng.chance(300) => (State::Pushing(count), task(PUSH, count.into())),
            _ => (State::Idle, self.change()),
        };
        Some(Request::any(operation))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        now: &Context<'_>,
    ) -> Result<(), Violation> {
        match (std::mem::take(&mut self.states[client]), answer.before_buckets()) {
            (_, Answer::Reply(Reply::Entry(Some(reply)))) if reply.value.starts_with(DIFFERS) => {
                return Err(Violation::new(MODEL, String::from_utf8_lossy(&reply.value).into_owned()));
            }
            (State::Popping(place, _), Answer::Reply(Reply::Entry(Some(reply)))) if reply.value.is_empty() => {
                self.states[client] = State::Popping(place, now.ms + self.rng.pick(&[0, 5, 50, 100, Waiter::POLL_MS]));
            }
            (State::Popping(..), Answer::Reply(Reply::Entry(Some(reply)))) => self.find(&reply.value)?,
            (State::Popping(..), Answer::Unknown) => self.unknown_pops += 1,
            (State::Pushing(element), Answer::Reply(_)) => _ = self.pushed.insert(element),
            (_, Answer::Reply(Reply::Created { .. })) => self.has_bucket = true,
            (_, Answer::Reply(Reply::Page(page))) => check_page(&page.entries)?,
            (_, Answer::Reply(Reply::Entry(Some(_)) | Reply::Batch { .. }) | Answer::Refused | Answer::Unknown) => {}
            (State::Idle, Answer::Error(Error::InvalidArgument(why))) if why.starts_with("the element has") => {}
            // A seed can have older members, or tiny segments.
            (_, Answer::Error(Error::InvalidArgument(why)))
                if why.contains("upgraded") || why.contains("log segment") => {}
            (state, answer) => return Err(unexpected_reply(state, answer)),
        }
        Ok(())
    }

    fn final_reads(&self) -> usize {
        self.has_bucket.into()
    }

    fn final_read(&self, _: usize) -> Operation {
        Operation::Read(self.group, ReadMode::Linearizable, ReadOp::Get { bucket: bucket(), key: model_key(&queue()) })
    }

    fn final_read_answered(&mut self, _: usize, reply: &Reply) -> Result<(), Violation> {
        if let Reply::Entry(Some(left)) = reply {
            self.find(&left.value)?;
        }
        match self.pushed.difference(&self.found).collect::<Vec<_>>() {
            lost if lost.len() > self.unknown_pops => Err(Violation::new(ONCE, format!("{lost:?} are lost"))),
            _ => Ok(()),
        }
    }
}
