//! The budgets of one client: a connection, on the executor that serves it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use drey_core::limits::{REPLY_BYTES_MAX, VIEWS_MAX};
use drey_core::operation::cost::Cost;
use drey_core::{Error, small_limits};
use drey_node::admission::ConnectionClass;
use drey_node::{Admission, ClientId, mailbox, runtime};
use tokio::sync::Notify;

use super::Budgets;
use super::budget::Permit;
use super::counts::{CALLS_GUARANTEED, CALLS_PER_LEASE, Counts, add};
use super::in_transit::{CallGuard, IncomingRequest, OutgoingRefusal, PipelineGuard, Reserved, Waiting};
use super::reserve::{Purpose, Scope, USUAL_BYTES_MAX, refuse, refuse_at, take, within};
use super::settings::Limits;
use super::shares::{Held, Resource, Tenant};
use super::turns::Slice;

/// Replies up to this size need no reservation, so small reads have no extra cost.
pub const SMALL_REPLY_BYTES_MAX: usize = 16 << 10;

/// The maximum size of unread replies without a reservation. If a client has more, its next calls
/// wait.
const FREE_REPLY_BYTES_MAX: usize = 64 << 10;

/// About the memory of a watch, without its range.
const WATCH_BYTES: usize = 4 << 10;

/// The smallest flow-control window of a connection, which HTTP/2 gives it from the start.
const WINDOW_BYTES_MIN: u64 = 64 << 10;

/// How long a connection that is too many for its identity stays open, so that it gets the reason.
const SURPLUS_CLOSED_AFTER: Duration = Duration::from_millis(200);

/// Completes when the client's connection must be closed.
pub type Closed = mailbox::Reply<()>;

/// A connected client.
#[derive(Debug)]
pub struct Client {
    pub(super) budgets: Arc<Budgets>,
    pub(super) counts: Arc<Counts>,
    pub(crate) number: u64,
    web_names: Arc<super::WebNames>,
    /// Whom the connection counts for: the identity that it has shown last.
    tenant: Cell<Tenant>,
    /// The time of the tenant on this executor.
    pub(super) slice: RefCell<Option<Rc<Slice>>>,
    /// Its place among the connections of the tenant, or why it has none.
    place: RefCell<Result<Option<Held>, Error>>,
    /// Its admission to the node, if that waits for its identity.
    deferred: RefCell<Option<Admission>>,
    /// The number of requests that wait for memory.
    pub(super) waiting: Cell<u32>,
    pub(super) pipelines: Cell<u32>,
    /// The size to reserve for the next reply: about that of the larger replies before.
    reply_bytes: Cell<usize>,
    /// The number of unread bytes of replies without a reservation.
    free_reply_bytes: Cell<usize>,
    /// Wakes the calls that wait until the client has read these replies.
    pub(super) caught_up: Notify,
}

/// Like [`Budgets::connect`], for a connection whose admission to the node may wait for its identity.
pub fn connect_deferred(budgets: &Arc<Budgets>, deferred: Option<Admission>) -> (Rc<Client>, Closed) {
    let (client, closed) = budgets.connect();
    client.deferred.replace(deferred);
    (client, closed)
}

impl Client {
    pub(super) fn new(
        budgets: Arc<Budgets>,
        counts: Arc<Counts>,
        number: u64,
        web_names: Arc<super::WebNames>,
    ) -> Client {
        Client {
            budgets,
            counts,
            number,
            web_names,
            tenant: Cell::new(Tenant::Everybody),
            slice: RefCell::new(None),
            place: RefCell::new(Ok(None)),
            deferred: RefCell::new(None),
            waiting: Cell::new(0),
            pipelines: Cell::new(0),
            reply_bytes: Cell::new(SMALL_REPLY_BYTES_MAX),
            free_reply_bytes: Cell::new(0),
            caught_up: Notify::new(),
        }
    }

