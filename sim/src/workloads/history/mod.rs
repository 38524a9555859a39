//! A workload on a bucket with history: [`writes`] that also empty and compact it, readers of its past
//! and of restored copies, and watchers that move, stall and go back. [`crate::checkers::past`] has its
//! invariants.
//!
//! The writers also turn the history of a second bucket on and off, and drop that bucket.
//! [`super::watches`] follows it.
//!
//! After the faults, keys must expire, old changes must go, and the watchers must catch up.

mod writes;

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{
    BatchOp, ChangesRead, Command, Moment, Operation, Page, RangeRead, ReadMode, ReadOp, Reply,
};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::pages::{Paged, Pages};
use super::restores::Restores;
use super::subset::{Subset, actions};
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::past::{KEPT, Past};
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = READER + 1 + WATCHERS;
/// The clients before it write, and those after it watch.
const READER: usize = 2;
/// The first one watches a range.
const WATCHERS: usize = 2;

/// Escaping must keep their order.
const KEYS: [&[u8]; 8] = [b"\0", b"key", b"key\0", b"key\0\0", b"key\0\xff", b"key-1", b"key-2", b"\xff"];

actions! {
    /// A request of the reader.
    enum Read {
        ScanAt = 12,
        Scan = 4,
        GetAt = 8,
        GetAtTime = 6,
        GetUpTo = 2,
        Versions = 10,
        Describe = 2,
        Restore = 1,
    }
}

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
    /// With the time of its start.
    Write(Vec<BatchOp>, u64),
    Delete(KeyRange),
    Compact(u64),
    Scan(BucketName, RangeRead, Moment),
    /// With the version that its node must have.
    Get(Vec<Key>, Moment, u64),
    /// With the limit of the reply.
    GetUpTo(usize),
    /// With the newest version that the reply must cover, and whether its times are current.
    Versions(Bytes, u64, bool),
    /// With the last compaction that was acknowledged.
    Describe(u64),
    Changes,
    Copy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Faults,
    /// Until no key has a time to live.
    Expiring,
    /// Until the states before a version are gone, if they age.
    Aging(u64),
    /// Until the watchers have passed it.
    Watching(u64),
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
    writes: Subset<writes::Action>,
    reads: Subset<Read>,
    phase: Phase,
    past: Past,
    /// Whether all wall clocks are right, so that the times of versions never fall.
    is_timed: bool,
    /// The highest version that a client has seen. 0 until the bucket exists.
    latest: u64,
    surely_compacted: u64,
    values: u64,
    /// The writers pause until then, so that watches reach their deadlines.
    quiet_until_ms: u64,
    pages: Pages,
    restores: Restores,
    asked: [Asked; CLIENTS],
    watchers: [Watcher; WATCHERS],
}

impl History {
    pub(super) fn new(plan: &Plan) -> History {
        let mut rng = Rng::stream(plan.seed, "history", 0);
        let (mut past, mut watchers) = (Past::default(), <[Watcher; WATCHERS]>::default());
        past.keep_ms = rng.chance(500).then(|| rng.between(1_000, 4_000));
        watchers[0].range = KeyRange::prefix("key\0".into()).expect("a good prefix");
        History {
            rng,
            groups: plan.groups,
            nodes: plan.nodes,
            writes: writes::Action::subset(plan.seed),
            reads: Read::subset(plan.seed),
            phase: Phase::Faults,
            past,
            is_timed: plan.wall_clocks_every_ms == 0,
            latest: 0,
            surely_compacted: 0,
            values: 0,
            quiet_until_ms: 0,
            pages: Pages::default(),
            restores: Restores::new(bucket(), plan.groups),
            asked: Default::default(),
            watchers,
        }
    }

    fn key(&mut self) -> Key {
        Key::new(*self.rng.pick(&KEYS)).expect("a good key")
    }

    fn range(&mut self) -> KeyRange {
        let start = self.rng.below(KEYS.len() as u64 - 1) as usize;
        let end = self.rng.between(start as u64 + 1, KEYS.len() as u64) as usize;
        KeyRange { start: (start > 0).then(|| KEYS[start].into()), end: KEYS.get(end).map(|end| (*end).into()) }
    }

    /// Returns a version up to `last`.
    fn past_version(&mut self, last: u64) -> u64 {
        match self.past.compactions.last() {
            Some(first) if self.rng.chance(250) => last.min(*first),
            _ => last.saturating_sub(self.rng.below(40)).max(self.past.first),
        }
    }

