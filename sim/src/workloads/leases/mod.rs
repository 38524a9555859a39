//! A workload on a keyspace, as etcd's clients make it: nested transactions, leases that are renewed,
//! revoked or left to expire, and watchers that move. [`crate::checkers::keyspaces`] has its invariants.

use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::keyspace::{
    EventsEnd, EventsRead, FIRST_VERSION, KeyspaceRead, KeyspaceWrite, Outcome, Query, Refusal, SortField,
};
use drey_core::operation::{
    Command, Comparison, ExtendedReply, Operand, Operation, ReadMode, Relation, Reply, Transaction, TransactionOp,
};
use drey_core::placement::group_of;
use drey_core::{Error, Version};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::checkers::keyspaces::Observations;
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = HOLDER + 1 + WATCHERS;
/// The client that has the leases. Those before it run transactions, and those after it watch.
const HOLDER: usize = 2;
const WATCHERS: usize = 2;
/// Enough keys for a block of counts.
const KEYS: u64 = 20;
const LEASES_MAX: usize = 3;

fn bucket() -> BucketName {
    BucketName::new("etcd").expect("a good name")
}

/// The request that a client waits for.
#[derive(Clone, Debug, Default)]
enum Asked {
    #[default]
    Unchecked,
    /// With the latest version at its start.
    Transaction(Transaction, Version),
    /// A grant or a renewal, with the time of its start.
    Extension(u64),
    Lease,
    Events,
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
    seen: Observations,
    /// The highest version that a client has seen. 0 until the keyspace exists.
    latest: Version,
    compacted: Version,
    values: u64,
    /// The leases that may exist, each with the time until which it is renewed.
    leases: Vec<(u64, u64)>,
    asked: [Asked; CLIENTS],
    watchers: [Watcher; WATCHERS],
}

impl Leases {
    pub fn new(plan: &Plan) -> Leases {
        let (seen, latest, values, leases, asked, watchers) = Default::default();
        let (rng, compacted) = (Rng::stream(plan.seed, "leases", 0), FIRST_VERSION.next());
        Leases { rng, groups: plan.groups, nodes: plan.nodes, seen, latest, compacted, values, leases, asked, watchers }
    }

    fn key(&mut self) -> Key {
        Key::new(format!("k{:02}", self.rng.below(KEYS))).expect("a good key")
    }

    fn range(&mut self, of_one_key: u32) -> KeyRange {
        let key = self.key().as_bytes().clone();
        match self.rng.chance(of_one_key) {
            true => KeyRange::of_key(key),
            false => KeyRange { start: self.rng.chance(600).then_some(key), end: Some("l".into()) },
        }
    }

    fn lease(&mut self) -> u64 {
        self.leases.get(self.rng.below(2 * LEASES_MAX as u64) as usize).map_or(0, |(id, _)| *id)
    }

    fn past_version(&mut self) -> Version {
        Version(self.latest.0.saturating_sub(self.rng.below(30))).max(FIRST_VERSION)
    }

    fn comparison(&mut self) -> Comparison {
        let relation = *self.rng.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        let operand = match self.rng.below(4) {
            0 => Operand::Version(self.past_version()),
            1 => Operand::Created(self.past_version()),
            2 => Operand::Puts(self.rng.below(3)),
            _ => Operand::Lease(self.lease()),
        };
        Comparison::Range { range: self.range(800), relation, operand }
    }

    fn query(&mut self) -> Query {
        let mut query = Query::new(self.range(200));
        (query.read.limit, query.read.reverse) = (self.rng.below(3), self.rng.chance(300));
        query.read.at = self.rng.chance(300).then(|| self.past_version());
        query.count_only = self.rng.chance(300);
        if self.rng.chance(200) {
            (query.sort, query.created) = (Some(SortField::Created), Version(0)..=self.past_version());
        }
        query
    }

    fn op(&mut self, writes: bool, depth: u32) -> TransactionOp {
        self.values += 1;
        match self.rng.below(10) {
            0 if depth < 3 => TransactionOp::Transaction(self.transaction(writes, depth + 1)),
            1 if writes => TransactionOp::Remove { range: self.range(900), with_previous: true },
            2..8 if writes => {
                let (value, lease) = (Some(self.values.to_string().into()), self.rng.chance(950).then(|| self.lease()));
                TransactionOp::Set { key: self.key(), value, lease, with_previous: true }
            }
            _ => TransactionOp::Query(self.query()),
        }
    }

    fn transaction(&mut self, writes: bool, depth: u32) -> Transaction {
        let compare = (0..self.rng.below(3)).map(|_| self.comparison()).collect();
        let [success, failure] = [(); 2].map(|()| (0..self.rng.below(4)).map(|_| self.op(writes, depth)).collect());
        Transaction::new(compare, success, failure)
    }

    fn read(&self, mode: ReadMode, read: KeyspaceRead) -> Request {
        Request::any(Operation::Read(group_of(&bucket(), self.groups), mode, read.of(bucket())))
    }

    fn transact(&mut self) -> (Asked, Request) {
        let writes = self.rng.chance(700);
        let transaction = self.transaction(writes, 0);
        let asked = Asked::Transaction(transaction.clone(), self.latest);
        if !writes {
            return (asked, self.read(ReadMode::Linearizable, KeyspaceRead::Transaction(transaction)));
        }
        self.seen.doubtful.push(transaction.clone());
        let reply_bytes_max = if self.rng.chance(100) { 200 } else { usize::MAX };
        (asked, write(KeyspaceWrite::Transaction { transaction, reply_bytes_max }))
    }

