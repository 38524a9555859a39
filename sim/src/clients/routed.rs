//! Clients that share drey's client library. [`drey_client::logic`] decides where a request goes
//! and whether it may be repeated, as it does with gRPC. This file provides its network and its
//! clock. The checkers see a request only once, however often it was sent: what the library reports
//! must be true.

use std::collections::VecDeque;

use drey_client::Code;
use drey_client::logic::{Call, ClusterView, EndpointId, GroupView, Kind, Outcome, RetryPolicy, Router, Step, Verdict};
use drey_core::mutation::{Mutation, is_on};
use drey_core::operation::{Operation, ReadMode, Reply, ShardStatus, Write};
use drey_core::system::Members;
use drey_core::{Error, NodeId, RequestId};

use super::{Clients, PendingRequest, State, Task};
use crate::clients::operator::{address_of, host_of, host_of_address};
use crate::node::CLUSTER;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::shared::Shared;

/// The deadline of a request through the library, as a multiple of that of a single attempt.
const DEADLINES: u64 = 3;
/// How long an abandoned attempt may still be in transit.
const ABANDONED_AFTER_MS: u64 = 5_000;
/// The timeout of requests for leaders and members.
const REFRESH_TIMEOUT_MS: u64 = 500;

/// A program that uses the client library: what it knows about the cluster, and its requests.
pub(super) struct LibraryClient {
    router: Router,
    /// One in this many clients is a thread of the program.
    every: usize,
    /// The requests by client.
    calls: Vec<Option<RoutedCall>>,
    refresh: Option<Refresh>,
    /// The hosts that the program was started with, and those of the latest members that it has
    /// learned, with the number of membership changes. It must find any of them that is still a
    /// member.
    initial_hosts: Vec<usize>,
    learned: (u64, Vec<usize>),
    /// Abandoned attempts, and until when they may still arrive.
    abandoned: VecDeque<(u64, RequestId)>,
}

/// A request with its attempts.
struct RoutedCall {
    call: Call,
    operation: Operation,
    /// The current attempt: its host, and how often that host's process was started.
    sent: Option<(usize, u64)>,
}

/// A request for leaders and members.
struct Refresh {
    id: RequestId,
    endpoint: EndpointId,
    until_ms: u64,
}

impl LibraryClient {
    /// Creates the program of a plan, if it has one.
    pub(super) fn draw(plan: &Plan) -> Option<LibraryClient> {
        let every = plan.workloads.routed_every;
        if every == 0 {
            return None;
        }
        let mut rng = Rng::stream(plan.seed, "program", 0);
        let policy = RetryPolicy {
            attempt_timeout_ms: rng.between(200, 700),
            backoff_cap_ms: *rng.pick(&[50, 1_000]),
            refresh_interval_ms: rng.between(500, 5_000),
            ..RetryPolicy::default()
        };
        // It starts with the addresses of some founders, and must find the others.
        let mut hosts: Vec<usize> = (1..=plan.nodes).collect();
        rng.shuffle(&mut hosts);
        hosts.truncate(rng.between(1, 3) as usize);
        let router = Router::new(policy, hosts.iter().copied().map(address_of), rng.next_u64());
        Some(LibraryClient {
            router,
            every,
            calls: Vec::new(),
            refresh: None,
            initial_hosts: hosts,
            learned: (0, Vec::new()),
            abandoned: VecDeque::new(),
        })
    }
}

impl LibraryClient {
    fn call_of(&self, client: usize) -> Option<&RoutedCall> {
        self.calls.get(client)?.as_ref()
    }

    /// Returns whether it knows one of these hosts.
    fn knows_any(&self, hosts: &[usize]) -> bool {
        hosts.iter().any(|host| self.initial_hosts.contains(host) || self.learned.1.contains(host))
    }

    fn end(&mut self, client: usize) -> Option<RoutedCall> {
        self.calls.get_mut(client)?.take()
    }
}

impl Clients {
    /// Returns whether the library decides where the client's current request goes. Some tasks are
    /// for a certain node. A program that knows no present member cannot find any: its operator
    /// would restart it with new addresses.
    pub(super) fn is_routed(&self, client: usize) -> bool {
        let Some(library) = &self.library else { return false };
        let State::Waiting { task, .. } = &self.states[client] else { return false };
        let anywhere = match task {
            None => true,
            Some(Task::Put(..) | Task::Script(..) | Task::Look(..) | Task::Stray(..) | Task::Tell(..)) => false,
            Some(Task::Read(_, node)) => node.is_none(),
            Some(_) => true,
        };
        anywhere && self.uses_router(client, library) && library.knows_any(&self.hosts)
    }

