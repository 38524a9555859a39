//! The service `Watch`: a stream with any number of watchers, each of which reads by itself.
//!
//! Progress on request names one revision for all of them. A client loses events if a watcher is
//! behind that revision, and gets them twice after a reconnect if one is ahead. So the request sets a
//! barrier: each watcher reads up to it, and none goes beyond it before the response.

mod watcher;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use drey_core::operation::ReadMode;
use drey_core::operation::keyspace::Header;
use drey_core::{Error, Version};
use drey_etcd_api::{WatchCreateRequest, WatchRequest, WatchResponse};
use drey_node::runtime::{self, Sleep};
use drey_service::budgets::budget::Permit;
use drey_service::keyspace::Batch;
use drey_service::rpc::TIMEOUT_DEFAULT_MS;
use drey_service::{Call, Outgoing, TimeSlice};
use futures_lite::{FutureExt, StreamExt, future, stream};
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore};

use crate::context::{Responder, StreamContext, header};
use crate::errors::{COMPACTED, Failure, Served};
use crate::{requests, wire};
use watcher::{Read, Watcher};

/// The id in a response that is about no single watcher.
const NO_WATCHER: i64 = -1;
/// How long a barrier may last, and how long a new watcher waits for the leader's revision.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The most watchers of a stream that catch up at the same time.
const CATCHING_UP_MAX: usize = 8;
/// The most ids of compacted watchers that stay in use until the client cancels them.
const COMPACTED_MAX: usize = 1_024;
/// So many watchers count as one watch of their client, because they need no call of their own. With the
/// default settings, a client then has three quarters of the reads that may wait at a shard.
const WATCHERS_PER_WATCH: usize = 48;

pub(crate) struct WatchStream {
    context: StreamContext,
    /// None after the client has closed its side.
    requests: Option<stream::BoxedLocal<Served<WatchRequest>>>,
    slots: BTreeMap<i64, Slot>,
    /// See [`WATCHERS_PER_WATCH`].
    watches: Vec<Permit>,
    compacted: VecDeque<i64>,
    next_id: i64,
    reads: FuturesUnordered<Abortable<future::BoxedLocal<Read>>>,
    turns: Rc<Semaphore>,
    /// The responses to send next. The last of a read has the part of the call that holds its memory.
    ready: VecDeque<(WatchResponse, Option<Call>)>,
    /// The latest known position of the keyspace. The client has heard of no later revision.
    position: Header,
    barrier: Option<Barrier>,
}

/// What the stream knows of a watcher while that reads.
struct Slot {
    start: Version,
    next: Version,
    interrupt: Rc<Notify>,
    abort: AbortHandle,
}

struct Barrier {
    version: Version,
    /// The number of watchers that have not reached it.
    behind: usize,
    #[expect(clippy::vec_box, reason = "their reads need them in boxes")]
    arrived: Vec<Box<Watcher>>,
    end: Sleep,
}

enum Step {
    Request(Served<WatchRequest>),
    Read(Read),
    BarrierTimedOut,
    End,
}

impl Responder for WatchStream {
    type Request = WatchRequest;

    fn new(context: StreamContext, requests: stream::BoxedLocal<Served<WatchRequest>>) -> WatchStream {
        WatchStream {
            context,
            requests: Some(requests),
            slots: BTreeMap::new(),
            watches: Vec::new(),
            compacted: VecDeque::new(),
            next_id: 0,
            reads: FuturesUnordered::new(),
            turns: Rc::new(Semaphore::new(CATCHING_UP_MAX)),
            ready: VecDeque::new(),
            position: Header::default(),
            barrier: None,
        }
    }

    async fn next(&mut self) -> Served<Option<Outgoing>> {
        let mut slice = TimeSlice::begin();
        loop {
            if let Some((response, part)) = self.ready.pop_front() {
                let bytes = wire::encode(self.context.format, response, true).await?;
                return Ok(Some(part.as_ref().unwrap_or(&self.context.call).reply_part(bytes)));
            }
            match poll_fn(|context| self.poll_step(context)).await {
                Step::Request(request) => {
                    Box::pin(self.serve(request?)).await?;
                    slice.yield_if_used().await;
                }
                // After this code, a client watches again by itself.
                Step::Read((_, Err(Error::Overloaded(why)))) => return Err(Error::NotReady(why).into()),
                Step::Read((watcher, Err(error)))
                    if *error.plain() == Error::NoLeader && !self.context.needs_leader =>
                {
                    self.launch(watcher)
                }
                Step::Read((watcher, batch)) => self.deliver(watcher, batch?),
                Step::BarrierTimedOut => self.lift_barrier(),
                Step::End => return Ok(None),
            }
        }
    }
}

