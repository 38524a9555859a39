//! Counts the operations of clients by their outcome, and measures how long they take.

use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::operation::{Operation, ReadOp, WRITE_NAMES};

use super::{Counter, Durations, Histogram, Protocol};

/// The kinds of operations other than writes.
const READS: [&str; 7] = ["get", "get_many", "scan", "list_buckets", "describe_bucket", "status", "other"];

/// The number of [`READS`] that read keys. They come first.
const KEY_READS: usize = 3;

/// The number of [`WRITE_NAMES`] that write keys. They come first.
const KEY_WRITES: usize = 6;

/// Tasks count as transactions.
pub const TASK_LABEL: &str = "txn";

/// The number of all kinds of operations.
const OPERATIONS: usize = WRITE_NAMES.len() + READS.len();

/// The outcomes of an operation: `ok`, or the code of an error.
const CODES: [&str; 22] = [
    "ok",
    "bucket_not_found",
    "bucket_exists",
    "invalid_argument",
    "condition_failed",
    "no_leader",
    "not_ready",
    "outcome_unknown",
    "session_expired",
    "overloaded",
    "quota_exceeded",
    "refused",
    "deadline_exceeded",
    "compacted",
    "data_loss",
    "not_found",
    "permission_denied",
    "unauthenticated",
    "future_version",
    "no_history",
    "reply_lost",
    // Errors that are newer than this list.
    "other",
];

/// The operations of one executor.
#[derive(Debug)]
pub struct Requests {
    counts: [[[Counter; CODES.len()]; OPERATIONS]; Protocol::ALL.len()],
    durations: [Histogram; OPERATIONS],
    /// The reads and the writes of keys, as clients count them.
    reads: Histogram,
    writes: Histogram,
}

impl Default for Requests {
    fn default() -> Requests {
        Requests {
            counts: Default::default(),
            durations: std::array::from_fn(|_| Histogram::default()),
            reads: Histogram::default(),
            writes: Histogram::default(),
        }
    }
}

/// An operation in progress.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    protocol: Protocol,
    operation: usize,
    began: Instant,
}

impl Started {
    /// Returns an operation that starts now.
    pub fn of(protocol: Protocol, operation: &Operation) -> Started {
        Started { protocol, operation: position_of(operation), began: Instant::now() }
    }

    /// Returns a task that starts now.
    pub fn of_task(protocol: Protocol) -> Started {
        Started { protocol, operation: position_of_write(TASK_LABEL), began: Instant::now() }
    }
}

/// The number of operations with the same protocol, kind and outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestCount {
    /// The protocol.
    pub protocol: &'static str,
    /// The kind of operation.
    pub operation: &'static str,
    /// `ok`, or the code of the error.
    pub code: &'static str,
    /// The number of operations.
    pub count: u64,
}

/// The operations on keys since a node started.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// The durations of reads.
    pub reads: Durations,
    /// The durations of writes.
    pub writes: Durations,
    /// Operations of any kind that ended with an error.
    pub failures: u64,
}

impl Requests {
    /// Counts an operation that has ended, and returns how long it took. Only the executor of these
    /// counts may call this.
    pub fn ended(&self, Started { protocol, operation, began }: Started, error: Option<&Error>) -> Duration {
        let known = |code| CODES.iter().position(|known| *known == code);
        let code = error.map_or(0, |error| known(error.code()).unwrap_or(CODES.len() - 1));
        self.counts[protocol as usize][operation][code].add(1);
        let took = began.elapsed();
        self.durations[operation].record(took);
        match operation.checked_sub(WRITE_NAMES.len()) {
            _ if protocol == Protocol::Redis => {}
            None if operation < KEY_WRITES => self.writes.record(took),
            Some(..KEY_READS) => self.reads.record(took),
            _ => {}
        }
        took
    }

    /// Counts commands of Redis that ran together. Their operations say neither how many they were, nor whether they
    /// wrote.
    pub fn commands_ended(&self, are_writes: bool, count: usize, took: Duration) {
        if are_writes { &self.writes } else { &self.reads }.record_many(took, count as u64);
    }

