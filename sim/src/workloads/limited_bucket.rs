//! A workload that writes more into a bucket than its limit allows, and deletes some of it again.
//! The bucket must stay near its limit.

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, BucketInfo, Command, Condition, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;

/// The invariant that this workload checks.
pub const INVARIANT: &str = "a bucket stays near its bound";
/// The bucket's limit.
const MAX_BYTES: u64 = 16 << 10;
/// How far the bucket may exceed its limit: writes may have been in progress when it became full,
/// or may have come before a new leader had counted it.
const BEYOND_MAX_BYTES: u64 = 48 << 10;
const VALUE_BYTES_MAX: u64 = 2 << 10;
/// The number of keys. All of them together are far beyond the limit.
const KEYS: u64 = 200;
/// A client sends a request in one of this many turns, on average.
const EVERY: u64 = 3;

/// The workload.
pub struct LimitedBucket {
    rng: Rng,
    groups: u32,
    asked: Vec<Option<RequestKind>>,
    /// The only kind of write in some seeds. If the limit does not stop it, no delete hides that.
    only: Option<RequestKind>,
    /// Whether the bucket was created.
    is_created: bool,
}

#[derive(Clone, Copy, Debug)]
enum RequestKind {
    Create,
    Put,
    /// A put in one of the branches of a transaction. True: in the one for success.
    Txn(bool),
    Delete,
    /// Deletes a short range in a batch.
    DeleteSome,
    /// Deletes all keys.
    Clear,
    Describe,
}

impl LimitedBucket {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> LimitedBucket {
        let mut rng = Rng::stream(plan.seed, "hoard", 0);
        let only = *rng.pick(&[
            None,
            None,
            None,
            Some(RequestKind::Put),
            Some(RequestKind::Txn(true)),
            Some(RequestKind::Txn(false)),
        ]);
        let asked = vec![None; plan.workloads.limited_buckets];
        LimitedBucket { rng, groups: plan.groups, asked, only, is_created: false }
    }

    fn operation(&mut self, what: RequestKind) -> Operation {
        let key = |rng: &mut Rng| Key::new(format!("thing-{}", rng.below(KEYS))).expect("a good key");
        let write = match what {
            RequestKind::Create => Write::CreateBucket {
                default_ttl_ms: None,
                max_bytes: Some(MAX_BYTES),
                if_not_exists: true,
                created_ms: 1,
            },
            RequestKind::Put => {
                let value = Bytes::from(vec![b'h'; self.rng.between(1, VALUE_BYTES_MAX) as usize]);
                Write::Put { key: key(&mut self.rng), value, ttl_ms: None, condition: None, return_previous: false }
            }
            RequestKind::Txn(succeeds) => {
                let value = Bytes::from(vec![b'h'; self.rng.between(1, VALUE_BYTES_MAX) as usize]);
                let puts = vec![BatchOp::Put { key: key(&mut self.rng), value, ttl_ms: None }];
                let never = Key::new("never").expect("a good key");
                let (success, failure) = if succeeds { (puts, Vec::new()) } else { (Vec::new(), puts) };
                Write::Txn { compare: vec![(never, Condition::Exists(!succeeds))], success, failure }
            }
            RequestKind::Delete => Write::Delete { key: key(&mut self.rng), condition: None, return_previous: false },
            RequestKind::DeleteSome => {
                let start = key(&mut self.rng).as_bytes().clone();
                let range = KeyRange::new(Some(start.clone()), Some([&start[..], b"5"].concat().into()));
                let range = range.expect("in order");
                Write::Batch { ops: vec![BatchOp::DeleteRange { range, return_keys: false }] }
            }
            RequestKind::Clear => {
                Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false }
            }
            RequestKind::Describe => return self.describe(),
        };
        Operation::Write(Command { bucket: bucket(), id: None, write })
    }

    fn describe(&self) -> Operation {
        let op = ReadOp::DescribeBucket { bucket: bucket() };
        Operation::Read(group_of(&bucket(), self.groups), ReadMode::Local, op)
    }
}

impl Workload for LimitedBucket {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        if self.rng.below(EVERY) > 0 {
            return None;
        }
        let what = match self.rng.below(100) {
            0..=1 => RequestKind::Create,
            2..=93 if self.only.is_some() => self.only?,
            2..=39 => RequestKind::Put,
            40..=54 => RequestKind::Txn(true),
            55..=69 => RequestKind::Txn(false),
            70..=87 => RequestKind::Delete,
            88..=92 => RequestKind::DeleteSome,
            93 => RequestKind::Clear,
            _ => RequestKind::Describe,
        };
        self.asked[client] = Some(what);
        Some(Request::any(self.operation(what)))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some(what) = self.asked[client].take() else { return Err(unexpected_reply("nothing", answer)) };
        match (what, answer.before_buckets()) {
            (_, Answer::Refused | Answer::Unknown) => Ok(()),
            (RequestKind::Describe, Answer::Reply(Reply::Buckets(found))) => found.iter().try_for_each(check_size),
            (RequestKind::Create, Answer::Reply(Reply::Created { .. })) => {
                self.is_created = true;
                Ok(())
            }
            (RequestKind::Put, Answer::Reply(Reply::Put { applied: true, .. })) => Ok(()),
            (RequestKind::Txn(expected), Answer::Reply(Reply::Txn { succeeded, .. })) if expected == *succeeded => {
                Ok(())
            }
            (RequestKind::Delete, Answer::Reply(Reply::Delete { applied: true, .. }))
            | (RequestKind::DeleteSome, Answer::Reply(Reply::Batch { .. }))
            | (RequestKind::Clear, Answer::Reply(Reply::DeleteRange { more: false, .. })) => Ok(()),
            (what, answer) => Err(unexpected_reply(what, answer)),
        }
    }

    fn final_reads(&self) -> usize {
        usize::from(self.is_created)
    }

    fn final_read(&self, _: usize) -> Operation {
        self.describe()
    }

    fn final_read_answered(&mut self, _: usize, reply: &Reply) -> Result<(), Violation> {
        match reply {
            Reply::Buckets(found) => found.iter().try_for_each(check_size),
            other => Err(unexpected_reply("describe", Answer::Reply(other))),
        }
    }

    fn check(&self) -> Result<(), Violation> {
        Ok(())
    }
}

fn check_size(found: &BucketInfo) -> Result<(), Violation> {
    if found.bytes_estimate <= MAX_BYTES + BEYOND_MAX_BYTES {
        return Ok(());
    }
    let seen = format!("{} keys have {} bytes of {MAX_BYTES}", found.keys_estimate, found.bytes_estimate);
    Err(Violation::new(INVARIANT, seen))
}

/// Returns the name of the bucket, which only this workload uses.
fn bucket() -> BucketName {
    BucketName::new("hoard").expect("a good name")
}