impl WatchStream {
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Step> {
        if let Some(barrier) = &mut self.barrier {
            if barrier.end.poll(context).is_ready() {
                return Poll::Ready(Step::BarrierTimedOut);
            }
        } else if let Some(Poll::Ready(request)) = self.requests.as_mut().map(|requests| requests.poll_next(context)) {
            match request {
                Some(request) => return Poll::Ready(Step::Request(request)),
                None => self.requests = None,
            }
        }
        while let Poll::Ready(Some(read)) = self.reads.poll_next(context) {
            if let Ok(read) = read {
                return Poll::Ready(Step::Read(read));
            }
        }
        if self.requests.is_none() && self.slots.is_empty() { Poll::Ready(Step::End) } else { Poll::Pending }
    }

    async fn serve(&mut self, request: WatchRequest) -> Served<()> {
        if let Some(create) = request.create_request {
            let created = self.create(create).await?;
            let (watch_id, canceled) = (*created.as_ref().unwrap_or(&NO_WATCHER), created.is_err());
            let cancel_reason = created.err().unwrap_or_default();
            self.send(WatchResponse {
                created: true,
                canceled,
                cancel_reason,
                ..self.response(watch_id, self.position.version)
            });
        } else if let Some(cancel) = request.cancel_request.filter(|cancel| self.is_used(cancel.watch_id)) {
            self.compacted.retain(|id| *id != cancel.watch_id);
            self.slots.remove(&cancel.watch_id).inspect(|slot| slot.abort.abort());
            self.count_watchers(self.slots.len())?;
            self.read_position(ReadMode::Local).await?;
            self.send(WatchResponse { canceled: true, ..self.response(cancel.watch_id, self.position.version) });
        } else if request.progress_request.is_some() && !self.slots.is_empty() && self.compacted.is_empty() {
            let version = self.read_position(ReadMode::Local).await?;
            self.set_barrier(version);
        }
        Ok(())
    }

    fn is_used(&self, id: i64) -> bool {
        self.slots.contains_key(&id) || self.compacted.contains(&id)
    }

    async fn read_position(&mut self, mode: ReadMode) -> Result<Version, Error> {
        let left_ms = if mode == ReadMode::Local { TIMEOUT_DEFAULT_MS } else { WAIT_MAX.as_millis() as u64 };
        let position = self.context.keyspace().describe(mode, left_ms).await?.header;
        self.advance(position);
        Ok(position.version)
    }

    fn advance(&mut self, to: Header) {
        // A keyspace that was dropped begins again, and its watchers have ended.
        let heard = if self.slots.is_empty() { Version(0) } else { self.position.version };
        (self.position.version, self.position.term) = (heard.max(to.version), self.position.term.max(to.term));
    }

