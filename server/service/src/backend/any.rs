//! One type for all backends, so that each protocol is compiled once, and in its own crate.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_core::operation::{BucketInfo, Operation, Reply};
use drey_core::system::Members;
use drey_node::metrics::{ExecutorMetrics, Measured};
use drey_node::{AccessRules, ClientId, Invitation, InvitedMember, NodeHandle, NodeStatus, Readiness};
use futures_util::future::Either;

use super::{Backend, Shards};
use crate::Reload;

/// Any [`Backend`]. The calls of [`Shards`] need no allocation and no indirect call.
#[derive(Clone)]
pub struct AnyBackend(Kind);

#[derive(Clone)]
enum Kind {
    Shards(Shards),
    Other(Rc<dyn DynBackend>),
}

impl AnyBackend {
    pub(super) fn of_shards(shards: Shards) -> AnyBackend {
        AnyBackend(Kind::Shards(shards))
    }

    pub(super) fn of_other(backend: impl Backend) -> AnyBackend {
        AnyBackend(Kind::Other(Rc::new(Other(backend))))
    }
}

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Gives a backend the methods of [`DynBackend`].
struct Other<B>(B);

/// Passes the listed methods of [`Backend`] on to both kinds of backends.
macro_rules! delegate {
    (
        $(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*
        ---
        $(fn $waits:ident($($input:ident: $input_type:ty),*) -> $output:ty;)*
    ) => {
        /// [`Backend`] with boxed futures, which a trait object can return.
        trait DynBackend {
            $(fn $name(&self, $($argument: $type),*) -> $result;)*
            $(fn $waits(&self, $($input: $input_type),*) -> Boxed<'_, $output>;)*
            fn largest_buckets<'a>(&'a self, status: &'a NodeStatus) -> Boxed<'a, Vec<BucketInfo>>;
        }

        impl<B: Backend> DynBackend for Other<B> {
            $(fn $name(&self, $($argument: $type),*) -> $result {
                self.0.$name($($argument),*)
            })*

            $(fn $waits(&self, $($input: $input_type),*) -> Boxed<'_, $output> {
                Box::pin(self.0.$waits($($input),*))
            })*

            fn largest_buckets<'a>(&'a self, status: &'a NodeStatus) -> Boxed<'a, Vec<BucketInfo>> {
                Box::pin(self.0.largest_buckets(status))
            }
        }

        impl Backend for AnyBackend {
            $(#[inline]
            fn $name(&self, $($argument: $type),*) -> $result {
                match &self.0 {
                    Kind::Shards(shards) => shards.$name($($argument),*),
                    Kind::Other(other) => other.$name($($argument),*),
                }
            })*

            $(#[inline]
            fn $waits(&self, $($input: $input_type),*) -> impl Future<Output = $output> {
                match &self.0 {
                    Kind::Shards(shards) => Either::Left(shards.$waits($($input),*)),
                    Kind::Other(other) => Either::Right(other.$waits($($input),*)),
                }
            })*

            async fn largest_buckets(&self, status: &NodeStatus) -> Vec<BucketInfo> {
                match &self.0 {
                    Kind::Shards(shards) => shards.largest_buckets(status).await,
                    Kind::Other(other) => other.largest_buckets(status).await,
                }
            }

            fn into_any(self) -> AnyBackend {
                self
            }
        }
    };
}

delegate! {
    fn node() -> Result<&NodeHandle, Error>;
    fn groups() -> u32;
    fn member_changes() -> u64;
    fn access() -> Rc<AccessRules>;
    fn access_with(members: Arc<Members>) -> AccessRules;
    fn readiness() -> Readiness;
    fn metrics() -> &Arc<ExecutorMetrics>;
    fn measured() -> Measured;
    fn reload() -> Option<Reload>;
    ---
    fn request(client: ClientId, operation: Operation, timeout_ms: u64) -> Result<Reply, Error>;
    fn execute(task: Task, timeout_ms: u64) -> Result<Bytes, Error>;
    fn query(task: Task, timeout_ms: u64) -> Result<Bytes, Error>;
    fn status() -> Result<NodeStatus, Error>;
    fn invite(offer: Invitation, timeout_ms: u64) -> Result<InvitedMember, Error>;
    fn accept_invitation(offer: Invitation) -> Result<(), Error>;
}
