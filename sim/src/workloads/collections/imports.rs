//! A workload in which an import follows a source that increments a counter. The counter lives for a millisecond, and
//! must equal the stored offset: after each unknown outcome, repeated step, write of another client, and new copy.

use bytes::Bytes;
use drey_core::collection::{Kind, Part};
use drey_core::executor::{Overlay, TaskView};
use drey_core::name::BucketName;
use drey_core::operation::replication::{ImportInfo, ReplicationStep, Token};
use drey_core::operation::{BatchOp, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::unfinished_buckets::staged_name;

use super::write_to;
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::programs::{Program, Stop, Verb, difference, key, within_plan};
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

const AT_OFFSET: &str = "an importing bucket has the data of its offset";
const FENCED: &str = "an importing bucket takes only the next step of its import";
const READ_ONLY: &str = "an importing bucket refuses other writers";
/// A new copy is ahead by so many increments.
const GAP: u64 = 1_000;
/// The number of a task has its claim, its sequence number and its offset, with so many bits each.
const BITS: u32 = 21;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    /// The way back after any failure, in this order.
    FindClaim,
    Claim,
    FindOffset,
    Compare,
    Increment,
    Heartbeat,
    RepeatStep,
    WriteAsOther,
    /// The steps of a new copy, in this order.
    Stage,
    CopyCounter,
    CopyHash,
    Swap,
    End,
    Drop,
}

pub(crate) struct Imports {
    rng: Rng,
    groups: u32,
    /// The number of the bucket. The next one follows the end of an import.
    number: u32,
    action: Action,
    token: Token,
    former_claim: u64,
    offset: u64,
    idle_until_ms: u64,
}

fn text(number: u64) -> Bytes {
    number.to_string().into()
}

fn number_in(text: &[u8]) -> u64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Runs [`Verb::Replicate`].
pub(crate) fn increment(number: u64, view: &mut Overlay) -> Result<Bytes, Stop> {
    let [claim, sequence, offset] = [2, 1, 0].map(|place| (number >> (place * BITS)) % (1 << BITS));
    let is_importing = view.check_writable().is_err();
    view.advance_import(Token { claim, sequence }, text(offset));
    let count = view.entry(&key("counter"))?.map_or(0, |entry| number_in(&entry.value));
    view.put(&key("counter"), text(count + 1), Some(1));
    if let Some(hash) = view.collection(&key("hash"))?
        && is_importing
        && hash.get(b"field")?.is_none()
    {
        return Err(Stop::Differs("a field has expired".to_owned()));
    }
    Ok(Bytes::new())
}

impl Imports {
    pub(crate) fn new(plan: &Plan) -> Imports {
        Imports {
            rng: Rng::stream(plan.seed, "imports", 0),
            groups: plan.groups,
            number: 0,
            action: Action::Create,
            token: Token::default(),
            former_claim: 0,
            offset: 0,
            idle_until_ms: 0,
        }
    }

    fn bucket(&self) -> BucketName {
        BucketName::new(format!("imports.{}", self.number)).expect("a good name")
    }