    pub(crate) fn id(&self) -> ClientId {
        match self.tenant() {
            Tenant::Identity(owner) => drey_node::read_pool::client_of(owner, self.number),
            Tenant::Everybody | Tenant::Strangers => ClientId::new(self.number),
        }
    }

    /// Returns the limits for this client.
    pub fn limits(&self) -> &Limits {
        &self.budgets.limits
    }

    /// Returns the origins of the web pages that may call the node from a browser.
    pub fn cors_origins(&self) -> &[String] {
        &self.web_names.origins
    }

    /// Returns the host names that `--allow-host` admits.
    pub fn allowed_hosts(&self) -> &[String] {
        &self.web_names.hosts
    }

    pub(crate) fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    pub(crate) fn tenant(&self) -> Tenant {
        self.tenant.get()
    }

    /// Counts the connection, and what it takes from now on, for another tenant. If that has its
    /// `connections_max` already, the connection gets no more calls, and is closed.
    pub(crate) fn serve(&self, tenant: Tenant, connections_max: Option<usize>) {
        self.tenant.set(tenant);
        self.slice.replace(Slice::of(tenant));
        self.counts.move_to(self.budgets.share(tenant));
        if let Some(max) = connections_max {
            self.budgets.limit_of(Resource::Connections).set_max(max as u64);
        }
        if self.check_admitted().is_ok() {
            let place = self.take_place().map(Some);
            if place.is_err() {
                let (budgets, number) = (Arc::clone(&self.budgets), self.number);
                runtime::spawn_boxed(async move {
                    runtime::sleep(SURPLUS_CLOSED_AFTER).await;
                    budgets.close(number);
                });
            }
            *self.place.borrow_mut() = place;
        }
    }

    /// Takes a place among the tenant's connections, and then one of the node, if it has none yet.
    fn take_place(&self) -> Result<Held, Error> {
        let deferred = self.deferred.borrow_mut().take_if(|_| self.tenant() != Tenant::Strangers);
        let place = self.hold(Resource::Connections, 1)?;
        let admitted = deferred.map_or(Ok(()), |admission| admission.admit(ConnectionClass::Client));
        admitted.map(|()| place).map_err(|full| Error::Overloaded(full.to_string()))
    }

    /// Fails if the connection is one too many for its identity. It is closed soon then.
    pub fn check_admitted(&self) -> Result<(), Error> {
        self.place.borrow().as_ref().map(drop).map_err(Error::clone)
    }

    /// Takes an amount of a resource, unless the client's identity or the node is at its limit.
    pub fn hold(&self, resource: Resource, amount: usize) -> Result<Held, Error> {
        let mut held = self.hold_nothing(resource);
        held.grow(amount).map(|()| held)
    }

    /// Returns an amount of a resource that is nothing yet, and can grow.
    pub fn hold_nothing(&self, resource: Resource) -> Held {
        Held::nothing(self.share(), resource)
    }

    /// Returns the flow-control window for this connection, which is how much it can make the node
    /// buffer. The more windows there are, the smaller is the next one.
    pub fn reserve_window(&self, bytes_max: u32) -> (u32, Held) {
        let mut held = self.hold_nothing(Resource::WindowBytes);
        let (used, max) = held.use_of_identity();
        let least = self.budgets.memory.window_bytes_min().max(WINDOW_BYTES_MIN).min(bytes_max.into());
        let more = (max.saturating_sub(used) / 8).min(u64::from(bytes_max) - least);
        let bytes = if held.grow(more as usize).is_ok() { least + more } else { least };
        (bytes as u32, held)
    }

