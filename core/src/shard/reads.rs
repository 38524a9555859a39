//! Brings reads to a replica that can answer them, so that clients may ask any node.
//!
//! Usually, this node's own replica answers. A linearizable read goes to the leader instead if the
//! entries that it waits for do not arrive (the disk is full), if they take longer than an election
//! (the disk is slow or stalled), or if this replica's state is wrong. The leader treats it like a
//! read of its own clients, but never sends it to another member.
//!
//! A replica that has never had the data treats a local read as a linearizable one.

use std::mem;
use std::ops::ControlFlow;

use drey_types::error::Error;
use drey_types::format::{
    FORMAT_OLDEST, FORMAT_WITH_BOUNDS, FORMAT_WITH_BUCKET_STATES, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_FORKS,
    FORMAT_WITH_HISTORY, FORMAT_WITH_KEYSPACES,
};
use drey_types::limits::WATCHES_WAITING_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::KeyRange;
use drey_types::operation::AwaitedExpiry;
use drey_types::operation::{Page, ReadMode, ReadOp, Reply};
use drey_types::placement::{SYSTEM_GROUP, group_of};
use drey_types::{GroupId, NodeId, RequestId, Tick, Ticket};

use crate::output::Output;
use crate::replica::proposals::Waiter;
use crate::replica::read_index::{ExpiringRead, Impatience, ReadForLeader, WaitingRead};
use crate::shard::Shard;
use crate::shard::requests::{Forwarder, Pending, Progress, Stage};
use crate::storage_jobs::job::StorageJob;
use crate::wire::can_carry;
use crate::wire::envelope::{Body, Envelope};

impl Shard {
    /// Takes a read of this node.
    pub(super) fn accept_read(
        &mut self,
        now: Tick,
        (id, deadline_ms): (RequestId, u64),
        group: GroupId,
        mode: ReadMode,
        op: ReadOp,
        out: &mut Vec<Output>,
    ) -> Result<(), Error> {
        let shard = self.config.shard;
        let replica = self
            .replicas
            .get_mut(&group)
            .ok_or_else(|| Error::NotReady(format!("group {group} is not on shard {shard}")))?;
        op.validate()?;
        let is_watch = op.is_watch();
        if is_watch && let Some(error) = replica.refuses_watches() {
            return Err(error);
        }
        if is_watch && self.requests.watching() >= WATCHES_WAITING_MAX {
            return Err(Error::Overloaded(format!("{WATCHES_WAITING_MAX} watches are waiting, the maximum")));
        }
        let stage =
            if is_watch { Stage::Watching { group, next: None, progress: Progress::OfGroup } } else { Stage::Reading };
        let is_local_read = mode != ReadMode::Linearizable && !op.continues_scan();
        let pending = Pending { is_local_read, ..Pending::new(deadline_ms, stage) };
        if let Some(peer) = op.view_at() {
            self.requests.insert(id, pending);
            if self.peers_up.contains(&peer) {
                self.read_at(now, peer, group, id, op, out);
            } else {
                self.answers.push((Waiter::Local(id), view_lost(peer, &op)));
            }
            return Ok(());
        }
        self.requests.insert(id, pending);
        // The node's own questions and its watches are about this replica, whatever it has.
        let is_about_replica = is_watch
            || group == SYSTEM_GROUP
            || matches!(op, ReadOp::ChangesEnd | ReadOp::States { is_of_group: true, .. });
        match if replica.confirms_local_reads() && !is_about_replica { ReadMode::Linearizable } else { mode } {
            ReadMode::Linearizable if !op.continues_scan() && !is_on(Mutation::LocalReadForLinearizable) => {
                replica.read_linearizable(WaitingRead { id, op, stays: false });
            }
            _ => replica.read_stale(id, op),
        }
        Ok(())
    }

