//! A workload on a keyspace, as etcd's clients make it: nested [`transactions`], leases that a [`holder`]
//! renews, revokes or leaves to expire, and watchers that move. One client also empties the keyspace, and
//! copies it. [`crate::checkers::keyspaces`] has the invariants.
//!
//! After the faults, all leases must end, and the watchers must learn that.

mod holder;
pub(crate) mod lock_sessions;
mod transactions;

use bytes::Bytes;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::ReadOp;
use drey_core::operation::keyspace::{
    Events, EventsEnd, EventsRead, FIRST_VERSION, Found, KeyspaceRead, KeyspaceWrite, Outcome, Query, Refusal,
};
use drey_core::operation::{Command, Operation, ReadMode, Reply, Transaction, TransactionOp, Write};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::restores::Restores;
use super::subset::{Subset, actions};
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::keyspaces::Observations;
use crate::checkers::past::KEPT;
use crate::checkers::{Violation, ensure};
use crate::plan::Plan;
use crate::rng::Rng;
use holder::LASTING;

pub(super) const CLIENTS: usize = HOLDER + 1 + WATCHERS;
/// The first client also makes copies.
const COPIER: usize = 0;
/// The clients before it run transactions, and those after it watch.
const HOLDER: usize = 2;
/// The first one watches all keys, with their previous values.
const WATCHERS: usize = 2;

actions! {
    /// A request of a client that runs transactions.
    enum Action {
        Write = 60,
        Read = 10,
        Query = 20,
        Empty = 1,
        Restore = 1,
        Import = 1,
    }
}

fn bucket() -> BucketName {
    BucketName::new("etcd").expect("a good name")
}

/// The request that a client waits for. Numbers are the times of their starts.
#[derive(Clone, Debug, Default)]
enum Asked {
    #[default]
    Unchecked,
    /// With the latest version at its start.
    Transaction(Transaction, Version),
    Query(Box<Querying>),
    Empty,
    Copy,
    /// With the time to live.
    Grant(u64, u64),
    Renew(u64),
    Revoke(u64),
    /// With the first of its keys to read.
    Lease(Option<Bytes>, u64),
    /// With the first id.
    List(u64, u64),
    Compact(Version),
    /// With the last compaction that was acknowledged.
    Describe(Version),
    /// With the last version that counts.
    Events(EventsRead, Version),
}

/// A query in progress.
#[derive(Clone, Debug)]
struct Querying {
    bucket: BucketName,
    query: Query,
    known: Version,
    /// The pages so far, and the version of the first.
    found: Option<(Found, Version)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Faults,
    /// Until no lease is left, from an id on.
    Listing(u64),
    /// Until no key has one.
    Emptying,
    /// Until the watchers have passed a version.
    Watching(Version),
}

#[derive(Default)]
struct Watcher {
    read: EventsRead,
    host: Option<usize>,
    reads_store: bool,
}

pub(super) struct Leases {
    rng: Rng,
    groups: u32,
    nodes: usize,
    actions: Subset<Action>,
    ops: Subset<transactions::Op>,
    holder_actions: Subset<holder::Action>,
    phase: Phase,
    seen: Observations,
    /// The highest version that a client has seen. 0 until the keyspace exists.
    latest: Version,
    /// The highest compaction that was requested, and that was acknowledged.
    compacted: Version,
    surely_compacted: Version,
    values: u64,
    /// The leases that may exist, each with the time until which it is renewed.
    leases: Vec<(u64, u64)>,
    restores: Restores,
    /// The first version of the copy.
    copied_from: Version,
    asked: [Asked; CLIENTS],
    watchers: [Watcher; WATCHERS],
}

impl Leases {
    pub(super) fn new(plan: &Plan) -> Leases {
        let mut workload = Leases {
            rng: Rng::stream(plan.seed, "leases", 0),
            groups: plan.groups,
            nodes: plan.nodes,
            actions: Action::subset(plan.seed),
            ops: transactions::Op::subset(plan.seed),
            holder_actions: holder::Action::subset(plan.seed),
            phase: Phase::Faults,
            seen: Observations::new(plan),
            latest: Version(0),
            compacted: FIRST_VERSION.next(),
            surely_compacted: FIRST_VERSION,
            values: 0,
            leases: Vec::new(),
            restores: Restores::new(bucket(), plan.groups),
            copied_from: FIRST_VERSION,
            asked: Default::default(),
            watchers: Default::default(),
        };
        workload.watchers[0].read.with_previous = true;
        workload
    }

    fn past_version(&mut self) -> Version {
        Version(self.latest.0.saturating_sub(self.rng.below(30))).max(FIRST_VERSION)
    }

