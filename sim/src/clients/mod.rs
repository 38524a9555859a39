//! The clients, which share one host. Each sends one request at a time to any node, waits for the
//! reply until well after the deadline, and records the result. The protocol between clients and
//! nodes is not tested here: a datagram contains only request ids, and both ends look up the
//! requests in a table.

mod drills;
pub mod operator;
mod refusals;
mod replies;
mod requests;
mod rereads;
mod routed;
pub mod sessions;
mod workload_clients;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use drey_core::name::BucketName;
use drey_core::operation::{Operation, Reply};
use drey_core::system::{Members, SystemWrite};
use drey_core::{Error, GroupId, Incarnation, NodeId, RequestId};

use crate::checkers::false_replies::ReplyForger;
use crate::checkers::history::{History, ObjectId, Outcome};
use crate::clients::sessions::{RetryableWrite, Sessions};
use crate::driver::Net;
use crate::faults::network::CLIENTS;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::timeline::{Event, EventKind, MessageId, Topic, describe};
use crate::workloads::keyspace::Keyspace;
use crate::workloads::ttl_keys::{TimedId, TtlKeys};
use crate::workloads::{self, ReplyOrigin, Request, Workload};
use crate::world::shared::Shared;

use routed::LibraryClient;

pub use workload_clients::WorkloadClient;

/// A request in transit.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    /// The operation.
    pub operation: Operation,
    /// How long the client waits.
    pub deadline_in_ms: u64,
}

/// Everything that clients and nodes exchange outside of datagrams.
#[derive(Default)]
pub struct Exchange {
    /// Requests by id.
    pub requests: BTreeMap<RequestId, PendingRequest>,
    /// Replies by id.
    pub replies: BTreeMap<RequestId, Result<Reply, Error>>,
    /// The requests of a drill, with the replies that have arrived.
    pub drilled: BTreeMap<RequestId, Option<Result<Reply, Error>>>,
    /// How often the process of each host was started. If this has not changed, it is the same
    /// process.
    pub starts: BTreeMap<usize, u64>,
    /// The hosts whose processes are running.
    pub running: BTreeSet<usize>,
    /// The hosts whose machines run without a process. They refuse connections.
    pub refusing: BTreeSet<usize>,
    /// The address of each host's current or last process.
    pub addresses: BTreeMap<usize, String>,
    /// How often the processes of each host have lost a link to a peer.
    pub links_lost: BTreeMap<usize, u64>,
    /// The node on each host.
    pub nodes: BTreeMap<usize, NodeId>,
    /// The last entry that was applied, by group and host.
    pub applied: BTreeMap<(GroupId, usize), u64>,
    /// The members, as the process on each host knows them.
    pub members: BTreeMap<usize, Arc<Members>>,
}

impl Exchange {
    fn process(&self, host: usize) -> u64 {
        self.starts.get(&host).copied().unwrap_or_default()
    }

    /// Returns how often a host's process was started or has lost a link to a peer.
    fn disturbed(&self, host: usize) -> u64 {
        self.process(host) + self.links_lost.get(&host).copied().unwrap_or_default()
    }

    /// Returns whether a host refuses connections, or `None` if it does not respond at all.
    pub fn refuses(&self, host: usize) -> Option<bool> {
        let (runs, refuses) = (self.running.contains(&host), self.refusing.contains(&host));
        (runs || refuses).then_some(refuses)
    }
}

/// Something that clients must do. A task is repeated until it succeeds, unless its description
/// says otherwise. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug)]
pub enum Task {
    /// Creates a bucket.
    Create(BucketName),
    /// Puts a new value through this node.
    Put(ObjectId, usize),
    /// Reads all keys through this node, or through any.
    Read(ObjectId, Option<usize>),
    /// Reads all keys through drey's client library, which must find a node by itself.
    Reach(ObjectId),
    /// Changes the members.
    System(SystemWrite),
    /// Reads the list of members.
    Members,
    /// An operation on a key with a TTL. [`TtlKeys`] decides what follows.
    Timed(TimedId),
    /// Repeats a write that was already answered. Nothing waits for the reply.
    Stray(Operation, u64),
    /// Sends an operation to this host, with this deadline. Nothing waits for the reply.
    Tell(usize, Operation, u64),
    /// An operation of a workload's client. The workload decides what follows.
    Script(WorkloadClient, ReplyOrigin, u64),
    /// One of the last reads of a workload.
    Look(usize, usize),
    /// Opens a session for a client. It is not repeated: the client will ask for one again.
    OpenSession(usize, BucketName),
}

