//! A wrapper around a real node's shards that lets a test count, delay and fail calls.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use drey_core::operation::{BucketInfo, Entry, Operation, ReadOp, Reply};
use drey_core::system::Members;
use drey_core::{Error, Version};
use drey_node::metrics::{ExecutorMetrics, Measured};
use drey_node::{AccessRules, Invitation, InvitedMember, NodeHandle, NodeStatus, Readiness, runtime};
use drey_service::{Backend, Shards};

/// A get of this key waits until its deadline.
pub(crate) const HANGS: &str = "hangs";

/// A get of this key returns the milliseconds until its deadline.
pub(crate) const DEADLINE: &str = "deadline";

/// A get of a key with this prefix fails with the error of the following index in [`errors`].
pub(crate) const FAILS: &str = "fails:";

/// How long each page of a scan takes.
const PAGE_DELAY: Duration = Duration::from_millis(20);

/// Returns every error, in a fixed order.
pub(crate) fn errors() -> Vec<Error> {
    vec![
        Error::BucketNotFound("b".into()),
        Error::BucketExists("b".into()),
        Error::invalid("the key is empty"),
        Error::ConditionFailed,
        Error::NoLeader,
        Error::NotReady("it starts".into()),
        Error::OutcomeUnknown,
        Error::SessionExpired,
        Error::Overloaded("too much".into()),
        Error::QuotaExceeded("too large".into()),
        Error::DeadlineExceeded,
        Error::Compacted("gone".into()),
        Error::DataLoss("000001.log is damaged".into()),
    ]
}

/// What a test can observe and change.
#[derive(Debug, Default)]
pub(crate) struct TestControls {
    /// Number of calls in progress.
    pub waiting: AtomicUsize,
    /// Number of scans that have started.
    pub scans: AtomicUsize,
    /// Number that is added to the reported changes of the members.
    pub member_changes: AtomicU64,
    /// Whether the node reports that it cannot serve buckets.
    pub has_no_quorum: AtomicBool,
}

/// The wrapper. There is one on each executor.
#[derive(Clone)]
pub(crate) struct Instrumented {
    pub shards: Shards,
    pub controls: Arc<TestControls>,
}

/// Counts a call as waiting until it is dropped.
struct Waiting(Arc<TestControls>);

impl Waiting {
    fn new(controls: &Arc<TestControls>) -> Waiting {
        controls.waiting.fetch_add(1, Ordering::SeqCst);
        Waiting(Arc::clone(controls))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Backend for Instrumented {
    fn node(&self) -> Result<&NodeHandle, Error> {
        self.shards.node()
    }

    fn groups(&self) -> u32 {
        self.shards.groups()
    }

    fn member_changes(&self) -> u64 {
        self.shards.member_changes() + self.controls.member_changes.load(Ordering::SeqCst)
    }

    fn access(&self) -> Rc<AccessRules> {
        self.shards.access()
    }

    fn access_with(&self, members: Arc<Members>) -> AccessRules {
        self.shards.access_with(members)
    }

    fn readiness(&self) -> Readiness {
        let buckets = !self.controls.has_no_quorum.load(Ordering::SeqCst);
        Readiness { buckets, ..self.shards.readiness() }
    }

    fn metrics(&self) -> &Arc<ExecutorMetrics> {
        self.shards.metrics()
    }

    fn measured(&self) -> Measured {
        self.shards.measured()
    }

    fn largest_buckets(&self, status: &NodeStatus) -> impl Future<Output = Vec<BucketInfo>> {
        self.shards.largest_buckets(status)
    }

    async fn request(
        &self,
        client: drey_node::ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> Result<Reply, Error> {
        let _waiting = Waiting::new(&self.controls);
        match &operation {
            Operation::Read(_, _, ReadOp::Get { key, .. }) => {
                let key = std::str::from_utf8(key.as_bytes()).unwrap_or_default();
                if key == HANGS {
                    runtime::sleep(Duration::from_millis(timeout_ms)).await;
                    return Err(Error::DeadlineExceeded);
                }
                if key == DEADLINE {
                    let value = timeout_ms.to_string().into();
                    let entry = Entry::plain(DEADLINE.into(), value, Version(1), None);
                    return Ok(Reply::Entry(Some(entry)));
                }
                if let Some(number) = key.strip_prefix(FAILS) {
                    return Err(errors().swap_remove(number.parse().expect("a number")));
                }
            }
            Operation::Read(_, _, ReadOp::Scan { .. }) => {
                runtime::sleep(PAGE_DELAY).await;
                self.controls.scans.fetch_add(1, Ordering::SeqCst);
            }
            Operation::Read(_, _, ReadOp::ScanNext { .. }) => runtime::sleep(PAGE_DELAY).await,
            _ => {}
        }
        self.shards.request(client, operation, timeout_ms).await
    }

    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        self.shards.status()
    }

    fn invite(&self, offer: Invitation, timeout_ms: u64) -> impl Future<Output = Result<InvitedMember, Error>> {
        self.shards.invite(offer, timeout_ms)
    }

    fn accept_invitation(&self, offer: Invitation) -> impl Future<Output = Result<(), Error>> {
        self.shards.accept_invitation(offer)
    }
}