    fn read(&self, bucket: BucketName, mode: ReadMode, read: KeyspaceRead) -> Request {
        Request::any(Operation::Read(group_of(&bucket, self.groups), mode, ReadOp::of_keyspace(bucket, read)))
    }

    fn ask_query(&self, bucket: BucketName, query: Query, known: Version) -> (Asked, Request) {
        let request = self.read(bucket.clone(), ReadMode::Linearizable, KeyspaceRead::Query(query.clone()));
        (Asked::Query(Box::new(Querying { bucket, query, known, found: None })), request)
    }

    fn transact(&mut self, client: usize) -> Option<(Asked, Request)> {
        if client == COPIER && !self.restores.is_idle() {
            return self.read_copy().or_else(|| Some((Asked::Copy, self.restores.next()?)));
        }
        match self.actions.pick(&mut self.rng) {
            _ if self.phase != Phase::Faults => None,
            Action::Read => {
                let transaction = self.transaction(false, 0);
                let request =
                    self.read(bucket(), ReadMode::Linearizable, KeyspaceRead::Transaction(transaction.clone()));
                Some((Asked::Transaction(transaction, self.latest), request))
            }
            Action::Query => {
                let query = self.query();
                Some(self.ask_query(bucket(), query, self.latest))
            }
            Action::Empty => {
                self.seen.may_be_emptied();
                let write = Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };
                Some((Asked::Empty, Request::any(Operation::Write(Command { bucket: bucket(), id: None, write }))))
            }
            Action::Restore if client == COPIER => {
                self.restores.export(self.latest);
                self.copied_from = FIRST_VERSION;
                None
            }
            Action::Import if client == COPIER => {
                let first = self.past_version().min(Version(self.seen.first_unknown().0 - 1));
                let (steps, last) = self.seen.import_steps(first, &mut self.rng);
                let write =
                    |step| Write::Keyspace(KeyspaceWrite::Import { source: 7, step }).checked().expect("a valid step");
                self.restores.import(steps.into_iter().map(write).collect(), last);
                self.copied_from = first;
                None
            }
            Action::Write | Action::Restore | Action::Import => {
                let transaction = self.transaction(true, 0);
                self.seen.doubtful.push(transaction.clone());
                let reply_bytes_max = if self.rng.chance(100) { 200 } else { usize::MAX };
                let asked = Asked::Transaction(transaction.clone(), self.latest);
                Some((asked, write(KeyspaceWrite::Transaction { transaction, reply_bytes_max })))
            }
        }
    }

    /// Reads a past state of the copy, or its events.
    fn read_copy(&mut self) -> Option<(Asked, Request)> {
        let (copy, last) = self.restores.read()?;
        let at = Version(last.0.saturating_sub(self.rng.below(30))).max(self.copied_from);
        if self.rng.chance(600) {
            let mut query = self.query();
            query.read.at = Some(at);
            return Some(self.ask_query(copy, query, Version(0)));
        }
        let mut read = EventsRead::default();
        (read.from, read.range, read.with_previous, read.bytes_max) = (at.next(), self.range(0), true, usize::MAX);
        let request = self.read(copy, ReadMode::Linearizable, KeyspaceRead::StoredEvents(read.clone()));
        Some((Asked::Events(read, last), request))
    }

    fn watch(&mut self, number: usize) -> (Asked, Request) {
        let (earlier, range) = (self.past_version().min(self.seen.first_unknown()), self.range(300));
        let (watcher, rng) = (&mut self.watchers[number], &mut self.rng);
        match rng.below(100) {
            _ if self.phase != Phase::Faults => (watcher.host, watcher.read.origin) = (None, None),
            0..6 => watcher.read.from = earlier,
            6..20 => (watcher.host, watcher.read.origin) = (Some(rng.between(1, self.nodes as u64) as usize), None),
            20..30 if number > 0 => (watcher.read.range, watcher.read.with_previous) = (range, rng.chance(500)),
            _ => {}
        }
        watcher.read.from = watcher.read.from.max(self.compacted);
        let mut read = watcher.read.clone();
        (read.watcher, read.waits) = (number as u64, self.phase == Phase::Faults && rng.chance(900));
        read.bytes_max = *rng.pick(&[300, 1_000_000, 1_000_000]);
        // Any host may get the request, also one that does not have the keyspace yet.
        read.origin = read.origin.filter(|_| watcher.host.is_some());
        let (source, host) =
            (if watcher.reads_store { KeyspaceRead::StoredEvents } else { KeyspaceRead::Events }, watcher.host);
        let request = Request { host, ..self.read(bucket(), ReadMode::Local, source(read.clone())) };
        (Asked::Events(read, Version(u64::MAX - 1)), request)
    }

    fn take_events(
        &mut self,
        client: usize,
        read: &EventsRead,
        last: Version,
        mut found: Events,
        now_ms: u64,
    ) -> Result<(), Violation> {
        if let Some(watcher) = client.checked_sub(HOLDER + 1).map(|number| &mut self.watchers[number]) {
            watcher.read.from = found.next;
            (watcher.read.origin, watcher.reads_store) = (found.origin, found.end == EventsEnd::Stored);
        }
        if let EventsEnd::Compacted(first) = found.end {
            ensure(first <= self.compacted, KEPT, || format!("{read:?} begins at {first}, after {}", self.compacted))?;
        }
        found.events.retain(|event| event.new.entry.version <= last);
        self.seen.watched(read, found.events, found.next.min(last.next().max(read.from)), client == HOLDER + 1, now_ms)
    }

    fn take_page(
        &mut self,
        client: usize,
        mut querying: Box<Querying>,
        page: Found,
        at: Version,
    ) -> Result<(), Violation> {
        let (found, at) = match querying.found.take() {
            Some((mut found, first_at)) => {
                querying.query.join(&mut found, page);
                (found, first_at)
            }
            None => (page, at),
        };
        if found.rest.is_some() {
            querying.found = Some((found, at));
            self.asked[client] = Asked::Query(querying);
            return Ok(());
        }
        if client == HOLDER && self.phase == Phase::Emptying && found.entries.iter().all(|key| key.lease <= LASTING) {
            self.phase = Phase::Watching(at);
        }
        let at = if querying.bucket == bucket() { at } else { querying.query.read.at.unwrap_or(at) };
        self.seen.queried(querying.query, querying.known, at, found)
    }

    fn take(
        &mut self,
        client: usize,
        asked: Asked,
        at: Version,
        outcome: Outcome,
        now_ms: u64,
    ) -> Result<(), Violation> {
        match (asked, outcome) {
            (Asked::Transaction(transaction, known), Outcome::Branch(branch)) => {
                self.seen.ran(transaction, known, at, branch)
            }
            (Asked::Query(querying), Outcome::Found(page)) => self.take_page(client, querying, page, at),
            (Asked::Events(read, last), Outcome::Events(found)) => self.take_events(client, &read, last, found, now_ms),
            (Asked::Grant(ttl_ms, began_ms), Outcome::Leases { leases, .. }) if leases.len() == 1 => {
                self.leases.push((leases[0].id, now_ms + self.rng.below(4_000)));
                self.seen.leases.granted(leases[0], ttl_ms, began_ms)
            }
            (Asked::Renew(began_ms), Outcome::Leases { leases, .. }) => leases.into_iter().try_for_each(|lease| {
                self.seen.leases.renewed(lease, began_ms);
                self.saw(lease, at, began_ms, now_ms)
            }),
            (Asked::Revoke(id), Outcome::Done | Outcome::Unfinished) => {
                self.saw(drey_core::operation::keyspace::Lease::new(id, 0, 0), at, now_ms, now_ms)
            }
            (Asked::Lease(from, began_ms), Outcome::Lease { lease, keys, next, .. }) => {
                if let Some(from) = from.filter(|_| lease.exists()) {
                    self.seen.listed_keys(lease.id, at, KeyRange { start: Some(from), end: next }, keys);
                }
                self.saw(lease, at, began_ms, now_ms)
            }
            (Asked::List(from, began_ms), Outcome::Leases { leases, next, .. }) => {
                if self.phase == Phase::Listing(from) && leases.iter().all(|lease| lease.id == LASTING) {
                    self.phase = next.map_or(Phase::Emptying, Phase::Listing);
                }
                let is_covered = |id: &u64| *id >= from && next.is_none_or(|next| *id < next);
                let known: Vec<u64> = self.leases.iter().map(|(id, _)| *id).filter(is_covered).collect();
                let missing = known.into_iter().filter(|id| leases.iter().all(|lease| lease.id != *id));
                let missing = missing.map(|id| drey_core::operation::keyspace::Lease::new(id, 0, 0));
                missing.chain(leases.iter().copied()).try_for_each(|lease| self.saw(lease, at, began_ms, now_ms))
            }
            (Asked::Compact(to), Outcome::Done) => {
                self.surely_compacted = self.surely_compacted.max(to);
                Ok(())
            }
            (Asked::Describe(least), Outcome::Described { first, import: None, .. }) => {
                ensure((least..=self.compacted).contains(&first), KEPT, || format!("it begins at {first}, not {least}"))
            }
            (Asked::Unchecked, Outcome::Done) | (Asked::Transaction(..), Outcome::Unfinished) => Ok(()),
            (asked, outcome) => Err(unexpected_reply((asked, outcome), Answer::Unknown)),
        }
    }
}

