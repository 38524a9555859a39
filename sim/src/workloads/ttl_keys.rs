//! Keys with a TTL, and the operations of the clients that use them. Each key is put once, some get
//! another TTL while they exist, and all are read until they should have expired long ago. Each key
//! has so few operations that [`crate::checkers::expiry`] can check them one after the other.

use drey_core::Error;
use drey_core::GroupId;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use crate::rng::Rng;

/// How late a key may expire in a cluster without faults. A tick, a commit, and the delays of disk
/// and store add up to this. Before them, there can be an election timeout, in which nothing is
/// proposed, because a leader waits for a transferee that does not respond.
pub const LATE_MS_MAX: u64 = 2_500;
/// The shortest and the longest TTL.
const TTL_MS: (u64, u64) = (300, 8_000);
/// The number of the newest keys that are used at a time.
const NEWEST: usize = 12;
/// How long to wait before an unanswered probe is repeated.
const RETRY_MS: u64 = 100;

/// A key with a TTL.
pub struct TtlKey {
    bucket: BucketName,
    /// Its name.
    pub key: Key,
    /// Whether a write is in progress. Then no other begins.
    busy: bool,
    /// Whether the outcome of its last write is known. Then it may get another TTL.
    settled: bool,
    /// Whether it was put after the faults.
    pub probe: bool,
}

/// An operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Puts the key for the first time.
    Put {
        /// The TTL.
        ttl_ms: u64,
        /// Whether the put is in a batch.
        batch: bool,
    },
    /// Sets another TTL, or removes it.
    Expire {
        /// The TTL.
        ttl_ms: Option<u64>,
    },
    /// A linearizable read.
    Read,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The put was applied, or the key existed.
    There {
        /// The remaining TTL, if there is one.
        ttl_ms: Option<u64>,
    },
    /// The key did not exist.
    Gone,
    /// The operation was refused.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

/// An operation with its result. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug)]
pub struct TimedCall {
    /// The key.
    pub key: usize,
    /// The operation.
    pub ask: KeyOperation,
    /// The simulated time of the call.
    pub called_ms: u64,
    /// The simulated time of the reply, or when the client gave up.
    pub returned_ms: u64,
    /// The result.
    pub seen: Seen,
    /// Whether it is repeated until there is a reply.
    is_retried: bool,
}

#[cfg(test)]
impl TimedCall {
    /// Creates a call for tests.
    pub fn made((ask, seen): (KeyOperation, Seen), called_ms: u64, returned_ms: u64) -> TimedCall {
        TimedCall { key: 0, ask, called_ms, returned_ms, seen, is_retried: false }
    }
}

/// Identifies a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedId(pub usize);

/// All keys with a TTL.
pub struct TtlKeys {
    groups: u32,
    buckets: Vec<BucketName>,
    /// The keys so far.
    pub keys: Vec<TtlKey>,
    /// The calls so far, in order.
    pub calls: Vec<TimedCall>,
}

impl TtlKeys {
    /// Creates an empty set.
    pub fn new(buckets: Vec<BucketName>, groups: u32) -> TtlKeys {
        TtlKeys { groups, buckets, keys: Vec::new(), calls: Vec::new() }
    }

    /// Draws the next operation of a client.
    pub fn draw(&mut self, now_ms: u64, rng: &mut Rng) -> TimedId {
        if self.keys.is_empty() || rng.chance(250) {
            let bucket = rng.pick(&self.buckets).clone();
            return self.put(bucket, rng.between(TTL_MS.0, TTL_MS.1), rng.chance(300), false, now_ms);
        }
        let key = self.keys.len() - 1 - rng.below(self.keys.len().min(NEWEST) as u64) as usize;
        if key.is_multiple_of(3) && self.keys[key].settled && !self.keys[key].busy && rng.chance(250) {
            self.keys[key].busy = true;
            let ttl_ms = (!rng.chance(100)).then(|| rng.between(TTL_MS.0, TTL_MS.1));
            return self.call(key, KeyOperation::Expire { ttl_ms }, false, now_ms);
        }
        self.call(key, KeyOperation::Read, false, now_ms)
    }

    /// Returns a put of a new key in each bucket, for the time after the faults. Reads follow.
    pub fn probes(&mut self, rng: &mut Rng) -> Vec<TimedId> {
        let buckets = self.buckets.clone();
        buckets.into_iter().map(|bucket| self.put(bucket, rng.between(300, 900), false, true, 0)).collect()
    }

    /// Returns a put of a new key with this TTL.
    pub fn put_for(&mut self, bucket: BucketName, ttl_ms: u64) -> TimedId {
        self.put(bucket, ttl_ms, false, false, 0)
    }

    /// Returns a read of the newest key.
    pub fn read_newest(&mut self) -> Option<TimedId> {
        let newest = self.keys.len().checked_sub(1)?;
        Some(self.call(newest, KeyOperation::Read, false, 0))
    }

    /// Returns a last read of each key.
    pub fn final_reads(&mut self) -> Vec<TimedId> {
        (0..self.keys.len()).map(|key| self.call(key, KeyOperation::Read, true, 0)).collect()
    }

