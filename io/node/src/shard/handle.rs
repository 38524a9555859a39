//! The handle of a node on one of its executors. Calls to the executor's own shard are direct, and
//! those to others go through their mailboxes.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use drey_core::executor::Task;
use drey_core::operation::{BucketInfo, Operation, ReadMode, ReadOp, Reply, Request};
use drey_core::placement::{SYSTEM_GROUP, shard_of};
use drey_core::system::Members;
use drey_core::wire::{Envelope, Notice};
use drey_core::{Error, GroupId, Inbox, Input, NodeId, RequestId, ShardId};

use super::read_batches::LocalReads;
use super::replies::Replies;
use super::storage_jobs::Stored;
use super::waiting::{Caller, Waiting};
use crate::auth::access::AccessRules;
use crate::extension::questions;
use crate::metrics::{ExecutorMetrics, Measured, RoundTrips};
use crate::node::handle::{NodeHandle, unanswered};
use crate::node::quorum_error;
use crate::node::readiness::Readiness;
use crate::read_pool::ClientId;
use crate::runtime;
use crate::status::NodeStatus;
use crate::threads::mailbox::{self, reply};
use crate::threads::notify::Notify;

/// One executor's access to the node.
pub struct ShardHandle {
    pub(crate) node: NodeHandle,
    pub(crate) shard: ShardId,
    pub(crate) inbox: RefCell<Inbox>,
    pub(crate) arrived: Notify,
    pub(crate) stopping: Cell<bool>,
    /// The results of other threads that the next turn takes.
    pub(crate) stored: RefCell<Vec<Stored>>,
    pub(crate) questions: RefCell<Vec<questions::Request>>,
    pub(crate) visits: RefCell<Vec<super::mail::Visit>>,
    /// The links that peers opened, each with the flag that ends it.
    pub(crate) incoming_links: RefCell<Vec<(NodeId, Notify)>>,
    pub(crate) metrics: Arc<ExecutorMetrics>,
    pub(crate) round_trips: RoundTrips,
    pub(super) local_reads: LocalReads,
    own: Weak<ShardHandle>,
    waiting: RefCell<Waiting>,
    replies: RefCell<Replies>,
    next_request: Cell<u64>,
    access: RefCell<Option<Rc<AccessRules>>>,
}

impl ShardHandle {
    pub(crate) fn new(node: NodeHandle, shard: ShardId, local_reads: LocalReads) -> Rc<ShardHandle> {
        Rc::new_cyclic(|own| ShardHandle {
            local_reads,
            own: Weak::clone(own),
            metrics: Arc::clone(&node.shared.metrics[shard.0 as usize]),
            round_trips: RoundTrips::default(),
            node,
            shard,
            inbox: RefCell::default(),
            arrived: Notify::new(),
            stopping: Cell::new(false),
            stored: RefCell::default(),
            questions: RefCell::default(),
            visits: RefCell::default(),
            incoming_links: RefCell::default(),
            waiting: RefCell::default(),
            replies: RefCell::default(),
            next_request: Cell::new(0),
            access: RefCell::default(),
        })
    }

    /// Returns this handle for a new task.
    pub(super) fn owned(&self) -> Rc<ShardHandle> {
        self.own.upgrade().expect("a handle only exists in an `Rc`")
    }

    /// Returns the handle for other threads.
    pub fn node(&self) -> &NodeHandle {
        &self.node
    }

    /// Returns the number of groups that hold buckets.
    pub fn groups(&self) -> u32 {
        self.node.groups()
    }

    /// Performs an operation on the shard of its group, within `timeout_ms`. [`Operation::Status`]
    /// goes to this shard. If the group has no quorum, the error names the missing members
    /// ([`Error::Explained`]).
    ///
    /// The operation is sent at once, unless it is a read that joins a batch. The client's reads of the disk take turns with those of others.
    pub fn request(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> + use<'_> {
        let group = operation.group(self.groups());
        let shard = group.map_or(self.shard, |group| shard_of(group, self.node.shared.shards));
        // Boxed, because it has its operation, and would make the future of every other call larger.
        let joined = self.join_batch(client, operation, timeout_ms).map(|read| Box::pin(self.read_in_batch(read)));
        let sent = joined.map_err(|operation| self.send(client, shard, operation, timeout_ms));
        async move {
            let answer = match sent {
                Ok(read) => read.await,
                Err(asked) => asked.await,
            };
            let (error, group) = match (answer, group) {
                (Err(error), Some(group)) => (error, group),
                (answer, _) => return answer,
            };
            // Boxed, because it is rare, and would otherwise make the future of every call larger.
            Err(Box::pin(self.explain(group, error)).await)
        }
    }

