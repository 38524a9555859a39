//! The unanswered requests of a shard. Each gets one answer, at its deadline at the latest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drey_types::operation::{Command, ReadOp};
use drey_types::{GroupId, NodeId, RequestId, Version};

/// An unanswered request.
pub(super) struct Pending {
    pub deadline_ms: u64,
    pub stage: Stage,
    /// The peer that has sent the request. `None` if it is from a client of this node.
    pub forwarder: Option<Forwarder>,
    /// Whether the leader has found that a write is no [retry](super::retries).
    pub is_looked_up: bool,
    /// Whether it is a read for which the client would have accepted this node's own copy.
    pub is_local_read: bool,
}

impl Pending {
    /// Returns a request of this node.
    pub(super) fn new(deadline_ms: u64, stage: Stage) -> Pending {
        Pending { deadline_ms, stage, forwarder: None, is_looked_up: false, is_local_read: false }
    }
}

/// A peer that has forwarded a request.
pub(super) struct Forwarder {
    pub peer: NodeId,
    pub group: GroupId,
    /// The peer's number for the request.
    pub forward: u64,
}

/// The next event that a request needs.
pub(super) enum Stage {
    /// A write waits for its group's leader. Then it is forwarded or proposed.
    Leader { group: GroupId, command: Command, until_ms: u64 },
    /// A write waits until its leader knows whether it is a retry.
    LookingUp { group: GroupId, command: Command },
    /// A write waits for a peer's answer. If the peer did not propose the command, it is sent to
    /// another member.
    Peer { group: GroupId, command: Arc<Command>, peer: NodeId, forward: u64, sent_ms: u64, until_ms: u64 },
    /// A write waits for this node's log and store. It is proposed, or waits for earlier ones.
    Here,
    /// A read waits for this node's replica.
    Reading,
    /// A read waits for a peer's answer. If there is none until `until_ms`, it returns to this
    /// node's replica.
    ReadingAt { group: GroupId, op: ReadOp, peer: NodeId, forward: u64, until_ms: u64 },
    /// A read waits for a change. The store has none before `next`. None: the store has not
    /// answered yet.
    Watching { group: GroupId, next: Option<Version>, progress: Progress },
}

/// Who knows up to which version a waiting read has missed nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The replica: the bucket has the group's versions.
    OfGroup,
    /// The store: the bucket has history, and its own versions.
    OfBucket,
    /// The store was asked, and has one tick to answer.
    Requested,
}

impl Stage {
    /// The peer that was sent the request, and the number of the message.
    fn sent_to(&self) -> Option<(NodeId, u64)> {
        match self {
            Stage::Peer { peer, forward, .. } | Stage::ReadingAt { peer, forward, .. } => Some((*peer, *forward)),
            _ => None,
        }
    }
}

/// The unanswered requests of a shard.
#[derive(Default)]
pub(super) struct Requests {
    /// They are boxed, because the map moves its values whenever the oldest one is removed.
    pending: BTreeMap<RequestId, Box<Pending>>,
    /// The requests in `Stage::Watching`, each with its first deadline. They are apart from the others, so that a tick
    /// need not visit them.
    watches: BTreeMap<RequestId, (u64, Box<Pending>)>,
    /// The same, in the order of these deadlines.
    watch_deadlines: BTreeSet<(u64, RequestId)>,
    /// The requests that were sent to peers, by the number of the message.
    forwards: BTreeMap<u64, RequestId>,
    /// The requests in `Stage::Leader`, and maybe some that no longer are.
    leaderless: Vec<RequestId>,
    /// The requests that a leader has refused. They wait until the next tick.
    refused: Vec<RequestId>,
    next_forward: u64,
    /// The number of ids that the shard has given out.
    own_ids: u64,
}

impl Requests {
    /// `boot` must be different at each start of the node. Otherwise, an answer to a write from
    /// before a crash could match a new one.
    pub(super) fn new(boot: u64) -> Requests {
        Requests { next_forward: boot, ..Default::default() }
    }