    fn request(&self, mode: ReadMode, read: ReadOp) -> Request {
        let bucket = read.bucket().expect("each read of a history names its bucket");
        Request::any(Operation::Read(group_of(bucket, self.groups), mode, read))
    }

    fn scan(&self, bucket: BucketName, mode: ReadMode, read: RangeRead, at: Moment) -> (Asked, Request) {
        let RangeRead { range, limit, reverse, keys_only, .. } = read.clone();
        let op = match at {
            Moment::Now => ReadOp::Scan { bucket: bucket.clone(), range, limit, reverse, keys_only },
            at => ReadOp::ScanAt { bucket: bucket.clone(), range, limit, reverse, keys_only, at },
        };
        let request = Request::any(Operation::Read(group_of(&bucket, self.groups), mode, op));
        (Asked::Scan(bucket, read, at), request)
    }

    fn read(&mut self) -> Option<(Asked, Request)> {
        let copy = self.restores.read();
        if let Some(request) = self.restores.next() {
            return Some((Asked::Copy, request));
        }
        let describe =
            ReadOp::Histories { bucket: bucket(), buckets: vec![bucket(), changing_bucket()], bytes_max: usize::MAX };
        let describe = (Asked::Describe(self.surely_compacted), self.request(ReadMode::Linearizable, describe));
        match self.phase {
            Phase::Faults => {}
            Phase::Expiring => {
                return Some(self.scan(bucket(), ReadMode::Linearizable, RangeRead::default(), Moment::Now));
            }
            Phase::Aging(_) => return Some(describe),
            Phase::Watching(_) => return None,
        }
        let is_copy = copy.is_some();
        let (bucket, last) = copy.map_or((bucket(), self.latest), |(copy, last)| (copy, last.0));
        let mode = if is_copy || self.rng.chance(500) { ReadMode::Linearizable } else { ReadMode::Local };
        let (version, known) = (self.past_version(last), if mode == ReadMode::Local { 0 } else { last });
        let (mut at, keys) = (Moment::Version(Version(version)), vec![self.key(), self.key()]);
        match self.reads.pick(&mut self.rng) {
            Read::Scan if !is_copy => at = Moment::Now,
            Read::GetAt => {
                return Some((
                    Asked::Get(keys.clone(), at, known),
                    self.request(mode, ReadOp::GetAt { bucket, keys, at, bytes_max: usize::MAX }),
                ));
            }
            Read::GetAtTime if !is_copy => {
                let at = match self.past.some_time(version).filter(|_| self.is_timed) {
                    Some((_, time_ms)) => Moment::TimeMs(time_ms + self.rng.below(400) - 200),
                    None => *self.rng.pick(&[Moment::Now, Moment::AgoMs(0), Moment::AgoMs(700), Moment::AgoMs(3_000)]),
                };
                return Some((
                    Asked::Get(keys.clone(), at, known),
                    self.request(mode, ReadOp::GetAt { bucket, keys, at, bytes_max: usize::MAX }),
                ));
            }
            Read::Versions => {
                let before = (is_copy || self.rng.chance(500)).then_some(Version(version + 1));
                let newest = if before.is_some() { version.min(known) } else { known };
                let read = ReadOp::KeyHistory {
                    bucket,
                    key: keys[0].clone(),
                    before,
                    limit: *self.rng.pick(&[0, 2, 5]),
                    bytes_max: usize::MAX,
                };
                let asked = Asked::Versions(keys[0].as_bytes().clone(), newest, !is_copy && mode != ReadMode::Local);
                return Some((asked, self.request(mode, read)));
            }
            Read::GetUpTo if !is_copy => {
                let (group, bytes_max) = (group_of(&bucket, self.groups), self.rng.below(20) as usize);
                // A replica that lags leaves the second kind to its leader.
                let mode = if bytes_max % 2 == 0 { ReadMode::Local } else { ReadMode::Linearizable };
                let read = ReadOp::GetMany { bucket, keys, bytes_max };
                return Some((Asked::GetUpTo(bytes_max), Request::any(Operation::Read(group, mode, read))));
            }
            Read::Describe => return Some(describe),
            Read::Restore if !is_copy => self.restores.export(Version(last)),
            _ => {}
        }
        let mut read = RangeRead::new(if self.rng.chance(500) { self.range() } else { KeyRange::default() });
        (read.limit, read.reverse) = (*self.rng.pick(&[0, 0, 1, 3]), self.rng.chance(500));
        read.keys_only = self.rng.chance(200);
        Some(self.scan(bucket, mode, read, at))
    }