    /// Returns the totals of several executors.
    pub(crate) fn totals<'a>(all: impl Iterator<Item = &'a Requests> + Clone) -> Totals {
        let failed = all.clone().flat_map(|one| one.counts.iter().flatten()).flat_map(|codes| &codes[1..]);
        Totals {
            reads: all.clone().map(|one| one.reads.durations()).sum(),
            writes: all.clone().map(|one| one.writes.durations()).sum(),
            failures: failed.map(Counter::get).sum(),
        }
    }

    /// Returns the counts of several executors, without those that are zero.
    pub(super) fn counts(all: &[&Requests]) -> Vec<RequestCount> {
        let mut counts = Vec::new();
        for protocol in Protocol::ALL {
            for (place, operation) in operations() {
                for (code, name) in CODES.into_iter().enumerate() {
                    let count = all.iter().map(|one| one.counts[protocol as usize][place][code].get()).sum();
                    let count = RequestCount { protocol: protocol.name(), operation, code: name, count };
                    counts.extend((count.count > 0).then_some(count));
                }
            }
        }
        counts
    }

    /// Returns the durations of each kind of operation on several executors.
    pub(super) fn durations(all: &[&Requests]) -> Vec<(&'static str, Durations)> {
        let sum = |place: usize| all.iter().map(|one| one.durations[place].durations()).sum::<Durations>();
        let durations = operations().map(|(place, name)| (name, sum(place)));
        durations.filter(|(_, durations)| durations.count() > 0).collect()
    }
}

/// Returns the names of all kinds of operations, with their positions.
fn operations() -> impl Iterator<Item = (usize, &'static str)> {
    WRITE_NAMES.into_iter().chain(READS).enumerate()
}

/// Returns the name of an operation in metrics.
pub fn label_of(operation: &Operation) -> &'static str {
    operations().nth(position_of(operation)).map_or("other", |(_, name)| name)
}

fn position_of_write(name: &str) -> usize {
    WRITE_NAMES.iter().position(|known| *known == name).unwrap_or(OPERATIONS - 1)
}

/// Returns the position of an operation in [`WRITE_NAMES`] followed by [`READS`].
fn position_of(operation: &Operation) -> usize {
    let read = match operation {
        Operation::Write(command) => return position_of_write(command.write.name()),
        Operation::Read(_, _, ReadOp::Get { .. }) => 0,
        Operation::Read(_, _, ReadOp::Keyspace { read, .. }) if read.is_small() => 0,
        Operation::Read(_, _, ReadOp::GetMany { .. } | ReadOp::Outlines { .. } | ReadOp::GetAt { .. }) => 1,
        Operation::Read(_, _, ReadOp::KeyHistory { .. } | ReadOp::Export { .. } | ReadOp::Elements { .. }) => 1,
        Operation::Read(_, _, ReadOp::Scan { .. } | ReadOp::ScanAt { .. } | ReadOp::ScanNext { .. }) => 2,
        Operation::Read(_, _, ReadOp::Keyspace { .. } | ReadOp::Count { .. }) => 2,
        Operation::Read(_, _, ReadOp::ListBuckets { .. }) => 3,
        Operation::Read(_, _, ReadOp::DescribeBucket { .. } | ReadOp::Histories { .. }) => 4,
        Operation::Status => 5,
        _ => 6,
    };
    WRITE_NAMES.len() + read
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executors_count_by_themselves_and_are_added_up() {
        let executors = [Requests::default(), Requests::default()];
        for requests in &executors {
            let started = Started::of(Protocol::Redis, &Operation::Status);
            requests.ended(started, None);
            requests.ended(started, Some(&Error::NoLeader));
        }
        let all = executors.each_ref();
        let count = |code| RequestCount { protocol: "redis", operation: "status", code, count: 2 };
        assert_eq!(Requests::counts(&all), [count("ok"), count("no_leader")]);
        assert_eq!(Requests::totals(all.iter().copied()).failures, 2);
        let [("status", durations)] = &Requests::durations(&all)[..] else { panic!("one kind of operation") };
        assert_eq!(durations.count(), 4);
    }
}
