//! A workload with invalid requests: values and batches that are too large, TTLs of 0, unknown
//! sessions, increments of values that are not numbers, missing buckets. Each must be refused with
//! the right error, and have no effect. The writes use keys of other clients and a value that no
//! other client writes, so those clients would notice an effect.

use bytes::Bytes;
use drey_core::ViewId;
use drey_core::limits::{GET_MANY_KEYS_MAX, VALUE_BYTES_MAX};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Operation, ReadMode, ReadOp, Write, WriteId};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;

/// A value above the limit.
pub(crate) static TOO_LARGE: [u8; VALUE_BYTES_MAX + 1] = [0; VALUE_BYTES_MAX + 1];

/// The invariant that this workload checks.
pub const INVARIANT: &str = "what cannot be done is refused, and says why";
/// A value that no other client writes.
const REJECTED_VALUE: &[u8] = b"not to be seen";
/// A client sends a request in one of this many turns, on average. The requests are large.
const EVERY: u64 = 60;

/// What is wrong with a request. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    ValueTooLarge,
    NoTimeToLive,
    TooManyKeys,
    BadId,
    NoSession,
    NoNumber,
    NoNumberInTxn,
    NoBucket,
    NoBucketToRead,
    NoView,
    DropsDefault,
    MakesDefault,
    BoundedBucket,
}

const ALL: &[(Defect, &str)] = &[
    (Defect::ValueTooLarge, "invalid_argument"),
    (Defect::NoTimeToLive, "invalid_argument"),
    (Defect::TooManyKeys, "invalid_argument"),
    (Defect::BadId, "invalid_argument"),
    (Defect::NoSession, "session_expired"),
    (Defect::NoNumber, "invalid_argument"),
    (Defect::NoNumberInTxn, "invalid_argument"),
    (Defect::NoBucket, "bucket_not_found"),
    (Defect::NoBucketToRead, "bucket_not_found"),
    (Defect::NoView, "compacted"),
    (Defect::DropsDefault, "invalid_argument"),
    (Defect::MakesDefault, "bucket_exists"),
    (Defect::BoundedBucket, "invalid_argument"),
];

/// The workload.
pub struct InvalidRequests {
    rng: Rng,
    groups: u32,
    asked: Vec<Option<(Defect, &'static str)>>,
    /// The number of requests that were refused with the right error.
    pub told: usize,
}

impl InvalidRequests {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> InvalidRequests {
        let rng = Rng::stream(plan.seed, "misuse", 0);
        InvalidRequests { rng, groups: plan.groups, asked: vec![None; plan.workloads.invalid_requests], told: 0 }
    }

    fn read(&self, bucket: BucketName, op: ReadOp) -> Operation {
        Operation::Read(group_of(&bucket, self.groups), ReadMode::Linearizable, op)
    }

    /// Returns a request with this mistake for a key of other clients.
    fn operation(&self, wrong: Defect, bucket: BucketName, key: Key) -> Operation {
        let rejected_value = Bytes::from_static(REJECTED_VALUE);
        let put = |key, value, ttl_ms| Write::Put { key, value, ttl_ms, condition: None, return_previous: false };
        let sum = |key: Key| {
            let put = BatchOp::Put { key: key.clone(), value: Bytes::from_static(REJECTED_VALUE), ttl_ms: None };
            // These are two changes of one key. They must be undone in reverse order.
            let append = BatchOp::Append { key: key.clone(), value: Bytes::from_static(REJECTED_VALUE) };
            vec![put, append, BatchOp::Increment { key, by: 1 }]
        };
        let create = |max_bytes, if_not_exists| Write::CreateBucket {
            default_ttl_ms: None,
            max_bytes,
            if_not_exists,
            created_ms: 1,
        };
        let mut id = None;
        let mut in_bucket = bucket.clone();
        let write = match wrong {
            Defect::ValueTooLarge => put(key, Bytes::from_static(&TOO_LARGE), None),
            Defect::NoTimeToLive => put(key, rejected_value, Some(0)),
            Defect::TooManyKeys => {
                let keys = vec![key; GET_MANY_KEYS_MAX + 1];
                return self.read(bucket.clone(), ReadOp::get_many(bucket, keys));
            }
            Defect::BadId => {
                id = Some(WriteId { session: 1, sequence: 1, first_unacked: 2 });
                put(key, rejected_value, None)
            }
            Defect::NoSession => {
                id = Some(WriteId::in_session(u64::MAX, 1, 1));
                put(key, rejected_value, None)
            }
            Defect::NoNumber => Write::Batch { ops: sum(key) },
            Defect::NoNumberInTxn => Write::Txn { compare: Vec::new(), success: sum(key), failure: Vec::new() },
            Defect::NoBucket => {
                in_bucket = missing_bucket();
                put(key, rejected_value, None)
            }
            Defect::NoBucketToRead => {
                return self.read(missing_bucket(), ReadOp::get(missing_bucket(), key));
            }
            Defect::NoView => {
                let op = ReadOp::ScanNext { view: ViewId::here(u64::MAX) };
                return Operation::Read(group_of(&bucket, self.groups), ReadMode::Local, op);
            }
            Defect::DropsDefault => {
                in_bucket = BucketName::DEFAULT;
                Write::DropBucket { created_version: None }
            }
            Defect::MakesDefault => {
                in_bucket = BucketName::DEFAULT;
                create(None, false)
            }
            Defect::BoundedBucket => {
                in_bucket = missing_bucket();
                create(Some(0), true)
            }
        };
        Operation::Write(Command { bucket: in_bucket, id, write })
    }
}

impl Workload for InvalidRequests {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let object = context.keyspace.objects.iter().rev().find(|object| !object.own_bucket)?;
        if self.rng.below(EVERY) > 0 {
            return None;
        }
        let (wrong, code) = *self.rng.pick(ALL);
        self.asked[client] = Some((wrong, code));
        Some(Request::any(self.operation(wrong, object.bucket.clone(), object.keys[0].clone())))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some((wrong, code)) = self.asked[client].take() else { return Err(unexpected_reply("nothing", answer)) };
        match answer {
            Answer::Error(error) if error.code() == code => self.told += 1,
            // The bucket may not have been created yet.
            Answer::Error(drey_core::Error::BucketNotFound(_)) => {}
            // An unknown session gets the same error as an expired one, which counts as a refusal.
            Answer::Refused | Answer::Unknown => {}
            _ => return Err(Violation::new(INVARIANT, format!("{wrong:?} was answered with {answer:?}"))),
        }
        Ok(())
    }
}

/// Returns the name of a bucket that is never created.
fn missing_bucket() -> BucketName {
    BucketName::new("nobodys").expect("a good name")
}