    fn uses_router(&self, client: usize, library: &LibraryClient) -> bool {
        self.workload_client(client).is_none() && client % library.every == library.every - 1
    }

    /// Returns whether a client can perform a task.
    pub(super) fn can_take(&self, client: usize, task: &Task) -> bool {
        !matches!(task, Task::Reach(_))
            || self.library.as_ref().is_some_and(|library| self.uses_router(client, library))
    }

    /// Passes a client's request to the library instead of sending it.
    pub(super) fn start_routed_call(&mut self, client: usize, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let State::Waiting { id, .. } = self.states[client] else { return None };
        let PendingRequest { operation, deadline_in_ms } = shared.exchange.requests.remove(&id)?;
        let library = self.library.as_mut()?;
        let timeout_ms = deadline_in_ms * DEADLINES;
        let call = library.router.begin(shared.now_ms, kind(&operation), bucket(&operation), timeout_ms);
        library.calls.resize_with(library.calls.len().max(client + 1), || None);
        library.calls[client] = Some(RoutedCall { call, operation, sent: None });
        self.advance_call(client, shared)
    }

    /// Returns whether the library handles the client's request.
    pub(super) fn has_routed_call(&self, client: usize) -> bool {
        self.library.as_ref().is_some_and(|library| library.call_of(client).is_some())
    }

    /// Performs the next step of a request. Returns the host and the id of what must be sent now,
    /// if anything.
    pub(super) fn advance_call(&mut self, client: usize, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let now_ms = shared.now_ms;
        loop {
            let library = self.library.as_mut()?;
            let routed = library.calls.get_mut(client).and_then(Option::as_mut)?;
            match library.router.next(now_ms, &mut routed.call) {
                Step::Wait { until_ms } => {
                    self.wait_until(client, until_ms);
                    return None;
                }
                Step::GiveUp(code) => {
                    self.finish_call(client, Err(error_of(code)), shared);
                    return None;
                }
                Step::Send { endpoint, timeout_ms } => {
                    let host = host_of_address(library.router.address(endpoint));
                    if shared.exchange.refuses(host) == Some(true) {
                        let verdict = library.router.finished(now_ms, &mut routed.call, Outcome::NotSent);
                        if let Verdict::Fail(code) = verdict {
                            self.finish_call(client, Err(error_of(code)), shared);
                            return None;
                        }
                        continue;
                    }
                    let process = shared.exchange.process(host);
                    routed.sent = Some((host, process));
                    let operation = routed.operation.clone();
                    self.requests += 1;
                    let id = RequestId(self.requests);
                    shared.exchange.requests.insert(id, PendingRequest { operation, deadline_in_ms: timeout_ms });
                    self.set_attempt(client, id, (host, process));
                    self.wait_until(client, now_ms + timeout_ms);
                    return Some((host, id));
                }
            }
        }
    }

    /// Returns whether the process that received the current attempt has ended, and the connection
    /// with it.
    pub(super) fn is_lost(&self, client: usize, shared: &Shared) -> bool {
        let routed = self.library.as_ref().and_then(|library| library.call_of(client));
        let sent = routed.and_then(|routed| routed.sent);
        sent.is_some_and(|(host, process)| shared.exchange.process(host) != process)
    }

    /// Handles the end of an attempt or of a pause: a timeout or a lost connection. Returns `None`
    /// if the library does not handle this request.
    pub(super) fn end_attempt(&mut self, client: usize, shared: &mut Shared) -> Option<Option<(usize, RequestId)>> {
        let is_lost = self.is_lost(client, shared);
        let State::Waiting { id, .. } = self.states[client] else { return None };
        let library = self.library.as_mut()?;
        let routed = library.calls.get_mut(client).and_then(Option::as_mut)?;
        if routed.sent.take().is_some() {
            library.abandoned.push_back((shared.now_ms + ABANDONED_AFTER_MS, id));
            let outcome = if is_lost { Outcome::Lost } else { Outcome::TimedOut };
            if let Verdict::Fail(code) = library.router.finished(shared.now_ms, &mut routed.call, outcome) {
                self.finish_call(client, Err(error_of(code)), shared);
                return Some(None);
            }
        }
        Some(self.advance_call(client, shared))
    }

