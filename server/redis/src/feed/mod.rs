//! The changes of buckets, for keyspace notifications and for `CLIENT TRACKING`.
//!
//! An executor reads the changes of a bucket once for all its connections. It finds the listeners of each change in
//! an index, so a write costs nothing for a client that it does not concern. The listeners share one copy of the
//! events, without their values.
//!
//! - [`reader`] follows a bucket, and [`event`] names its changes as Redis does;
//! - [`topics`] is the index, and [`backlog`] has the events that some listener has not taken yet;
//! - [`listener`] is the side of a connection.

mod backlog;
mod event;
mod listener;
mod reader;
mod topics;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::{Rc, Weak};
use std::task::Waker;

use drey_core::Error;
use drey_core::name::BucketName;
use drey_node::mailbox::{ReplySender, Sender, mailbox, reply};
use drey_node::memory::MemoryPlan;
use drey_node::runtime;
use drey_service::Backend;
use drey_service::budgets::budget::Budget;
use futures_lite::future;

use backlog::Backlog;
pub(crate) use event::Event;
pub(crate) use listener::{Followed, Listener};
use reader::Reader;
pub(crate) use reader::{Start, present};
pub(crate) use topics::Topic;
use topics::Topics;

thread_local! {
    /// An executor belongs to one node.
    static FEEDS: Rc<Feeds> = Rc::new(Feeds {
        by_bucket: RefCell::default(),
        backlog: RefCell::new(Backlog::new(MemoryPlan::current().event_bytes())),
        large_reads: Budget::of_count(1),
    });
}

/// What the feeds of an executor share.
struct Feeds {
    by_bucket: RefCell<BTreeMap<BucketName, Weak<RefCell<Feed>>>>,
    backlog: RefCell<Backlog>,
    /// They take turns to read a large write.
    large_reads: Budget,
}

/// The listeners of a bucket. It ends with the last one.
struct Feed {
    shared: Rc<Feeds>,
    topics: Topics,
    inboxes: BTreeMap<u64, Inbox>,
    last_listener: u64,
    /// The listeners that must tell a new value from a new TTL.
    want_previous: BTreeSet<u64>,
    /// Why the node cannot follow the bucket any more.
    failure: Option<Error>,
    /// Ends a pause of the reader.
    bell: Sender<()>,
    _stops_reader: ReplySender<()>,
}

/// What waits for a listener.
#[derive(Default)]
struct Inbox {
    /// The numbers of its batches in the backlog.
    batches: VecDeque<u64>,
    /// How many events of the first one it has taken.
    taken: usize,
    has_gap: bool,
    /// Whether it may have lost its permission.
    must_authorize: bool,
    waker: Option<Waker>,
}

impl Feed {
    /// Returns the feed of a bucket. `start` counts only for a new one: an older one has passed no write that is
    /// acknowledged later than now.
    fn of(backend: &Backend, bucket: &BucketName, start: Start) -> Rc<RefCell<Feed>> {
        let shared = FEEDS.with(Rc::clone);
        let known = shared.by_bucket.borrow().get(bucket).and_then(Weak::upgrade);
        if let Some(feed) = known.filter(|feed| feed.borrow().failure.is_none()) {
            // The bucket may exist by now. If the mailbox is full, the bell has rung already.
            let _ = feed.borrow().bell.send(());
            return feed;
        }
        let (bell, rung) = mailbox(1);
        let (stops_reader, stopped) = reply();
        let feed = Rc::new(RefCell::new(Feed {
            shared: Rc::clone(&shared),
            topics: Topics::default(),
            inboxes: BTreeMap::new(),
            last_listener: 0,
            want_previous: BTreeSet::new(),
            failure: None,
            bell,
            _stops_reader: stops_reader,
        }));
        shared.by_bucket.borrow_mut().retain(|_, feed| feed.strong_count() > 0);
        shared.by_bucket.borrow_mut().insert(bucket.clone(), Rc::downgrade(&feed));
        let reader =
            Reader { backend: backend.clone(), bucket: bucket.clone(), feed: Rc::downgrade(&feed), shared, start };
        runtime::spawn_boxed(future::or(async { _ = stopped.await }, reader.run(rung)));
        feed
    }

    /// Passes a batch of events to those of these listeners that are still there.
    fn deliver(&mut self, events: Vec<Event>, mut listeners: BTreeSet<u64>) {
        listeners.retain(|listener| self.inboxes.contains_key(listener));
        let mut backlog = self.shared.backlog.borrow_mut();
        let Some(batch) = backlog.push(events, listeners.len()) else { return };
        for listener in listeners {
            let inbox = self.inboxes.get_mut(&listener).expect("it is still there");
            inbox.skip_lost(&backlog);
            inbox.batches.push_back(batch);
            inbox.wake();
        }
    }

    fn tell_all(&mut self, tell: impl Fn(&mut Inbox)) {
        for inbox in self.inboxes.values_mut() {
            tell(inbox);
            inbox.wake();
        }
    }
}

impl Inbox {
    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Forgets the first batches if the backlog has dropped them.
    fn skip_lost(&mut self, backlog: &Backlog) {
        while self.batches.pop_front_if(|batch| backlog.events(*batch).is_none()).is_some() {
            self.has_gap = true;
            self.taken = 0;
        }
    }
}
