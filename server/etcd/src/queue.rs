//! The queue of a lock or an election: the keys `NAME/LEASE`, in the order of their creation. Clients
//! that lock by themselves use the same keys.
//!
//! A call that fails or is cancelled leaves the queue. Its client may have repeated the call by then,
//! with the same key, and must not lose a lock that it was told it holds. So a key at the front is
//! removed only by the call that created it and had to wait, and only while it is unchanged. Any
//! other call changes such a key before it answers.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use drey_core::format::FORMAT_WITH_BOUNDS;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::ReadMode::Linearizable;
use drey_core::operation::keyspace::{Header, Query, SortField};
use drey_core::operation::{Comparison, KeyValue, Operand, Relation, Transaction, TransactionOp, TransactionResult};
use drey_core::{Error, Version};
use drey_node::runtime;
use drey_service::budgets::Held;
use drey_service::call::decoding::hold_instead_of_request;
use drey_service::keyspace::watch::restart_watcher;
use drey_service::keyspace::{Keyspace, Watcher};
use drey_service::rpc::TIMEOUT_DEFAULT_MS;
use futures_lite::future::BoxedLocal;

use crate::errors::{Served, TOO_LARGE};
use crate::requests;

/// How often a waiter checks that it is still in the queue, and that its node is not cut off.
const CHECK_MS: u64 = 10_000;
/// How often a caller tries to enter the queue.
const ATTEMPTS_MAX: usize = 4;
/// How long a caller tries to leave the queue while the cluster is unavailable.
const LEAVE_MS_MAX: u64 = 600_000;
const LEAVE_PAUSE: Duration = Duration::from_millis(250);

/// A place in a queue.
#[derive(Clone)]
pub(crate) struct Place {
    pub key: Key,
    queue: KeyRange,
    lease: u64,
}

/// A call in a queue. Dropping it leaves the queue, unless the call has won.
struct Waiter<'a> {
    keyspace: Keyspace<'a>,
    place: &'a Place,
    /// The write that creates the key. It must end before the key is removed.
    entering: Option<BoxedLocal<Result<Entered, Error>>>,
    may_be_queued: bool,
    /// Whether this call, and not an earlier one with the same lease, may have created the key.
    may_have_created: bool,
    /// The version at which this call created the key, once it has had to wait.
    waited_as: Option<Version>,
    /// The watcher of the call and the memory of its value, once it has had to wait.
    room: Option<(Watcher, Held)>,
}

/// What a waiter remembers of a key in the queue. It keeps no part of a reply, which can be large.
pub(crate) struct Queued {
    pub key: Bytes,
    pub created: Version,
    version: Version,
}

impl Queued {
    fn of(found: &KeyValue) -> Queued {
        Queued { key: Bytes::copy_from_slice(&found.entry.key), created: found.created, version: found.entry.version }
    }
}

/// The key of a place, after a call has entered it.
pub(crate) struct Entered {
    pub own: Queued,
    /// Whether the key has the value of the call. An earlier call may have created it with another one.
    pub has_value: bool,
    is_new: bool,
}

pub(crate) fn keys_of(name: &[u8]) -> Served<KeyRange> {
    KeyRange::prefix([name, b"/"].concat().into()).map_err(|_| TOO_LARGE.into())
}

/// Returns the query for the key of a queue that was created first.
pub(crate) fn first_of(queue: KeyRange) -> Query {
    let mut query = Query::new(queue);
    (query.sort, query.read.limit) = (Some(SortField::Created), 1);
    query
}

pub(crate) fn is_created_at(key: &Bytes, created: Version) -> Comparison {
    Comparison::Range {
        range: KeyRange::of_key(key.clone()),
        relation: Relation::Equal,
        operand: Operand::Created(created),
    }
}

fn is_written_at(key: &Bytes, version: Version) -> Comparison {
    Comparison::Range {
        range: KeyRange::of_key(key.clone()),
        relation: Relation::Equal,
        operand: Operand::Version(version),
    }
}

pub(crate) fn removal(key: &Bytes) -> TransactionOp {
    TransactionOp::Remove { range: KeyRange::of_key(key.clone()), with_previous: false }
}

/// Waits a while for a change after a version. Returns its version, if there was one.
///
/// A call uses one watcher for all its waits. If it gave that up in between, a newer call could take its room.
pub(crate) async fn next_change(
    watcher: &mut Watcher,
    range: KeyRange,
    after: Version,
) -> Result<Option<Version>, Error> {
    restart_watcher(watcher, range, after.next());
    let end_ms = runtime::now().mono_ms + CHECK_MS / 2;
    loop {
        let batch = watcher.read(CHECK_MS, pending()).await?;
        if !batch.events.is_empty() || batch.compacted.is_some() || runtime::now().mono_ms > end_ms {
            return Ok(batch.events.first().map(|event| event.new.entry.version));
        }
    }
}