    /// Lets a read wait for the entry that removes what it has met.
    pub(super) fn await_expiry(&mut self, now: Tick, id: RequestId, awaited: AwaitedExpiry) {
        // Without a pending request, the read has been answered.
        let Some(pending) = self.requests.get(id) else { return };
        let Some(bucket) = awaited.read.bucket_at_present() else { return };
        let impatience = match pending.is_local_read {
            true => Impatience::ReadsAnyway,
            false => Impatience::AsksAgain { stays: self.execution.has_asked(id) },
        };
        if let Some(replica) = self.replicas.get_mut(&group_of(bucket, self.config.groups)) {
            replica.await_expiry(ExpiringRead { id, awaited, since_ms: now.mono_ms, impatience });
        }
    }

    /// Takes a read from a peer whose own replica cannot answer it.
    pub(super) fn read_for_peer(&mut self, now: Tick, forwarder: Forwarder, deadline_in_ms: u64, op: ReadOp) {
        if let Err(error) = self.check_request_limit() {
            return self.answers.push((Waiter::Peer(forwarder.group, forwarder.peer, forwarder.forward), Err(error)));
        }
        let Some(replica) = self.replicas.get_mut(&forwarder.group) else { return };
        let deadline_ms = now.mono_ms.saturating_add(deadline_in_ms);
        let id = self.requests.insert_of_peer(forwarder, deadline_ms, Stage::Reading);
        if op.continues_scan() {
            replica.read_stale(id, op);
        } else {
            replica.read_linearizable(WaitingRead { id, op, stays: false });
        }
    }

    /// Sends the reads to the leaders that the replicas left to them in this turn.
    pub(super) fn send_reads_to_leaders(&mut self, now: Tick, out: &mut Vec<Output>) {
        for ReadForLeader { group, mut read } in mem::take(&mut self.reads_for_leaders) {
            read.op = read.op.substitute().unwrap_or(read.op);
            // Without a pending request, the read has been answered.
            let Some(pending) = self.requests.get_mut(read.id) else { continue };
            let Some(replica) = self.replicas.get_mut(&group) else { continue };
            let leader = replica.route_to_leader(&self.peers_up, &self.config.timing, pending.forwarder.is_none());
            if read.op == ReadOp::ReadIndex {
                self.answers.push((Waiter::Local(read.id), Ok(Reply::Done)));
            } else if pending.forwarder.is_some() || read.stays || !can_carry(&read.op) {
                let why = format!("group {group}: node {} is behind: ask another node", self.config.node);
                self.answers.push((Waiter::Local(read.id), Err(Error::NotReady(why))));
            } else if let Some(leader) = leader {
                let is_older = self.formats.get(&leader).is_some_and(|format| *format < format_of(&read.op));
                match if is_older { for_older_leader(read.op) } else { ControlFlow::Continue(read.op) } {
                    ControlFlow::Break(answer) => self.answers.push((Waiter::Local(read.id), answer)),
                    ControlFlow::Continue(op) => self.read_at(now, leader, group, read.id, op, out),
                }
            } else {
                replica.read_linearizable(read);
            }
        }
    }

    /// Sends a read to a peer.
    fn read_at(&mut self, now: Tick, peer: NodeId, group: GroupId, id: RequestId, op: ReadOp, out: &mut Vec<Output>) {
        let forward = self.requests.forward(id);
        let Some(pending) = self.requests.get_mut(id) else { return };
        let left_ms = pending.deadline_ms.saturating_sub(now.mono_ms);
        // A repeated request for the next page would skip a page.
        let (deadline_in_ms, until_ms) = if op.continues_scan() {
            (left_ms, u64::MAX)
        } else {
            let wait_ms = self.config.timing.leader_wait_ms;
            (left_ms.min(wait_ms), now.mono_ms + wait_ms)
        };
        let takes_limits =
            self.formats.get(&peer).is_some_and(|format| self.config.format.min(*format) >= FORMAT_WITH_FORKS);
        let sent = if takes_limits { op.clone() } else { op.clone().up_to(usize::MAX) };
        out.push(Output::Send(peer, Envelope { group, body: Body::Read { id: forward, deadline_in_ms, op: sent } }));
        pending.stage = Stage::ReadingAt { group, op, peer, forward, until_ms };
    }

