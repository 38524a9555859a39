//! A workload on a bucket with history: writers that also empty and compact it, a reader of its
//! past, and watchers that move, stall and go back. [`crate::checkers::past`] has its invariants.
//!
//! The writers also turn the history of a second bucket on and off, and drop that bucket.
//! [`super::watches`] follows it.

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{
    BatchOp, ChangesRead, Command, ExtendedRead, ExtendedReply, ExtendedWrite, Moment, Operation, ReadMode, ReadOp,
    Reply, Transaction, TransactionOp, Write,
};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::checkers::past::Past;
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = READER + 1 + WATCHERS;
/// The clients before it write, and those after it watch.
const READER: usize = 2;
const WATCHERS: usize = 3;

/// Escaping must keep their order.
const KEYS: [&[u8]; 6] = [b"\0", b"key", b"key\0", b"key\0\xff", b"key-1", b"key-2"];

fn bucket() -> BucketName {
    BucketName::new("history").expect("a good name")
}

/// Returns the bucket that only sometimes has history.
pub(super) fn changing_bucket() -> BucketName {
    BucketName::new("sometimes-history").expect("a good name")
}

/// The request that a client waits for.
#[derive(Clone, Debug, Default)]
enum Asked {
    #[default]
    Unchecked,
    Create,
    /// A write that puts this value.
    Write(Bytes),
    Read(KeyRange, Moment),
    Versions(Bytes),
    Changes,
}

#[derive(Default)]
struct Watcher {
    range: KeyRange,
    host: Option<usize>,
    next: u64,
    stalls_until_ms: u64,
}

pub(super) struct History {
    rng: Rng,
    groups: u32,
    nodes: usize,
    keep_ms: u64,
    past: Past,
    /// The highest version that a client has seen. 0 until the bucket exists.
    latest: u64,
    values: u64,
    /// The writers pause until then, so that watches reach their deadlines.
    quiet_until_ms: u64,
    asked: [Asked; CLIENTS],
    watchers: [Watcher; WATCHERS],
}

impl History {
    pub fn new(plan: &Plan) -> History {
        let mut rng = Rng::stream(plan.seed, "history", 0);
        let (mut past, mut watchers) = (Past::default(), <[Watcher; WATCHERS]>::default());
        past.ages = rng.chance(500);
        watchers[0].range = KeyRange::prefix("key\0".into()).expect("a good prefix");
        History {
            keep_ms: if past.ages { rng.between(1_000, 6_000) } else { drey_core::limits::HISTORY_MS_MAX },
            rng,
            groups: plan.groups,
            nodes: plan.nodes,
            past,
            latest: 0,
            values: 0,
            quiet_until_ms: 0,
            asked: Default::default(),
            watchers,
        }
    }

    fn key(&mut self) -> Key {
        Key::new(*self.rng.pick(&KEYS)).expect("a good key")
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        self.values.to_string().into()
    }

    fn past_version(&mut self) -> u64 {
        match self.past.compactions.last() {
            Some(first) if self.rng.chance(250) => *first,
            _ => self.latest.saturating_sub(self.rng.below(40)).max(self.past.first),
        }
    }

    fn creation(&self) -> Write {
        let (default_ttl_ms, max_bytes, keep_ms) = (None, None, self.keep_ms);
        extended(ExtendedWrite::CreateBucket { default_ttl_ms, max_bytes, if_not_exists: true, created_ms: 1, keep_ms })
    }

    /// Returns a write of a few keys, of which some may be the same.
    fn batch(&mut self) -> (Asked, Write) {
        let value = self.value();
        let mut ops = vec![BatchOp::Put { key: self.key(), value: value.clone(), ttl_ms: None }];
        for _ in 0..self.rng.below(4) {
            let (key, ttl_ms) = (self.key(), Some(self.rng.between(1, 2_000)));
            ops.push(match self.rng.below(8) {
                0 => BatchOp::DeleteRange { range: self.watchers[0].range.clone(), return_keys: false },
                1..4 => BatchOp::Delete { key },
                number => BatchOp::Put { key, value: self.value(), ttl_ms: ttl_ms.filter(|_| number == 4) },
            });
        }
        if self.rng.chance(800) {
            return (Asked::Write(value), Write::Batch { ops });
        }
        let nested = Transaction::new(Vec::new(), ops.into_iter().map(TransactionOp::Op).collect(), Vec::new());
        let outer = Transaction::new(Vec::new(), vec![TransactionOp::Transaction(nested)], Vec::new());
        (Asked::Write(value), extended(ExtendedWrite::Transaction(outer)))
    }

