//! One call of a client: who makes it, how much time it has left, and the memory of its request and
//! its reply.

mod access;
pub mod decoding;
pub mod excess;
pub mod lists;

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::cost::Cost;
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::{Error, GroupId};
use drey_node::calls::Ask;
use drey_node::metrics::Started;
use drey_node::{Invitation, InvitedMember, NodeStatus, mailbox, runtime};

use crate::audit::RangeDelete;
use crate::budgets::Held;
use crate::budgets::USUAL_BYTES_MAX;
use crate::budgets::budget::Permit;
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::budgets::in_transit::{CallGuard, Reserved};
use crate::live::{Subject, Trace};
use crate::{Backend, Caller, Client, Outgoing, Protocol, audit};

/// A client that has closed its side of a connection may still read, as `nc -N` does. A read that has no reply after this
/// time counts as abandoned all the same, and ends.
pub const ABANDONED_AFTER: std::time::Duration = std::time::Duration::from_secs(3);
/// The time limit of a call whose caller sets none.
pub const TIMEOUT_DEFAULT_MS: u64 = 10_000;

/// The maximum time limit of one operation, because it takes resources of its shard. A stream has
/// many operations, and lasts until the deadline of its caller.
pub const TIMEOUT_MAX_MS: u64 = 300_000;

/// The time for the largest write on a busy machine.
const LONG_WORK_MS: u64 = 30_000;
/// The largest request that may lose its reservation while its cancelled read still waits in a queue. A small request
/// also has a reservation if it has arrived in several parts.
const CANCELLED_BYTES_MAX: usize = 16 << 10;

/// A call of a client. It sends operations to the node's shards, within the budgets of its client.
///
/// The size of a reply is unknown before the read. So each read has a size limit. Small replies
/// need no reservation. If a reply is larger than the limit, the storage thread drops it and
/// returns its size. The call then reserves that much memory and reads again. The client's next
/// reads reserve the same amount from the start.
pub struct Call {
    backend: Backend,
    client: Rc<Client>,
    caller: Caller,
    pub(crate) protocol: Protocol,
    left_ms: Cell<u64>,
    /// The time until the deadline of the caller, if it has set one.
    deadline_in_ms: Cell<Option<u64>>,
    /// The memory of the request, until the shards have processed it.
    request: Cell<Option<Reserved>>,
    has_request: Cell<bool>,
    /// Whether the request stays in memory until the call ends.
    keeps_request: Cell<bool>,
    /// Its place among the oversized writes, from [`decoding`] until its first operation ends.
    oversized: Cell<Option<Box<Permit>>>,
    /// The same for the memory of many operations in a smaller request.
    decoded: Cell<Option<Box<Permit>>>,
    /// The memory of the last reply.
    pub(crate) reply: Cell<Option<Reserved>>,
    /// Takes its place if the budgets of replies had no room for it.
    excess: Cell<Option<Box<Held>>>,
    /// The call may have changed something, so the caller must receive the reply.
    pub(crate) has_changed: Cell<bool>,
    /// The request that its operations belong to, if its protocol records requests.
    pub(crate) trace: OnceCell<Rc<Trace>>,
    /// When its operation went to the shards, if that may have waited before.
    pub(crate) sent_at: Cell<Option<Instant>>,
}

impl Call {
    /// Creates a call of this client. Its request follows with [`Call::begin`].
    pub fn new(backend: Backend, client: Rc<Client>, caller: Caller, protocol: Protocol) -> Call {
        let call = Call {
            backend,
            client,
            caller,
            protocol,
            left_ms: Cell::new(TIMEOUT_DEFAULT_MS),
            deadline_in_ms: Cell::new(None),
            request: Cell::new(None),
            has_request: Cell::new(false),
            keeps_request: Cell::new(false),
            oversized: Cell::new(None),
            decoded: Cell::new(None),
            reply: Cell::new(None),
            excess: Cell::new(None),
            has_changed: Cell::new(false),
            trace: OnceCell::new(),
            sent_at: Cell::new(None),
        };
        call.count_for_caller();
        call
    }

