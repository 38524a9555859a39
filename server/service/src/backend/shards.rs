//! The backend of a running node.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_core::operation::{BucketInfo, Operation, Reply};
use drey_core::system::Members;
use drey_node::metrics::{ExecutorMetrics, Measured};
use drey_node::{AccessRules, ClientId, Invitation, InvitedMember, NodeHandle, NodeStatus, Readiness, ShardHandle};

use super::{AnyBackend, Backend};
use crate::Reload;

/// The shards of a running node.
#[derive(Clone)]
pub struct Shards {
    handle: Rc<ShardHandle>,
    reload: Option<Reload>,
}

impl Shards {
    /// Returns the shards, as seen from this executor.
    pub fn new(handle: Rc<ShardHandle>) -> Shards {
        Shards { handle, reload: None }
    }

    /// Lets administrators make the node read its configuration again.
    pub fn with_reload(self, reload: Option<Reload>) -> Shards {
        Shards { reload, ..self }
    }
}

impl Backend for Shards {
    fn node(&self) -> Result<&NodeHandle, Error> {
        Ok(self.handle.node())
    }

    fn groups(&self) -> u32 {
        self.handle.groups()
    }

    fn member_changes(&self) -> u64 {
        self.handle.member_changes()
    }

    fn access(&self) -> Rc<AccessRules> {
        self.handle.access()
    }

    fn access_with(&self, members: Arc<Members>) -> AccessRules {
        self.handle.access_with(members)
    }

    fn readiness(&self) -> Readiness {
        let mut readiness = self.handle.readiness();
        // The node refuses its clients until it has applied the write that creates the first administrator.
        readiness.is_catching_up |= readiness.is_ready() && self.access().awaits_administrator;
        readiness
    }

    fn metrics(&self) -> &Arc<ExecutorMetrics> {
        self.handle.metrics()
    }

    fn measured(&self) -> Measured {
        self.handle.measured()
    }

    fn largest_buckets(&self, status: &NodeStatus) -> impl Future<Output = Vec<BucketInfo>> {
        self.handle.largest_buckets(status)
    }

    fn request(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> {
        self.handle.request(client, operation, timeout_ms)
    }

    fn execute(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.handle.execute(task, timeout_ms)
    }

    fn query(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.handle.query(task, timeout_ms)
    }

    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        self.handle.status()
    }

    fn invite(&self, offer: Invitation, timeout_ms: u64) -> impl Future<Output = Result<InvitedMember, Error>> {
        self.handle.invite(offer, Duration::from_millis(timeout_ms))
    }

    fn accept_invitation(&self, offer: Invitation) -> impl Future<Output = Result<(), Error>> {
        self.handle.accept_invitation(offer)
    }

    fn reload(&self) -> Option<Reload> {
        self.reload
    }

    fn into_any(self) -> AnyBackend {
        AnyBackend::of_shards(self)
    }
}