/// Waits until the key in front has changed after a version, or one of the two keys is gone. Meanwhile it reads
/// only these, because all waiters together would read the square of the queue's length.
async fn wait_behind(
    keyspace: Keyspace<'_>,
    watcher: &mut Watcher,
    own: &Queued,
    ahead: &Queued,
    mut seen: Version,
) -> Result<(), Error> {
    while next_change(watcher, KeyRange::of_key(ahead.key.clone()), seen).await?.is_none() {
        let both_exist = [own, ahead].map(|queued| is_created_at(&queued.key, queued.created));
        let check = Transaction::new(both_exist.into(), Vec::new(), Vec::new());
        let part = keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (header, branch) = Keyspace { call: &part, ..keyspace }.transaction(Linearizable, check).await?;
        if !branch.succeeded {
            break;
        }
        seen = header.version;
    }
    Ok(())
}

fn found_entry(mut results: Vec<TransactionResult>) -> Option<KeyValue> {
    if let TransactionResult::Found(mut found) = results.pop()? { found.entries.pop() } else { None }
}

impl Place {
    pub(crate) fn new(name: &[u8], lease: i64) -> Served<Place> {
        let suffix = format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = requests::key([name, suffix.as_bytes()].concat().into())?;
        Ok(Place { key, queue: keys_of(name)?, lease: lease.cast_unsigned() })
    }

    /// Takes the place, or keeps it, and waits until it is the first. Returns its key then.
    pub(crate) async fn acquire(&self, keyspace: Keyspace<'_>, value: &Bytes) -> Result<(Header, Entered), Error> {
        use Error::{DeadlineExceeded, NoLeader, OutcomeUnknown};
        let mut waiter = Waiter {
            keyspace,
            place: self,
            entering: None,
            may_be_queued: false,
            waited_as: None,
            may_have_created: false,
            room: None,
        };
        let mut acquired = waiter.wait(value).await;
        // After an error, the caller may hold the lock without knowing it. So an election causes none.
        for _ in 1..ATTEMPTS_MAX {
            if acquired
                .as_ref()
                .is_err_and(|error| matches!(error.plain(), DeadlineExceeded | NoLeader | OutcomeUnknown))
            {
                acquired = waiter.wait(value).await;
            }
        }
        acquired.inspect(|_| waiter.may_be_queued = false)
    }

    fn own_key(&self) -> Query {
        Query::new(KeyRange::of_key(self.key.as_bytes().clone()))
    }

    async fn enter(&self, keyspace: Keyspace<'_>, value: Bytes) -> Result<Entered, Error> {
        let key = self.key.clone();
        let lease = Some(self.lease);
        let (is_new, read) = (is_created_at(key.as_bytes(), Version(0)), TransactionOp::Query(self.own_key()));
        let put = TransactionOp::Set { key, value: Some(value.clone()), lease, with_previous: false };
        let enter = Transaction::new(vec![is_new], vec![put, read.clone()], vec![read]);
        let (_, branch) = keyspace.transaction(Linearizable, enter).await?;
        let found = found_entry(branch.results).ok_or(Error::OutcomeUnknown)?;
        Ok(Entered { own: Queued::of(&found), has_value: found.entry.value == value, is_new: branch.succeeded })
    }

    /// Returns the key in front of this one, unless this one is gone.
    async fn look_ahead(
        &self,
        keyspace: Keyspace<'_>,
        created: Version,
    ) -> Result<(Header, Option<Option<Queued>>), Error> {
        let mut ahead = first_of(self.queue.clone());
        (ahead.read.reverse, ahead.read.keys_only, ahead.created) = (true, true, Version(0)..=created.previous());
        let exists = is_created_at(self.key.as_bytes(), created);
        let look = Transaction::new(vec![exists], vec![TransactionOp::Query(ahead)], Vec::new());
        // A waiter must not keep the memory of a reply.
        let part = keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (header, branch) = Keyspace { call: &part, ..keyspace }.transaction(Linearizable, look).await?;
        Ok((header, branch.succeeded.then(|| found_entry(branch.results).as_ref().map(Queued::of))))
    }

    /// Keeps the call that created this first key from removing it. Returns whether the key exists.
    async fn take_over(&self, keyspace: Keyspace<'_>, own: &Queued) -> Result<bool, Error> {
        if own.version != own.created {
            return Ok(true);
        }
        let mut first = first_of(self.queue.clone());
        (first.read.at, first.read.keys_only) = (Some(own.created), true);
        match keyspace.query(Linearizable, first).await {
            // Its creator has not waited. As in etcd, locking again then takes no revision.
            Ok((_, found)) if found.entries.first().is_some_and(|first| first.entry.key == own.key) => {
                return Ok(true);
            }
            Ok(_) | Err(Error::Compacted(_)) => {}
            Err(error) => return Err(error),
        }
        let touch = TransactionOp::Set { key: self.key.clone(), value: None, lease: None, with_previous: false };
        let touch = Transaction::new(vec![is_created_at(&own.key, own.created)], vec![touch], Vec::new());
        Ok(keyspace.transaction(Linearizable, touch).await?.1.succeeded)
    }