    /// Notes that the request has arrived. Its memory stays reserved until the shards have
    /// processed it, even if the caller disconnects before. If the caller has set no deadline, a
    /// scan may take longer than `left_ms`.
    pub fn begin(&self, request: Option<Reserved>, left_ms: u64, has_deadline: bool) {
        self.has_request.set(request.is_some());
        self.request.set(request);
        self.left_ms.set(left_ms.min(TIMEOUT_MAX_MS));
        self.deadline_in_ms.set(has_deadline.then_some(left_ms));
    }

    /// Takes the call's place among the oversized writes. If it has none, waits for one if this size needs it.
    pub(crate) async fn oversized_place(&self, bytes: usize, left_ms: &mut u64) -> Result<Option<Box<Permit>>, Error> {
        match self.oversized.take() {
            None if bytes > USUAL_BYTES_MAX => {
                Ok(Some(Box::new(Box::pin(self.client.queue_oversized(bytes, left_ms)).await?)))
            }
            place => Ok(place),
        }
    }

    /// Keeps the memory of the request until the call ends, for a request that needs several operations.
    pub fn keep_request(&self) {
        self.keeps_request.set(true);
    }

    /// Creates a further part of the same call, such as the next page of a scan. It holds the
    /// memory of its own reply.
    pub fn new_part(&self, left_ms: u64) -> Call {
        let mut part = Call::new(self.backend.clone(), Rc::clone(&self.client), self.caller.clone(), self.protocol);
        part.trace = self.trace.clone();
        part.left_ms.set(left_ms.min(TIMEOUT_MAX_MS));
        part
    }

    /// Returns the node.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Returns the connection on which the call arrived.
    pub fn client(&self) -> &Rc<Client> {
        &self.client
    }

    /// Returns the caller.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the number of groups that hold buckets.
    pub fn groups(&self) -> u32 {
        self.backend.groups()
    }

    /// Returns the time that long work gets in addition, unless the caller has set a deadline.
    pub(crate) fn extra_ms(&self, is_long: bool) -> u64 {
        if self.deadline_in_ms.get().is_none() && is_long { LONG_WORK_MS } else { 0 }
    }

    /// Returns the time limit for each operation of the call.
    pub(crate) fn left_ms(&self) -> u64 {
        self.left_ms.get()
    }

    /// Gives up the place of [`decoding`], in a call that may last.
    pub fn release_items(&self) {
        self.oversized.take();
        self.decoded.take();
    }

    /// Returns when a stream that begins now must end, if the caller has set a deadline.
    pub(crate) fn end_ms(&self) -> Option<u64> {
        self.deadline_in_ms.get().map(|left_ms| runtime::now().mono_ms + left_ms)
    }