    /// Takes back the reads that a peer did not answer: it may be gone, or its program may be too
    /// old. Called once per tick.
    ///
    /// Only a new leader gets such a read again. A second message to the same leader would probably
    /// be lost like the first, or add to the load of a slow one.
    pub(super) fn read_unanswered(&mut self, now: Tick) {
        for id in self.requests.unanswered(now.mono_ms) {
            self.read_again(id, true);
        }
    }

    /// Takes a read back from a peer. If it `stays`, this node's replica answers it, unless the
    /// leader changes.
    pub(super) fn read_again(&mut self, id: RequestId, stays: bool) {
        let Some(Stage::ReadingAt { group, op, peer, .. }) = self.requests.take_back(id) else { return };
        if op.continues_scan() {
            return self.answers.push((Waiter::Local(id), view_lost(peer, &op)));
        }
        if let (Some(pending), Some(replica)) = (self.requests.get_mut(id), self.replicas.get_mut(&group)) {
            pending.stage = Stage::Reading;
            // A new leader may answer.
            let stays = stays && replica.raft.leader() == Some(peer);
            replica.read_linearizable(WaitingRead { id, op, stays });
        }
    }

    /// Takes a peer's answer to a read.
    pub(super) fn read_answered(&mut self, from: NodeId, group: GroupId, id: RequestId, reply: Result<Reply, Error>) {
        let Some(Pending { stage: Stage::ReadingAt { op, .. }, is_local_read, .. }) = self.requests.get(id) else {
            return;
        };
        if *is_local_read && let Some(replica) = self.replicas.get_mut(&group) {
            replica.note_local_read_at_peer();
        }
        let continues_scan = op.continues_scan();
        let mut reply = reply.map(|reply| match reply {
            Reply::TooLarge { bytes, .. } => Reply::TooLarge { bytes, read: Box::new(op.clone()) },
            reply => op.bound(reply),
        });
        let leader = self.replicas.get(&group).and_then(|replica| replica.raft.leader());
        match &mut reply {
            // The question had an earlier deadline than the read.
            Err(Error::DeadlineExceeded) if !continues_scan => return self.read_again(id, true),
            // The peer is no longer the leader, or was a relay.
            Err(Error::NotReady(_) | Error::NoLeader) if !continues_scan && leader != Some(from) => {
                if let Some(replica) = self.replicas.get_mut(&group) {
                    replica.reachability.relay_failed(from);
                }
                return self.read_again(id, false);
            }
            // The peer has the view of the scan.
            Ok(Reply::Page(Page { next: Some(view), .. })) => view.at = Some(from),
            _ => {}
        }
        self.answers.push((Waiter::Local(id), reply));
    }

    /// Drops a peer's answer to a read that was already answered. If the peer keeps a view for it,
    /// that is closed.
    pub(super) fn drop_late_answer(
        &mut self,
        from: NodeId,
        group: GroupId,
        reply: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        if let Ok(Reply::Page(Page { next: Some(view), .. })) = reply {
            let (id, deadline_in_ms) = (self.requests.unanswered_forward(), self.config.timing.leader_wait_ms);
            let body = Body::Read { id, deadline_in_ms, op: ReadOp::ScanEnd { view } };
            out.push(Output::Send(from, Envelope { group, body }));
        }
    }

    /// Closes this node's view for a page that came after the deadline.
    pub(super) fn close_view(&self, id: RequestId, answer: &Result<Reply, Error>, out: &mut Vec<Output>) {
        if let Ok(Reply::Page(Page { next: Some(view), .. })) = answer
            && view.at.is_none()
            && let Some(&group) = self.replicas.keys().next()
        {
            let reads = vec![(Ticket(id.0), ReadOp::ScanEnd { view: *view })];
            let now_ms = self.last_tick_ms;
            out.push(Output::Storage(StorageJob::Read { group, reads, now_ms, clock_ms: 0 }));
        }
    }
}