/// The state of a client.
enum State {
    /// It sends nothing before this time.
    Idle(u64),
    /// It waits for a reply.
    Waiting {
        id: RequestId,
        give_up_ms: u64,
        recorded: Option<usize>,
        task: Option<Task>,
        repeatable: Option<RetryableWrite>,
    },
    /// It will repeat a write.
    Repeating { at_ms: u64, recorded: Option<usize>, task: Option<Task>, repeatable: RetryableWrite },
}

/// All clients.
pub struct Clients {
    rng: Rng,
    ttl_rng: Rng,
    workloads_rng: Rng,
    rereads_rng: Rng,
    plan: Plan,
    /// The objects that they read and write.
    pub keyspace: Keyspace,
    /// The keys with a TTL, and all operations on them.
    pub ttl_keys: TtlKeys,
    /// The workloads of this run.
    pub workloads: Vec<Box<dyn Workload>>,
    /// The clients of the workloads. They come after all other clients.
    workload_clients: Vec<WorkloadClient>,
    /// Requests of workload clients that wait for a session.
    deferred: BTreeMap<usize, Request>,
    /// The clients that will read what they have just written: the object, and the host to ask.
    rereads: BTreeMap<usize, (ObjectId, usize)>,
    /// All operations on objects, and their results.
    pub history: History,
    states: Vec<State>,
    sessions: Vec<Sessions>,
    /// The client library that some clients share.
    library: Option<LibraryClient>,
    /// Whether clients start new operations by themselves.
    pub is_drawing: bool,
    /// Whether the faults have ended, and the workloads wind down.
    is_winding_down: bool,
    /// Tasks, each with the time from which it may start.
    tasks: VecDeque<(u64, Task)>,
    /// The hosts of the members.
    pub hosts: Vec<usize>,
    /// The incarnation of each member's disk.
    incarnations: BTreeMap<NodeId, Incarnation>,
    /// The latest known list of members.
    pub members: Option<Arc<Members>>,
    /// Whether the last removal of a member was refused.
    pub removal_refused: bool,
    /// The incarnations of the nodes whose join requests were refused.
    pub refused_incarnations: Vec<Incarnation>,
    /// When many sessions are opened, the latest time first.
    floods_ms: Vec<u64>,
    /// The requests of a drill that the next tick sends, with their hosts.
    drill_requests: Vec<(usize, RequestId)>,
    requests: u64,
    /// The number of operations that clients have started by themselves.
    drawn: usize,
    events: u64,
    forger: Option<ReplyForger>,
    /// Whether the last reads have begun.
    is_final: bool,
    /// The number of operations of the workloads.
    pub workload_calls: usize,
    /// The number of completed operations, without refused ones.
    pub completed: usize,
}

impl Clients {
    /// Creates the clients of a plan.
    pub fn new(plan: &Plan) -> Clients {
        let keyspace = Keyspace::new(plan);
        let (counts, workloads): (Vec<usize>, Vec<_>) = workloads::of(plan, &keyspace).into_iter().unzip();
        let workload_clients = counts.iter().enumerate();
        let workload_clients: Vec<WorkloadClient> = workload_clients
            .flat_map(|(workload_index, &count)| {
                (0..count).map(move |number| WorkloadClient { workload_index, number })
            })
            .collect();
        let clients = plan.clients.clients + plan.clients.ttl_clients + workload_clients.len();
        let creates =
            keyspace.buckets.iter().skip(1).map(|bucket| (plan.clients.begin_ms, Task::Create(bucket.clone())));
        Clients {
            rng: Rng::stream(plan.seed, "clients", 0),
            ttl_rng: Rng::stream(plan.seed, "timed", 0),
            workloads_rng: Rng::stream(plan.seed, "scripts", 0),
            rereads_rng: Rng::stream(plan.seed, "rereads", 1),
            tasks: creates.collect(),
            ttl_keys: TtlKeys::new(keyspace.buckets.clone(), plan.groups),
            keyspace,
            workloads,
            workload_clients,
            deferred: BTreeMap::new(),
            rereads: BTreeMap::new(),
            history: History::default(),
            states: (0..clients).map(|_| State::Idle(0)).collect(),
            sessions: (0..clients).map(|_| Sessions::default()).collect(),
            library: LibraryClient::draw(plan),
            is_drawing: true,
            is_winding_down: false,
            hosts: (1..=plan.nodes).collect(),
            incarnations: BTreeMap::new(),
            members: None,
            removal_refused: false,
            refused_incarnations: Vec::new(),
            floods_ms: floods_ms(plan),
            drill_requests: Vec::new(),
            requests: 0,
            drawn: 0,
            events: 0,
            forger: plan.false_reply.map(|kind| ReplyForger::new(kind, Rng::stream(plan.seed, "lies", 0))),
            is_final: false,
            workload_calls: 0,
            completed: 0,
            plan: plan.clone(),
        }
    }