    /// See [`quorum_error::explain`].
    pub(crate) async fn explain(&self, group: GroupId, error: Error) -> Error {
        let shard = shard_of(group, self.node.shared.shards);
        let ask = |operation, timeout_ms| self.request_of_shard(shard, operation, timeout_ms);
        quorum_error::explain(&self.node.shared, group, error, ask).await
    }

    /// Returns the access rules for clients. This is cheap, because they are cached until they
    /// change.
    pub fn access(&self) -> Rc<AccessRules> {
        let roster = &self.node.shared.roster;
        let has_caught_up = roster.is_current();
        let mut access = self.access.borrow_mut();
        match &*access {
            Some(rules) if has_caught_up && rules.is_current() && rules.changes == roster.changes() => Rc::clone(rules),
            _ => {
                let rules = Rc::new(self.node.shared.access_rules(has_caught_up));
                *access = Some(Rc::clone(&rules));
                rules
            }
        }
    }

    /// Returns the access rules for these members, which must be the current ones of the system
    /// group.
    pub fn access_with(&self, members: Arc<Members>) -> AccessRules {
        self.node.shared.trust.access(members, true, true, self.node.shared.reach())
    }

    /// Returns whether clients must use TLS.
    pub fn requires_tls(&self) -> bool {
        self.node.shared.trust.requires_tls()
    }

    /// Returns the version of the list of members, which grows with each change. This is cheap.
    pub fn member_changes(&self) -> u64 {
        self.node.shared.roster.changes()
    }

    /// Returns what this node can serve now. This is cheap.
    pub fn readiness(&self) -> Readiness {
        let shared = &self.node.shared;
        let served = shared.readiness.now();
        // Whoever waits for a node then sees the final id of its cluster.
        Readiness { cluster: served.cluster && shared.cluster_id.agreed().is_some(), ..served }
    }

    /// Returns the metrics of this executor.
    pub fn metrics(&self) -> &Arc<ExecutorMetrics> {
        &self.metrics
    }

    /// Returns what all executors of this node have measured.
    pub fn measured(&self) -> Measured {
        self.node.measured()
    }

    /// Returns the 100 largest buckets of the groups that this node leads, according to `status`.
    /// Their sizes may be old if counting them takes long.
    pub async fn largest_buckets(&self, status: &NodeStatus) -> Vec<BucketInfo> {
        let led = status.groups.iter().filter(|(_, group)| group.leader == Some(status.node));
        let groups = led.map(|(_, group)| group.group).filter(|group| *group != SYSTEM_GROUP);
        let read = |group, op, timeout_ms| self.node.call(Operation::Read(group, ReadMode::Local, op), timeout_ms);
        self.node.shared.bucket_sizes.largest(groups, read).await
    }

