//! The client of a drill. It waits for its replies, so a drill reads like a program.

use std::fmt::Debug;

use bytes::Bytes;
use drey_core::limits::REPLY_BYTES_MAX;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{
    BatchOp, BucketInfo, ChangesRead, Command, Entry, Operation, Page, ReadMode, ReadOp, Reply, Write,
};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId, RequestId, Version};

use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::World;

/// The invariant that drills check.
const INVARIANT: &str = "limits hold as they are documented";
/// The deadline of all requests.
const DEADLINE_MS: u64 = 15_000;
/// How often a request is sent while its group has no leader, and the pause between two attempts.
pub(super) const ATTEMPTS_MAX: usize = 50;
const RETRY_MS: u64 = 200;
/// The most small writes in a batch or in a datagram. They fit into the smallest log segments.
pub(super) const CHUNK_LEN: usize = 500;
/// The first names of a group are for drills that choose among them.
const CHOSEN_NAMES: usize = 3;

/// Why a drill ends early.
pub(super) enum Stop {
    /// An invariant is broken.
    Broken(Violation),
    /// The right replies are not known, for example because the leader changed during a write.
    Interrupted,
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Stop {
        Stop::Broken(violation)
    }
}

/// The result of a request.
pub(super) type Answer = Result<Reply, Error>;

/// The client.
pub(super) struct DrillClient<'a> {
    pub world: &'a mut World,
    pub plan: &'a Plan,
    pub rng: Rng,
    /// The host that gets the requests. It may or may not lead.
    pub host: usize,
    /// The bucket of the requests, which no other client knows.
    pub bucket: BucketName,
    /// How often it has changed to a new bucket.
    new_buckets: usize,
}