    /// Handles the reply to an attempt. Returns the final reply, if the request ends with it.
    pub(super) fn attempt_answered(
        &mut self,
        client: usize,
        from: usize,
        answer: Result<Reply, Error>,
        shared: &mut Shared,
    ) -> Option<Result<Reply, Error>> {
        let Some(library) = &mut self.library else { return Some(answer) };
        let Some(routed) = library.calls.get_mut(client).and_then(Option::as_mut) else { return Some(answer) };
        // The reply to an earlier attempt is too late.
        routed.sent.take()?;
        let outcome = match &answer {
            Ok(_) => Outcome::Answered,
            Err(error) => Outcome::Refused { code: code_of(error), named: true },
        };
        let verdict = library.router.finished(shared.now_ms, &mut routed.call, outcome);
        let endpoint = library.router.endpoints().find(|&at| host_of_address(library.router.address(at)) == from);
        if let (Some(endpoint), Some(members)) = (endpoint, shared.exchange.members.get(&from)) {
            library.router.heard_of_members(endpoint, members.changes());
        }
        let ends = match (verdict, answer) {
            (Verdict::Again, _) => {
                self.wait_until(client, shared.now_ms);
                return None;
            }
            (Verdict::Done, answer) => answer,
            (Verdict::Fail(code), Err(error)) if code == code_of(&error) => Err(error),
            (Verdict::Fail(code), _) => Err(error_of(code)),
        };
        library.end(client);
        Some(ends)
    }

    /// Ends a request with the result that the library reports.
    fn finish_call(&mut self, client: usize, answer: Result<Reply, Error>, shared: &mut Shared) {
        let State::Waiting { id, .. } = self.states[client] else { return };
        let routed = self.library.as_mut().and_then(|library| library.end(client));
        // The last attempt may already have removed the request.
        if let Some(RoutedCall { operation, .. }) = routed {
            shared.exchange.requests.entry(id).or_insert(PendingRequest { operation, deadline_in_ms: 0 });
        }
        self.handle_reply(id, answer, shared);
    }

    fn wait_until(&mut self, client: usize, until_ms: u64) {
        if let State::Waiting { give_up_ms, .. } = &mut self.states[client] {
            *give_up_ms = until_ms;
        }
    }

    /// Gives an attempt an id of its own, so that replies to earlier ones are recognized as late.
    fn set_attempt(&mut self, client: usize, attempt: RequestId, (host, process): (usize, u64)) {
        let State::Waiting { id, recorded, .. } = &mut self.states[client] else { return };
        *id = attempt;
        if let Some(recorded) = *recorded {
            let operation = &mut self.history.operations[recorded];
            (operation.node, operation.process) = (host as u64, Some(process));
        }
    }

    /// Asks a node for leaders and members, when the library wants it.
    pub(super) fn refresh(&mut self, shared: &mut Shared) -> Option<(usize, RequestId)> {
        let library = self.library.as_mut()?;
        let now_ms = shared.now_ms;
        while library.abandoned.front().is_some_and(|(until_ms, _)| now_ms >= *until_ms) {
            let (_, id) = library.abandoned.pop_front()?;
            shared.exchange.requests.remove(&id);
            shared.exchange.replies.remove(&id);
        }
        if let Some(Refresh { endpoint, .. }) = library.refresh.take_if(|refresh| now_ms >= refresh.until_ms) {
            library.router.refresh_failed(now_ms, endpoint);
        }
        // As with gRPC, only while there are requests.
        if library.calls.iter().flatten().all(|routed| routed.sent.is_none()) {
            return None;
        }
        let endpoint = library.router.poll_refresh(now_ms)?;
        self.requests += 1;
        let id = RequestId(self.requests);
        let until_ms = now_ms + REFRESH_TIMEOUT_MS;
        library.refresh = Some(Refresh { id, endpoint, until_ms });
        library.abandoned.push_back((now_ms + ABANDONED_AFTER_MS, id));
        let asked = PendingRequest { operation: Operation::Status, deadline_in_ms: REFRESH_TIMEOUT_MS };
        shared.exchange.requests.insert(id, asked);
        Some((host_of_address(library.router.address(endpoint)), id))
    }

