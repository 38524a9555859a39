//! The access of the service layer to the node.

mod any;
mod shards;

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_core::operation::{BucketInfo, Operation, Reply};
use drey_core::system::Members;
use drey_node::metrics::{ExecutorMetrics, Measured};
use drey_node::{AccessRules, ClientId, Invitation, InvitedMember, NodeHandle, NodeStatus, Readiness};

use crate::Reload;
pub use any::AnyBackend;
pub use shards::Shards;

/// A node, as seen from one executor. This is a trait so that tests can delay and refuse calls.
pub trait Backend: Clone + Unpin + 'static {
    /// Returns the handle with which any thread reaches the node. Fails in tests that have no node.
    fn node(&self) -> Result<&NodeHandle, Error>;

    /// Returns the number of groups that hold buckets.
    fn groups(&self) -> u32;

    /// Returns the number of membership changes that this node knows. Every call uses it.
    fn member_changes(&self) -> u64;

    /// Returns the current access rules for callers. Every call uses them.
    fn access(&self) -> Rc<AccessRules>;

    /// Returns the access rules that apply with these members.
    fn access_with(&self, members: Arc<Members>) -> AccessRules;

    /// Returns what the node can serve now. Every probe uses it.
    fn readiness(&self) -> Readiness;

    /// Returns the metrics of this executor. Every call updates them.
    fn metrics(&self) -> &Arc<ExecutorMetrics>;

    /// Returns the measurements of all executors since the node started.
    fn measured(&self) -> Measured;

    /// Returns the largest buckets that this node leads according to `status`.
    fn largest_buckets(&self, status: &NodeStatus) -> impl Future<Output = Vec<BucketInfo>>;

    /// Sends an operation to the shard that owns its group. The reply arrives within `timeout_ms`,
    /// with the precision of a tick, so that callers need no timer.
    fn request(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>>;

    /// Runs a task at the executor of its bucket, within `timeout_ms`.
    fn execute(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        async move { self.node()?.execute(task, timeout_ms).await }
    }

    /// Like [`Backend::execute`], for a task that only reads, and whose work is proportional to what it reads. Any replica
    /// can run it.
    fn query(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.execute(task, timeout_ms)
    }

    /// Returns the node's view of itself and its cluster. Never waits for another node.
    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>>;

    /// Asks the running node at the address in `offer` to join this cluster, within `timeout_ms`.
    fn invite(&self, offer: Invitation, timeout_ms: u64) -> impl Future<Output = Result<InvitedMember, Error>>;

    /// Makes this node leave its own cluster and join the one that made the offer. The node must be
    /// empty and standalone.
    fn accept_invitation(&self, offer: Invitation) -> impl Future<Output = Result<(), Error>>;

    /// Returns the function that reads the configuration again, if the node has one.
    fn reload(&self) -> Option<Reload> {
        None
    }

    /// Converts the backend to the one type that the protocols are compiled for.
    fn into_any(self) -> AnyBackend {
        AnyBackend::of_other(self)
    }
}