impl<'a> DrillClient<'a> {
    pub(super) fn new(world: &'a mut World, plan: &'a Plan) -> DrillClient<'a> {
        let mut rng = Rng::stream(plan.seed, "drills", 1);
        let host = *rng.pick(&world.member_hosts());
        let bucket = bucket_name(format!("drill-{}", rng.below(100)));
        DrillClient { world, plan, rng, host, bucket, new_buckets: 0 }
    }

    /// Returns the group of the bucket.
    pub(super) fn group(&self) -> GroupId {
        group_of(&self.bucket, self.plan.groups)
    }

    /// Returns endless names of other buckets that belong to a group.
    pub(super) fn names_in(&self, group: GroupId) -> impl Iterator<Item = BucketName> + use<> {
        let groups = self.plan.groups;
        let names = (0..).map(|number: u64| bucket_name(format!("drill.{number}")));
        names.filter(move |name| group_of(name, groups) == group)
    }

    /// Returns one of these names.
    pub(super) fn name_in(&self, group: GroupId, number: usize) -> BucketName {
        self.names_in(group).nth(number).expect("the names do not end")
    }

    /// Changes to a bucket of the same group that does not exist yet.
    pub(super) fn use_new_bucket(&mut self) {
        self.bucket = self.name_in(self.group(), CHOSEN_NAMES + self.new_buckets);
        self.new_buckets += 1;
    }

    /// Sends requests in one datagram, without waiting.
    pub(super) fn send(&mut self, operations: impl IntoIterator<Item = Operation>) -> Vec<RequestId> {
        operations.into_iter().map(|operation| self.send_within(operation, DEADLINE_MS)).collect()
    }

    /// Sends a request with its own deadline, without waiting.
    pub(super) fn send_within(&mut self, operation: Operation, deadline_ms: u64) -> RequestId {
        let (mut clients, mut shared) = (self.world.clients.borrow_mut(), self.world.shared.borrow_mut());
        clients.send_for_drill(self.host, operation, deadline_ms, &mut shared)
    }

    /// Waits for the replies to requests.
    pub(super) fn receive(&mut self, ids: &[RequestId]) -> Result<Vec<Answer>, Stop> {
        let until_ms = self.world.now_ms() + 2 * DEADLINE_MS;
        let mut answers = Vec::with_capacity(ids.len());
        for &id in ids {
            let mut answer = None;
            self.world.run_until(|world| {
                answer = world.shared.borrow_mut().exchange.take_drill_reply(id);
                answer.is_some() || world.now_ms() >= until_ms
            })?;
            match answer {
                Some(Err(Error::OutcomeUnknown)) => return Err(Stop::Interrupted),
                Some(answer) => answers.push(answer),
                None => return Err(broken("each request is answered", id)),
            }
        }
        Ok(answers)
    }

    /// Sends requests at once, and waits for their replies.
    pub(super) fn request_all(&mut self, operations: impl IntoIterator<Item = Operation>) -> Result<Vec<Answer>, Stop> {
        let ids = self.send(operations);
        let answers = self.receive(&ids)?;
        if answers.iter().any(is_leaderless) { Err(Stop::Interrupted) } else { Ok(answers) }
    }

    /// Sends a request until its group has a leader, and returns the reply.
    pub(super) fn request(&mut self, operation: Operation) -> Result<Answer, Stop> {
        for _ in 0..ATTEMPTS_MAX {
            let ids = self.send([operation.clone()]);
            match self.receive(&ids)?.pop() {
                Some(answer) if !is_leaderless(&answer) => return Ok(answer),
                _ => self.world.run_for(RETRY_MS)?,
            }
        }
        Err(broken("a calm group has a leader", operation))
    }

    /// Returns the reply to a request that must succeed.
    pub(super) fn succeeds(&mut self, operation: Operation) -> Result<Reply, Stop> {
        self.request(operation)?.map_err(|error| broken("a request succeeds", error))
    }

    /// Sends a request that must fail with this code. `claim` says why.
    pub(super) fn fails(&mut self, claim: &str, operation: Operation, code: &str) -> Result<(), Stop> {
        let answer = self.request(operation)?;
        ensure(claim, has_code(&answer, code), answer)
    }

    /// Returns the reply to an extended write of the bucket, which must succeed.
    pub(super) fn extended(&mut self, write: Write) -> Result<Reply, Stop> {
        let write = write.checked().map_err(|error| broken("a write is valid", error))?;
        self.succeeds(self.write(write))
    }

    /// Like [`DrillClient::fails`], for an extended write. Some are refused before they can be sent.
    pub(super) fn refuses(&mut self, claim: &str, write: Write, code: &str) -> Result<(), Stop> {
        match write.checked() {
            Ok(write) => self.fails(claim, self.write(write), code),
            Err(error) => ensure(claim, error.code() == code, error),
        }
    }

    /// Returns a write to the bucket.
    pub(super) fn write(&self, write: Write) -> Operation {
        Operation::Write(Command { bucket: self.bucket.clone(), id: None, write })
    }

    /// Returns a batch for the bucket.
    pub(super) fn batch(&self, ops: impl IntoIterator<Item = BatchOp>) -> Operation {
        self.write(Write::Batch { ops: ops.into_iter().collect() })
    }

    /// Returns a linearizable read of the bucket's group.
    pub(super) fn read(&self, op: ReadOp) -> Operation {
        Operation::Read(self.group(), ReadMode::Linearizable, op)
    }

    /// Returns a read of the host's own copy of the group.
    pub(super) fn local_read(&self, op: ReadOp) -> Operation {
        Operation::Read(self.group(), ReadMode::Local, op)
    }

    /// Returns the start of a scan of the bucket.
    pub(super) fn scan(&self, range: KeyRange, keys_only: bool) -> ReadOp {
        ReadOp::Scan { bucket: self.bucket.clone(), range, limit: 0, reverse: false, keys_only }
    }

    /// Returns a read that waits for changes of the bucket.
    pub(super) fn watch(&self, range: KeyRange, from: Version) -> Operation {
        let (bucket, from) = (self.bucket.clone(), Some(from));
        let read = ChangesRead { bucket, range, from, waits: true, with_previous: false, bytes_max: REPLY_BYTES_MAX };
        self.local_read(ReadOp::changes(Box::new(read)))
    }

    /// Creates the bucket, and waits until the host has it.
    pub(super) fn create(&mut self, default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> Result<BucketInfo, Stop> {
        self.succeeds(self.write(create_bucket(default_ttl_ms, max_bytes)))?;
        self.describe()
    }

    /// Describes the bucket.
    pub(super) fn describe(&mut self) -> Result<BucketInfo, Stop> {
        match self.succeeds(self.read(ReadOp::DescribeBucket { bucket: self.bucket.clone() }))? {
            Reply::Buckets(mut buckets) if buckets.len() == 1 => Ok(buckets.remove(0)),
            reply => Err(broken("a bucket is described", reply)),
        }
    }

    /// Applies a batch. Returns its version.
    pub(super) fn apply(&mut self, ops: impl IntoIterator<Item = BatchOp>) -> Result<Version, Stop> {
        match self.succeeds(self.batch(ops))? {
            Reply::Batch { version, .. } => Ok(version),
            reply => Err(broken("a batch is applied", reply)),
        }
    }

    /// Applies any number of small writes.
    pub(super) fn apply_in_chunks(&mut self, ops: impl IntoIterator<Item = BatchOp>) -> Result<(), Stop> {
        let ops: Vec<BatchOp> = ops.into_iter().collect();
        ops.chunks(CHUNK_LEN).try_for_each(|ops| self.apply(ops.to_vec()).map(drop))
    }

    /// Returns the value of a key.
    pub(super) fn get(&mut self, name: &str) -> Result<Option<Bytes>, Stop> {
        match self.succeeds(self.read(ReadOp::get(self.bucket.clone(), key(name))))? {
            Reply::Entry(entry) => Ok(entry.map(|entry| entry.value)),
            reply => Err(broken("a key is read", reply)),
        }
    }

    /// Returns the entries of all pages of a scan, without values.
    pub(super) fn list(&mut self, range: KeyRange) -> Result<Vec<Entry>, Stop> {
        Ok(self.pages(self.scan(range, true))?.into_iter().flat_map(|page| page.entries).collect())
    }

    /// Returns all pages of a scan.
    pub(super) fn pages(&mut self, scan: ReadOp) -> Result<Vec<Page>, Stop> {
        let (mut pages, mut operation) = (Vec::new(), self.read(scan));
        loop {
            let page = match self.succeeds(operation)? {
                Reply::Page(page) => page,
                reply => return Err(broken("a scan has pages", reply)),
            };
            let next = page.next;
            pages.push(page);
            let Some(view) = next else { return Ok(pages) };
            // The mode of later pages makes no difference.
            operation = self.read(ReadOp::ScanNext { view });
        }
    }
}