    /// Removes the key if all comparisons hold, and returns whether they did.
    async fn remove_if(&self, keyspace: Keyspace<'_>, compare: Vec<Comparison>) -> Result<bool, Error> {
        let remove = Transaction::new(compare, vec![removal(self.key.as_bytes())], Vec::new());
        Ok(keyspace.transaction(Linearizable, remove).await?.1.succeeded)
    }

    /// Removes the key, unless its client may hold the lock.
    async fn leave(&self, keyspace: Keyspace<'_>, waited_as: Option<Version>) -> Result<(), Error> {
        if let Some(created) = waited_as
            && self.remove_if(keyspace, vec![is_written_at(self.key.as_bytes(), created)]).await?
        {
            return Ok(());
        }
        // Each further round means that a key in front of this one has gone.
        while let Some(own) = keyspace.query(Linearizable, self.own_key()).await?.1.entries.pop() {
            let mut first = first_of(self.queue.clone());
            first.read.keys_only = true;
            let first = keyspace.query(Linearizable, first).await?.1.entries.pop();
            let Some(first) = first.filter(|first| first.created < own.created) else { break };
            let both_exist = [&own, &first].map(|found| is_created_at(&found.entry.key, found.created));
            if self.remove_if(keyspace, both_exist.into()).await? {
                break;
            }
        }
        Ok(())
    }
}

impl Waiter<'_> {
    async fn wait(&mut self, value: &Bytes) -> Result<(Header, Entered), Error> {
        let (keyspace, place) = (self.keyspace, self.place);
        loop {
            let entered = self.enter(value).await?;
            let own = &entered.own;
            let is_new = entered.is_new;
            // The key is gone if an earlier call of this client has given up, or the lease has ended.
            while let (header, Some(ahead)) = place.look_ahead(keyspace, own.created).await? {
                let Some(ahead) = ahead else {
                    if is_new || place.take_over(keyspace, own).await? {
                        return Ok((header, entered));
                    }
                    break;
                };
                // Members of earlier versions answer a repeated call without taking its key over.
                if is_new && keyspace.call.backend().access().format() >= FORMAT_WITH_BOUNDS {
                    self.waited_as = Some(own.created);
                }
                wait_behind(keyspace, self.watcher(value)?, own, &ahead, header.version).await?;
            }
        }
    }

    /// Returns the watcher of the call. The first time, takes all room that the call needs for waiting.
    fn watcher(&mut self, value: &Bytes) -> Result<&mut Watcher, Error> {
        let take_room = || {
            let watcher = self.keyspace.watch(self.place.own_key().read.range, Version(0), false)?;
            Ok((watcher, hold_instead_of_request(self.keyspace.call, value.len())?))
        };
        let room = self.room.take().map_or_else(take_room, Ok::<_, Error>);
        // If a repeated call is refused, the earlier one must keep its place.
        let room = room.inspect_err(|_| self.may_be_queued = self.may_have_created)?;
        Ok(&mut self.room.insert(room).0)
    }

    async fn enter(&mut self, value: &Bytes) -> Result<Entered, Error> {
        let call = self.keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (name, place, value) = (self.keyspace.name.clone(), self.place.clone(), value.clone());
        let entering = async move { place.enter(Keyspace { call: &call, name: &name }, value).await };
        let entered = self.entering.insert(Box::pin(entering)).await;
        self.entering = None;
        let may_be_applied = |error: &Error| matches!(error.plain(), Error::DeadlineExceeded | Error::OutcomeUnknown);
        self.may_be_queued |= entered.as_ref().err().is_none_or(may_be_applied);
        self.may_have_created |= entered.as_ref().map_or_else(may_be_applied, |entered| entered.is_new);
        entered
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let (entering, waited_as) = (self.entering.take(), self.waited_as);
        if !self.may_be_queued && entering.is_none() {
            return;
        }
        let call = self.keyspace.call.new_part(TIMEOUT_DEFAULT_MS);
        let (name, place) = (self.keyspace.name.clone(), self.place.clone());
        // The call counts until it has left. Unlike a new call, a part of its reply is never refused.
        let counted = call.reply_part(Bytes::new());
        runtime::spawn_boxed(async move {
            use Error::{DeadlineExceeded, NoLeader, NotReady, OutcomeUnknown, Overloaded};
            if let Some(entering) = entering {
                drop(entering.await);
            }
            let end_ms = runtime::now().mono_ms + LEAVE_MS_MAX;
            while let Err(error) = place.leave(Keyspace { call: &call, name: &name }, waited_as).await
                && matches!(error.plain(), DeadlineExceeded | NoLeader | NotReady(_) | OutcomeUnknown | Overloaded(_))
                && runtime::now().mono_ms < end_ms
            {
                runtime::sleep(LEAVE_PAUSE).await;
            }
            drop(counted);
        });
    }
}