    /// Returns the number of clients.
    pub fn count(&self) -> usize {
        self.states.len()
    }

    /// Adds a task.
    pub fn add_task(&mut self, task: Task) {
        self.add_task_at(0, task);
    }

    /// Adds a task that starts at `at_ms` or later.
    pub fn add_task_at(&mut self, at_ms: u64, task: Task) {
        self.tasks.push_back((at_ms, task));
    }

    /// Marks the outcomes of all operations on these objects as unknown, because a quorum has lost
    /// them with its disks.
    pub fn mark_unknown(&mut self, objects: std::ops::Range<usize>) {
        let touched = self.history.operations.iter_mut().filter(|operation| objects.contains(&operation.object.0));
        touched.filter(|operation| operation.is_completed()).for_each(|operation| operation.outcome = Outcome::Unknown);
    }

    /// Returns whether the list of members will be read anyway.
    pub fn will_read_members(&self) -> bool {
        let reads_members = |task: &Task| matches!(task, Task::Members | Task::System(_));
        let in_progress =
            |state: &State| matches!(state, State::Waiting { task: Some(task), .. } if reads_members(task));
        self.tasks.iter().any(|(_, task)| reads_members(task)) || self.states.iter().any(in_progress)
    }

    /// Returns whether groups may have dropped sessions.
    fn is_flooded(&self) -> bool {
        self.floods_ms.len() < self.plan.clients.floods
    }

    /// Returns whether all tasks and requests are complete.
    pub fn is_done(&self) -> bool {
        self.tasks.is_empty() && self.states.iter().all(|state| matches!(state, State::Idle(_)))
    }

    /// Describes the remaining tasks, for people.
    pub fn describe(&self) -> String {
        let waiting = self.states.iter().filter_map(|state| match state {
            State::Waiting { id, task, .. } => Some(format!("{id} {task:?}")),
            State::Repeating { repeatable, .. } => Some(format!("again {repeatable:?}")),
            State::Idle(_) => None,
        });
        format!("under way {:?}, to do {:?}", waiting.collect::<Vec<_>>(), self.tasks)
    }

    /// Returns the history, with the names of the keys.
    pub fn finish(&mut self) -> History {
        let mut history = std::mem::take(&mut self.history);
        for (number, object) in self.keyspace.objects.iter().enumerate() {
            history.groups.push(self.keyspace.group(ObjectId(number)));
            let name =
                |key: &drey_core::name::Key| format!("{}/{}", object.bucket, String::from_utf8_lossy(key.as_bytes()));
            history.names.push(object.keys.iter().map(name).collect());
            history.own_buckets.push(object.own_bucket);
        }
        history
    }