    /// Takes the reply to a request for leaders and members. Returns false if it is another reply.
    pub(super) fn take_refresh_reply(
        &mut self,
        id: RequestId,
        from: usize,
        answer: &Result<Reply, Error>,
        shared: &Shared,
    ) -> bool {
        let Some(library) = &mut self.library else { return false };
        let Some(Refresh { endpoint, .. }) = library.refresh.take_if(|refresh| refresh.id == id) else { return false };
        let members = shared.exchange.members.get(&from);
        match (answer, members) {
            (Ok(Reply::Status(status)), Some(members)) => {
                let view = view(status, shared.exchange.nodes.get(&from).copied(), members);
                drop(library.router.learn(shared.now_ms, endpoint, &view));
                if members.changes() >= library.learned.0 {
                    library.learned = (members.changes(), members.iter().map(host_of).collect());
                }
            }
            _ => library.router.refresh_failed(shared.now_ms, endpoint),
        }
        true
    }

    /// Returns whether the program knows these hosts only from the nodes that it asked.
    pub fn learned_only(&self, hosts: &[usize]) -> bool {
        let knows = |library: &LibraryClient| {
            let is_initial = hosts.iter().any(|host| library.initial_hosts.contains(host));
            !is_initial && hosts.iter().all(|host| library.learned.1.contains(host))
        };
        self.library.as_ref().is_some_and(knows)
    }

    /// Adds a read of each group that the library must complete by itself, if it knows one of these
    /// hosts. There are no faults any more.
    pub fn add_reachability_reads(&mut self, hosts: &[usize]) {
        let Some(library) = &self.library else { return };
        let has_threads = (0..self.states.len()).any(|client| self.uses_router(client, library));
        if !has_threads || !library.knows_any(hosts) {
            return;
        }
        for bucket in self.keyspace.buckets.clone() {
            let object = self.keyspace.add_object(bucket, &["reached".to_owned()]);
            self.add_task(Task::Reach(object));
        }
    }
}

fn kind(operation: &Operation) -> Kind {
    match operation {
        Operation::Read(_, ReadMode::Linearizable, _) => Kind::Read,
        Operation::Read(_, ReadMode::Local, _)
        | Operation::Transfer(..)
        | Operation::Status
        | Operation::PauseWrites(_) => Kind::LocalRead,
        Operation::Write(command) => match (&command.write, command.id) {
            (_, Some(drey_core::operation::WriteId::AUTOMATIC)) => Kind::Write,
            // A second session does no harm, and to join or to leave twice has the same effect as
            // once.
            (Write::OpenSession | Write::System(_), _) | (_, Some(_)) => Kind::RepeatableWrite,
            (_, None) => Kind::Write,
        },
    }
}

fn bucket(operation: &Operation) -> Option<&str> {
    match operation {
        Operation::Write(command) if matches!(command.write, Write::System(_)) => None,
        Operation::Write(command) => Some(command.bucket.as_str()),
        Operation::Read(_, _, read) => read.bucket().map(|bucket| bucket.as_str()),
        Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => None,
    }
}

/// Returns the state of the cluster, as a node reports it.
fn view(status: &ShardStatus, node: Option<NodeId>, members: &Members) -> ClusterView {
    ClusterView {
        cluster: CLUSTER.to_string(),
        node: node.unwrap_or_default().0,
        members: members.iter().map(|member| (member.id.0, member.address.clone())).collect(),
        member_changes: if is_on(Mutation::OldMembersCount) { 0 } else { members.changes() },
        groups: (status.groups.iter())
            .map(|group| GroupView {
                id: group.group.0,
                leader: group.leader.unwrap_or_default().0,
                term: group.term.0,
            })
            .collect(),
    }
}

fn code_of(error: &Error) -> Code {
    Code::from_name(error.code()).expect("the client knows all codes of the server")
}

/// Returns the error for a code that no node has sent.
fn error_of(code: Code) -> Error {
    match code {
        Code::DeadlineExceeded => Error::DeadlineExceeded,
        code if code.is_safe_to_retry() => Error::NoLeader,
        _ => Error::OutcomeUnknown,
    }
}
