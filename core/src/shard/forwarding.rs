//! Accepts requests, brings writes to the leader of their group, and returns the answers.

use std::mem;
use std::sync::Arc;

use drey_types::disk_space::Verdict;
use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::limits::REQUESTS_PENDING_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, Operation, ReadOp, Reply, Request, WriteId};
use drey_types::{GroupId, NodeId, RequestId, Tick};

use crate::output::Output;
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::execution::Work;
use crate::shard::requests::{Forwarder, Pending, Stage};
use crate::wire::envelope::{Body, Envelope};

impl Shard {
    /// Takes a request of this node.
    pub(super) fn request(&mut self, now: Tick, id: RequestId, request: Request, out: &mut Vec<Output>) {
        if let Err(error) = self.check_request_limit() {
            return out.push(Output::Reply(id, Err(error)));
        }
        let deadline_ms = request.deadline_ms;
        let outcome = match request.operation {
            Operation::Status => return out.push(Output::Reply(id, Ok(Reply::Status(self.status())))),
            Operation::PauseWrites(paused) => {
                self.writes_paused = paused;
                return out.push(Output::Reply(id, Ok(Reply::Status(self.status()))));
            }
            Operation::Write(command) => self.accept_write(now, id, deadline_ms, command),
            Operation::Transfer(group, to) => {
                let answer = self.transfer(now, group, to, out);
                return out.push(Output::Reply(id, answer));
            }
            Operation::Read(group, mode, op) => self.accept_read(now, (id, deadline_ms), group, mode, op, out),
        };
        if let Err(error) = outcome {
            out.push(Output::Reply(id, Err(error)));
        }
    }

    /// Refuses a request if too many are unanswered.
    pub(super) fn check_request_limit(&mut self) -> Result<(), Error> {
        if self.requests.len() < REQUESTS_PENDING_MAX {
            return Ok(());
        }
        self.requests_refused += 1;
        Err(Error::Overloaded(format!("{REQUESTS_PENDING_MAX} requests are waiting, the maximum")))
    }

    fn accept_write(&mut self, now: Tick, id: RequestId, deadline_ms: u64, mut command: Command) -> Result<(), Error> {
        command.validate()?;
        let group = command.group(self.config.groups);
        if command.id.take_if(|id| *id == WriteId::AUTOMATIC).is_some() && self.repeats_calls(group) {
            return self.accept_call(id, deadline_ms, Work::Write(command));
        }
        if !self.replicas.contains_key(&group) {
            return Err(Error::NotReady(format!("group {group} is not on shard {}", self.config.shard)));
        }
        let until_ms = now.mono_ms + self.config.timing.leader_wait_ms;
        self.requests.insert(id, Pending::new(deadline_ms, Stage::Leader { group, command, until_ms }));
        Ok(())
    }

    /// Takes a write that a peer has forwarded. If another member is the leader, which that peer
    /// may not reach, the write is forwarded again. It cannot go in a circle, because the next
    /// member either is the leader or knows a later term.
    pub(super) fn write_for_peer(
        &mut self,
        now: Tick,
        forwarder: Forwarder,
        deadline_in_ms: u64,
        command: Command,
        out: &mut Vec<Output>,
    ) {
        let (group, waiter) = (forwarder.group, Waiter::Peer(forwarder.group, forwarder.peer, forwarder.forward));
        if let Err(error) = command.validate().and_then(|()| self.preflight(now, &command)) {
            return self.answers.push((waiter, Err(error)));
        }
        if command.group(self.config.groups) != group {
            let error = Error::invalid("the bucket belongs to another group");
            return self.answers.push((waiter, Err(error)));
        }
        let (linked, timing) = (&self.peers_up, &self.config.timing);
        let leader = self.replicas.get(&group).and_then(|replica| replica.route_to_leader(linked, timing, false));
        let cost = Cost::of(&command);
        let waits = self.is_fenced(group, &command)
            || self.must_queue(now, group, &command, cost)
            || self.needs_lookup(group, &command, cost);
        if leader.is_none_or(|leader| leader == forwarder.peer) && !waits {
            self.retries.accept(group, &command, cost);
            return self.with_replica(now, group, out, |replica, turn| replica.write(command, cost, waiter, turn));
        }
        if let Err(error) = self.check_request_limit() {
            return self.answers.push((waiter, Err(error)));
        }
        // The write waits for a fence or for its turn, or is forwarded in this turn. If the leader
        // refuses it, the peer gets the answer.
        let until_ms = now.mono_ms + self.config.timing.tick_ms;
        let deadline_ms = now.mono_ms.saturating_add(deadline_in_ms);
        self.requests.insert_of_peer(forwarder, deadline_ms, Stage::Leader { group, command, until_ms });
    }