/// The answer to a scan whose view is on an unreachable peer. The end of a scan does not need the
/// view.
fn view_lost(peer: NodeId, op: &ReadOp) -> Result<Reply, Error> {
    match op {
        ReadOp::ScanEnd { .. } => Ok(Reply::Done),
        _ => Err(Error::Compacted(format!(
            "node {peer}, which serves this scan, is not reachable: start a new scan after the last key received"
        ))),
    }
}

/// Returns the format that a leader needs to answer a read.
fn format_of(read: &ReadOp) -> u16 {
    match read {
        ReadOp::Functions { .. } | ReadOp::Protected { .. } | ReadOp::Growing { .. } => FORMAT_WITH_BOUNDS,
        ReadOp::Imports { .. } | ReadOp::Policies { .. } => FORMAT_WITH_FORKS,
        ReadOp::States { .. } | ReadOp::KeptReply { .. } => FORMAT_WITH_BUCKET_STATES,
        ReadOp::Elements { .. } => FORMAT_WITH_COLLECTIONS,
        ReadOp::Keyspace { .. } => FORMAT_WITH_KEYSPACES,
        ReadOp::GetAt { .. }
        | ReadOp::ScanAt { .. }
        | ReadOp::KeyHistory { .. }
        | ReadOp::Histories { .. }
        | ReadOp::Export { .. }
        | ReadOp::StoredChanges(_) => FORMAT_WITH_HISTORY,
        ReadOp::Get { .. }
        | ReadOp::GetMany { .. }
        | ReadOp::Outlines { .. }
        | ReadOp::Count { .. }
        | ReadOp::Scan { .. }
        | ReadOp::ScanNext { .. }
        | ReadOp::ScanEnd { .. }
        | ReadOp::ListBuckets { .. }
        | ReadOp::DescribeBucket { .. }
        | ReadOp::Members
        | ReadOp::Changes { .. }
        | ReadOp::ReadIndex
        | ReadOp::ChangesEnd => FORMAT_OLDEST,
    }
}

/// Answers a read, or replaces it, for a leader whose version does not know it.
fn for_older_leader(read: ReadOp) -> ControlFlow<Result<Reply, Error>, ReadOp> {
    let scan = |bucket, range| {
        ControlFlow::Continue(ReadOp::Scan { bucket, range, limit: 0, reverse: false, keys_only: false })
    };
    match read {
        ReadOp::Export { bucket } => scan(bucket, KeyRange::default()),
        ReadOp::Elements { bucket, range, .. } => scan(bucket, range),
        ReadOp::Functions { .. } => ControlFlow::Break(Ok(Reply::Entry(None))),
        ReadOp::Imports { .. } | ReadOp::Policies { .. } => ControlFlow::Break(Ok(Reply::Entries(Vec::new()))),
        ReadOp::Protected { .. } | ReadOp::Growing { .. } => ControlFlow::Break(Ok(Reply::Buckets(Vec::new()))),
        ReadOp::Histories { buckets, .. } => ControlFlow::Break(Ok(Reply::Histories(vec![None; buckets.len()]))),
        ReadOp::States { .. } => {
            let why = "this node is behind, and its leader has an older version: ask another node";
            ControlFlow::Break(Err(Error::NotReady(why.to_owned())))
        }
        ReadOp::Keyspace { .. } => {
            ControlFlow::Break(Err(Error::NotReady("the leader has an older version, without keyspaces".to_owned())))
        }
        ReadOp::GetAt { bucket, .. } | ReadOp::ScanAt { bucket, .. } | ReadOp::KeyHistory { bucket, .. } => {
            ControlFlow::Break(Err(Error::no_history(&bucket)))
        }
        read => ControlFlow::Continue(read),
    }
}