    fn request(&mut self) -> Request {
        let bucket = self.bucket();
        let copy = staged_name(&bucket, self.groups);
        let group = group_of(&bucket, self.groups);
        let read = |read| Request::any(Operation::Read(group, ReadMode::Linearizable, read));
        let put = |count| vec![BatchOp::Put { key: key("counter"), value: text(count), ttl_ms: Some(1) }];
        self.token.claim += u64::from(self.action == Action::Claim);
        let mut token = self.token;
        let step = match self.action {
            Action::Create => {
                let create =
                    Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 };
                return write_to(bucket, create);
            }
            Action::FindClaim | Action::FindOffset => return read(ReadOp::Imports { bucket }),
            Action::Compare => return read(ReadOp::get(bucket, key("counter"))),
            Action::WriteAsOther => return write_to(bucket, Write::Batch { ops: put(0) }),
            Action::Drop => return write_to(bucket, Write::DropBucket { created_version: None }),
            Action::Increment => {
                let number = (token.claim << (2 * BITS)) | (token.sequence << BITS) | (self.offset + 1);
                return Request::any(Program { verb: Verb::Replicate, number }.request(bucket));
            }
            Action::Claim => {
                ReplicationStep::Claim { source: "a counter".to_owned(), former: self.former_claim, adopts_keys: false }
            }
            Action::RepeatStep => {
                token.sequence = token.sequence.wrapping_sub(1);
                ReplicationStep::of_ops(None, put(0), None)
            }
            Action::Heartbeat => ReplicationStep::Heartbeat,
            Action::Stage => ReplicationStep::Stage { copy },
            Action::CopyCounter => ReplicationStep::of_ops(Some(copy), put(self.offset + GAP), None),
            Action::CopyHash => {
                let fields = vec![vec!["field".into(), "value".into(), text(1)]];
                ReplicationStep::Load {
                    copy: Some(copy),
                    parts: vec![Part::new(key("hash"), Kind::Hash, fields)].into(),
                }
            }
            Action::Swap => ReplicationStep::Swap { progress: text(self.offset + GAP) },
            Action::End => ReplicationStep::End,
        };
        write_to(bucket, Write::Replicate { token, step })
    }

    /// Takes the reply to the present action. Returns the action that must follow it, if there is one.
    fn succeeded(&mut self, reply: &Reply) -> Result<Option<Action>, Violation> {
        self.token.sequence += u64::from(matches!(self.action, Action::Increment | Action::Stage | Action::Swap));
        match (self.action, reply) {
            (Action::Create, _) => return Ok(Some(Action::FindClaim)),
            (Action::FindClaim | Action::FindOffset, Reply::Entries(entries)) => {
                let own = entries.iter().flatten().find(|entry| entry.key == self.bucket().as_bytes());
                let info = own.map(|entry| ImportInfo::decode(entry.value.clone()).expect("a valid entry"));
                let import = info.map(|info| info.import).unwrap_or_default();
                let stored = number_in(&import.progress);
                if ![0, 1, GAP].map(|step| self.offset + step).contains(&stored) {
                    return Err(Violation::new(AT_OFFSET, format!("the offset {} has become {stored}", self.offset)));
                }
                self.offset = stored;
                self.former_claim = import.token.claim;
                self.token.sequence = 0;
                return Ok(Some(if self.action == Action::FindClaim { Action::Claim } else { Action::Compare }));
            }
            (Action::Claim, _) => return Ok(Some(Action::FindOffset)),
            (Action::Compare, Reply::Entry(entry)) => {
                let count = entry.as_ref().map_or(0, |entry| number_in(&entry.value));
                if count != self.offset {
                    return Err(Violation::new(
                        AT_OFFSET,
                        format!("the counter is {count} at the offset {}", self.offset),
                    ));
                }
            }
            (Action::Increment, _) => self.offset += 1,
            (Action::Swap, _) => self.offset += GAP,
            (Action::Heartbeat, _) => {}
            (Action::Stage, _) => return Ok(Some(Action::CopyCounter)),
            (Action::CopyCounter, _) => return Ok(self.rng.chance(700).then_some(Action::CopyHash)),
            (Action::CopyHash, _) => return Ok(Some(Action::Swap)),
            (Action::RepeatStep, _) => return Err(Violation::new(FENCED, format!("{} repeats a step", self.bucket()))),
            (Action::WriteAsOther, _) => {
                return Err(Violation::new(READ_ONLY, format!("{} has changed", self.bucket())));
            }
            (action, _) => return Err(unexpected_reply(action, Answer::Reply(reply))),
        }
        Ok(None)
    }
}

impl Workload for Imports {
    fn next(&mut self, _: usize, context: &Context<'_>) -> Option<Request> {
        if context.ms < self.idle_until_ms {
            return None;
        }
        self.idle_until_ms = context.ms + self.rng.below(150);
        Some(self.request())
    }

    fn answered(&mut self, _: usize, answer: Answer<'_>, _: ReplyOrigin, _: &Context<'_>) -> Result<(), Violation> {
        use Action::{Compare, Create, Drop, End, FindClaim, Heartbeat, Increment, RepeatStep, Stage, WriteAsOther};
        if let Some(seen) = difference(answer) {
            return Err(Violation::new(AT_OFFSET, seen));
        }
        let next = match (self.action, within_plan(answer)) {
            (action, answer @ Answer::Error(_)) => return Err(unexpected_reply(action, answer)),
            (End | Drop, _) => {
                self.number += 1;
                self.offset = 0;
                Some(Create)
            }
            (_, Answer::Reply(reply)) => self.succeeded(reply)?,
            (Create, _) => Some(Create),
            (RepeatStep | WriteAsOther | Heartbeat, _) => Some(Compare),
            _ => Some(FindClaim),
        };
        self.action = next.unwrap_or_else(|| match self.rng.chance(20) {
            true => *self.rng.pick(&[End, Drop]),
            false => {
                *self.rng.pick(&[Increment, Increment, Increment, Compare, Heartbeat, RepeatStep, WriteAsOther, Stage])
            }
        });
        Ok(())
    }
}