    fn hold(&mut self, now_ms: u64) -> (Asked, Request) {
        match (self.rng.below(100), self.lease()) {
            (0..20, _) if self.leases.len() < LEASES_MAX => {
                (Asked::Extension(now_ms), write(KeyspaceWrite::Grant { id: 0, ttl_ms: self.rng.between(200, 2_000) }))
            }
            (20..23, id @ 1..) => {
                self.seen.revoked.insert(id);
                (Asked::Unchecked, write(KeyspaceWrite::Revoke { id }))
            }
            (23..26, _) => {
                let to = self.past_version().min(self.seen.first_unknown());
                self.compacted = self.compacted.max(to);
                (Asked::Unchecked, write(KeyspaceWrite::Compact { to }))
            }
            (26..36, _) => (Asked::Unchecked, self.read(ReadMode::Local, KeyspaceRead::Wake(0))),
            (_, id @ 1..) => {
                (Asked::Lease, self.read(ReadMode::Linearizable, KeyspaceRead::Lease { id, keys_from: None }))
            }
            _ => {
                let ids = self.leases.iter().filter(|(_, until_ms)| now_ms < *until_ms).map(|(id, _)| *id).collect();
                (Asked::Extension(now_ms), write(KeyspaceWrite::Renew { ids }))
            }
        }
    }

    fn watch(&mut self, number: usize) -> Request {
        let earlier = self.past_version().min(self.seen.first_unknown());
        let (watcher, rng) = (&mut self.watchers[number], &mut self.rng);
        match rng.below(100) {
            0..6 => watcher.read.from = earlier,
            6..20 => (watcher.host, watcher.read.origin) = (Some(rng.between(1, self.nodes as u64) as usize), None),
            _ => {}
        }
        watcher.read.from = watcher.read.from.max(self.compacted);
        let mut read = watcher.read.clone();
        (read.watcher, read.waits, read.with_previous) = (number as u64, rng.chance(900), true);
        read.bytes_max = *rng.pick(&[300, 1_000_000]);
        // Any host may get the request, also one that does not have the keyspace yet.
        read.origin = read.origin.filter(|_| watcher.host.is_some());
        let (source, host) =
            (if watcher.reads_store { KeyspaceRead::StoredEvents } else { KeyspaceRead::Events }, watcher.host);
        Request { host, ..self.read(ReadMode::Local, source(read)) }
    }

    fn take(
        &mut self,
        client: usize,
        asked: Asked,
        (at, outcome): (Version, Outcome),
        now_ms: u64,
    ) -> Result<(), Violation> {
        let leases = match (&asked, outcome) {
            (Asked::Transaction(transaction, known), Outcome::Branch(branch)) => {
                return self.seen.ran(transaction.clone(), *known, at, branch);
            }
            (Asked::Events, Outcome::Events(found)) => {
                let watcher = &mut self.watchers[client - HOLDER - 1];
                let from = std::mem::replace(&mut watcher.read.from, found.next);
                (watcher.read.origin, watcher.reads_store) = (found.origin, found.end == EventsEnd::Stored);
                return self.seen.watched(from, &found);
            }
            (_, Outcome::Leases { leases, .. }) => leases,
            (_, Outcome::Lease { lease, .. }) => vec![lease],
            _ => Vec::new(),
        };
        for lease in leases {
            if !lease.exists() {
                self.seen.ended(lease.id, now_ms, at);
                self.leases.retain(|(id, _)| *id != lease.id);
            } else if let Asked::Extension(began_ms) = asked {
                self.seen.promised(lease.id, began_ms + lease.ttl_ms);
                if self.leases.iter().all(|(id, _)| *id != lease.id) {
                    self.leases.push((lease.id, now_ms + self.rng.below(4_000)));
                }
            }
        }
        Ok(())
    }
}

fn write(write: KeyspaceWrite) -> Request {
    let write = write.into_write().expect("a valid write");
    Request::any(Operation::Write(Command { bucket: bucket(), id: None, write }))
}

impl Workload for Leases {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let (asked, request) = match client {
            ..=HOLDER if self.latest == Version(0) => {
                (Asked::Unchecked, write(KeyspaceWrite::Create { created_ms: 1 }))
            }
            ..HOLDER => self.transact(),
            HOLDER => self.hold(context.ms),
            _ => (Asked::Events, self.watch(client - HOLDER - 1)),
        };
        self.asked[client] = asked;
        Some(request)
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let asked = std::mem::take(&mut self.asked[client]);
        if let Asked::Transaction(transaction, _) = &asked
            && !matches!(answer, Answer::Unknown)
            && let Some(place) = self.seen.doubtful.iter().rposition(|sent| sent == transaction)
        {
            self.seen.doubtful.remove(place);
        }
        let extended = if let Answer::Reply(reply) = answer { reply.extended() } else { None };
        match (answer, extended) {
            (_, Some(ExtendedReply::Keyspace { header, outcome })) => {
                self.latest = if client > HOLDER { self.latest } else { self.latest.max(header.version) };
                self.take(client, asked, (header.version, outcome), context.ms)
            }
            (Answer::Refused | Answer::Unknown | Answer::Error(Error::Compacted(_)), _) => Ok(()),
            (Answer::Error(error), _) if Refusal::of(error).is_some() => Ok(()),
            (Answer::Reply(Reply::Changes(none)), _)
                if client > HOLDER && none.next == self.watchers[client - HOLDER - 1].read.from =>
            {
                Ok(())
            }
            _ => Err(unexpected_reply(asked, answer)),
        }
    }

    fn check(&self) -> Result<(), Violation> {
        self.seen.check()
    }
}
