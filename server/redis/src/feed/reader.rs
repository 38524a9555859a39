//! Reads the changes of a bucket for its feed, without an end.
//!
//! A reader that has fallen behind continues with the present, and one whose bucket was dropped waits
//! for the next bucket with this name.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Change, ChangeKind, Changes, ChangesRead, Operation, ReadMode, ReadOp, Reply};
use drey_core::placement::group_of;
use drey_core::{Error, Version};
use drey_node::calls::requests::{DescribeBucket, Request};
use drey_node::calls::watch::{WAIT, Watch};
use drey_node::calls::wrong_reply;
use drey_node::mailbox::Mailbox;
use drey_node::node::instruments::is_stalled;
use drey_node::{ClientId, runtime};
use drey_service::budgets::budget::Permit;
use drey_service::keys::watch::watch;
use drey_service::{Backend, Call, TimeSlice};
use futures_lite::future;

use super::topics::Audience;
use super::{Event, Feed, Feeds};
use crate::databases::is_unwritten;

/// Operators name this target in `--log-level`, so it does not follow the folders.
const LOG_TARGET: &str = "drey_redis::subscriptions::changes";
/// The pause after an error, and before the next look for a bucket that does not exist.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause after a few changes that concern nobody. Without it, each such write would cost a read.
const GATHER_FOR: Duration = Duration::from_millis(4);
/// How long a large write waits for the listeners of the one before it.
const DISPLACE_AFTER: Duration = Duration::from_secs(5);
/// The memory for a read that need not wait for its turn. Most values share that of the node's recent changes.
const READ_BYTES: usize = 4 << 20;
/// Changes above this size arrive too fast for a pause.
const FEW_BYTES_MAX: usize = READ_BYTES / 16;

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With this version.
    At(Version),
    /// After the last write.
    Now,
    /// With the first write to a bucket that does not exist yet.
    WhenCreated,
}

impl Start {
    /// Returns a version before which all changes are old.
    pub(crate) fn first_version(self) -> Version {
        if let Start::At(first) = self { first } else { Version(0) }
    }
}

/// Returns the place in the changes of a bucket at which a subscription begins: after all writes
/// that were acknowledged before.
pub(crate) async fn present(call: &Call, bucket: &BucketName, with_previous: bool) -> Result<Start, Error> {
    let range = call.restrictions(bucket).and_then(|rights| rights.read.ranges().first().cloned()).unwrap_or_default();
    match watch(call, bucket.clone(), Watch { range, with_previous, ..Watch::default() }).await {
        Ok(((changes, _), _)) => Ok(Start::At(changes.next)),
        Err(error) if is_unwritten(bucket, &error) => Ok(Start::WhenCreated),
        Err(error) => Err(error),
    }
}

pub(super) struct Reader {
    pub backend: Backend,
    pub bucket: BucketName,
    pub feed: Weak<RefCell<Feed>>,
    pub shared: Rc<Feeds>,
    pub start: Start,
}

impl Reader {
    pub(super) async fn run(mut self, mut bell: Mailbox<()>) {
        let mut member_changes = self.backend.member_changes();
        let mut authorized_at = Instant::now();
        loop {
            let outcome = self.step().await;
            // A token can also expire.
            if member_changes != self.backend.member_changes() || authorized_at.elapsed() >= WAIT / 2 {
                member_changes = self.backend.member_changes();
                authorized_at = Instant::now();
                self.with_feed(|feed| feed.tell_all(|inbox| inbox.must_authorize = true));
            }
            let Err(error) = outcome else { continue };
            tracing::debug!(target: LOG_TARGET, bucket = %self.bucket, %error, "the watch for Redis subscribers begins again");
            if !matches!((error.plain(), self.start), (Error::BucketNotFound(_), Start::WhenCreated)) {
                self.report_gap();
            }
            match error.plain() {
                // The connections end, so that their clients move to a node that has the changes.
                Error::NotReady(_) if is_stalled(self.backend.node()) => {
                    return self.with_feed(|feed| feed.failure = Some(error));
                }
                Error::Compacted(_) => {
                    self.start = Start::Now;
                    continue;
                }
                Error::BucketNotFound(_) => self.start = Start::WhenCreated,
                _ => {}
            }
            future::or(runtime::sleep(PAUSE), async { _ = bell.receive().await }).await;
        }
    }