    fn watch(&mut self, number: usize, now_ms: u64) -> Option<Request> {
        let (earlier, is_calm) = (self.past_version(self.latest), self.phase != Phase::Faults);
        let (watcher, rng) = (&mut self.watchers[number], &mut self.rng);
        match rng.below(100) {
            _ if is_calm => {}
            _ if now_ms < watcher.stalls_until_ms => return None,
            0..2 => watcher.stalls_until_ms = now_ms + rng.below(4_000),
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
            bytes_max: if is_calm { 1_000_000 } else { *rng.pick(&[1, 100, 1_000_000]) },
        };
        let operation =
            Operation::Read(group_of(&bucket(), self.groups), ReadMode::Local, ReadOp::changes(read.into()));
        Some(Request { operation, host: watcher.host })
    }

    fn scanned(&mut self, read: RangeRead, at: Moment, page: Page) {
        let is_last_look = self.phase == Phase::Expiring && read == RangeRead::default() && at == Moment::Now;
        if is_last_look && page.entries.iter().all(|entry| entry.ttl_ms.is_none()) {
            self.phase = Phase::Aging(page.version.0);
        }
        self.past.read(asked_version(at).unwrap_or(page.version.0), read, page.entries, page.more);
    }

    fn take_past(&mut self, asked: Asked, reply: Reply, now_ms: u64) -> Result<(), Violation> {
        match (asked, reply) {
            (Asked::Write(ops, began_ms), Reply::Transaction { version, .. }) => self.wrote(ops, began_ms, version),
            (Asked::Compact(to), Reply::Histories(_)) => self.surely_compacted = self.surely_compacted.max(to),
            (Asked::Get(keys, at, known), Reply::EntriesAt { version, entries }) if keys.len() == entries.len() => {
                let version = asked_version(at).unwrap_or(version.0);
                for (key, entry) in keys.into_iter().zip(entries) {
                    let read = RangeRead::new(KeyRange::of_key(key.as_bytes().clone()));
                    self.past.read(version, read, entry.into_iter().collect(), false);
                }
                match at {
                    Moment::TimeMs(time_ms) if known > 0 => self.past.resolved(time_ms, version, known)?,
                    Moment::Now | Moment::AgoMs(0) => {
                        ensure(version >= known, KEPT, || format!("{at:?} is {version}, before {known}"))?
                    }
                    _ => {}
                }
            }
            (Asked::Versions(key, newest, is_current), Reply::KeyHistory(page)) => {
                if is_current {
                    let times = page.versions.iter().filter_map(|listed| Some((listed.version.0, listed.time_ms?)));
                    self.past.timed(&times.collect::<Vec<_>>())?;
                }
                self.past.listed(key, newest, page, now_ms)
            }
            (Asked::Describe(compacted), Reply::Histories(found)) if matches!(found[..], [Some(_), _]) => {
                let first = found[0].map_or(0, |found| found.first_version.0);
                ensure(first >= compacted, KEPT, || format!("{found:?} was compacted to {compacted}"))?;
                if first > self.past.first {
                    self.past.lacked(first - 1, now_ms)?;
                }
                if let Phase::Aging(last) = self.phase
                    && (self.past.keep_ms.is_none() || first >= last)
                {
                    self.phase = Phase::Watching(last);
                }
            }
            (asked, reply) => return Err(unexpected_reply((asked, reply), Answer::Unknown)),
        }
        Ok(())
    }

    fn wrote(&mut self, ops: Vec<BatchOp>, began_ms: u64, version: Version) {
        self.past.wrote(ops, began_ms, Some(version.0));
        self.latest = self.latest.max(version.0);
    }
}