    /// Sends an operation to the shards, with the time limit of the call.
    pub(crate) fn ask(&self, mut operation: Operation) -> impl Future<Output = Result<Reply, Error>> + use<'_> {
        let cost = if let Operation::Write(command) = &operation { Cost::of(command) } else { Cost::default() };
        let left_ms = self.left_ms.get() + self.extra_ms(cost.is_expensive());
        let started = Started::of(self.protocol, &operation);
        let subject = Subject::of(&operation);
        let authorized = self.authorize(&operation);
        let mut range_delete = RangeDelete::of(&operation, &self.caller, &self.backend);
        let audited = if authorized.is_ok() { audit::AuditedWrite::of(self, &operation) } else { None };
        let uncertain = self.bind(&mut operation);
        let (operation, target) = match operation {
            Operation::Read(group, mode, read) => {
                (Operation::Read(group, mode, read.up_to(self.client.reply_bytes())), Some((group, mode)))
            }
            operation => {
                self.has_changed.set(true);
                (operation, None)
            }
        };
        // Most calls reserve nothing. Their futures are small, because the operation is sent before
        // there is a future.
        let is_small = !self.has_request.get()
            && operation.reply_bytes_max() <= SMALL_REPLY_BYTES_MAX
            && !self.client.must_queue(cost);
        let asked = if !is_small || authorized.is_err() || self.client.is_behind() {
            Err(Box::pin(async move {
                authorized?;
                self.reserve_and_ask(operation, cost, left_ms).await
            }))
        } else {
            Ok(self.backend.request(self.client.id(), operation, left_ms))
        };
        async move {
            let answer = match asked {
                Ok(asked) => asked.await,
                Err(reserving) => reserving.await,
            };
            let answer = match (answer, target) {
                (Ok(Reply::TooLarge { bytes, read }), Some(target)) => {
                    Box::pin(self.read_larger(target, (bytes, *read), left_ms)).await
                }
                (answer, _) => answer,
            };
            let answer = match uncertain {
                Some(session) => Box::pin(self.settle(*session, answer)).await,
                None => answer,
            };
            if let Some(range_delete) = &mut range_delete {
                range_delete.ended(&answer);
            }
            audited.into_iter().for_each(|write| write.end(&answer));
            let took = self.backend.metrics().requests.ended(started, answer.as_ref().err());
            self.end_operation(subject, took, answer.as_ref().err());
            answer
        }
    }

    /// Returns the bucket that an operation creates only if it is missing, if a bound quota forbids the caller to create
    /// it. Many programs begin with such a call, which must succeed for their existing bucket.
    fn bound_bucket_to_ensure(&self, operation: &Operation) -> Option<BucketName> {
        let Operation::Write(Command { bucket, write, .. }) = operation else { return None };
        let ensures = matches!(
            write,
            Write::CreateBucket { if_not_exists: true, .. } | Write::CreateWithHistory { if_not_exists: true, .. }
        );
        (ensures && self.caller.may_change_quota(&self.backend.access(), bucket).is_err()).then(|| bucket.clone())
    }

    pub(crate) fn accept_invitation(&self, offer: Invitation) -> impl Future<Output = Result<(), Error>> {
        self.has_changed.set(true);
        self.backend.accept_invitation(offer)
    }

    /// Returns the whole reply, ready to be sent. Fails if there is no memory for it, unless the
    /// call may have changed something.
    pub fn reply(&self, bytes: Bytes, call: CallGuard) -> Result<Outgoing, Error> {
        let mut reserved = self.reply.take();
        match self.cover(bytes.len(), &mut reserved) {
            Err(error) if !self.has_changed.get() => Err(error),
            _ => Ok(Outgoing::new(bytes, call, reserved)),
        }
    }

    /// Extends the reservation of a finished reply. If that fails, an oversized one must take memory for buffers.
    fn cover(&self, bytes: usize, reserved: &mut Option<Reserved>) -> Result<(), Error> {
        self.excess.take();
        self.client.cover_reply(bytes, reserved).inspect_err(|_| drop(reserved.take_if(|_| bytes > USUAL_BYTES_MAX)))
    }

    /// Like [`Call::reply`], for a reply that may be larger than the client's budget. One that has a
    /// reservation is not refused any more.
    pub fn reply_assembled(&self, bytes: Bytes, call: CallGuard) -> Result<Outgoing, Error> {
        match self.reply.take() {
            None => self.reply(bytes, call),
            mut reserved => {
                let _ = self.client.cover_assembled(bytes.len(), &mut reserved);
                Ok(Outgoing::new(bytes, call, reserved))
            }
        }
    }

    /// Waits until the client has received enough of its earlier replies. Calls that are answered
    /// without the shards need this before each reply, because nothing else limits their number.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.client.catch_up(&mut self.left_ms.get()).await
    }

    /// Reserves memory for the next part of the reply, within `left_ms`.
    pub(crate) async fn reserve_reply(&self, bytes: usize, left_ms: &mut u64) -> Result<(), Error> {
        self.reply.set(Some(self.client.reserve_reply(bytes, left_ms).await?));
        Ok(())
    }

    /// Returns the memory that was reserved for a reply which has not come.
    pub(crate) fn release_reply(&self) {
        self.reply.take();
    }

    /// Waits until there is memory for the next part of the reply, which will have this size.
    pub async fn reserve_part(&self, bytes: usize) -> Result<(), Error> {
        if bytes > SMALL_REPLY_BYTES_MAX {
            self.reply.take();
            Box::pin(self.reserve_reply(bytes, &mut self.left_ms())).await?;
        }
        Ok(())
    }

    /// Returns a part of the reply, ready to be sent.
    pub fn reply_part(&self, bytes: Bytes) -> Outgoing {
        let mut reserved = self.reply.take();
        // A reply that has begun continues even without a reservation. It takes memory for buffers then.
        let _ = self.cover(bytes.len(), &mut reserved);
        Outgoing::part(bytes, &self.client, reserved)
    }

    /// Repeats a read whose reply exceeded its size limit, with a limit that grows to the size of
    /// the reply.
    async fn read_larger(
        &self,
        (group, mode): (GroupId, ReadMode),
        (mut needed, mut read): (usize, ReadOp),
        left_ms: u64,
    ) -> Result<Reply, Error> {
        loop {
            self.check_reply_size(needed)?;
            // The call must not wait for the memory that it has reserved for the reply which did not fit.
            self.reply.take();
            let read_again = read.up_to(self.client.expect_reply(needed));
            match self.reserve_and_ask(Operation::Read(group, mode, read_again), Cost::default(), left_ms).await? {
                Reply::TooLarge { bytes, read: larger } => (needed, read) = (bytes, *larger),
                reply => return Ok(reply),
            }
        }
    }

    /// Fails if a reply of this size is larger than that of a call may be.
    pub fn check_reply_size(&self, bytes: usize) -> Result<(), Error> {
        let limit = &self.client.limits().call_reply_bytes;
        if bytes as u64 <= limit.max() {
            return Ok(());
        }
        limit.refuse();
        Err(Error::invalid(format!(
            "the reply has {bytes} bytes of keys and values; the maximum is {}: ask for fewer keys at a time (the \
             node's {})",
            limit.max(),
            limit.option()
        )))
    }

    /// Sends an operation to the shards, once the client has received its earlier replies and there
    /// is memory for this one.
    pub(crate) async fn reserve_and_ask(
        &self,
        operation: Operation,
        cost: Cost,
        mut left_ms: u64,
    ) -> Result<Reply, Error> {
        // Refuse an invalid batch before it waits. One with too many operations takes many times
        // the memory of its request.
        if let Operation::Write(command) = &operation {
            command.validate()?;
        }
        if self.client.is_behind() {
            Box::pin(self.client.catch_up(&mut left_ms)).await?;
        }
        let reserved = match operation.reply_bytes_max() {
            0..=SMALL_REPLY_BYTES_MAX => None,
            bytes => {
                let bytes = Box::pin(excess::expected_bytes(self, &operation, bytes)).await;
                // The call would wait for its own last reservation.
                self.reply.set(self.reply.take().filter(|_| bytes <= USUAL_BYTES_MAX));
                Some(self.client.reserve_reply(bytes, &mut left_ms).await?)
            }
        };
        self.ask_detached(operation, cost, left_ms, reserved).await
    }

    /// Sends an operation to the shards. Its reservations last until the shards are done, even if
    /// the caller no longer waits. Otherwise, a client could cancel its calls to make more of them
    /// at once. A range of a keyspace is the exception, because the node cancels it when its caller has left.
    async fn ask_detached(
        &self,
        operation: Operation,
        cost: Cost,
        mut left_ms: u64,
        reserved: Option<Reserved>,
    ) -> Result<Reply, Error> {
        let request = self.request.take();
        let decoded = self.decoded.take();
        self.has_request.set(false);
        let place = self.oversized_place(cost.bytes, &mut left_ms).await?;
        let queued = match (&operation, &place) {
            (Operation::Write(_), None) => self.client.queue_write(cost, request.as_ref(), &mut left_ms).await?,
            _ => None,
        };
        let unanswered = match &operation {
            Operation::Write(_) => Error::OutcomeUnknown,
            _ => Error::NotReady("the node is stopping".to_owned()),
        };
        let expected_bytes = operation.reply_bytes_max();
        self.note_sending();
        let is_range =
            matches!(&operation, Operation::Read(_, _, read @ ReadOp::Keyspace { .. }) if !read.needs_worker());
        let is_cancellable = is_range && request.as_ref().is_none_or(|request| request.bytes() <= CANCELLED_BYTES_MAX);
        let (mut sender, answer) = mailbox::reply();
        let (backend, client, keeps_request) = (self.backend.clone(), self.client.id(), self.keeps_request.get());
        runtime::spawn(async move {
            let asked = async { Some(backend.request(client, operation, left_ms).await) };
            let abandoned = async {
                if !is_cancellable {
                    std::future::pending::<()>().await;
                }
                sender.abandoned().await;
                None
            };
            let Some(answer) = futures_lite::future::or(asked, abandoned).await else { return };
            drop((queued, place, decoded));
            let kept = if keeps_request { request } else { None };
            // If the caller is gone, this drops the answer and then its reservation.
            let _ = sender.send((answer, reserved, kept));
        });
        let (answer, reserved, kept) = answer.await.map_err(|_| unanswered)?;
        self.request.set(kept);
        self.reply.set(reserved);
        match answer.as_ref().map_or(0, Reply::returned_bytes) {
            bytes if bytes / 2 > expected_bytes => excess::charge_reply(self, bytes).and(answer),
            _ => answer,
        }
    }
}