/// Breaks the invariant unless a claim holds.
pub(super) fn ensure(claim: &str, holds: bool, seen: impl Debug) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(broken(claim, seen)) }
}

/// Returns the violation for a claim that does not hold.
pub(super) fn broken(claim: &str, seen: impl Debug) -> Stop {
    let seen: String = format!("{seen:?}").chars().take(500).collect();
    violated(INVARIANT, format!("not true that {claim}: {seen}"))
}

/// Returns the violation of an invariant that is not about limits.
pub(super) fn violated(invariant: &'static str, seen: String) -> Stop {
    Stop::Broken(Violation::new(invariant, seen))
}

/// Checks that no request has failed.
pub(super) fn all_served(answers: &[Answer]) -> Result<(), Stop> {
    match answers.iter().find(|answer| answer.is_err()) {
        Some(answer) if is_leaderless(answer) => Err(Stop::Interrupted),
        failed => ensure("all requests are served", failed.is_none(), failed),
    }
}

pub(super) fn has_code(answer: &Answer, code: &str) -> bool {
    answer.as_ref().is_err_and(|error| error.code() == code)
}

pub(super) fn is_leaderless(answer: &Answer) -> bool {
    matches!(answer, Err(Error::NoLeader | Error::NotReady(_)))
}

pub(super) fn key(name: impl Into<String>) -> Key {
    Key::new(name.into()).expect("a good key")
}

pub(super) fn put(name: impl Into<String>, value: impl Into<Bytes>) -> BatchOp {
    BatchOp::Put { key: key(name), value: value.into(), ttl_ms: None }
}

pub(super) fn prefix(prefix: &'static str) -> KeyRange {
    KeyRange::prefix(prefix.into()).expect("a good prefix")
}

/// Returns a range that no key can be in.
pub(super) fn empty_range() -> KeyRange {
    KeyRange { start: Some("k".into()), end: Some("k".into()) }
}

pub(super) fn create_bucket(default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> Write {
    Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists: false, created_ms: 1 }
}

fn bucket_name(name: String) -> BucketName {
    BucketName::new(name).expect("a good name")
}
