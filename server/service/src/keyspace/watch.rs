//! The position of a keyspace's watcher. Nothing is queued for it: it reads when its client is ready.

use std::sync::atomic::Ordering::Relaxed;

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::keyspace::{Event, EventsEnd, EventsRead, FIRST_VERSION, Header, KeyspaceRead, Outcome};
use drey_core::operation::{Operation, ReadMode, Reply};
use drey_core::{Error, Version};
use drey_node::metrics::Watching;
use futures_lite::future;

use super::{Keyspace, outcome, wrong_outcome};
use crate::budgets::budget::Permit;
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::keys::shared_waits::{Operations, Wait};
use crate::{Call, TIMEOUT_DEFAULT_MS, TIMEOUT_MAX_MS};

/// The size of the events that a read returns while there are more.
const LARGE_BYTES: usize = 512 << 10;
/// The largest reply that the storage thread makes. Writes wait meanwhile.
const FROM_MEMORY_BYTES_MAX: usize = 4 << 20;

/// A watcher of a range.
pub struct Watcher {
    call: Call,
    name: BucketName,
    read: EventsRead,
    reads_store: bool,
    /// Whether the client has chosen the first version, and that is not checked yet.
    has_unchecked_start: bool,
    watching: Watching,
    _permit: Permit,
}

/// The result of a read.
#[non_exhaustive]
pub struct Batch {
    /// The events of whole versions.
    pub events: Vec<Event>,
    /// The position of the keyspace, unless the store was too busy to answer.
    pub header: Option<Header>,
    /// The watch has ended, and could only continue from this version.
    pub compacted: Option<Version>,
    /// Holds the memory of the events: see [`Call::reply_part`].
    pub part: Call,
}

impl Keyspace<'_> {
    /// Creates a watcher, which counts as one of its client's.
    pub fn watch(self, range: KeyRange, from: Version, with_previous: bool) -> Result<Watcher, Error> {
        self.watcher(range, from, with_previous, 1)
    }

    /// Creates one of the many watchers of a stream. Only its memory is counted here.
    pub fn watch_in_stream(self, range: KeyRange, from: Version, with_previous: bool) -> Result<Watcher, Error> {
        self.watcher(range, from, with_previous, 0)
    }

    fn watcher(self, range: KeyRange, from: Version, with_previous: bool, places: usize) -> Result<Watcher, Error> {
        range.check()?;
        let (permit, range) = crate::keys::watch::begin(self.call, &range, places)?;
        Ok(Watcher {
            _permit: permit,
            watching: self.call.backend().metrics().watch(),
            call: self.call.new_part(0),
            name: self.name.clone(),
            read: first_read(range, from, with_previous),
            reads_store: false,
            has_unchecked_start: false,
        })
    }
}

fn first_read(range: KeyRange, from: Version, with_previous: bool) -> EventsRead {
    let mut read = EventsRead::default();
    (read.range, read.from, read.with_previous) = (range, from.max(FIRST_VERSION), with_previous);
    read.bytes_max = SMALL_REPLY_BYTES_MAX;
    read
}

/// Starts a watcher anew, on a range of about the same size. Unlike a new watcher, it cannot be refused by a limit.
pub fn restart_watcher(watcher: &mut Watcher, range: KeyRange, from: Version) {
    (watcher.read, watcher.reads_store) = (first_read(range, from, watcher.read.with_previous), false);
}

impl Watcher {
    /// Returns the first version whose events it has not returned.
    pub fn next(&self) -> Version {
        self.read.from
    }

    /// Says that the client has chosen the first version. The watch ends as a compacted one if the caller may not see
    /// the events from there on.
    pub fn check_start(&mut self) {
        self.has_unchecked_start = true;
    }

    /// Reads the events from a version on again.
    pub fn rewind(&mut self, to: Version) {
        self.read.from = to;
    }

    /// Returns whether more events are known to follow. Then the next read reserves memory.
    pub fn is_behind(&self) -> bool {
        self.read.bytes_max > SMALL_REPLY_BYTES_MAX
    }

    /// Reads the next events. If there are none, waits for `wait_ms`, or until `interrupt` completes.
    pub async fn read(&mut self, wait_ms: u64, interrupt: impl Future<Output = ()>) -> Result<Batch, Error> {
        let part = self.call.new_part(TIMEOUT_MAX_MS);
        part.catch_up().await?;
        if self.has_unchecked_start {
            if let Some(first) = part.first_watchable(&self.name, self.read.from).await? {
                return Ok(Batch { events: Vec::new(), header: None, compacted: Some(first), part });
            }
            self.has_unchecked_start = false;
        }
        if self.is_behind() {
            part.reserve_reply(self.read.bytes_max, &mut part.left_ms()).await?;
        }
        self.read.waits = wait_ms > 0 && !self.is_behind();
        let source = if self.reads_store { KeyspaceRead::StoredEvents } else { KeyspaceRead::Events };
        let operation = self.operation(source(self.read.clone()));
        let reply = if self.read.waits {
            let wait = Wait::join(part.backend(), &operation, wait_ms, || self.operations_of_wait());
            let interrupted = async {
                interrupt.await;
                wait.interrupt();
                future::pending().await
            };
            future::or(wait.reply(), interrupted).await
        } else {
            part.backend().request(part.client().id(), operation.clone(), TIMEOUT_DEFAULT_MS).await
        };
        // The permission may have been revoked while the read was waiting.
        part.authorize(&operation)?;
        self.take(reply, part)
    }

    fn take(&mut self, reply: Result<Reply, Error>, part: Call) -> Result<Batch, Error> {
        let mut batch = Batch { events: Vec::new(), header: None, compacted: None, part };
        let (header, events) = match reply {
            Ok(Reply::Changes(none)) => {
                self.read.from = none.next;
                return Ok(batch);
            }
            Err(error) if *error.plain() == Error::DeadlineExceeded => return Ok(batch),
            reply => match outcome(reply?)? {
                (header, Outcome::Events(events)) => (header, events),
                _ => return Err(wrong_outcome()),
            },
        };
        (self.read.from, self.read.origin) = (events.next, events.origin);
        let end = match events.end {
            // The client must read the keys again, in pages, as if no node could send this version.
            EventsEnd::Needs(bytes) if bytes as u64 > self.call.client().budgets().memory.reply_bytes() => {
                EventsEnd::Compacted(events.next.next())
            }
            end => end,
        };
        (self.read.bytes_max, self.reads_store) = match end {
            EventsEnd::More => (LARGE_BYTES, false),
            EventsEnd::Stored => (LARGE_BYTES, true),
            EventsEnd::Needs(bytes) => (bytes.max(LARGE_BYTES), self.reads_store || bytes > FROM_MEMORY_BYTES_MAX),
            _ => (SMALL_REPLY_BYTES_MAX, false),
        };
        if let EventsEnd::Compacted(first) = end {
            batch.compacted = Some(first);
            self.watching.compacted();
        }
        self.watching.changed(events.events.len());
        Ok(Batch { events: events.events, header: Some(header), ..batch })
    }

    fn operation(&self, read: KeyspaceRead) -> Operation {
        Keyspace { call: &self.call, name: &self.name }.read_operation(ReadMode::Local, read)
    }

    fn operations_of_wait(&self) -> Operations {
        let mut read = self.read.clone();
        read.watcher = self.call.client().budgets().next_watcher.fetch_add(1, Relaxed);
        let interrupt = Some(self.operation(KeyspaceRead::Wake(read.watcher)));
        Operations { read: self.operation(KeyspaceRead::Events(read)), interrupt }
    }
}
