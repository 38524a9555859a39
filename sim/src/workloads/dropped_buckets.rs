//! A workload that fills buckets and drops them, several in one group. So replicas still purge one
//! bucket when the next one is dropped. The processes check what is left in their stores
//! ([`crate::node::process`]), because no client can see it.

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Operation, Reply, Write};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;

/// The number of buckets of each client.
const BUCKETS: usize = 3;
/// The number of keys in each bucket. A purge takes several steps for them.
const KEYS: usize = 60;
/// Keys with a TTL, in per mille. They also have an entry in the expiry index.
const TIMED: u32 = 300;
const TTL_MS_MAX: u64 = 5_000;

/// The workload.
pub struct DroppedBuckets {
    rng: Rng,
    clients: Vec<Client>,
}

#[derive(Default)]
struct Client {
    buckets: Vec<BucketName>,
    /// The next steps in reverse order.
    steps: Vec<Step>,
    asked: Option<Step>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Create(usize),
    Fill(usize),
    Drop(usize),
}

impl DroppedBuckets {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> DroppedBuckets {
        let mut rng = Rng::stream(plan.seed, "dropped buckets", 0);
        let group = rng.between(1, plan.groups.into());
        let named = |client: usize, number: usize| BucketName::new(format!("dropped-{client}-{number}"));
        let in_group = |bucket: &BucketName| u64::from(group_of(bucket, plan.groups).0) == group;
        let client = |client| {
            let buckets =
                (0..).filter_map(|number| named(client, number).ok()).filter(in_group).take(BUCKETS).collect();
            Client { buckets, ..Client::default() }
        };
        let clients = (0..plan.workloads.dropped_buckets).map(client).collect();
        DroppedBuckets { rng, clients }
    }

    /// Draws steps that create and fill all buckets, and then drop them in any order.
    fn draw_steps(&mut self) -> Vec<Step> {
        let mut shuffled = |step: fn(usize) -> Step| {
            let mut steps: Vec<Step> = (0..BUCKETS).map(step).collect();
            self.rng.shuffle(&mut steps);
            steps
        };
        let (drop, fill, create) = (shuffled(Step::Drop), shuffled(Step::Fill), shuffled(Step::Create));
        [drop, fill, create].concat()
    }

    fn write(&mut self, step: Step) -> Write {
        match step {
            Step::Create(_) => {
                let default_ttl_ms = self.rng.chance(TIMED).then(|| self.rng.between(1, TTL_MS_MAX));
                Write::CreateBucket { default_ttl_ms, max_bytes: None, if_not_exists: true, created_ms: 1 }
            }
            Step::Fill(_) => {
                let put = |number| BatchOp::Put {
                    key: Key::new(format!("key-{number}")).expect("a good key"),
                    value: Bytes::from_static(b"value"),
                    ttl_ms: self.rng.chance(TIMED).then(|| self.rng.between(1, TTL_MS_MAX)),
                };
                Write::Batch { ops: (0..KEYS).map(put).collect() }
            }
            Step::Drop(_) => Write::DropBucket { created_version: None },
        }
    }
}

impl Workload for DroppedBuckets {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        if self.clients[client].steps.is_empty() {
            self.clients[client].steps = self.draw_steps();
        }
        let step = self.clients[client].steps.pop()?;
        self.clients[client].asked = Some(step);
        let (Step::Create(bucket) | Step::Fill(bucket) | Step::Drop(bucket)) = step;
        let write = self.write(step);
        let bucket = self.clients[client].buckets[bucket].clone();
        Some(Request::any(Operation::Write(Command { bucket, id: None, write })))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let asked = self.clients[client].asked.take();
        // The creation may have failed, and then there is no bucket to fill.
        match (asked, answer.before_buckets()) {
            (Some(_), Answer::Refused | Answer::Unknown)
            | (Some(Step::Create(_)), Answer::Reply(Reply::Created { .. }))
            | (Some(Step::Fill(_)), Answer::Reply(Reply::Batch { .. }))
            | (Some(Step::Drop(_)), Answer::Reply(Reply::Dropped { .. })) => Ok(()),
            (asked, answer) => Err(unexpected_reply(asked, answer)),
        }
    }
}