    async fn step(&mut self) -> Result<(), Error> {
        self.start = Start::At(match self.start {
            Start::At(from) => self.follow(from).await?,
            Start::Now => {
                let next = self.read(None, &mut None).await?.next;
                // Clients may have read keys since the gap began.
                self.report_gap();
                next
            }
            Start::WhenCreated => {
                let describe = DescribeBucket { bucket: self.bucket.clone() };
                describe.send(|read| self.ask(ReadMode::Linearizable, read)).await?.created_version
            }
        });
        Ok(())
    }

    /// Waits for the next changes, and passes them on. Returns the version after them.
    async fn follow(&self, from: Version) -> Result<Version, Error> {
        let mut turn = None;
        let Changes { mut changes, next } = match self.read(Some(from), &mut turn).await {
            // The storage thread was too busy to begin the wait.
            Err(Error::DeadlineExceeded) => return Ok(from),
            changes => changes?,
        };
        let dropped = changes.iter().position(|change| change.kind == ChangeKind::Drop);
        changes.truncate(dropped.map_or(usize::MAX, |place| place + 1));
        let bytes: usize = changes.iter().map(|change| change.size() + Change::OVERHEAD_BYTES).sum();
        let is_wanted = self.deliver(changes).await;
        drop(turn);
        if !is_wanted && (1..=FEW_BYTES_MAX).contains(&bytes) {
            runtime::sleep(GATHER_FOR).await;
        }
        dropped.map_or(Ok(next), |_| Err(Error::BucketNotFound(self.bucket.to_string())))
    }

    /// Takes the `turn` of the executor if the changes are large.
    async fn read(&self, from: Option<Version>, turn: &mut Option<Permit>) -> Result<Changes, Error> {
        let wants_previous = || self.with_feed(|feed| !feed.want_previous.is_empty());
        let mode = if from.is_some() { ReadMode::Local } else { ReadMode::Linearizable };
        let mut bytes_max = READ_BYTES;
        loop {
            let with_previous = wants_previous();
            let bucket = self.bucket.clone();
            let read = ChangesRead {
                bucket,
                range: KeyRange::default(),
                from,
                waits: turn.is_none(),
                with_previous,
                bytes_max,
            };
            match self.ask(mode, ReadOp::Changes { read: Box::new(read), is_bounded: true, since_ms: 0 }).await? {
                // A listener that needs them has come during the wait.
                Reply::Changes(_) if wants_previous() && !with_previous => {}
                Reply::Changes(changes) => return Ok(changes),
                Reply::ChangesForgotten { first } => {
                    return Err(Error::Compacted(format!("the changes begin at {first}")));
                }
                Reply::TooLarge { bytes, .. } => bytes_max = bytes,
                other => return Err(wrong_reply(&other)),
            }
            if bytes_max > READ_BYTES && turn.is_none() {
                *turn = Some(self.shared.large_reads.take(1).await);
            }
        }
    }

    /// Returns whether any of the changes has a listener.
    async fn deliver(&self, changes: Vec<Change>) -> bool {
        let mut audience = Audience::default();
        let mut events = Vec::new();
        let mut slice = TimeSlice::begin();
        for event in changes.into_iter().flat_map(|change| Event::of(&change)) {
            self.with_feed(|feed| {
                if event.key.is_empty() {
                    audience.listeners.extend(feed.inboxes.keys());
                    events.push(event);
                } else if feed.topics.find(&event, &mut audience) {
                    events.push(event);
                }
            });
            slice.yield_if_used().await;
        }
        let began = Instant::now();
        while self.shared.backlog.borrow().would_displace(&events) && began.elapsed() < DISPLACE_AFTER {
            runtime::sleep(DISPLACE_AFTER / 100).await;
        }
        let is_wanted = !events.is_empty();
        self.with_feed(|feed| feed.deliver(events, audience.listeners));
        is_wanted
    }

    async fn ask(&self, mode: ReadMode, read: ReadOp) -> Result<Reply, Error> {
        let operation = Operation::Read(group_of(&self.bucket, self.backend.groups()), mode, read);
        self.backend.request(ClientId::default(), operation, WAIT.as_millis() as u64).await
    }

    fn report_gap(&self) {
        self.with_feed(|feed| feed.tell_all(|inbox| inbox.has_gap = true));
    }

    /// Without a feed, the reader is about to be stopped.
    fn with_feed<T: Default>(&self, visit: impl FnOnce(&mut Feed) -> T) -> T {
        self.feed.upgrade().map(|feed| visit(&mut feed.borrow_mut())).unwrap_or_default()
    }
}
