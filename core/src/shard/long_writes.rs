//! The long writes that wait because their leader has [enough under way](crate::replica). The buckets of a
//! group take turns.
//!
//! These writes are not accepted yet, so others may overtake them. Those of the same session do not, because
//! a session can have only so many writes after its oldest unanswered one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::error::Error;
use crate::name::BucketName;
use crate::operation::typed::Command;
use crate::output::Output;
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::requests::Stage;
use crate::types::{GroupId, RequestId, Tick};

/// What a waiting write counts besides its encoded size.
const OVERHEAD_BYTES: usize = 128;

/// The queue of each group that has one.
pub(super) type Queues = BTreeMap<GroupId, Queue>;

#[derive(Default)]
pub(super) struct Queue {
    turns: VecDeque<BucketName>,
    by_bucket: BTreeMap<BucketName, OfBucket>,
    bytes: usize,
}

#[derive(Default)]
struct OfBucket {
    writes: VecDeque<Queued>,
    /// The number of writes of each session.
    sessions: BTreeMap<u64, usize>,
}

struct Queued {
    request: RequestId,
    session: Option<u64>,
    /// Otherwise it waits only because of its session.
    is_long: bool,
    /// Decoded, its operations could take many times the memory.
    encoded: Bytes,
}

impl Queue {
    fn has_session_of(&self, command: &Command) -> bool {
        let of_bucket = command.id.zip(self.by_bucket.get(&command.bucket));
        of_bucket.is_some_and(|(id, of_bucket)| of_bucket.sessions.contains_key(&id.session))
    }

    fn push(&mut self, bucket: &BucketName, write: Queued) {
        let of_bucket = self.by_bucket.entry(bucket.clone()).or_default();
        if of_bucket.writes.is_empty() {
            self.turns.push_back(bucket.clone());
        }
        write.session.into_iter().for_each(|session| *of_bucket.sessions.entry(session).or_default() += 1);
        self.bytes += write.encoded.len() + OVERHEAD_BYTES;
        of_bucket.writes.push_back(write);
    }

    /// Takes the next write, if it may go. A bucket's turn lasts until its next long write.
    fn pop_if(&mut self, may_go: impl FnOnce(&BucketName, &Queued) -> bool) -> Option<Queued> {
        let bucket = self.turns.front()?;
        let of_bucket = self.by_bucket.get_mut(bucket)?;
        let write = of_bucket.writes.pop_front_if(|write| may_go(bucket, write))?;
        self.bytes -= write.encoded.len() + OVERHEAD_BYTES;
        if let Some(session) = write.session
            && let Some(count @ 2..) = of_bucket.sessions.remove(&session)
        {
            of_bucket.sessions.insert(session, count - 1);
        }
        match of_bucket.writes.front() {
            Some(Queued { is_long: false, .. }) => {}
            Some(_) => self.turns.rotate_left(1),
            None => {
                self.by_bucket.remove(bucket);
                self.turns.pop_front();
            }
        }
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
        let mut encoded = Vec::with_capacity(command.encoded_len());
        command.encode(&mut encoded);
        let (session, is_long) = (command.id.map(|id| id.session), command.may_take_long());
        queue.push(&command.bucket, Queued { request, session, is_long, encoded: encoded.into() });
    }

    /// Sends on the writes whose turn has come, and those of groups that this node no longer leads.
    pub(super) fn release_long_writes(&mut self, now: Tick, out: &mut Vec<Output>) {
        for group in self.long_writes.keys().copied().collect::<Vec<_>>() {
            // Without its queue, the group takes these writes like new ones.
            let Some(mut queue) = self.long_writes.remove(&group) else { continue };
            while let Some(replica) = self.replicas.get(&group)
                && let (leads, has_room) = (replica.takes_writes(), replica.has_room_for_long_write(now.mono_ms))
                // A bucket keeps its turn during a fence. Otherwise, its scripts could starve it.
                && let Some(write) = queue.pop_if(|bucket, write| {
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
        let is_forwarded = self.requests.get(id).map(|pending| pending.forwarder.is_some());
        // After its deadline, only a write with an id is of use: its sender can still ask for the reply.
        if is_forwarded.is_none() && write.session.is_none() {
            return;
        }
        if !leads && is_forwarded != Some(false) {
            // A peer finds the next leader itself, because this node may be about to stop.
            return self.answers.push((waiter, Err(Error::NoLeader)));
        }
        let command = match Command::decode(write.encoded) {
            Ok(command) => command,
            Err(error) => return self.answers.push((waiter, Err(Error::invalid(error.to_string())))),
        };
        if let Some(pending) = self.requests.get_mut(id) {
            pending.stage = Stage::Leader { group, command, until_ms: now.mono_ms + self.config.timing.leader_wait_ms };
            if !self.send_to_leader(now, id, out) {
                self.requests.keep_leaderless(vec![id]);
            }
        } else if !self.is_fenced(group, &command) && self.preflight(now, &command).is_ok() {
            self.with_replica(now, group, out, |replica, turn| replica.write(command, waiter, turn));
        }
    }
}
