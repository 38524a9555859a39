//! Calls that consist of several operations of core, or need logic around one. The server offers
//! them to its clients, and an embedded node to its program.
//!
//! Both send operations to the shards of a node, but in different ways: the server counts what each
//! client holds, and an embedded node repeats writes. So the calls are written for the trait
//! [`Ask`].

pub mod buckets;
pub mod functions;
pub mod history;
pub mod members;
pub mod protection;
pub mod quotas;
mod replies;
pub mod requests;
pub mod states;
pub mod watch;

use drey_core::Error;
use drey_core::operation::{Operation, Reply};

use crate::node::handle::NodeHandle;
use crate::status::NodeStatus;

/// Sends operations to the shards of a node, within the time that the caller has left.
pub trait Ask {
    /// Returns the number of groups that hold buckets.
    fn groups(&self) -> u32;

    /// Sends an operation to the shard that owns its group, and returns the reply.
    fn request(&self, operation: Operation) -> impl Future<Output = Result<Reply, Error>>;

    /// Returns the node's view of itself and its cluster. Never waits for another node.
    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>>;

    /// Invites the running node at the offer's address to this cluster.
    #[cfg(feature = "join")]
    fn invite(&self, offer: crate::Invitation) -> impl Future<Output = Result<crate::InvitedMember, Error>>;
}

impl Ask for NodeHandle {
    fn groups(&self) -> u32 {
        NodeHandle::groups(self)
    }

    fn request(&self, operation: Operation) -> impl Future<Output = Result<Reply, Error>> {
        self.perform(operation)
    }

    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        NodeHandle::status(self)
    }

    #[cfg(feature = "join")]
    fn invite(&self, offer: crate::Invitation) -> impl Future<Output = Result<crate::InvitedMember, Error>> {
        NodeHandle::invite(self, offer, self.timeout())
    }
}

/// Returns the error for a reply of the wrong type. That is a bug in drey, but must not stop the
/// node.
pub fn wrong_reply(reply: &Reply) -> Error {
    tracing::error!(?reply, "a shard sent a reply of the wrong type");
    Error::NotReady("a shard sent a reply of the wrong type".to_owned())
}
