//! The expensive writes that wait because the [window](super::window) of their leader is full, and the bulky ones that
//! wait for its [pace](super::pace). The buckets of a group are served round-robin.
//!
//! These writes are not accepted yet, so others may overtake them. Those of the same session do not, because
//! a session can have only so many writes after its oldest unanswered one.
//!
//! A write is dropped after its deadline. Its sender may have read the key to learn the outcome.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use drey_types::RequestId;
use drey_types::error::Error;
use drey_types::name::BucketName;
use drey_types::operation::cost::Cost;
use drey_types::operation::{BatchOp, Command, Owner, WriteId};

/// The memory that a waiting write takes besides its encoded bytes.
const OVERHEAD_BYTES: usize = 128;

#[derive(Default)]
pub(crate) struct Queue {
    turns: VecDeque<BucketName>,
    /// Whether the first bucket has sent an expensive or bulky write in its turn.
    is_turn_used: bool,
    by_bucket: BTreeMap<BucketName, OfBucket>,
    /// The memory of the writes that are not large, and of those that are. One large write must not displace all others.
    pub bytes: [usize; 2],
    bulky_writes: usize,
}

#[derive(Default)]
struct OfBucket {
    writes: VecDeque<Queued>,
    /// For each write that has an id, the later requests with that id.
    repeats: BTreeMap<Identity, VecDeque<RequestId>>,
}

/// The parts of a [`WriteId`] that all attempts of one write share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    session: u64,
    sequence: u64,
    /// Two owners can use the same idempotency key.
    key_owner: Option<Owner>,
}

impl Identity {
    pub(crate) fn of(id: WriteId) -> Identity {
        Identity { session: id.session, sequence: id.sequence, key_owner: id.key_owner() }
    }
}

#[derive(Clone)]
pub(crate) struct Queued {
    pub request: RequestId,
    id: Option<Identity>,
    /// A cheap write waits only because of its session.
    pub cost: Cost,
    /// Whether an earlier attempt of the same write has had its turn.
    pub follows_attempt: bool,
    form: Form,
}

#[derive(Clone)]
enum Form {
    /// Decoded, its operations could take many times the memory, and keep the buffer in which they arrived.
    Encoded(Bytes),
    Large(Arc<Command>),
}

fn memory_of(cost: Cost) -> usize {
    cost.bytes + if cost.is_large() { cost.items * size_of::<BatchOp>() } else { 0 }
}

impl Queued {
    pub(crate) fn into_command(self) -> Result<Command, Error> {
        match self.form {
            Form::Encoded(bytes) => Command::decode(bytes).map_err(|error| Error::invalid(error.to_string())),
            Form::Large(command) => Ok(Arc::unwrap_or_clone(command)),
        }
    }
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Returns whether a new write must not overtake those that wait.
    pub(crate) fn comes_before(&self, command: &Command, cost: Cost) -> bool {
        cost.is_expensive() || (cost.is_bulky() && self.bulky_writes > 0) || self.has_session_of(command)
    }

    fn has_session_of(&self, command: &Command) -> bool {
        let of_bucket = command.id.zip(self.by_bucket.get(&command.bucket));
        of_bucket.is_some_and(|(id, of_bucket)| {
            let first = Identity { session: id.session, sequence: 0, key_owner: None };
            of_bucket.repeats.range(first..).next().is_some_and(|(next, _)| next.session == id.session)
        })
    }

    pub(crate) fn push(&mut self, request: RequestId, command: Command, cost: Cost) {
        let id = command.id.map(Identity::of);
        let of_bucket = self.by_bucket.entry(command.bucket.unshared()).or_default();
        self.bytes[0] += OVERHEAD_BYTES;
        // At the end of the queue, attempts with a short deadline would never get their turn.
        if let Some(repeats) = id.and_then(|id| of_bucket.repeats.get_mut(&id)) {
            return repeats.push_back(request);
        }
        if of_bucket.writes.is_empty() {
            self.turns.push_back(command.bucket.unshared());
        }
        of_bucket.repeats.extend(id.map(|id| (id, VecDeque::new())));
        self.bytes[usize::from(cost.is_large())] += memory_of(cost);
        self.bulky_writes += usize::from(cost.is_bulky());
        let form = if cost.is_large() {
            Form::Large(Arc::new(command))
        } else {
            let mut encoded = Vec::with_capacity(cost.bytes);
            command.encode(&mut encoded);
            Form::Encoded(encoded.into())
        };
        of_bucket.writes.push_back(Queued { request, id, cost, follows_attempt: false, form });
    }

    /// Takes the next write, if it may go. A bucket's turn lasts until its second expensive write. A write
    /// that is dropped does not count.
    pub(crate) fn pop_if(
        &mut self,
        is_wanted: impl FnOnce(RequestId) -> bool,
        may_go: impl FnOnce(&BucketName, &Queued) -> bool,
    ) -> Option<Queued> {
        let bucket = self.turns.front()?;
        let of_bucket = self.by_bucket.get_mut(bucket)?;
        let write = of_bucket.writes.pop_front_if(|write| may_go(bucket, write))?;
        self.bytes[0] -= OVERHEAD_BYTES;
        let is_wanted = is_wanted(write.request);
        if let Some(request) = write.id.and_then(|id| of_bucket.repeats.get_mut(&id)?.pop_front()) {
            let follows_attempt = write.follows_attempt || is_wanted;
            of_bucket.writes.push_front(Queued { request, follows_attempt, ..write.clone() });
        } else {
            self.bytes[usize::from(write.cost.is_large())] -= memory_of(write.cost);
            self.bulky_writes -= usize::from(write.cost.is_bulky());
            write.id.and_then(|id| of_bucket.repeats.remove(&id));
        }
        self.is_turn_used |= write.cost.takes_turns() && is_wanted;
        match of_bucket.writes.front() {
            Some(next) if !next.cost.takes_turns() || !self.is_turn_used => return Some(write),
            Some(_) => self.turns.rotate_left(1),
            None => {
                self.by_bucket.remove(bucket);
                self.turns.pop_front();
                assert!(!self.is_empty() || self.bytes == [0; 2], "an empty queue has no bytes");
            }
        }
        self.is_turn_used = false;
        Some(write)
    }
}
