//! A workload in which the fields of a hash expire, while an administrator protects their bucket, lifts the
//! protection, and tries to drop or to empty it.

use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{ExtendedWrite, Reply, Write};

use super::{MODEL, write_to};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::programs::{Program, Verb, difference, within_plan};
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

const ADMINISTRATOR: usize = 0;
pub(crate) const CLIENTS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    Protect(bool),
    Drop,
    Empty,
}

pub(crate) struct ProtectedFields {
    rng: Rng,
    has_bucket: bool,
    asked: Action,
    is_protected: bool,
    /// The number of the bucket. A change of the protection with an unknown outcome can take effect at any time,
    /// so the workload continues with the next bucket.
    number: u32,
    idle_until_ms: [u64; CLIENTS],
}

/// Returns whether a bucket belongs to this workload.
pub(crate) fn owns(bucket: &BucketName) -> bool {
    bucket.as_str().starts_with("protected-fields.")
}

impl ProtectedFields {
    pub(crate) fn new(plan: &Plan) -> ProtectedFields {
        ProtectedFields {
            rng: Rng::stream(plan.seed, "protected fields", 0),
            has_bucket: false,
            asked: Action::Create,
            is_protected: false,
            number: 0,
            idle_until_ms: [0; CLIENTS],
        }
    }

    fn bucket(&self) -> BucketName {
        BucketName::new(format!("protected-fields.{}", self.number)).expect("a good name")
    }

    fn check_protection(&self, was_protected: bool) -> Result<(), Violation> {
        if was_protected == self.is_protected {
            return Ok(());
        }
        let seen = format!("{:?} found it {}", self.asked, if was_protected { "protected" } else { "unprotected" });
        Err(Violation::new("a bucket is protected until its protection is lifted", seen))
    }
}

impl Workload for ProtectedFields {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if context.ms < self.idle_until_ms[client] {
            return None;
        }
        self.idle_until_ms[client] = context.ms + self.rng.below(300);
        if client != ADMINISTRATOR {
            let program = Program { verb: Verb::ExpireField, number: self.rng.between(1, 1_000) };
            return self.has_bucket.then(|| Request::any(program.request(self.bucket())));
        }
        let actions =
            [Action::Protect(true), Action::Protect(true), Action::Protect(false), Action::Drop, Action::Empty];
        self.asked = if self.has_bucket { *self.rng.pick(&actions) } else { Action::Create };
        let write = match self.asked {
            Action::Create => {
                Write::CreateBucket { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms: 1 }
            }
            Action::Protect(is_protected) => ExtendedWrite::Protect { is_protected }.into_write().expect("it is small"),
            Action::Drop => Write::DropBucket { created_version: None },
            Action::Empty => Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false },
        };
        Some(write_to(self.bucket(), write))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        if client != ADMINISTRATOR {
            return match within_plan(answer) {
                Answer::Error(_) => Err(unexpected_reply(Verb::ExpireField, answer)),
                _ => difference(answer).map_or(Ok(()), |seen| Err(Violation::new(MODEL, seen))),
            };
        }
        self.has_bucket &=
            !matches!(answer, Answer::Error(Error::BucketNotFound(_)) | Answer::Reply(Reply::Dropped { .. }));
        match (self.asked, within_plan(answer)) {
            (Action::Protect(_), Answer::Unknown) => {
                self.number += 1;
                self.has_bucket = false;
                self.is_protected = false;
            }
            (_, Answer::Refused | Answer::Unknown) => {}
            (Action::Create, Answer::Reply(_)) => self.has_bucket = true,
            (Action::Protect(true), Answer::Reply(_)) => self.is_protected = true,
            (Action::Protect(false), Answer::Reply(Reply::Put { applied, .. })) => {
                self.check_protection(*applied)?;
                self.is_protected = false;
            }
            (Action::Drop | Action::Empty, Answer::Reply(_)) => self.check_protection(false)?,
            (asked, answer) => return Err(unexpected_reply(asked, answer)),
        }
        Ok(())
    }
}