    fn write(&mut self) -> (Asked, BucketName, Write) {
        let empty = Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };
        let (bucket, write) = match self.rng.below(100) {
            _ if self.latest == 0 => return (Asked::Create, bucket(), self.creation()),
            0..3 => (bucket(), empty),
            3..7 => {
                let version = self.past_version();
                self.past.compactions.insert(version);
                (bucket(), extended(ExtendedWrite::Compact { to: Version(version).into() }))
            }
            7 => (changing_bucket(), empty),
            8 => (changing_bucket(), Write::DropBucket { created_version: None }),
            9..13 => (changing_bucket(), self.creation()),
            13..19 => {
                let keep_ms = self.rng.chance(500).then_some(self.keep_ms);
                (changing_bucket(), extended(ExtendedWrite::SetHistory { keep_ms }))
            }
            19..40 => (changing_bucket(), self.batch().1),
            _ => {
                let (asked, write) = self.batch();
                return (asked, bucket(), write);
            }
        };
        (Asked::Unchecked, bucket, write)
    }

    fn read(&mut self) -> (Asked, ReadOp) {
        let (key, range, reverse) = (self.key(), KeyRange::default(), self.rng.chance(500));
        let at = match self.rng.chance(850) {
            true => Moment::Version(Version(self.past_version())),
            false => Moment::AgoMs(self.rng.below(3_000)),
        };
        let (asked, read) = match self.rng.below(8) {
            0 => {
                let scan = ReadOp::Scan { bucket: bucket(), range: range.clone(), limit: 0, reverse, keys_only: false };
                return (Asked::Read(range, Moment::Now), scan);
            }
            1 => (Asked::Versions(key.as_bytes().clone()), ExtendedRead::KeyHistory { key, before: None, limit: 5 }),
            2..5 => {
                (Asked::Read(KeyRange::of_key(key.as_bytes().clone()), at), ExtendedRead::GetAt { keys: vec![key], at })
            }
            _ => (
                Asked::Read(range.clone(), at),
                ExtendedRead::ScanAt { range, limit: 0, reverse, keys_only: false, at },
            ),
        };
        (asked, read.of(bucket()))
    }

    fn watch(&mut self, number: usize, now_ms: u64) -> Option<Request> {
        let earlier = self.past_version();
        let (watcher, rng) = (&mut self.watchers[number], &mut self.rng);
        match rng.below(100) {
            _ if now_ms < watcher.stalls_until_ms => return None,
            0..2 => watcher.stalls_until_ms = now_ms + rng.below(8_000),
            2..8 => watcher.next = earlier,
            8..20 => watcher.host = Some(rng.between(1, self.nodes as u64) as usize),
            _ => {}
        }
        watcher.next = watcher.next.max(self.past.first);
        let read = ChangesRead {
            bucket: bucket(),
            range: watcher.range.clone(),
            from: Some(Version(watcher.next)),
            waits: rng.chance(900),
            with_previous: true,
            bytes_max: *rng.pick(&[1, 100, 1_000_000]),
        };
        let operation =
            Operation::Read(group_of(&bucket(), self.groups), ReadMode::Local, ReadOp::Changes(read.into()));
        Some(Request { operation, host: watcher.host })
    }
}

fn extended(write: ExtendedWrite) -> Write {
    write.into_write().expect("a valid write")
}

impl Workload for History {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let (asked, request) = match client {
            ..READER if context.ms < self.quiet_until_ms => return None,
            ..READER => {
                self.quiet_until_ms = if self.rng.chance(15) { context.ms + self.rng.below(2_000) } else { 0 };
                let (asked, bucket, write) = self.write();
                (asked, Request::any(Operation::Write(Command { bucket, id: None, write })))
            }
            _ if self.latest == 0 => return None,
            READER => {
                let ((asked, read), mode) = (self.read(), *self.rng.pick(&[ReadMode::Linearizable, ReadMode::Local]));
                (asked, Request::any(Operation::Read(group_of(&bucket(), self.groups), mode, read)))
            }
            _ => (Asked::Changes, self.watch(client - READER - 1, context.ms)?),
        };
        self.asked[client] = asked;
        Some(request)
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let extended = if let Answer::Reply(reply) = answer { reply.extended() } else { None };
        let watcher = &mut self.watchers[client.saturating_sub(READER + 1)];
        match (std::mem::take(&mut self.asked[client]), answer.before_buckets(), extended) {
            (Asked::Write(value), Answer::Refused, _) => _ = self.past.writes.insert(value, None),
            (_, Answer::Refused | Answer::Unknown, _) | (Asked::Unchecked, Answer::Reply(_), _) => {}
            (Asked::Create, Answer::Reply(Reply::Created { bucket, .. }), _) => {
                self.past.first = bucket.created_version.0 + 1;
                self.latest = self.latest.max(self.past.first);
            }
            (Asked::Write(value), Answer::Reply(&Reply::Batch { version, .. }), _)
            | (Asked::Write(value), _, Some(ExtendedReply::Transaction { version, .. })) => {
                self.past.writes.insert(value, Some(version.0));
                self.latest = self.latest.max(version.0);
            }
            (Asked::Read(range, at), Answer::Reply(Reply::Page(page)), _) => {
                self.past.read(asked_version(at).unwrap_or(page.version.0), range, &page.entries);
            }
            (Asked::Read(range, at), _, Some(ExtendedReply::Entries { version, entries })) => {
                self.past.read(asked_version(at).unwrap_or(version.0), range, entries[0].as_slice());
            }
            (Asked::Read(_, at), Answer::Error(Error::Compacted(_)), _) if at != Moment::Now => {
                asked_version(at).map_or(Ok(()), |version| self.past.lacked(version))?;
            }
            (Asked::Versions(key), _, Some(ExtendedReply::KeyHistory(page))) => self.past.listed(&key, &page.versions),
            (Asked::Changes, Answer::Reply(Reply::Changes(changes)), _) => {
                self.past.watched(&watcher.range, watcher.next, changes)?;
                watcher.next = changes.next.0;
            }
            (Asked::Changes, Answer::Reply(Reply::ChangesForgotten { first }), _) if first.0 > watcher.next => {
                self.past.lacked(first.0 - 1)?;
                watcher.next = first.0;
            }
            (asked, answer, _) => return Err(unexpected_reply(asked, answer)),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        self.past.check()
    }
}

fn asked_version(at: Moment) -> Option<u64> {
    if let Moment::Version(version) = at { Some(version.0) } else { None }
}