    /// Brings the waiting writes to their group's leader, on this node or on a peer.
    pub(super) fn send_to_leaders(&mut self, now: Tick, out: &mut Vec<Output>) {
        self.release_retries();
        let mut waiting = self.requests.take_leaderless();
        waiting.retain(|&id| !self.send_to_leader(now, id, out));
        self.requests.keep_leaderless(waiting);
        self.release_queued_writes(now, out);
    }

    /// Returns whether the write no longer waits for a leader.
    pub(super) fn send_to_leader(&mut self, now: Tick, id: RequestId, out: &mut Vec<Output>) -> bool {
        // Without a pending request, the write has been answered.
        let Some(&Pending { stage: Stage::Leader { group, ref command, .. }, is_looked_up, .. }) =
            self.requests.get(id)
        else {
            return true;
        };
        let Some(replica) = self.replicas.get(&group) else { return true };
        // A new cluster soon knows which format all its members can read.
        if !self.is_readable_by_all(command) || self.must_wait(command) {
            return false;
        }
        // A leader refuses writes while it transfers its leadership, so they wait for the next one.
        let leads = replica.takes_writes();
        let cost = if leads { Cost::of(command) } else { Cost::default() };
        if leads && !is_looked_up && self.needs_lookup(group, command, cost) {
            self.look_up(id);
            return true;
        }
        // They also wait if this node's disk space is low, and another member can lead.
        let verdict = leads.then(|| self.disk_spaces.judge(command, self.config.node, || replica.raft.voters()));
        let is_fenced = self.is_fenced(group, command);
        let pending = self.requests.get_mut(id).expect("it was just found");
        if let (true, Stage::Leader { until_ms, .. }) = (is_fenced, &mut pending.stage) {
            *until_ms = now.mono_ms + self.config.timing.leader_wait_ms;
        }
        let deadline_in_ms = pending.deadline_ms.saturating_sub(now.mono_ms);
        // A peer's request goes only to the leader. Otherwise, two relays could send it back and
        // forth.
        let may_relay = pending.forwarder.is_none();
        let peer = replica.route_to_leader(&self.peers_up, &self.config.timing, may_relay);
        if is_fenced || verdict == Some(Verdict::WaitForOtherLeader) || (!leads && peer.is_none()) {
            return false;
        }
        let Stage::Leader { command, until_ms, .. } = mem::replace(&mut pending.stage, Stage::Here) else {
            return true;
        };
        if leads {
            match self.preflight(now, &command) {
                Err(error) => self.answers.push((Waiter::Local(id), Err(error))),
                Ok(()) if self.must_queue(now, group, &command, cost) => self.queue_write(group, id, command, cost),
                Ok(()) => {
                    self.retries.accept(group, &command, cost);
                    self.with_replica(now, group, out, |replica, turn| {
                        replica.write(command, cost, Waiter::Local(id), turn)
                    });
                }
            }
        } else if let Some(peer) = peer {
            let (forward, command) = (self.requests.forward(id), Arc::new(command));
            let body = Body::Forward { id: forward, deadline_in_ms, command: Arc::clone(&command) };
            out.push(Output::Send(peer, Envelope { group, body }));
            if let Some(pending) = self.requests.get_mut(id) {
                pending.stage = Stage::Peer { group, command, peer, forward, sent_ms: now.mono_ms, until_ms };
            }
        }
        true
    }