    /// Counts a call until the guard is dropped. A reply holds the guard until it was sent.
    pub fn begin(self: &Rc<Self>) -> Result<CallGuard, Error> {
        let calls = self.counts.calls.load(Relaxed) + 1;
        let limits = self.limits();
        if calls > limits.client_calls.max() {
            return Err(refuse(&limits.client_calls, "calls of this client are in progress", "wait for some of them"));
        }
        let mut guard = self.guard();
        if self.tenant() != Tenant::Everybody {
            self.check_admitted()?;
            // A connection can always make one call, so that a probe is answered.
            if calls > 1 {
                let share = self.share();
                share.add(Resource::Calls, 1).inspect_err(|_| self.close_stalled(Scope::Identity))?;
                guard.share = Some(share);
            }
        }
        if calls > CALLS_GUARANTEED + self.counts.leased.load(Relaxed) && !self.counts.lease() {
            return Err(self.refuse_call());
        }
        Ok(guard)
    }

    fn refuse_call(&self) -> Error {
        let (limit, share) = (&self.limits().calls, self.share());
        let max = self.tenant().share_of(limit.max());
        if self.tenant() != Tenant::Everybody && share.leased_calls.load(Relaxed) + CALLS_PER_LEASE > max {
            self.close_stalled(Scope::Identity);
            return refuse_at(limit, max, "calls of this identity are in progress", "wait for some of them");
        }
        self.close_stalled(Scope::Node);
        refuse(limit, "calls are in progress on this node", "try again later")
    }

    pub(super) fn guard(self: &Rc<Self>) -> CallGuard {
        add(&self.counts.calls, 1);
        CallGuard { client: Rc::clone(self), share: None }
    }

    /// Counts a refusal as a call until its headers, which have this size, were sent and drop the
    /// guard.
    pub fn begin_refusal(&self, bytes: usize) -> OutgoingRefusal {
        add(&self.counts.calls, 1);
        let generation = self.counts.unfinished.begin(bytes);
        OutgoingRefusal { counts: Arc::clone(&self.counts), generation, bytes }
    }

    /// Returns whether the client has so many unread small replies that its next calls must wait.
    /// The replies to calls in progress are limited by the number of these calls.
    pub(crate) fn is_behind(&self) -> bool {
        self.free_reply_bytes.get() > FREE_REPLY_BYTES_MAX
    }

    /// Waits until the client has received enough of its small replies, for at most the remaining
    /// time of the call.
    pub(crate) async fn catch_up(&self, left_ms: &mut u64) -> Result<(), Error> {
        while self.is_behind() {
            let began_ms = runtime::now().mono_ms;
            let caught_up = within(Duration::from_millis(*left_ms), self.caught_up.notified()).await;
            *left_ms = left_ms.saturating_sub(runtime::now().mono_ms - began_ms);
            if caught_up.is_none() {
                return Err(Error::Overloaded("this client has not received the replies to its earlier calls".into()));
            }
        }
        Ok(())
    }

    /// Counts a reply without a reservation. Beyond what each client may have, it takes memory for
    /// buffers. It exists already, so if there is none, the only way to free it is to close the client.
    pub(super) fn add_free_reply(&self, bytes: usize) -> Option<Box<Held>> {
        self.free_reply_bytes.set(self.free_reply_bytes.get() + bytes);
        if bytes == 0 || !self.is_behind() {
            return None;
        }
        self.hold(Resource::BufferBytes, bytes).inspect_err(|_| self.budgets.close(self.number)).ok().map(Box::new)
    }

    pub(super) fn remove_free_reply(&self, bytes: usize) {
        let was_behind = self.is_behind();
        self.free_reply_bytes.set(self.free_reply_bytes.get() - bytes);
        if was_behind && !self.is_behind() {
            self.caught_up.notify_waiters();
        }
    }

