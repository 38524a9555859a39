//! The long writes that wait because their leader has [enough under way](crate::replica). The buckets of a
//! group take turns.
//!
//! These writes are not accepted yet, so others may overtake them. Those of the same session do not, because
//! a session can have only so many writes after its oldest unanswered one.
//!
//! A write is dropped after its deadline. Its sender may have read the key to learn the outcome.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::error::Error;
use crate::name::BucketName;
use crate::operation::typed::Command;
use crate::operation::{Owner, WriteId};
use crate::output::Output;
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::requests::Stage;
use crate::types::{GroupId, RequestId, Tick};

/// The memory that a waiting write takes besides its encoded bytes.
const OVERHEAD_BYTES: usize = 128;

/// The queue of each group that has one.
pub(super) type Queues = BTreeMap<GroupId, Queue>;

#[derive(Default)]
pub(super) struct Queue {
    turns: VecDeque<BucketName>,
    /// Whether the first bucket has sent a long write in its turn.
    is_turn_used: bool,
    by_bucket: BTreeMap<BucketName, OfBucket>,
    bytes: usize,
}

#[derive(Default)]
struct OfBucket {
    writes: VecDeque<Queued>,
    /// For each write that has an id, the later requests with that id.
    repeats: BTreeMap<Identity, VecDeque<RequestId>>,
}

/// The parts of a [`WriteId`] that all attempts of one write share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    session: u64,
    sequence: u64,
    /// Two owners can use the same idempotency key.
    key_owner: Option<Owner>,
}

impl Identity {
    fn of(id: WriteId) -> Identity {
        Identity { session: id.session, sequence: id.sequence, key_owner: id.key_owner() }
    }
}

#[derive(Clone)]
struct Queued {
    request: RequestId,
    id: Option<Identity>,
    /// Otherwise it waits only because of its session.
    is_long: bool,
    /// Decoded, its operations could take many times the memory.
    encoded: Bytes,
}

impl Queue {
    fn has_session_of(&self, command: &Command) -> bool {
        let of_bucket = command.id.zip(self.by_bucket.get(&command.bucket));
        of_bucket.is_some_and(|(id, of_bucket)| {
            let first = Identity { session: id.session, sequence: 0, key_owner: None };
            of_bucket.repeats.range(first..).next().is_some_and(|(next, _)| next.session == id.session)
        })
    }

    /// Lets a request share the place of a waiting write with the same id. Returns false if there is none.
    fn push_repeat(&mut self, command: &Command, request: RequestId) -> bool {
        let of_bucket = command.id.zip(self.by_bucket.get_mut(&command.bucket));
        let Some(repeats) = of_bucket.and_then(|(id, of_bucket)| of_bucket.repeats.get_mut(&Identity::of(id))) else {
            return false;
        };
        repeats.push_back(request);
        self.bytes += OVERHEAD_BYTES;
        true
    }

    fn push(&mut self, bucket: &BucketName, write: Queued) {
        let of_bucket = self.by_bucket.entry(bucket.clone()).or_default();
        if of_bucket.writes.is_empty() {
            self.turns.push_back(bucket.clone());
        }
        of_bucket.repeats.extend(write.id.map(|id| (id, VecDeque::new())));
        self.bytes += write.encoded.len() + OVERHEAD_BYTES;
        of_bucket.writes.push_back(write);
    }

    /// Takes the next write, if it may go. A bucket's turn lasts until its second long write. A write
    /// that is dropped does not count.
    fn pop_if(
        &mut self,
        is_wanted: impl FnOnce(RequestId) -> bool,
        may_go: impl FnOnce(&BucketName, &Queued) -> bool,
    ) -> Option<Queued> {
        let bucket = self.turns.front()?;
        let of_bucket = self.by_bucket.get_mut(bucket)?;
        let write = of_bucket.writes.pop_front_if(|write| may_go(bucket, write))?;
        self.bytes -= OVERHEAD_BYTES;
        if let Some(request) = write.id.and_then(|id| of_bucket.repeats.get_mut(&id)?.pop_front()) {
            of_bucket.writes.push_front(Queued { request, ..write.clone() });
        } else {
            self.bytes -= write.encoded.len();
            write.id.and_then(|id| of_bucket.repeats.remove(&id));
        }
        self.is_turn_used |= write.is_long && is_wanted(write.request);
        match of_bucket.writes.front() {
            Some(next) if !next.is_long || !self.is_turn_used => return Some(write),
            Some(_) => self.turns.rotate_left(1),
            None => {
                self.by_bucket.remove(bucket);
                self.turns.pop_front();
            }
        }
        self.is_turn_used = false;
        Some(write)
    }
}