impl Ask for Call {
    fn groups(&self) -> u32 {
        Call::groups(self)
    }

    async fn request(&self, operation: Operation) -> Result<Reply, Error> {
        if let Some(bucket) = self.bound_bucket_to_ensure(&operation)
            && let Ok(bucket) = Box::pin(crate::buckets::describe(self, bucket)).await
        {
            return Ok(Reply::Created { bucket, created: false });
        }
        if matches!(&operation, Operation::Read(_, _, ReadOp::ListBuckets { .. })) {
            // The list of a caller whose rights are not known yet would be empty.
            self.caller.check_rights_are_known(&self.backend.access())?;
        }
        self.may_read_past_of(&operation).await?;
        let action = match &operation {
            Operation::Write(command) if !matches!(command.write, Write::System(_)) => Some(command.to_string()),
            _ => None,
        };
        let answer = Call::ask(self, operation).await;
        let rules = self.backend.access();
        // Denied calls are in the audit log already. If the node serves everybody, these lines
        // would let anybody fill the log.
        let is_denied = matches!(answer, Err(Error::PermissionDenied(_) | Error::Unauthenticated(_)));
        if let Some(action) = action.filter(|_| !is_denied && !rules.is_open()) {
            audit::administered(&self.caller.name(&rules), &self.caller, &action, &answer);
        }
        answer.map(|reply| match reply {
            Reply::Buckets(mut buckets) if !rules.is_open() => {
                buckets.retain(|bucket| self.caller.uses(&rules, bucket.name.as_str()));
                for bucket in buckets.iter_mut().filter(|bucket| !self.caller.may_see(&rules, bucket.name.as_str())) {
                    bucket.keys_estimate = 0;
                    bucket.bytes_estimate = 0;
                }
                Reply::Buckets(buckets)
            }
            reply => reply,
        })
    }

    fn status(&self) -> impl Future<Output = Result<NodeStatus, Error>> {
        self.backend.status()
    }

    fn invite(&self, offer: Invitation) -> impl Future<Output = Result<InvitedMember, Error>> {
        self.has_changed.set(true);
        self.backend.invite(offer, self.left_ms.get())
    }
}