    /// Returns the id of the new watcher, or the reason to refuse it.
    async fn create(&mut self, request: WatchCreateRequest) -> Served<Result<i64, String>> {
        // Without a leader, a watch still begins, but may get events from before its creation.
        let is_known = request.start_revision == 0 && self.read_position(ReadMode::Linearizable).await.is_ok();
        let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
        let range = requests::range(key, request.range_end.clone())?;
        let position = if is_known { Ok(()) } else { self.read_position(ReadMode::Local).await.map(drop) };
        if let Err(error) = position.and_then(|()| self.context.keyspace().may_watch(&range)) {
            let is_denied = matches!(error, Error::PermissionDenied(_));
            let Failure(status) = error.into();
            let reason = format!("rpc error: code = {:?} desc = {}", status.code, status.message);
            return if is_denied { Ok(Err(reason)) } else { Err(Failure(status)) };
        }
        let from = match request.start_revision {
            ..0 => return Ok(Err(Failure::from(COMPACTED).0.message)),
            _ if range.start == range.end => return Ok(Err("mvcc: watcher range is empty".to_owned())),
            _ if request.watch_id != 0 && self.is_used(request.watch_id) => {
                return Ok(Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned()));
            }
            0 => self.position.version.next(),
            start => requests::version(start),
        };
        let counted = self.count_watchers(self.slots.len() + 1);
        let mut reader =
            match counted.and_then(|()| self.context.keyspace().watch_in_stream(range, from, request.prev_kv)) {
                Ok(reader) => reader,
                Err(error) => return Ok(Err(format!("drey: {error}"))),
            };
        if request.start_revision != 0 {
            reader.check_start();
        }
        let id = if request.watch_id == 0 { self.take_id() } else { request.watch_id };
        self.launch(Watcher::new(id, reader, &request));
        Ok(Ok(id))
    }

    /// Counts this many watchers among the watches of the client.
    fn count_watchers(&mut self, watchers: usize) -> Result<(), Error> {
        let needed = watchers.div_ceil(WATCHERS_PER_WATCH);
        self.watches.truncate(needed);
        if self.watches.len() < needed {
            self.watches.push(self.context.call.client().begin_watch()?);
        }
        Ok(())
    }

    fn take_id(&mut self) -> i64 {
        let id = (self.next_id..).find(|id| !self.is_used(*id)).expect("a stream has few watchers");
        self.next_id = id + 1;
        id
    }

    /// Starts the next read of a watcher.
    fn launch(&mut self, watcher: Box<Watcher>) {
        let ((abort, registration), interrupt) = (AbortHandle::new_pair(), Rc::clone(&watcher.interrupt));
        self.slots.insert(watcher.id, Slot { start: watcher.start, next: watcher.reader.next(), interrupt, abort });
        let read = watcher.read(self.barrier.is_none(), Rc::clone(&self.turns));
        self.reads.push(Abortable::new(read.boxed_local(), registration));
    }

    /// Takes the result of a read.
    fn deliver(&mut self, mut watcher: Box<Watcher>, mut batch: Batch) {
        let Some(slot) = self.slots.get(&watcher.id) else { return };
        let (before, limit) = (slot.next, self.barrier.as_ref().map_or(Version(u64::MAX), |barrier| barrier.version));
        batch.header.inspect(|header| self.advance(*header));
        if let Some(first) = batch.compacted {
            return self.end_compacted(watcher.id, first);
        }
        if let Some(beyond) = batch.events.iter().position(|event| event.new.entry.version > limit) {
            watcher.reader.rewind(batch.events[beyond].new.entry.version);
            batch.events.truncate(beyond);
        }
        let reached = watcher.reader.next().previous().min(limit).min(self.position.version);
        let responses = watcher.responses(self.response(watcher.id, reached).header.unwrap_or_default(), batch.events);
        self.ready.extend(responses.into_iter().map(|response| (response, None)));
        if let Some((_, part)) = self.ready.back_mut() {
            *part = Some(batch.part);
        }
        match self.barrier.as_mut().filter(|_| watcher.reader.next() > limit) {
            Some(barrier) => {
                barrier.behind -= usize::from(before <= limit);
                barrier.arrived.push(watcher);
                self.report_progress();
            }
            None => self.launch(watcher),
        }
    }

    fn end_compacted(&mut self, id: i64, first: Version) {
        self.slots.remove(&id);
        self.compacted.truncate(COMPACTED_MAX - 1);
        self.compacted.push_front(id);
        self.send(WatchResponse {
            canceled: true,
            compact_revision: first.0.cast_signed(),
            ..self.response(id, Version(0))
        });
        self.lift_barrier();
    }

    fn set_barrier(&mut self, version: Version) {
        if version == self.position.version && self.slots.values().all(|slot| slot.start <= version) {
            let behind = self.slots.values().filter(|slot| slot.next <= version);
            let behind = behind.inspect(|slot| slot.interrupt.notify_one()).count();
            self.barrier = Some(Barrier { version, behind, arrived: Vec::new(), end: runtime::sleep(WAIT_MAX) });
            self.report_progress();
        }
    }

    /// Answers the request for progress if all watchers have reached the barrier.
    fn report_progress(&mut self) {
        if let Some(Barrier { version, behind: 0, .. }) = self.barrier {
            self.send(self.response(NO_WATCHER, version));
            self.lift_barrier();
        }
    }

    fn lift_barrier(&mut self) {
        self.barrier.take().into_iter().flat_map(|barrier| barrier.arrived).for_each(|watcher| self.launch(watcher));
    }

    fn response(&self, watch_id: i64, version: Version) -> WatchResponse {
        let mut position = self.position;
        position.version = version;
        WatchResponse { header: header(self.context.keyspace(), position), watch_id, ..WatchResponse::default() }
    }

    fn send(&mut self, response: WatchResponse) {
        self.ready.push_back((response, None));
    }
}