impl Shard {
    /// Returns whether this node leads the group, and a new write must wait for the long ones before it.
    pub(super) fn must_queue(&self, now: Tick, group: GroupId, command: &Command) -> bool {
        let queue = self.long_writes.get(&group);
        self.replicas.get(&group).is_some_and(|replica| {
            (queue.is_some() || !replica.has_room_for_long_write(now.mono_ms))
                && replica.takes_writes()
                && (command.may_take_long() || queue.is_some_and(|queue| queue.has_session_of(command)))
                && !replica.needs_pieces(command, self.cluster_format())
        })
    }

    /// Lets a write that has reached its leader wait for its turn.
    pub(super) fn queue_write(&mut self, group: GroupId, request: RequestId, command: &Command) {
        let all_bytes = self.long_writes.values().map(|queue| queue.bytes).sum();
        let queue = self.long_writes.entry(group).or_default();
        if self.backlog.refuses_queueing(all_bytes, queue.bytes) {
            let why = format!("too many large batches and deletions of ranges are waiting in group {group}");
            return self.answers.push((Waiter::Local(request), Err(Error::Overloaded(why))));
        }
        // At the end of the queue, attempts with a short deadline would never get their turn.
        if queue.push_repeat(command, request) {
            return;
        }
        let mut encoded = Vec::with_capacity(command.encoded_len());
        command.encode(&mut encoded);
        let (id, is_long) = (command.id.map(Identity::of), command.may_take_long());
        queue.push(&command.bucket, Queued { request, id, is_long, encoded: encoded.into() });
    }

    /// Sends on the writes whose turn has come, and those of groups that this node no longer leads.
    pub(super) fn release_long_writes(&mut self, now: Tick, out: &mut Vec<Output>) {
        for group in self.long_writes.keys().copied().collect::<Vec<_>>() {
            // Without its queue, the group takes these writes like new ones.
            let Some(mut queue) = self.long_writes.remove(&group) else { continue };
            while let Some(replica) = self.replicas.get(&group)
                && let (leads, has_room) = (replica.takes_writes(), replica.has_room_for_long_write(now.mono_ms))
                // A bucket keeps its turn during a fence. Otherwise, its scripts could starve it.
                && let Some(write) = queue.pop_if(|id| self.requests.is_wanted(id, now.mono_ms), |bucket, write| {
                    !leads || ((has_room || !write.is_long) && !self.has_fence(replica, bucket))
                })
            {
                self.release_write(now, (group, leads), write, out);
            }
            if !queue.turns.is_empty() {
                self.long_writes.insert(group, queue);
                self.with_replica(now, group, out, |replica, turn| replica.long_write_waits(turn));
            }
        }
    }

    fn release_write(&mut self, now: Tick, (group, leads): (GroupId, bool), write: Queued, out: &mut Vec<Output>) {
        let (id, waiter) = (write.request, Waiter::Local(write.request));
        let is_wanted = self.requests.is_wanted(id, now.mono_ms);
        let Some(pending) = self.requests.get_mut(id).filter(|_| is_wanted) else { return };
        if !leads && pending.forwarder.is_some() {
            // A peer finds the next leader itself, because this node may be about to stop.
            return self.answers.push((waiter, Err(Error::NoLeader)));
        }
        let command = match Command::decode(write.encoded) {
            Ok(command) => command,
            Err(error) => return self.answers.push((waiter, Err(Error::invalid(error.to_string())))),
        };
        pending.stage = Stage::Leader { group, command, until_ms: now.mono_ms + self.config.timing.leader_wait_ms };
        if !self.send_to_leader(now, id, out) {
            self.requests.keep_leaderless(vec![id]);
        }
    }
}
