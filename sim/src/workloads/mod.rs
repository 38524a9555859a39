//! Workloads with their own clients and their own invariants. Each request depends on earlier
//! replies, as in real programs. They run in some seeds, in addition to the random operations of
//! [`crate::workloads::keyspace`]. They check long histories of a few keys, which are too long for
//! the search for a linearizable order.

pub mod backups;
pub(crate) mod collections;
pub mod counters;
pub mod dropped_buckets;
mod history;
pub mod identities;
pub mod invalid_requests;
pub mod journal;
pub mod keyspace;
pub mod large_writes;
pub mod leadership_transfers;
mod leases;
pub mod limited_bucket;
pub mod locks;
pub mod owned_buckets;
mod pages;
pub(crate) mod programs;
pub(crate) mod queues;
pub(crate) mod random_writes;
mod restores;
mod subset;
pub mod table;
pub mod ttl_keys;
pub mod watches;
pub(crate) mod witnesses;

use drey_core::operation::{Operation, Reply};
use drey_core::{Error, NodeId};

use crate::checkers::Violation;
use crate::checkers::judges::Judges;
use crate::clients::sessions::was_not_proposed;
use crate::plan::Plan;
use crate::workloads::keyspace::Keyspace;

/// The state of the world when a client sends a request or receives a reply.
pub struct Context<'a> {
    /// Simulated time.
    pub ms: u64,
    /// The position in the single sequence of all calls and returns.
    pub event: u64,
    /// The objects of the other clients.
    pub keyspace: &'a Keyspace,
}

/// A request of a client.
#[derive(Clone, Debug)]
pub struct Request {
    /// The operation.
    pub operation: Operation,
    /// The host that must receive it. `None`: any host.
    pub host: Option<usize>,
}

impl Request {
    /// Creates a request for any host.
    pub fn any(operation: Operation) -> Request {
        Request { operation, host: None }
    }
}