impl Workload for History {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if let Asked::Scan(bucket, ..) = &self.asked[client] {
            return self.pages.next(group_of(bucket, self.groups));
        }
        let write = |bucket, write| Request::any(Operation::Write(Command { bucket, id: None, write }));
        let (asked, request) = match client {
            ..READER if self.latest == 0 => (Asked::Create, write(bucket(), self.creation(None))),
            ..READER if context.ms < self.quiet_until_ms || self.phase != Phase::Faults => return None,
            ..READER => {
                self.quiet_until_ms = if self.rng.chance(15) { context.ms + self.rng.below(2_000) } else { 0 };
                let (asked, bucket, drawn) = self.write(context.ms);
                (asked, write(bucket, drawn))
            }
            _ if self.latest == 0 => return None,
            READER => self.read()?,
            _ => (Asked::Changes, self.watch(client - READER - 1, context.ms)?),
        };
        self.asked[client] = asked;
        Some(request)
    }

    fn is_hurried(&self, client: usize) -> bool {
        client == READER && (matches!(self.asked[client], Asked::Scan(..)) || self.restores.is_busy())
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        origin: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let asked = std::mem::take(&mut self.asked[client]);
        if let Asked::Scan(_, read, at) = &asked {
            match self.pages.take(answer, origin) {
                Paged::Whole(page) => self.scanned(read.clone(), *at, page),
                Paged::More => self.asked[client] = asked.clone(),
                Paged::Broken => {}
                Paged::Other => return self.refused(asked, answer, context.ms),
            }
            return Ok(());
        }
        let watcher = &mut self.watchers[client.saturating_sub(READER + 1)];
        match (asked, answer.before_buckets()) {
            (Asked::Copy, _) => self.restores.answered(answer, origin)?,
            (Asked::Unchecked, _) => {}
            (Asked::Create, Answer::Reply(Reply::Created { bucket, .. })) => {
                self.past.first = bucket.created_version.0 + 1;
                self.latest = self.latest.max(self.past.first);
            }
            (Asked::Write(ops, began_ms), Answer::Reply(&Reply::Batch { version, .. })) => {
                self.wrote(ops, began_ms, version)
            }
            (Asked::Write(ops, began_ms), Answer::Refused) => self.past.wrote(ops, began_ms, None),
            (Asked::Delete(range), Answer::Reply(&Reply::DeleteRange { version, more: false, .. })) => {
                self.past.read(version.0, RangeRead::new(range), Vec::new(), false);
            }
            (Asked::GetUpTo(bytes_max), Answer::Reply(Reply::TooLarge { bytes, .. })) if *bytes > bytes_max => {}
            (Asked::GetUpTo(bytes_max), Answer::Reply(Reply::Entries(found)))
                if found.iter().flatten().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>()
                    <= bytes_max => {}
            (Asked::Changes, Answer::Reply(Reply::Changes(changes))) => {
                self.past.watched(&watcher.range, watcher.next, changes, context.ms)?;
                watcher.next = changes.next.0;
            }
            (Asked::Changes, Answer::Reply(Reply::ChangesForgotten { first })) if first.0 > watcher.next => {
                watcher.next = first.0;
                self.past.lacked(first.0 - 1, context.ms)?;
            }
            (
                asked,
                Answer::Reply(
                    reply @ (Reply::EntriesAt { .. }
                    | Reply::KeyHistory(_)
                    | Reply::Histories(_)
                    | Reply::Transaction { .. }),
                ),
            ) => self.take_past(asked, reply.clone(), context.ms)?,
            (asked, _) => self.refused(asked, answer, context.ms)?,
        }
        Ok(())
    }

    fn see_clocks(&mut self, fall_ms: &dyn Fn(drey_core::GroupId) -> u64) {
        self.past.fall_ms = fall_ms(group_of(&bucket(), self.groups));
    }

    fn wind_down(&mut self) {
        self.phase = Phase::Expiring;
        // The keys of a copy get their times to live only from the rest of a real restore.
        self.restores.wind_down(false);
    }

    fn unserved(&self) -> Option<String> {
        let positions = self.watchers.each_ref().map(|watcher| watcher.next);
        let are_served = matches!(self.phase, Phase::Watching(last) if positions.iter().all(|next| *next > last));
        (!are_served || !self.restores.is_idle())
            .then(|| format!("a history is in the phase {:?}, with watchers at {positions:?}", self.phase))
    }

    fn check(&self) -> Result<(), Violation> {
        self.past.check()
    }
}

impl History {
    /// Takes any other answer.
    fn refused(&self, asked: Asked, answer: Answer<'_>, now_ms: u64) -> Result<(), Violation> {
        match (&asked, answer.before_buckets()) {
            (_, Answer::Refused | Answer::Unknown) => Ok(()),
            (Asked::Scan(_, _, at) | Asked::Get(_, at, _), Answer::Error(Error::Compacted(_)))
                if *at != Moment::Now =>
            {
                asked_version(*at).map_or(Ok(()), |version| self.past.lacked(version, now_ms))
            }
            _ => Err(unexpected_reply(asked, answer)),
        }
    }
}

fn asked_version(at: Moment) -> Option<u64> {
    if let Moment::Version(version) = at { Some(version.0) } else { None }
}