    fn put(&mut self, bucket: BucketName, ttl_ms: u64, batch: bool, probe: bool, now_ms: u64) -> TimedId {
        let key = Key::new(format!("timed-{}", self.keys.len())).expect("a good key");
        self.keys.push(TtlKey { bucket, key, busy: true, settled: false, probe });
        self.call(self.keys.len() - 1, KeyOperation::Put { ttl_ms, batch }, probe, now_ms)
    }

    fn call(&mut self, key: usize, ask: KeyOperation, is_retried: bool, now_ms: u64) -> TimedId {
        let seen = Seen::Unknown;
        self.calls.push(TimedCall { key, ask, called_ms: now_ms, returned_ms: u64::MAX, seen, is_retried });
        TimedId(self.calls.len() - 1)
    }

    /// Converts a call to a request, which is sent now.
    pub fn operation(&mut self, id: TimedId, now_ms: u64) -> Operation {
        let call = &mut self.calls[id.0];
        call.called_ms = now_ms;
        let TtlKey { bucket, key, .. } = &self.keys[call.key];
        let (bucket, key) = (bucket.clone(), key.clone());
        let value = key.as_bytes().clone();
        let write = match call.ask {
            KeyOperation::Put { ttl_ms, batch: false } => {
                Write::Put { key, value, ttl_ms: Some(ttl_ms), condition: None, return_previous: false }
            }
            KeyOperation::Put { ttl_ms, batch: true } => {
                Write::Batch { ops: vec![BatchOp::Put { key, value, ttl_ms: Some(ttl_ms) }] }
            }
            KeyOperation::Expire { ttl_ms } => Write::Expire { key, ttl_ms, condition: None },
            KeyOperation::Read => {
                let group = group_of(&bucket, self.groups);
                return Operation::Read(group, ReadMode::Linearizable, ReadOp::get(bucket, key));
            }
        };
        Operation::Write(Command { bucket, id: None, write })
    }

    /// Takes a reply, or a missing one. Returns the next calls and their times, or an error if the
    /// reply does not fit the call.
    pub fn answered(
        &mut self,
        id: TimedId,
        answer: Option<&Result<Reply, Error>>,
        now_ms: u64,
    ) -> Result<Vec<(u64, TimedId)>, String> {
        let call = &mut self.calls[id.0];
        let key = &mut self.keys[call.key];
        call.seen = match (call.ask, answer) {
            (KeyOperation::Put { .. }, Some(Ok(Reply::Put { applied: true, .. } | Reply::Batch { .. }))) => {
                Seen::There { ttl_ms: None }
            }
            (KeyOperation::Expire { .. }, Some(Ok(Reply::Expire { existed: true, .. }))) => {
                Seen::There { ttl_ms: None }
            }
            (KeyOperation::Expire { .. }, Some(Ok(Reply::Expire { existed: false, .. }))) => Seen::Gone,
            (KeyOperation::Read, Some(Ok(Reply::Entry(None)))) => Seen::Gone,
            (KeyOperation::Read, Some(Ok(Reply::Entry(Some(entry))))) if entry.value == key.key.as_bytes() => {
                Seen::There { ttl_ms: entry.ttl_ms }
            }
            (_, None | Some(Err(Error::OutcomeUnknown | Error::DeadlineExceeded))) => Seen::Unknown,
            (
                _,
                Some(Err(
                    Error::NoLeader
                    | Error::NotReady(_)
                    | Error::Overloaded(_)
                    | Error::QuotaExceeded(_)
                    | Error::BucketNotFound(_),
                )),
            ) => Seen::Refused,
            (ask, Some(answer)) => return Err(format!("{ask:?} of {:?} was answered with {answer:?}", key.key)),
        };
        call.returned_ms = now_ms;
        if call.ask != KeyOperation::Read {
            key.busy = false;
            key.settled = matches!(call.seen, Seen::There { .. });
        }
        let call = call.clone();
        Ok(self.next(&call, now_ms))
    }

    fn next(&mut self, call: &TimedCall, now_ms: u64) -> Vec<(u64, TimedId)> {
        let known = matches!(call.seen, Seen::There { .. } | Seen::Gone);
        match call.ask {
            _ if !call.is_retried => Vec::new(),
            KeyOperation::Put { ttl_ms, .. } if known => {
                let at = [ttl_ms / 2, ttl_ms + LATE_MS_MAX + 10].map(|behind_ms| now_ms + behind_ms);
                at.map(|at_ms| (at_ms, self.call(call.key, KeyOperation::Read, true, at_ms))).into()
            }
            KeyOperation::Put { ttl_ms, batch } => {
                let bucket = self.keys[call.key].bucket.clone();
                vec![(now_ms + RETRY_MS, self.put(bucket, ttl_ms, batch, true, now_ms))]
            }
            ask if !known => vec![(now_ms + RETRY_MS, self.call(call.key, ask, true, now_ms))],
            _ => Vec::new(),
        }
    }

    /// Returns the name of a key, and its calls.
    pub fn of(&self, key: usize) -> (String, Vec<&TimedCall>) {
        let TtlKey { bucket, key: name, .. } = &self.keys[key];
        let group: GroupId = group_of(bucket, self.groups);
        let name = format!("{bucket}/{} of group {group}", String::from_utf8_lossy(name.as_bytes()));
        (name, self.calls.iter().filter(|call| call.key == key && call.returned_ms != u64::MAX).collect())
    }
}