/// The result of a request. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug)]
pub enum Answer<'a> {
    /// The request succeeded.
    Reply(&'a Reply),
    /// The request is invalid in the present state.
    Error(&'a Error),
    /// The request was refused for no fault of the client, and never takes effect.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

impl<'a> Answer<'a> {
    /// Interprets a reply, or a missing one.
    pub fn of(answer: Option<&'a Result<Reply, Error>>) -> Answer<'a> {
        match answer {
            Some(Ok(reply)) => Answer::Reply(reply),
            None | Some(Err(Error::OutcomeUnknown | Error::DeadlineExceeded)) => Answer::Unknown,
            Some(Err(error)) if was_not_proposed(error) => Answer::Refused,
            Some(Err(error)) => Answer::Error(error),
        }
    }

    /// Treats a missing bucket as a refusal, because the bucket may not have been created yet.
    pub fn before_buckets(self) -> Answer<'a> {
        match self {
            Answer::Error(Error::BucketNotFound(_)) => Answer::Refused,
            answer => answer,
        }
    }
}

/// Where a reply came from. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyOrigin {
    /// The host that received the request, if it was only one.
    pub host: usize,
    /// Its node.
    pub node: NodeId,
    /// Whether its process is still the same.
    pub same_process: bool,
    /// How often the host's process was started or has lost a link to a peer.
    pub disturbed: u64,
    /// The same count when the request was sent.
    pub disturbed_before: u64,
}

/// A workload.
pub trait Workload {
    /// Returns the next request of a client, if there is one now.
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request>;

    /// Like [`Workload::next`], for clients that aim at the state of the reference model.
    fn next_with_judges(&mut self, client: usize, context: &Context<'_>, _judges: &Judges) -> Option<Request> {
        self.next(client, context)
    }

    /// Returns whether a client sends its next request at once, such as that for another page.
    fn is_hurried(&self, _client: usize) -> bool {
        false
    }

    /// Takes the result of a client's request. Returns an error if it breaks an invariant.
    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        place: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation>;

    /// Tells before each answer how far the times of each group's past versions may have moved back.
    fn see_clocks(&mut self, _fall_ms: &dyn Fn(drey_core::GroupId) -> u64) {}

    /// Says that the faults have ended. Its clients go on only as long as [`Workload::unserved`] has any.
    fn wind_down(&mut self) {}

    /// Describes the clients that still wait for something after the faults. All must be served soon.
    fn unserved(&self) -> Option<String> {
        None
    }

    /// Returns the number of reads to make at the end of the run.
    fn final_reads(&self) -> usize {
        0
    }

    /// Returns one of the last reads.
    fn final_read(&self, _number: usize) -> Operation {
        Operation::Status
    }

    /// Takes the reply to one of the last reads.
    fn final_read_answered(&mut self, _number: usize, _reply: &Reply) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks all results, unless each was checked when it arrived.
    fn check(&self) -> Result<(), Violation> {
        Ok(())
    }
}

/// Returns the workloads of a plan, each with its number of clients.
pub fn of(plan: &Plan, keyspace: &Keyspace) -> Vec<(usize, Box<dyn Workload>)> {
    let mut workloads: Vec<(usize, Box<dyn Workload>)> = Vec::new();
    let (counts, mix) = (plan.workloads, plan.mix());
    if counts.counters > 0 {
        workloads.push((counts.counters, Box::new(counters::Counters::new(plan, &keyspace.buckets))));
    }
    if counts.locks > 0 {
        workloads.push((counts.locks, Box::new(locks::Locks::new(plan, &keyspace.buckets))));
    }
    if counts.tables > 0 {
        workloads.push((counts.tables, Box::new(table::Table::new(plan, &keyspace.buckets))));
    }
    if counts.journals > 0 {
        workloads.push((counts.journals, Box::new(journal::Journal::new(plan, &keyspace.buckets))));
    }
    if counts.leadership_transfers > 0 {
        workloads.push((counts.leadership_transfers, Box::new(leadership_transfers::LeadershipTransfers::new(plan))));
    }
    if counts.limited_buckets > 0 {
        workloads.push((counts.limited_buckets, Box::new(limited_bucket::LimitedBucket::new(plan))));
    }
    if counts.dropped_buckets > 0 {
        workloads.push((counts.dropped_buckets, Box::new(dropped_buckets::DroppedBuckets::new(plan))));
    }
    if counts.owned_buckets > 0 {
        workloads.push((counts.owned_buckets, Box::new(owned_buckets::OwnedBuckets::new(plan))));
    }
    if counts.large_writes > 0 {
        workloads.push((counts.large_writes, Box::new(large_writes::LargeWrites::new(plan, &keyspace.buckets))));
    }
    if counts.identities > 0 {
        workloads.push((counts.identities, Box::new(identities::Identities::new(plan))));
    }
    if counts.backups > 0 {
        workloads.push((counts.backups, Box::new(backups::Backups::new(plan))));
    }
    if counts.watches > 0 {
        workloads.push((counts.watches, Box::new(watches::Watches::new(plan, keyspace))));
    }
    if mix.history {
        workloads.push((history::CLIENTS, Box::new(history::History::new(plan))));
    }
    if mix.keyspace {
        workloads.push((leases::CLIENTS, Box::new(leases::Leases::new(plan))));
    }
    if mix.queues {
        workloads.push((queues::CLIENTS, Box::new(queues::Queues::new(plan))));
    }
    if mix.witnesses {
        workloads.push((witnesses::CLIENTS, Box::new(witnesses::Witnesses::new(plan))));
    }
    if mix.collections {
        workloads.push((collections::CLIENTS, Box::new(collections::Collections::new(plan))));
    }
    if mix.expiring_fields {
        use collections::expiring_fields::{CLIENTS, ExpiringFields};
        workloads.push((CLIENTS, Box::new(ExpiringFields::new(plan))));
    }
    if mix.imports {
        workloads.push((1, Box::new(collections::imports::Imports::new(plan))));
    }
    if mix.returned_pops {
        use collections::returned_pops::{CLIENTS, ReturnedPops};
        workloads.push((CLIENTS, Box::new(ReturnedPops::new(plan))));
    }
    if mix.lock_sessions {
        workloads.push((leases::lock_sessions::CLIENTS, Box::new(leases::lock_sessions::LockSessions::new(plan))));
    }
    if counts.invalid_requests > 0 {
        workloads.push((counts.invalid_requests, Box::new(invalid_requests::InvalidRequests::new(plan))));
    }
    if mix.random_writes {
        workloads.push((random_writes::CLIENTS, Box::new(random_writes::RandomWrites::new(plan))));
    }
    workloads
}

/// Returns the violation for a reply that does not fit its request.
pub fn unexpected_reply(what: impl std::fmt::Debug, answer: Answer<'_>) -> Violation {
    Violation::new("answers fit their questions", format!("{what:?} was answered with {answer:?}"))
}