    /// Answers the requests of groups whose leader and majority are out of reach, and the watches of
    /// stalled replicas, so that clients try another node. Called once per tick.
    pub(super) fn refuse_cut_off(&mut self) {
        let (replicas, timing) = (&mut self.replicas, &self.config.timing);
        let is_lost = |group: &GroupId| replicas.get(group).is_some_and(|replica| replica.reachability.is_lost());
        let is_silent = |group: &GroupId, peer: NodeId| {
            replicas.get(group).is_some_and(|replica| !replica.reachability.is_heard_lately(peer, timing))
        };
        let is_replaced = |group: &GroupId, peer: NodeId| {
            replicas.get(group).is_some_and(|replica| {
                replica.raft.leader().is_some_and(|leader| leader != peer)
                    && replica.reachability.is_silent(peer, timing)
            })
        };
        // A silent peer may have proposed the write, and may still have a majority. A former leader
        // that is in reach has answered by now.
        let unanswered = if is_on(Mutation::NoLeaderForForwarded) { Error::NoLeader } else { Error::OutcomeUnknown };
        let mut reads_at_peers = Vec::new();
        let mut watches = Vec::new();
        let ends_watches =
            replicas.values().any(|replica| replica.refuses_watches().is_some() || replica.reachability.is_lost());
        let concerned_watches = ends_watches.then(|| self.requests.watches()).into_iter().flatten();
        for (id, pending) in self.requests.without_watches().chain(concerned_watches) {
            let error = match &pending.stage {
                Stage::Leader { group, .. } if is_lost(group) => Error::NoLeader,
                Stage::Peer { group, peer, .. } if is_silent(group, *peer) => unanswered.clone(),
                // The shard settles its own writes with the next leader, and need not wait for the former one.
                Stage::Peer { group, peer, command, .. }
                    if id >= RequestId::OWN
                        && pending.forwarder.is_none()
                        && command.id.is_some()
                        && is_replaced(group, *peer) =>
                {
                    Error::OutcomeUnknown
                }
                Stage::ReadingAt { group, op, .. } if is_lost(group) && !op.continues_scan() => {
                    reads_at_peers.push(id);
                    continue;
                }
                // Another node may have further changes.
                Stage::Watching { group, .. } => {
                    let Some(replica) = replicas.get(group) else { continue };
                    let lost = replica.reachability.is_lost().then_some(Error::NoLeader);
                    let Some(error) = replica.refuses_watches().or(lost) else { continue };
                    watches.push((id, *group));
                    error
                }
                _ => continue,
            };
            self.answers.push((Waiter::Local(id), Err(error)));
        }
        for (id, group) in watches {
            if let Some(replica) = replicas.get_mut(&group) {
                replica.read_stale(id, ReadOp::ChangesEnd);
            }
        }
        for replica in replicas.values_mut().filter(|replica| replica.reachability.is_lost()) {
            let reads = replica.take_leaderless_reads();
            self.answers.extend(reads.into_iter().map(|read| (Waiter::Local(read.id), Err(Error::NoLeader))));
        }
        // The next tick refuses these.
        reads_at_peers.into_iter().for_each(|id| self.read_again(id, false));
    }

    /// Takes a peer's answer to a forwarded request. If the peer did not propose the write, another
    /// member may.
    pub(super) fn forward_reply(
        &mut self,
        now: Tick,
        from: NodeId,
        group: GroupId,
        forward: u64,
        reply: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        let Some(id) = self.requests.forwarded(from, forward) else {
            return self.drop_late_answer(from, group, reply, out);
        };
        let Some(pending) = self.requests.get_mut(id) else { return };
        match mem::replace(&mut pending.stage, Stage::Here) {
            Stage::Peer { group, command, sent_ms, until_ms, .. } if reply == Err(Error::NoLeader) => {
                let Some(replica) = self.replicas.get_mut(&group) else { return };
                let is_from_leader = replica.raft.leader() == Some(from);
                if is_from_leader {
                    replica.reachability.refused(from)
                } else {
                    replica.reachability.relay_failed(from)
                }
                // The time for which a leader has kept the write waiting was no time without a leader.
                let kept_ms = now.mono_ms.saturating_sub(sent_ms);
                let until_ms = until_ms + if kept_ms >= self.config.timing.election_ms() { kept_ms } else { 0 };
                let command = Arc::unwrap_or_clone(command);
                self.requests.wait_for_leader(id, Stage::Leader { group, command, until_ms }, is_from_leader);
            }
            stage @ Stage::ReadingAt { .. } => {
                pending.stage = stage;
                self.read_answered(from, group, id, reply);
            }
            _ => self.answers.push((Waiter::Local(id), reply)),
        }
    }

    /// Sends the collected answers to the callers of this node, and to peers.
    pub(super) fn send_answers(&mut self, out: &mut Vec<Output>) {
        let mut answers = mem::take(&mut self.answers);
        for (waiter, answer) in answers.drain(..) {
            match waiter {
                Waiter::Local(id) if self.continue_after_lookup(id, &answer) => {}
                Waiter::Local(id) => {
                    match self.requests.remove(id) {
                        Some(Pending { forwarder: Some(Forwarder { peer, group, forward }), .. }) => {
                            out.push(self.reply_to(peer, group, forward, answer));
                        }
                        Some(_) if id >= RequestId::OWN => self.execution.answers.push((id, answer)),
                        Some(_) => out.push(Output::Reply(id, answer)),
                        // The request was answered at its deadline.
                        None => self.close_view(id, &answer, out),
                    }
                }
                Waiter::Peer(group, peer, forward) => out.push(self.reply_to(peer, group, forward, answer)),
                Waiter::Nobody => {}
            }
        }
        // This reuses the memory.
        self.answers = answers;
    }

    fn reply_to(&self, peer: NodeId, group: GroupId, forward: u64, mut reply: Result<Reply, Error>) -> Output {
        if self.formats.get(&peer).is_none_or(|format| *format < FORMAT_WITH_BOUNDS) {
            reply.iter_mut().for_each(Reply::for_older_member);
        }
        Output::Send(peer, Envelope { group, body: Body::ForwardReply { id: forward, reply } })
    }
}