    /// Returns the number of requests, without those that wait for a change.
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether nothing is left of any request.
    pub(super) fn is_idle(&self) -> bool {
        let Requests { pending, forwards, leaderless, refused, watches, watch_deadlines, next_forward: _, own_ids: _ } =
            self;
        pending.is_empty()
            && forwards.is_empty()
            && leaderless.is_empty()
            && refused.is_empty()
            && watches.is_empty()
            && watch_deadlines.is_empty()
    }

    /// Returns how many requests wait for a change.
    pub(super) fn watching(&self) -> usize {
        self.watches.len()
    }

    /// Adds a request.
    pub(super) fn insert(&mut self, id: RequestId, pending: Pending) {
        if matches!(pending.stage, Stage::Leader { .. }) {
            self.leaderless.push(id);
        }
        let is_new = if matches!(pending.stage, Stage::Watching { .. }) {
            self.watch_deadlines.insert((pending.deadline_ms, id));
            self.watches.insert(id, (pending.deadline_ms, Box::new(pending))).is_none()
        } else {
            self.pending.insert(id, Box::new(pending)).is_none()
        };
        assert!(is_new, "request ids are unique among the unanswered");
    }

    /// Adds a peer's request, with an id of this shard.
    pub(super) fn insert_of_peer(&mut self, forwarder: Forwarder, deadline_ms: u64, stage: Stage) -> RequestId {
        self.insert_with_own_id(Pending { forwarder: Some(forwarder), ..Pending::new(deadline_ms, stage) })
    }

    /// Adds a request that the shard makes to itself.
    pub(super) fn insert_own(&mut self, deadline_ms: u64, stage: Stage) -> RequestId {
        self.insert_with_own_id(Pending::new(deadline_ms, stage))
    }

    fn insert_with_own_id(&mut self, pending: Pending) -> RequestId {
        let id = RequestId(RequestId::OWN.0 + self.own_ids);
        self.own_ids += 1;
        self.insert(id, pending);
        id
    }

    pub(super) fn get(&self, id: RequestId) -> Option<&Pending> {
        self.pending.get(&id).or_else(|| Some(&self.watches.get(&id)?.1)).map(|pending| &**pending)
    }

    /// Returns whether a request is unanswered and within its deadline. A late one stays until the next tick.
    pub(super) fn is_wanted(&self, id: RequestId, now_ms: u64) -> bool {
        self.get(id).is_some_and(|pending| now_ms < pending.deadline_ms)
    }

    pub(super) fn get_mut(&mut self, id: RequestId) -> Option<&mut Pending> {
        self.pending.get_mut(&id).or_else(|| Some(&mut self.watches.get_mut(&id)?.1)).map(|pending| &mut **pending)
    }