    /// Sends an operation to a shard at once. The future completes with the reply.
    pub(crate) fn request_of_shard(
        &self,
        shard: ShardId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> + use<> {
        self.send(ClientId::default(), shard, operation, timeout_ms)
    }

    pub(super) fn send(&self, client: ClientId, shard: ShardId, operation: Operation, timeout_ms: u64) -> Asked {
        let (sender, answer) = reply();
        let is_write = matches!(operation, Operation::Write(_));
        let caller = Caller::new(client, sender);
        if shard == self.shard {
            self.accept(operation, timeout_ms, caller);
        } else if let Err(error) =
            self.node.send_call(shard, operation, timeout_ms, Caller { shard: Some(self.shard), ..caller })
        {
            let (sender, answer) = reply();
            drop(sender.send(Err(error)));
            return Asked { answer, is_write };
        }
        Asked { answer, is_write }
    }

    /// Returns the current status of this node and its groups.
    pub async fn status(&self) -> Result<NodeStatus, Error> {
        self.node.status().await
    }

    /// Adds a request of a client to this shard's next turn.
    pub(crate) fn accept(&self, operation: Operation, timeout_ms: u64, caller: Caller) {
        self.enqueue(timeout_ms, caller, |inbox, id, deadline_ms| {
            inbox.add_request(id, Request { deadline_ms, operation })
        });
    }

    /// Adds a task to this shard's next turn.
    pub(crate) fn accept_task(&self, task: Task, timeout_ms: u64, caller: Caller) {
        self.enqueue(timeout_ms, caller, |inbox, id, deadline_ms| inbox.task(id, deadline_ms, task));
    }

    /// Starts a linearizable read of one of this shard's groups. It does not count as a request of a client.
    pub(crate) fn read_for_node(
        &self,
        group: GroupId,
        op: ReadOp,
        timeout_ms: u64,
    ) -> mailbox::Reply<Result<Reply, Error>> {
        let operation = Operation::Read(group, ReadMode::Linearizable, op);
        let (sender, answer) = reply();
        self.enqueue(timeout_ms, Caller::new(ClientId::default(), sender), |inbox, id, deadline_ms| {
            inbox.add_request(id, Request { deadline_ms, operation })
        });
        answer
    }

    fn enqueue(
        &self,
        timeout_ms: u64,
        caller: Caller,
        add: impl FnOnce(&mut Inbox, RequestId, u64) -> Result<(), Error>,
    ) {
        let id = RequestId(self.next_request.get());
        self.next_request.set(id.0 + 1);
        match add(&mut self.inbox.borrow_mut(), id, runtime::now().mono_ms.saturating_add(timeout_ms)) {
            Ok(()) => {
                self.waiting.borrow_mut().insert(id, caller);
                self.arrived.notify();
            }
            // The caller may no longer wait.
            Err(error) => {
                self.node.shared.inbox_refused.fetch_add(1, Ordering::Relaxed);
                drop(caller.sender.send(Err(error)));
            }
        }
    }

    /// Answers a request. A caller on another shard gets the reply at the end of the turn.
    pub(crate) fn answer(&self, id: RequestId, answer: Result<Reply, Error>) {
        if let Some(caller) = self.waiting.borrow_mut().remove(id) {
            self.replies.borrow_mut().add(caller, answer);
            self.node.shared.admissions.placement.count_requests(self.shard.0 as usize, 1);
        }
    }

    /// Sends the replies of this turn to the other shards.
    pub(super) fn flush_replies(&self) {
        self.replies.borrow_mut().flush(&self.node.mailboxes);
    }

    /// See [`Waiting::note_slow_read`].
    pub(crate) fn note_slow_read(&self, id: RequestId) -> ClientId {
        self.waiting.borrow_mut().note_slow_read(id)
    }

    /// See [`Waiting::note_read_in_batch`].
    pub(super) fn note_read_in_batch(&self, client: ClientId, is_answered: bool) {
        self.waiting.borrow_mut().note_read_in_batch(client, is_answered);
    }

    /// See [`Waiting::is_awaited`].
    pub(crate) fn is_awaited(&self, id: RequestId) -> Option<bool> {
        self.waiting.borrow().is_awaited(id)
    }

    /// See [`Waiting::take_has_bystander`].
    pub(crate) fn take_has_bystander(&self) -> bool {
        self.waiting.borrow_mut().take_has_bystander()
    }

    /// Adds a peer's message to the next turn.
    pub(crate) fn receive(&self, from: NodeId, mut envelope: Envelope) {
        self.round_trips.received(from, &mut envelope);
        self.push(Input::Message(from, envelope));
    }

    pub(crate) fn receive_notice(&self, from: NodeId, notice: Notice) {
        if let Some(notice) = self.inbox.borrow_mut().notice(from, notice) {
            self.questions.borrow_mut().push(questions::Request::Received(from, notice));
        }
        self.arrived.notify();
    }

    pub(crate) fn push(&self, input: Input) {
        self.inbox.borrow_mut().add(input);
        self.arrived.notify();
    }
}

/// The reply to an operation that was sent. Each call holds one, so it is small.
pub(super) struct Asked {
    answer: mailbox::Reply<Result<Reply, Error>>,
    is_write: bool,
}

impl Future for Asked {
    type Output = Result<Reply, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.answer).poll(context).map(|answer| answer.unwrap_or_else(|_| Err(unanswered(self.is_write))))
    }
}
