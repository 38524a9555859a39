//! Lets a test count, delay and fail calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use drey_core::operation::{Entry, Operation, ReadOp, Reply};
use drey_core::{Error, Version};
use drey_node::{ClientId, Readiness, ShardHandle, runtime};
use drey_service::Interceptor;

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

/// The interceptor of one connection.
pub(crate) struct Instrumented {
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

impl Interceptor for Instrumented {
    fn member_changes(&self, changes: u64) -> u64 {
        changes + self.controls.member_changes.load(Ordering::SeqCst)
    }

    fn readiness(&self, readiness: Readiness) -> Readiness {
        Readiness { buckets: !self.controls.has_no_quorum.load(Ordering::SeqCst), ..readiness }
    }

    fn request<'a>(
        &'a self,
        node: &'a ShardHandle,
        client: ClientId,
        operation: Operation,
        timeout_ms: u64,
    ) -> BoxedFuture<'a> {
        Box::pin(self.answer(node, client, operation, timeout_ms))
    }
}

type BoxedFuture<'a> = Pin<Box<dyn Future<Output = Result<Reply, Error>> + 'a>>;

impl Instrumented {
    async fn answer(
        &self,
        node: &ShardHandle,
        client: ClientId,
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
        node.request(client, operation, timeout_ms).await
    }
}