    /// Lets a request wait for a leader again. If the leader itself has refused it, it waits until
    /// the next tick. Otherwise, the two nodes would exchange it as fast as the network allows.
    pub(super) fn wait_for_leader(&mut self, id: RequestId, stage: Stage, is_refused_by_leader: bool) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.stage = stage;
            if is_refused_by_leader { self.refused.push(id) } else { self.leaderless.push(id) }
        }
    }

    /// Lets a tick pass: refused requests are tried again.
    pub(super) fn tick(&mut self) {
        self.leaderless.append(&mut self.refused);
    }

    /// Returns the number of a message that forwards this request.
    pub(super) fn forward(&mut self, id: RequestId) -> u64 {
        let forward = self.unanswered_forward();
        self.forwards.insert(forward, id);
        forward
    }

    /// Returns the number of a message whose answer does not matter.
    pub(super) fn unanswered_forward(&mut self) -> u64 {
        self.next_forward = self.next_forward.wrapping_add(1);
        self.next_forward
    }

    /// Returns the request that was forwarded to this peer with this number, and forgets the
    /// number.
    pub(super) fn forwarded(&mut self, peer: NodeId, forward: u64) -> Option<RequestId> {
        let id = *self.forwards.get(&forward)?;
        let waits = self.pending.get(&id)?.stage.sent_to().is_some_and(|(to, _)| to == peer);
        waits.then(|| self.forwards.remove(&forward)).flatten()
    }

    pub(super) fn remove(&mut self, id: RequestId) -> Option<Pending> {
        let Some(pending) = self.pending.remove(&id) else {
            let (deadline_ms, watch) = self.watches.remove(&id)?;
            self.watch_deadlines.remove(&(deadline_ms, id));
            return Some(*watch);
        };
        if let Some((_, forward)) = pending.stage.sent_to() {
            self.forwards.remove(&forward);
        }
        Some(*pending)
    }

    /// Takes a request back from a peer. Returns its former stage.
    pub(super) fn take_back(&mut self, id: RequestId) -> Option<Stage> {
        let pending = self.pending.get_mut(&id)?;
        let (_, forward) = pending.stage.sent_to()?;
        self.forwards.remove(&forward);
        Some(std::mem::replace(&mut pending.stage, Stage::Here))
    }

    /// Returns the reads that a peer did not answer in time, sorted.
    pub(super) fn unanswered(&self, now_ms: u64) -> Vec<RequestId> {
        let is_late = |stage: &Stage| matches!(stage, Stage::ReadingAt { until_ms, .. } if *until_ms <= now_ms);
        self.pending.iter().filter(|(_, pending)| is_late(&pending.stage)).map(|(&id, _)| id).collect()
    }

    /// Returns the requests whose deadline has passed, or that have waited too long for a leader,
    /// sorted. The deadline of a watch can have moved by a tick.
    pub(super) fn late(&self, now_ms: u64, tick_ms: u64) -> Vec<RequestId> {
        let late = self.pending.iter().filter(|(_, pending)| {
            let leader_is_late = matches!(pending.stage, Stage::Leader { until_ms, .. } if until_ms <= now_ms);
            pending.deadline_ms <= now_ms || leader_is_late
        });
        let mut late: Vec<RequestId> = late.map(|(&id, _)| id).collect();
        let due = self.watch_deadlines.iter().take_while(|(deadline_ms, _)| *deadline_ms <= now_ms + tick_ms);
        late.extend(due.map(|(_, id)| *id).filter(|id| !self.is_wanted(*id, now_ms)));
        late.sort_unstable();
        late
    }

    /// Takes the requests that wait for a leader. The caller puts back those that still do.
    pub(super) fn take_leaderless(&mut self) -> Vec<RequestId> {
        std::mem::take(&mut self.leaderless)
    }

    /// Puts back requests that still wait for a leader.
    pub(super) fn keep_leaderless(&mut self, ids: Vec<RequestId>) {
        self.leaderless.extend(ids);
    }

    /// Returns the requests that wait for an answer of this peer.
    pub(super) fn with_peer(&self, peer: NodeId) -> Vec<RequestId> {
        let with = self.pending.iter().filter(|(_, pending)| pending.stage.sent_to().is_some_and(|(to, _)| to == peer));
        with.map(|(&id, _)| id).collect()
    }

    /// Returns the requests that wait for a change.
    pub(super) fn watches(&self) -> impl Iterator<Item = (RequestId, &Pending)> {
        self.watches.iter().map(|(&id, (_, watch))| (id, &**watch))
    }

    /// Returns all other requests.
    pub(super) fn without_watches(&self) -> impl Iterator<Item = (RequestId, &Pending)> {
        self.pending.iter().map(|(&id, pending)| (id, &**pending))
    }

    pub(super) fn all(&self) -> Vec<RequestId> {
        self.pending.keys().chain(self.watches.keys()).copied().collect()
    }
}
