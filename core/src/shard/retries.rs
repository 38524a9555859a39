//! Answers the retry of a write without the queue and the log.
//!
//! A client that gets no reply in time sends its write again, usually because the leader is busy or its links are full.
//! The state machine applies such a write only once, but its copies would add to the load. So the leader first lets the
//! retry wait for an attempt that is in its log, and then looks for the kept reply in its store. That reply also comes
//! before a quota, whose refusal would tell the client that nothing was changed.
//!
//! A small write of a session skips this, because a look into the store costs as much as its place in an entry. So does
//! a write that is newer than all large ones that this leader has accepted of its session, which therefore keeps its order.

use std::collections::BTreeMap;
use std::mem;

use drey_types::error::Error;
use drey_types::name::BucketName;
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, ReadOp, Reply, Write};
use drey_types::{GroupId, LogIndex, RequestId};

use crate::scheduler::queue::Identity;
use crate::shard::Shard;
use crate::shard::requests::Stage;

/// The most sessions whose latest write is remembered. The retry of a forgotten one goes through the log.
const SESSIONS_MAX: usize = 4_096;

/// What the leaders of a shard remember of the writes whose retries they look up.
#[derive(Default)]
pub(super) struct Retries {
    /// The accepted writes that are not applied yet.
    attempts: BTreeMap<(GroupId, Identity), Attempt>,
    /// For each session, the highest sequence number among those writes, applied or not.
    latest: BTreeMap<(GroupId, u64), u64>,
}

struct Attempt {
    bucket: BucketName,
    /// The write is in this entry or in an earlier one. `None` until it is proposed.
    index: Option<LogIndex>,
    /// The later requests with its id.
    retries: Vec<RequestId>,
}

impl Retries {
    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
    }

    /// Notes that a leader is about to accept a write.
    pub(super) fn accept(&mut self, group: GroupId, command: &Command, cost: Cost) {
        let Some(id) = command.id.filter(|id| id.is_keyed() || cost.takes_turns()) else { return };
        let attempt = || Attempt { bucket: command.bucket.clone(), index: None, retries: Vec::new() };
        self.attempts.entry((group, Identity::of(id))).or_insert_with(attempt);
        if !id.is_keyed() {
            if self.latest.len() >= SESSIONS_MAX {
                self.latest.clear();
            }
            let latest = self.latest.entry((group, id.session)).or_default();
            *latest = id.sequence.max(*latest);
        }
    }
}

impl Shard {
    /// Returns whether this node leads the group, and must find out whether the write is a retry.
    pub(super) fn needs_lookup(&self, group: GroupId, command: &Command, cost: Cost) -> bool {
        let Some(id) = command.id else { return false };
        let Some(replica) = self.replicas.get(&group) else { return false };
        let is_known = || self.retries.latest.get(&(group, id.session)).is_some_and(|latest| id.sequence <= *latest);
        (id.is_keyed() || (cost.takes_turns() && is_known()) || replica.exceeds_bound(command))
            && replica.takes_writes()
            && !matches!(command.write, Write::OpenSession)
    }

    /// Begins the lookup for a write that has reached its leader.
    pub(super) fn look_up(&mut self, request: RequestId) {
        let Some(pending) = self.requests.get_mut(request) else { return };
        let (Stage::Leader { group, command, .. } | Stage::LookingUp { group, command }) =
            mem::replace(&mut pending.stage, Stage::Here)
        else {
            unreachable!("only a write that is not accepted yet is looked up");
        };
        let id = command.id.expect("only a write with an id is looked up");
        match self.retries.attempts.get_mut(&(group, Identity::of(id))) {
            Some(attempt) => attempt.retries.push(request),
            None => {
                let read = ReadOp::KeptReply { bucket: command.bucket.clone(), id };
                self.replicas.get_mut(&group).expect("it has led the group").read_stale(request, read);
            }
        }
        pending.stage = Stage::LookingUp { group, command };
    }

    /// Takes an answer to a request. Returns true if it is the result of a lookup that has found nothing, so that the
    /// write continues. A kept error counts as nothing, and the state machine repeats it.
    pub(super) fn continue_after_lookup(&mut self, request: RequestId, answer: &Result<Reply, Error>) -> bool {
        if !matches!(answer, Ok(Reply::Done) | Err(Error::NotReady(_) | Error::Overloaded(_))) {
            return false;
        }
        let Some(pending) = self.requests.get_mut(request) else { return false };
        if !matches!(pending.stage, Stage::LookingUp { .. }) {
            return false;
        }
        let Stage::LookingUp { group, command } = mem::replace(&mut pending.stage, Stage::Here) else { return false };
        pending.is_looked_up = true;
        let until_ms = self.last_tick_ms + self.config.timing.leader_wait_ms;
        self.requests.wait_for_leader(request, Stage::Leader { group, command, until_ms }, false);
        true
    }

    /// Forgets the attempts that are applied, or whose leader has stepped down, and looks up their retries.
    pub(super) fn release_retries(&mut self) {
        if self.retries.is_idle() {
            return;
        }
        let mut released = Vec::new();
        self.retries.attempts.retain(|(group, _), attempt| {
            let replica = &self.replicas[group];
            attempt.index = attempt.index.or_else(|| replica.index_of_accepted_writes(&attempt.bucket));
            let is_open = replica.raft.is_leader() && attempt.index.is_none_or(|index| index > replica.applied_index());
            if !is_open {
                released.append(&mut attempt.retries);
            }
            is_open
        });
        released.into_iter().for_each(|request| self.look_up(request));
    }
}