    /// Returns the size to reserve for the reply to the next read.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply_bytes.get()
    }

    /// Raises the size to reserve for later replies, because a reply needed this much. Returns the
    /// size, rounded up because the sizes of values vary.
    pub(crate) fn expect_reply(&self, bytes: usize) -> usize {
        let usual = small_limits::REPLY_BYTES_MAX;
        let bytes = bytes.next_power_of_two().min(if bytes <= usual { usual } else { REPLY_BYTES_MAX }).max(bytes);
        // With more, the small reads that follow would wait for each other.
        self.reply_bytes.set(self.reply_bytes.get().max(bytes.min(usual)));
        bytes
    }

    /// Lowers the size to reserve a little, if a reply was much smaller than its reservation.
    pub(super) fn expect_less(&self, bytes: usize) {
        let expected = self.reply_bytes.get();
        if expected > SMALL_REPLY_BYTES_MAX && bytes < expected / 4 {
            self.reply_bytes.set((expected - expected / 16).max(SMALL_REPLY_BYTES_MAX));
        }
    }

    /// Reserves memory for a reply. Waits for it for at most the remaining time of the call.
    pub(crate) async fn reserve_reply(&self, bytes: usize, left_ms: &mut u64) -> Result<Reserved, Error> {
        let (own, common) = self.parts(Purpose::Reply, bytes);
        self.reserve(Purpose::Reply, own, common, left_ms).await
    }

    /// Reserves the memory that a finished reply needs in addition to its reservation. Small
    /// replies need none. This does not wait, because the waiting replies would hold the memory
    /// that the others need.
    pub(crate) fn cover_reply(&self, bytes: usize, reserved: &mut Option<Reserved>) -> Result<(), Error> {
        if bytes > USUAL_BYTES_MAX {
            return self.cover_assembled(bytes, reserved);
        }
        let has = reserved.as_ref().map_or(0, Reserved::bytes);
        let lack = bytes.saturating_sub(has);
        if lack <= SMALL_REPLY_BYTES_MAX || self.free_reply_bytes.get() + lack <= FREE_REPLY_BYTES_MAX {
            return Ok(());
        }
        let limits = self.limits();
        // A reply that is larger than a budget needs all of it, but not more.
        let needed =
            (bytes as u64).min(limits.client_reply_bytes.max()).min(self.tenant().share_of(limits.reply_bytes.max()));
        let lack = needed.saturating_sub(has as u64);
        self.extend_reply(lack, lack, reserved)
    }

    /// Returns how much of the client's and of the node's memory a reply from several pages takes. It
    /// may be larger than both, but leaves a third of each to other calls. So a node has one such
    /// reply above its budget at a time.
    fn shares_of_assembled(&self, bytes: usize) -> [u64; 2] {
        [&self.limits().client_reply_bytes, &self.limits().reply_bytes]
            .map(|limit| (bytes as u64).min(limit.max() / 3 * 2))
    }

    /// Like [`Client::cover_reply`], for such a reply.
    pub(crate) fn cover_assembled(&self, bytes: usize, reserved: &mut Option<Reserved>) -> Result<(), Error> {
        let [own, common] = self.shares_of_assembled(bytes);
        let (has_own, has_common) = reserved.as_ref().map_or((0, 0), |has| (has.own.amount(), has.common.amount()));
        self.extend_reply(own.saturating_sub(has_own), common.saturating_sub(has_common), reserved)
    }

    /// Like [`Client::reserve_reply`], for such a reply.
    pub(crate) async fn reserve_assembled(&self, bytes: usize, left_ms: &mut u64) -> Result<Reserved, Error> {
        let [own, common] = self.shares_of_assembled(bytes);
        self.reserve(Purpose::Reply, own, common, left_ms).await
    }

    /// Reserves memory for a part of a reply that is read ahead, if that is free now. A lack of it is no refusal,
    /// because the call can read the part again.
    pub(crate) fn reserve_if_free(&self, bytes: usize) -> Option<Reserved> {
        let [own, common] = self.shares_of_assembled(bytes);
        self.try_reserve(Purpose::Reply, own, common).ok()
    }

    fn extend_reply(&self, own: u64, common: u64, reserved: &mut Option<Reserved>) -> Result<(), Error> {
        let more = self.try_reserve(Purpose::Reply, own, common).map_err(|scope| {
            self.close_stalled(scope);
            self.refuse_memory(Purpose::Reply, scope)
        })?;
        match reserved {
            Some(reserved) => reserved.merge(more),
            None => *reserved = Some(more),
        }
        Ok(())
    }

    /// Reserves memory for a request that is about to arrive, if it is available now.
    pub fn try_reserve_request(&self, bytes: usize) -> Option<Reserved> {
        let (own, common) = self.parts(Purpose::Request, bytes);
        self.try_reserve(Purpose::Request, own, common).ok()
    }

    /// Returns the reservation for a request that has turned out to need `bytes`. It has `arrived` so far.
    pub async fn reserve_longer_request(
        &self,
        reserved: Option<Reserved>,
        (arrived, bytes): (usize, usize),
        left_ms: u64,
    ) -> Result<Reserved, Error> {
        let (own, common) = self.parts(Purpose::Request, bytes);
        let reserved = match reserved {
            Some(reserved) if reserved.own.amount() >= own && reserved.common.amount() >= common => {
                return Ok(reserved);
            }
            reserved => reserved,
        };
        if let Some(reserved) = self.try_reserve_request(bytes) {
            return Ok(reserved);
        }
        // Requests that waited while they held memory could wait for each other.
        let mut buffer = self.hold_nothing(Resource::BufferBytes);
        buffer.grow_to(arrived)?;
        drop(reserved);
        Box::pin(self.reserve_unread_request(bytes, left_ms)).await
    }

    /// Reserves memory for a request that is about to arrive, and waits for it for at most
    /// `left_ms`. At most `waiting_max` requests of a client can wait, and a fixed number of all
    /// clients. Further requests are refused.
    pub async fn reserve_request(
        self: Rc<Self>,
        bytes: usize,
        mut left_ms: u64,
        waiting_max: u32,
    ) -> Result<Reserved, Error> {
        let _waiting = Waiting::new(&self);
        let place = self.hold(Resource::WaitingRequests, 1);
        if self.waiting.get() > waiting_max || place.is_err() {
            left_ms = 0;
        }
        self.reserve_unread_request(bytes, left_ms).await
    }

    /// Like [`Client::reserve_request`], for a request that stays in its socket while it waits. Any
    /// number of these can wait.
    pub async fn reserve_unread_request(&self, bytes: usize, mut left_ms: u64) -> Result<Reserved, Error> {
        let (own, common) = self.parts(Purpose::Request, bytes);
        self.reserve(Purpose::Request, own, common, &mut left_ms).await
    }

    /// Counts the rest of a request, about this many bytes, as data that the client must still
    /// send.
    pub fn expect_request(self: &Rc<Self>, bytes: usize) -> IncomingRequest {
        // One more byte stands for the end of the request.
        let bytes = bytes + 1;
        IncomingRequest { client: Rc::clone(self), generation: self.counts.unfinished.begin(bytes), bytes }
    }

    /// Returns whether a write counts for the client's identity even without a large request.
    pub(crate) fn must_queue(&self, cost: Cost) -> bool {
        cost.bytes > Cost::SMALL_BYTES_MAX && self.tenant() != Tenant::Everybody
    }

    /// Admits a write to the shards. Waits behind others of its size, for at most the remaining time of the call.
    pub(crate) async fn queue_write(
        &self,
        cost: Cost,
        request: Option<&Reserved>,
        left_ms: &mut u64,
    ) -> Result<Option<Permit>, Error> {
        let (queued, what) = match request.map(|request| request.own.amount()) {
            Some(bytes) => {
                (self.take_shared(|share| &share.writes, &self.budgets.writes, bytes, left_ms).await, "large")
            }
            None if !self.must_queue(cost) => return Ok(None),
            None => (take(&self.share().medium_writes, cost.bytes as u64, left_ms, || {}).await, "this identity's"),
        };
        let limit = &self.limits().write_queue_bytes;
        let refusal = || refuse(limit, &format!("bytes of {what} writes are in progress"), "write less at a time");
        queued.map(Some).ok_or_else(refusal)
    }

    /// Admits an oversized write or task, which takes about so much memory. It delays no smaller one.
    pub(crate) async fn queue_oversized(&self, bytes: usize, left_ms: &mut u64) -> Result<Permit, Error> {
        let queued = self.take_shared(|share| &share.oversized, &self.budgets.oversized, bytes as u64, left_ms).await;
        queued.ok_or_else(|| Error::Overloaded("other very large writes are in progress: try again later".to_owned()))
    }

    /// Reserves memory for the decoded operations of a request.
    pub(crate) async fn reserve_items(&self, items: usize, left_ms: &mut u64) -> Result<Permit, Error> {
        let taken = self
            .take_shared(|share| &share.items, &self.budgets.items, (items * Cost::ITEM_BYTES) as u64, left_ms)
            .await;
        taken
            .ok_or_else(|| Error::Overloaded("too many large batches are in progress: send fewer at a time".to_owned()))
    }

    /// Reserves memory for a large task, which waits at its executor.
    pub(crate) async fn queue_task(&self, bytes: usize, left_ms: &mut u64) -> Result<Permit, Error> {
        let queued = self.take_shared(|share| &share.tasks, &self.budgets.tasks, bytes as u64, left_ms).await;
        let limit = &self.budgets.task_bytes;
        let max = self.tenant().share_of(limit.max());
        queued.ok_or_else(|| refuse_at(limit, max, "bytes of large commands wait to run", "send fewer at a time"))
    }

    /// Counts a scan, which may hold a view of the store. If the client or its identity has too many
    /// scans, waits until others have ended, for at most the remaining time of the call.
    pub async fn begin_scan(&self, left_ms: &mut u64) -> Result<Permit, Error> {
        let limit = &self.limits().client_scans;
        let own = take(&self.counts.scans, 1, left_ms, || {}).await;
        let own = own.ok_or_else(|| refuse(limit, "scans of this client are in progress", "end some of them"))?;
        if self.tenant() == Tenant::Everybody {
            return Ok(own);
        }
        let Some(share) = take(&self.share().scans, 1, left_ms, || self.close_stalled(Scope::Identity)).await else {
            limit.refuse();
            let max = self.tenant().share_of(VIEWS_MAX as u64);
            return Err(Error::Overloaded(format!("{max} scans of this identity are in progress, the maximum")));
        };
        Ok(own.with_share(Some(share)))
    }

    /// Counts a watch, which lasts as long as the client wants.
    pub fn begin_watch(&self) -> Result<Permit, Error> {
        self.begin_watch_with(1, 0)
    }

    /// Like [`Client::begin_watch`], for a watch that keeps this many bytes of its request, and takes
    /// so many `places` among those of its client.
    pub(crate) fn begin_watch_with(&self, places: usize, bytes: usize) -> Result<Permit, Error> {
        let limit = &self.limits().client_watches;
        let own = self.counts.watches.try_take(places as _);
        let own = own.ok_or_else(|| refuse(limit, "watches of this client are in progress", "end some of them"))?;
        Ok(own.with_held([self.hold(Resource::Watches, 1)?, self.hold(Resource::HeldBytes, WATCH_BYTES + bytes)?]))
    }

    /// Counts a pipeline. The first one is free, because the client library opens one by itself.
    /// Further ones count as watches.
    pub fn begin_pipeline(self: &Rc<Self>) -> Result<PipelineGuard, Error> {
        let _watch = (self.pipelines.get() > 0).then(|| self.begin_watch()).transpose()?;
        self.pipelines.set(self.pipelines.get() + 1);
        Ok(PipelineGuard { client: Rc::clone(self), _watch })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Return the leases here, because refusals can outlive their client.
        self.counts.return_leased(self.counts.leased.load(Relaxed));
        self.budgets.disconnect(self.number);
    }
}
