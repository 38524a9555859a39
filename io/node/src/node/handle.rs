//! The handle of a running node: calls from any thread and any runtime, which are sent to the
//! mailboxes of its shards.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use drey_core::operation::{Operation, Reply};
use drey_core::placement::shard_of;
use drey_core::{Error, ShardId};
use futures_lite::future::poll_once;

use super::quorum_error;
use super::shared::Shared;
use crate::calls::requests::FromReply;
use crate::metrics::Measured;
use crate::metrics::activity::ActivityStep;
use crate::read_pool::ClientId;
use crate::settings::LiveSettings;
use crate::shard::mail::Mail;
use crate::shard::waiting::Caller;
use crate::status::NodeStatus;
use crate::threads::mailbox::{SendError, Sender, reply};

const STATUS_TIMEOUT_MS: u64 = 5_000;

/// The default time limit of a call.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// A handle of a running node, for calls from any thread and any runtime. Cheap to clone. All calls
/// fail once the node has stopped.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) mailboxes: Arc<[Sender<Mail>]>,
    timeout: Duration,
}

impl NodeHandle {
    pub(crate) fn new(shared: Shared, mailboxes: Vec<Sender<Mail>>) -> NodeHandle {
        NodeHandle { shared: Arc::new(shared), mailboxes: mailboxes.into(), timeout: TIMEOUT_DEFAULT }
    }

    /// Returns a handle with another time limit for calls. The default is ten seconds.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> NodeHandle {
        NodeHandle { timeout, ..self.clone() }
    }

    /// Returns the time limit of calls.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Starts to stop the node. Does not wait until it has stopped.
    pub fn begin_stop(&self) {
        self.mailboxes.iter().for_each(stop);
    }

    /// Returns whether the node has stopped, so that all calls fail.
    pub fn has_stopped(&self) -> bool {
        self.mailboxes.iter().all(Sender::is_closed)
    }

    /// Changes settings of the running node. They apply within a second. After a restart, the
    /// settings of its [`Config`](crate::Config) apply again.
    pub fn change(&self, settings: LiveSettings) {
        *self.shared.settings() = settings;
    }

    /// Returns the number of groups that hold buckets.
    pub fn groups(&self) -> u32 {
        self.shared.identity.groups
    }

    /// Performs an operation on the shard of its group, within `timeout_ms`. If the group has no
    /// quorum, the error names the missing members ([`Error::Explained`]).
    pub async fn call(&self, operation: Operation, timeout_ms: u64) -> Result<Reply, Error> {
        let group = operation
            .group(self.groups())
            .ok_or_else(|| Error::invalid("ask for the status with NodeHandle::status"))?;
        let shard = shard_of(group, self.shared.shards);
        match self.call_shard(shard, operation, timeout_ms).await {
            Ok(reply) => Ok(reply),
            Err(error) => {
                let ask = |operation, timeout_ms| self.call_shard(shard, operation, timeout_ms);
                Err(quorum_error::explain(&self.shared, group, error, ask).await)
            }
        }
    }

    /// Returns the current status of the node.
    pub async fn status(&self) -> Result<NodeStatus, Error> {
        let mut shards = Vec::new();
        for shard in (0..self.shared.shards).map(ShardId) {
            shards.push(FromReply::from_reply(self.call_shard(shard, Operation::Status, STATUS_TIMEOUT_MS).await?)?);
        }
        Ok(self.shared.status(shards))
    }

    /// Returns the unique id of the cluster, or `None` until its founders have agreed on one.
    pub fn cluster_id(&self) -> Option<String> {
        self.shared.cluster_id.agreed().map(|id| id.to_string())
    }

    /// Returns the first half of [`NodeHandle::cluster_id`], or of the founding id until there is one.
    pub fn cluster_number(&self) -> u64 {
        (self.shared.cluster_id.shown().0 >> 64) as u64
    }

    /// Returns the id of this member.
    pub fn node_id(&self) -> drey_core::NodeId {
        drey_core::NodeId(self.shared.identity.node)
    }

    /// Returns the id that the cluster was founded with, by which its members know it. Clusters
    /// with the same initial members have the same one.
    pub fn founding_id(&self) -> String {
        self.shared.identity.cluster().to_string()
    }

    /// Returns the public keys with which the members must prove themselves on links without the secret.
    pub fn member_keys(&self) -> crate::Pins {
        if self.shared.trust.requires_secret() {
            return Default::default();
        }
        self.shared.member_keys.enforced_pins(&self.shared.roster)
    }

    /// Returns what the node did in the last five minutes, in steps of a second, the oldest first.
    /// Only includes steps that ended after `since_ms`, in milliseconds since 1970.
    pub fn activity(&self, since_ms: u64) -> Vec<ActivityStep> {
        self.shared.activity.since(since_ms)
    }

    /// Returns what the node has measured since it started. Does not send a request to the shards.
    pub fn measured(&self) -> Measured {
        Measured::by(&self.shared.metrics, self.shared.usage())
    }

    /// Performs an operation on this shard.
    pub(crate) async fn call_shard(
        &self,
        shard: ShardId,
        operation: Operation,
        timeout_ms: u64,
    ) -> Result<Reply, Error> {
        let (sender, answer) = reply();
        let is_write = matches!(operation, Operation::Write(_));
        self.send_call(shard, operation, timeout_ms, Caller::new(ClientId::default(), sender))?;
        // The shard has ended. It may have answered before, and otherwise never will.
        if self.mailboxes.get(shard.0 as usize).is_some_and(Sender::is_closed) {
            return poll_once(answer).await.and_then(Result::ok).unwrap_or_else(|| Err(unanswered(is_write)));
        }
        answer.await.unwrap_or_else(|_| Err(unanswered(is_write)))
    }

    /// Sends an operation to a shard.
    pub(crate) fn send_call(
        &self,
        shard: ShardId,
        operation: Operation,
        timeout_ms: u64,
        caller: Caller,
    ) -> Result<(), Error> {
        self.send_mail(shard, Mail::Call(operation, timeout_ms, caller))
    }

    /// Sends a request to a shard, unless its mailbox is full.
    pub(crate) fn send_mail(&self, shard: ShardId, mail: Mail) -> Result<(), Error> {
        let mailbox = self
            .mailboxes
            .get(shard.0 as usize)
            .ok_or_else(|| Error::NotReady(format!("there is no shard {shard} on this node")))?;
        mailbox.send(mail).map_err(|error| match error {
            SendError::Full(_) => {
                self.shared.inbox_refused.fetch_add(1, Ordering::Relaxed);
                Error::Overloaded("the shard's mailbox is full".into())
            }
            SendError::Closed(_) => Error::NotReady("the node is stopping".into()),
        })
    }
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeHandle").field("name", &self.shared.identity.name).finish_non_exhaustive()
    }
}

/// Returns the error of an operation that the node accepted, but did not answer before it stopped.
/// A write may have been proposed.
pub(crate) fn unanswered(is_write: bool) -> Error {
    if is_write { Error::OutcomeUnknown } else { Error::NotReady("the node is stopping".into()) }
}

/// Stops an executor's main loop.
fn stop(mailbox: &Sender<Mail>) {
    // If the mailbox is full, this waits for room. If it is closed, the executor has stopped.
    if mailbox.send(Mail::Stop).is_err() {
        let mailbox = mailbox.clone();
        std::thread::spawn(move || drop(mailbox.send_blocking(Mail::Stop)));
    }
}
