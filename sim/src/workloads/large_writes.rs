//! A workload with writes that fill an entry, or need several pieces. They fill messages, batches of the log and chunks of
//! snapshots. Each client has its own keys and always writes all of them in one batch, so every
//! value that it reads is of one write.

use bytes::Bytes;
use drey_core::limits::FORMER_VALUE_BYTES_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::small_limits::BATCH_BYTES_MAX;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;

/// The invariant that this workload checks.
const INVARIANT: &str = "large values are as they were written";
/// The longest pause of a client. Large writes take long to simulate.
const PAUSE_MS_MAX: u64 = 4_000;
/// The space for keys and names in a batch.
const OVERHEAD_BYTES: usize = 200;

/// The workload.
pub struct LargeWrites {
    rng: Rng,
    groups: u32,
    /// Whether all nodes can read writes in pieces.
    has_pieces: bool,
    clients: Vec<Client>,
}

struct Client {
    bucket: BucketName,
    keys: [Key; 2],
    /// The number of writes so far.
    written: u64,
    /// The last acknowledged write; 0: none.
    last: u64,
    /// Writes with unknown outcomes, which may still take effect.
    unknown_writes: Vec<u64>,
    asked: Option<Step>,
    /// The client pauses until this time.
    idle_until_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(u64),
    Read,
}

impl LargeWrites {
    /// Creates the workload. All clients write to one group.
    pub fn new(plan: &Plan, buckets: &[BucketName]) -> LargeWrites {
        let mut rng = Rng::stream(plan.seed, "giants", 0);
        let bucket = rng.pick(buckets).clone();
        let key = |client, key| Key::new(format!("giant-{client}-{key}")).expect("a good key");
        let client = |client| Client {
            bucket: bucket.clone(),
            keys: [key(client, 0), key(client, 1)],
            written: 0,
            last: 0,
            unknown_writes: Vec::new(),
            asked: None,
            idle_until_ms: 0,
        };
        LargeWrites {
            groups: plan.groups,
            has_pieces: plan.older == 0,
            clients: (0..plan.workloads.large_writes).map(client).collect(),
            rng,
        }
    }
}

/// Returns two values that fill an entry, or nearly do. With `has_pieces`, they are too large for it.
fn values(write: u64, short_by: usize, has_pieces: bool) -> [Bytes; 2] {
    let second = BATCH_BYTES_MAX * (1 + usize::from(has_pieces)) - FORMER_VALUE_BYTES_MAX - OVERHEAD_BYTES - short_by;
    [FORMER_VALUE_BYTES_MAX - short_by, second].map(|bytes| write.to_le_bytes().repeat(bytes / 8).into())
}

/// Returns the write that a value belongs to. `None`: it is not of a single write.
fn write_of(value: &[u8]) -> Option<u64> {
    let (words, rest) = value.as_chunks::<8>();
    let first = words.first()?;
    (rest.is_empty() && words.iter().all(|word| word == first)).then(|| u64::from_le_bytes(*first))
}

impl Workload for LargeWrites {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let own = &mut self.clients[client];
        if context.ms < own.idle_until_ms {
            return None;
        }
        own.idle_until_ms = context.ms + self.rng.between(0, PAUSE_MS_MAX);
        let bucket = own.bucket.clone();
        if own.written > 0 && self.rng.chance(400) {
            own.asked = Some(Step::Read);
            let group = group_of(&bucket, self.groups);
            let read = ReadOp::get(bucket, self.rng.pick(&own.keys).clone());
            return Some(Request::any(Operation::Read(group, ReadMode::Linearizable, read)));
        }
        own.written += 1;
        own.asked = Some(Step::Write(own.written));
        let short_by = if self.rng.chance(500) { 0 } else { self.rng.between(1, 500_000) as usize };
        let pairs =
            own.keys.iter().cloned().zip(values(own.written, short_by, self.has_pieces && self.rng.chance(400)));
        let ops = pairs.map(|(key, value)| BatchOp::Put { key, value, ttl_ms: None }).collect();
        Some(Request::any(Operation::Write(Command { bucket, id: None, write: Write::Batch { ops } })))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let own = &mut self.clients[client];
        match (own.asked.take(), answer.before_buckets()) {
            (Some(_), Answer::Refused) | (Some(Step::Read), Answer::Unknown) => Ok(()),
            (Some(Step::Write(write)), Answer::Unknown) => {
                own.unknown_writes.push(write);
                Ok(())
            }
            (Some(Step::Write(write)), Answer::Reply(Reply::Batch { .. })) => {
                own.last = write;
                Ok(())
            }
            (Some(Step::Read), Answer::Reply(Reply::Entry(entry))) => {
                let found = entry.as_ref().map_or(Some(0), |entry| write_of(&entry.value));
                if found.is_some_and(|found| found == own.last || own.unknown_writes.contains(&found)) {
                    return Ok(());
                }
                let seen = format!("of write {found:?}, not of {} or one of {:?}", own.last, own.unknown_writes);
                Err(Violation::new(INVARIANT, seen))
            }
            (asked, answer) => Err(unexpected_reply(asked, answer)),
        }
    }
}
