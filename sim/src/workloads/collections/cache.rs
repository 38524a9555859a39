//! A workload that fills an evicting bucket, while its maximum size, its default time to live and its policy change.
//! Only keys whose time to live a client has set may disappear.

use bytes::Bytes;
use drey_core::internal::{self, LimitsChange};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::write_to;
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::programs::within_plan;
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

pub(crate) const CLIENTS: usize = 2;
/// No run lasts this long, even with wrong clocks.
const TTL_MS: u64 = 5 * 365 * 86_400_000;
const KEPT_KEYS: u64 = 12;

#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    Change,
    Cache,
    Keep(u64),
    Read(u64),
}

pub(crate) struct Cache {
    rng: Rng,
    groups: u32,
    has_bucket: bool,
    asked: [Action; CLIENTS],
    /// The keys without a time to live of their own whose writes were acknowledged.
    kept: Vec<u64>,
}

fn bucket() -> BucketName {
    BucketName::new("cache").expect("a good name")
}

fn key(number: u64) -> Key {
    Key::new(number.to_string()).expect("a good key")
}

fn put(number: u64, bytes: u64, ttl_ms: Option<u64>) -> Write {
    let value = Bytes::from(vec![b'c'; bytes as usize]);
    Write::Put { key: key(number), value, ttl_ms, condition: None, return_previous: false }
}

impl Cache {
    pub(crate) fn new(plan: &Plan) -> Cache {
        let rng = Rng::stream(plan.seed, "cache", 0);
        Cache { rng, groups: plan.groups, has_bucket: false, asked: [Action::Create; CLIENTS], kept: Vec::new() }
    }
}

impl Workload for Cache {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        let rng = &mut self.rng;
        self.asked[client] = match rng.below(40) {
            20.. => return None,
            _ if !self.has_bucket => Action::Create,
            0..2 => Action::Change,
            2..4 => Action::Keep(rng.below(KEPT_KEYS)),
            4..8 if !self.kept.is_empty() => Action::Read(*rng.pick(&self.kept)),
            _ => Action::Cache,
        };
        let write = match self.asked[client] {
            Action::Create => {
                Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 }
            }
            Action::Change => {
                // Keys with the default expire first, so they are in the way of each eviction.
                let default_ttl_ms = *rng.pick(&[None, None, Some(0), Some(TTL_MS / 2)]);
                let max_bytes = *rng.pick(&[0, 100, 1_000, 1_000, 4_000]);
                internal::Write::SetLimits(LimitsChange::new(default_ttl_ms, Some(max_bytes), Some(rng.chance(850))))
                    .into()
            }
            Action::Cache => put(KEPT_KEYS + rng.below(100), rng.below(400), Some(*rng.pick(&[2_000, TTL_MS, TTL_MS]))),
            Action::Keep(number) if rng.chance(300) => {
                let mut success =
                    vec![BatchOp::Put { key: key(number), value: "copied".into(), ttl_ms: Some(TTL_MS / 2) }];
                internal::mark_default_ttls(&mut success);
                Write::Txn { compare: Vec::new(), success, failure: Vec::new() }
            }
            Action::Keep(number) => put(number, 10, None),
            Action::Read(number) => {
                let get = ReadOp::Get { bucket: bucket(), key: key(number) };
                return Some(Request::any(Operation::Read(
                    group_of(&bucket(), self.groups),
                    ReadMode::Linearizable,
                    get,
                )));
            }
        };
        Some(write_to(bucket(), write))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        match (self.asked[client], within_plan(answer)) {
            (_, Answer::Refused | Answer::Unknown) | (Action::Change | Action::Cache, Answer::Reply(_)) => {}
            (Action::Create, Answer::Reply(_)) => self.has_bucket = true,
            (Action::Keep(number), Answer::Reply(_)) => self.kept.push(number),
            (Action::Read(_), Answer::Reply(Reply::Entry(Some(_)))) => {}
            (Action::Read(number), Answer::Reply(_)) => {
                return Err(Violation::new(
                    "only keys with a client's time to live are evicted",
                    format!("{number} is gone"),
                ));
            }
            (asked, answer) => return Err(unexpected_reply(asked, answer)),
        }
        Ok(())
    }
}
