//! The access of the service layer to the node.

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
#[cfg(feature = "interceptor")]
use futures_util::future::{Either, LocalBoxFuture};

use crate::Reload;

/// A node, as seen from one executor.
#[derive(Clone)]
pub struct Backend {
    handle: Rc<ShardHandle>,
    reload: Option<Reload>,
    #[cfg(feature = "interceptor")]
    interceptor: Option<Rc<dyn Interceptor>>,
}

/// Lets a test or a fuzzer delay and refuse the calls of a [`Backend`].
#[cfg(feature = "interceptor")]
pub trait Interceptor {
    /// Answers an operation in place of [`Backend::request`], which it can pass to the shards of `node`.
    fn request<'a>(
        &'a self,
        node: &'a ShardHandle,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> LocalBoxFuture<'a, Result<Reply, Error>>;

    /// Changes the result of [`Backend::member_changes`].
    fn member_changes(&self, changes: u64) -> u64 {
        changes
    }

    /// Changes the result of [`Backend::readiness`].
    fn readiness(&self, readiness: Readiness) -> Readiness {
        readiness
    }

    /// Fails to refuse the calls of administrators, some of which write files or connect to other hosts.
    fn check_administration(&self) -> Result<(), Error> {
        Ok(())
    }
}

impl Backend {
    /// Returns the node of this executor.
    pub fn new(handle: Rc<ShardHandle>) -> Backend {
        Backend {
            handle,
            reload: None,
            #[cfg(feature = "interceptor")]
            interceptor: None,
        }
    }

    /// Lets administrators make the node read its configuration again.
    pub fn with_reload(self, reload: Option<Reload>) -> Backend {
        Backend { reload, ..self }
    }

    /// Passes its calls through an interceptor.
    #[cfg(feature = "interceptor")]
    pub fn with_interceptor(self, interceptor: impl Interceptor + 'static) -> Backend {
        Backend { interceptor: Some(Rc::new(interceptor)), ..self }
    }

    /// Fails if an interceptor refuses the calls of administrators.
    pub(crate) fn check_administration(&self) -> Result<(), Error> {
        #[cfg(feature = "interceptor")]
        if let Some(interceptor) = &self.interceptor {
            interceptor.check_administration()?;
        }
        Ok(())
    }

    /// Returns the handle with which any thread reaches the node.
    pub fn node(&self) -> &NodeHandle {
        self.handle.node()
    }

    /// Returns the number of groups that hold buckets.
    pub fn groups(&self) -> u32 {
        self.handle.groups()
    }

    /// Returns the number of membership changes that this node knows.
    pub fn member_changes(&self) -> u64 {
        #[cfg(feature = "interceptor")]
        if let Some(interceptor) = &self.interceptor {
            return interceptor.member_changes(self.handle.member_changes());
        }
        self.handle.member_changes()
    }

    /// Returns the current access rules for callers.
    pub fn access(&self) -> Rc<AccessRules> {
        self.handle.access()
    }

    /// Returns the access rules that apply with these members.
    pub fn access_with(&self, members: Arc<Members>) -> AccessRules {
        self.handle.access_with(members)
    }

    /// Returns what the node can serve now.
    pub fn readiness(&self) -> Readiness {
        let mut readiness = self.handle.readiness();
        // The node refuses its clients until it has applied the write that creates the first administrator.
        readiness.is_catching_up |= readiness.is_ready() && self.access().awaits_administrator;
        #[cfg(feature = "interceptor")]
        if let Some(interceptor) = &self.interceptor {
            return interceptor.readiness(readiness);
        }
        readiness
    }

    /// Returns the metrics of this executor.
    pub fn metrics(&self) -> &Arc<ExecutorMetrics> {
        self.handle.metrics()
    }

    /// Returns the measurements of all executors since the node started.
    pub fn measured(&self) -> Measured {
        self.handle.measured()
    }

    /// Returns the largest buckets that this node leads according to `status`.
    pub fn largest_buckets(&self, status: &NodeStatus) -> impl Future<Output = Vec<BucketInfo>> {
        self.handle.largest_buckets(status)
    }

    /// Sends an operation to the shard that owns its group. The reply arrives within `timeout_ms`,
    /// with the precision of a tick, so that callers need no timer.
    pub fn request(
        &self,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Reply, Error>> {
        cfg_select! {
            feature = "interceptor" => match &self.interceptor {
                Some(interceptor) => Either::Left(interceptor.request(&self.handle, client, operation, timeout_ms)),
                None => Either::Right(self.handle.request(client, operation, timeout_ms)),
            },
            _ => self.handle.request(client, operation, timeout_ms),
        }
    }

    /// Runs a task at the executor of its bucket, within `timeout_ms`.
    pub fn execute(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.handle.execute(task, timeout_ms)
    }

    /// Like [`Backend::execute`], for a task that only reads, and whose work is proportional to what it reads. Any replica
    /// can run it.
    pub fn query(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.handle.query(task, timeout_ms)
    }

    /// Returns the node's view of itself and its cluster. Never waits for another node.
    pub fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        self.handle.status()
    }

    /// Asks the running node at the address in `offer` to join this cluster, within `timeout_ms`.
    pub async fn invite(&self, offer: Invitation, timeout_ms: u64) -> Result<InvitedMember, Error> {
        self.check_administration()?;
        self.handle.invite(offer, Duration::from_millis(timeout_ms)).await
    }

    /// Makes this node leave its own cluster and join the one that made the offer. The node must be
    /// empty and standalone.
    pub async fn accept_invitation(&self, offer: Invitation) -> Result<(), Error> {
        self.check_administration()?;
        self.handle.accept_invitation(offer).await
    }

    /// Returns the function that reads the configuration again, if the node has one.
    pub fn reload(&self) -> Option<Reload> {
        self.reload
    }
}