    /// Runs one tick: takes replies, ends requests that time out, and sends new ones.
    pub fn tick(&mut self, shared: &mut Shared, net: &mut dyn Net) {
        let now_ms = shared.now_ms;
        for datagram in shared.receive(net, CLIENTS) {
            for id in request_ids(&datagram.body) {
                if let Some(answer) = shared.exchange.replies.remove(&id) {
                    self.record_reply(id, datagram.from, &answer, shared);
                    self.receive_reply(id, datagram.from, answer, shared);
                }
            }
        }
        let mut datagrams: BTreeMap<usize, Vec<u8>> = BTreeMap::new();
        for client in 0..self.states.len() {
            let asked = match self.states[client] {
                State::Waiting { give_up_ms, .. } if now_ms >= give_up_ms || self.is_lost(client, shared) => {
                    self.end_attempt(client, shared).unwrap_or_else(|| {
                        self.record_event(client, shared, |id, call| {
                            (EventKind::Other, format!("gave up {id}: {call}"))
                        });
                        self.give_up(client, shared);
                        None
                    })
                }
                State::Idle(until_ms) if now_ms >= until_ms => self.next_request(client, shared),
                State::Repeating { at_ms, .. } if now_ms >= at_ms => self.repeat(client, shared),
                _ => None,
            };
            let asked = match asked {
                Some(_) if !self.has_routed_call(client) && self.is_routed(client) => {
                    self.start_routed_call(client, shared)
                }
                asked => asked,
            };
            if let Some((node, id)) = asked {
                self.record_request(client, node, shared);
                datagrams.entry(node).or_default().extend_from_slice(&id.0.to_le_bytes());
            }
        }
        for (node, id) in self.refresh(shared).into_iter().chain(self.drill_requests.drain(..)) {
            datagrams.entry(node).or_default().extend_from_slice(&id.0.to_le_bytes());
        }
        if self.floods_ms.pop_if(|at_ms| now_ms >= *at_ms).is_some() && self.is_drawing {
            let (node, ids) = self.flood(shared);
            datagrams.entry(node).or_default().extend(ids.into_iter().flat_map(|id| id.0.to_le_bytes()));
        }
        for (node, datagram) in datagrams {
            shared.send(net, (CLIENTS, node), datagram.into());
        }
    }

    /// Takes a reply.
    fn receive_reply(&mut self, id: RequestId, from: usize, answer: Result<Reply, Error>, shared: &mut Shared) {
        if let Some(awaited) = shared.exchange.drilled.get_mut(&id) {
            *awaited = Some(answer);
            return;
        }
        if self.take_refresh_reply(id, from, &answer, shared) {
            return;
        }
        // Without a waiting client, the reply is too late.
        if let Some(client) = self.waiting_for(id)
            && let Some(answer) = self.attempt_answered(client, from, answer, shared)
        {
            self.handle_reply(id, answer, shared);
        }
    }

    fn waiting_for(&self, id: RequestId) -> Option<usize> {
        self.states.iter().position(|state| matches!(state, State::Waiting { id: waiting, .. } if *waiting == id))
    }

    /// Adds the request that a client waits for to the timeline.
    fn record_event(
        &self,
        client: usize,
        shared: &mut Shared,
        describe_call: impl FnOnce(RequestId, String) -> (EventKind, String),
    ) {
        let State::Waiting { id, .. } = self.states[client] else { return };
        if !shared.trace.has_timeline() {
            return;
        }
        let Some(asked) = shared.exchange.requests.get(&id) else { return };
        let groups = self.plan.groups;
        shared.trace.timeline_event(|| {
            let (kind, text) = describe_call(id, describe::operation(&asked.operation));
            let event = Event::new(CLIENTS, Topic::Client, format!("c{client} {text}"));
            Some(event.in_group(asked.operation.group(groups)).with_kind(kind))
        });
    }

    fn record_request(&self, client: usize, node: usize, shared: &mut Shared) {
        self.record_event(client, shared, |id, call| {
            (EventKind::Sent(node, MessageId::Request(id.0)), format!("{id}: {call}"))
        });
    }

    fn record_reply(&self, id: RequestId, node: usize, answer: &Result<Reply, Error>, shared: &mut Shared) {
        if !shared.trace.has_timeline() {
            return;
        }
        let Some(client) = self.waiting_for(id) else { return };
        let text = || format!("{id}: {}", describe::answer(answer));
        self.record_event(client, shared, |_, _| (EventKind::Received(node, MessageId::Answer(id.0)), text()));
    }
}

/// Returns when many sessions are opened, the latest time first.
fn floods_ms(plan: &Plan) -> Vec<u64> {
    let rng = &mut Rng::stream(plan.seed, "floods", 1);
    let mut floods_ms: Vec<u64> = (0..plan.clients.floods).map(|_| rng.between(3_000, plan.faults_ms)).collect();
    floods_ms.sort_by(|one, other| other.cmp(one));
    floods_ms
}

/// Returns the request ids in a datagram between clients and nodes.
pub fn request_ids(body: &[u8]) -> impl Iterator<Item = RequestId> {
    body.as_chunks().0.iter().map(|id| RequestId(u64::from_le_bytes(*id)))
}
