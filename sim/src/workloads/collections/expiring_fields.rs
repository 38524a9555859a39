//! A workload whose tasks let the fields of a hash expire, while their bucket is emptied or dropped now and then.

use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Reply, Write};

use super::{MODEL, write_to};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::programs::{Program, Verb, difference, within_plan};
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

pub(crate) const CLIENTS: usize = 2;

pub(crate) struct ExpiringFields {
    rng: Rng,
    has_bucket: bool,
    idle_until_ms: [u64; CLIENTS],
}

impl ExpiringFields {
    pub(crate) fn new(plan: &Plan) -> ExpiringFields {
        let rng = Rng::stream(plan.seed, "expiring fields", 0);
        ExpiringFields { rng, has_bucket: false, idle_until_ms: [0; CLIENTS] }
    }
}

impl Workload for ExpiringFields {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if context.ms < self.idle_until_ms[client] {
            return None;
        }
        self.idle_until_ms[client] = context.ms + self.rng.below(300);
        let bucket = BucketName::new("expiring-fields").expect("a good name");
        let write = match self.rng.below(20) {
            _ if !self.has_bucket => {
                Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 }
            }
            0 => Write::DropBucket { created_version: None },
            1 => Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false },
            _ => {
                let program = Program { verb: Verb::ExpireField, number: self.rng.between(1, 1_000) };
                return Some(Request::any(program.request(bucket)));
            }
        };
        Some(write_to(bucket, write))
    }

    fn answered(&mut self, _: usize, answer: Answer<'_>, _: ReplyOrigin, _: &Context<'_>) -> Result<(), Violation> {
        self.has_bucket &= !matches!(answer, Answer::Error(Error::BucketNotFound(_)));
        self.has_bucket |= matches!(answer, Answer::Reply(Reply::Created { .. }));
        match within_plan(answer) {
            Answer::Error(_) => Err(unexpected_reply("a request about fields", answer)),
            _ => difference(answer).map_or(Ok(()), |seen| Err(Violation::new(MODEL, seen))),
        }
    }
}