fn write(write: KeyspaceWrite) -> Request {
    let write = Write::Keyspace(write).checked().expect("a valid write");
    Request::any(Operation::Write(Command { bucket: bucket(), id: None, write }))
}

/// Returns the first past version that a transaction reads.
fn first_read(transaction: &Transaction) -> Option<Version> {
    let of_op = |op: &TransactionOp| match op {
        TransactionOp::Query(Query { read, .. }) | TransactionOp::Scan(read) => read.at,
        TransactionOp::Transaction(nested) => first_read(nested),
        _ => None,
    };
    transaction.success.iter().chain(&transaction.failure).filter_map(of_op).min()
}

impl Workload for Leases {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if let Asked::Query(querying) = &self.asked[client]
            && let Some((found, at)) = &querying.found
            && let Some(rest) = querying.query.after(found, *at)
        {
            return Some(self.read(querying.bucket.clone(), ReadMode::Linearizable, KeyspaceRead::Query(rest)));
        }
        let (asked, request) = match (client, self.phase) {
            (..=HOLDER, _) if self.latest == Version(0) => {
                (Asked::Unchecked, write(KeyspaceWrite::Create { created_ms: 1 }))
            }
            (..HOLDER, _) => self.transact(client)?,
            (HOLDER, Phase::Watching(_)) => return None,
            (HOLDER, _) => self.hold(context.ms),
            _ => self.watch(client - HOLDER - 1),
        };
        self.asked[client] = asked;
        Some(request)
    }

    fn is_hurried(&self, client: usize) -> bool {
        matches!(self.asked[client], Asked::Query(_)) || (client == COPIER && self.restores.is_busy())
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        origin: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let asked = std::mem::take(&mut self.asked[client]);
        if let Asked::Transaction(transaction, _) = &asked
            && !matches!(answer, Answer::Unknown)
            && let Some(place) = self.seen.doubtful.iter().rposition(|sent| sent == transaction)
        {
            self.seen.doubtful.remove(place);
        }
        let of_keyspace =
            if let Answer::Reply(reply @ Reply::Keyspace { .. }) = answer { Some(reply.clone()) } else { None };
        match (asked, answer, of_keyspace) {
            (Asked::Copy, ..) => self.restores.answered(answer, origin),
            (asked, _, Some(Reply::Keyspace { header, outcome })) => {
                let is_of_copy = matches!(&asked, Asked::Query(querying) if querying.bucket != bucket());
                if !is_of_copy && !matches!(asked, Asked::Events(..)) {
                    self.latest = self.latest.max(header.version);
                }
                self.take(client, asked, header.version, outcome, context.ms)
            }
            (Asked::Empty, Answer::Reply(&Reply::DeleteRange { version, .. }), _) => {
                self.latest = self.latest.max(version);
                self.seen.queried(Query::new(KeyRange::default()), Version(0), version, Found::default())
            }
            (_, Answer::Refused | Answer::Unknown, _) | (Asked::Compact(_), Answer::Error(Error::Compacted(_)), _) => {
                Ok(())
            }
            (asked, Answer::Error(Error::Compacted(why)), _) => {
                let first = match &asked {
                    Asked::Transaction(transaction, _) => first_read(transaction),
                    Asked::Query(querying) => querying.query.read.at.or(querying.found.as_ref().map(|(_, at)| *at)),
                    _ => None,
                };
                ensure(first.is_some_and(|first| first < self.compacted), KEPT, || format!("{asked:?}: {why}"))
            }
            (_, Answer::Error(error), _) if Refusal::of(error).is_some() => Ok(()),
            (Asked::Events(read, _), Answer::Reply(Reply::Changes(none)), _)
                if client > HOLDER && none.changes.is_empty() =>
            {
                self.watchers[client - HOLDER - 1].read.from = none.next;
                self.seen.watched(&read, Vec::new(), none.next, client == HOLDER + 1, context.ms)
            }
            (asked, ..) => Err(unexpected_reply(asked, answer)),
        }
    }

    fn wind_down(&mut self) {
        self.phase = Phase::Listing(0);
        self.restores.wind_down(true);
    }

    fn unserved(&self) -> Option<String> {
        let positions = self.watchers.each_ref().map(|watcher| watcher.read.from);
        let are_served = matches!(self.phase, Phase::Watching(last) if positions.iter().all(|next| *next > last));
        (!are_served || !self.restores.is_idle())
            .then(|| format!("a keyspace is in the phase {:?}, with watchers at {positions:?}", self.phase))
    }

    fn check(&self) -> Result<(), Violation> {
        self.seen.check()
    }
}
