//! Checks that drey's five interfaces behave the same. Sends each row of a [`table`] through all of
//! them, and compares the replies with those of a [`model`].
//!
//! In a cluster, each row goes to the next node, which must know the effects of all earlier rows.

mod client;
mod embedded;
mod grpc;
mod messages;
mod model;
mod protocol;
mod redis;
mod rest;
mod server;
mod table;

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use drey_core::Version;
use drey_core::operation::{Condition, Reply};
use drey_node::{BucketOptions, block_on};

use model::{Answer, Model};
use protocol::{Driver, entries_mut, seen_by, versions_mut};
use server::{Server, TIMEOUT};
use table::{CURRENT, FRUITS, HOUR_MS, Request, rows};

#[test]
fn all_interfaces_of_one_node_agree() {
    check_all(&[Server::start()]);
}

#[test]
fn all_interfaces_of_three_nodes_agree() {
    check_all(&Server::start_three());
}

/// Also checks the number of rows that each protocol cannot express, so that a new one is noticed.
fn check_all(servers: &[Server]) {
    assert_eq!(unsupported::<grpc::Grpc>(servers), 0);
    assert_eq!(unsupported::<client::Client>(servers), 0);
    assert_eq!(unsupported::<embedded::Embedded>(servers), 4);
    assert_eq!(unsupported::<rest::Rest>(servers), 7);
    assert_eq!(unsupported::<redis::Redis>(servers), 59);
}

/// Sends all rows through one protocol. Returns the number of rows that it cannot express.
fn unsupported<D: Driver>(servers: &[Server]) -> usize {
    // If a leader changes during a write, the write may or may not be applied. The run then starts
    // again.
    let mut runs = (1..=5).filter_map(|run| check::<D>(servers, &format!("{:?}{run}-", D::PROTOCOL)));
    runs.next().expect("the leaders changed during every run")
}

/// Runs all rows once, in separate buckets. Returns `None` if the outcome of a write is unknown.
fn check<D: Driver>(servers: &[Server], prefix: &str) -> Option<usize> {
    let mut drivers: Vec<D> = servers.iter().map(D::connect).collect();
    let (mut model, mut versions) = (Model::default(), BTreeMap::<String, Versions>::new());
    let fruits = format!("{prefix}{FRUITS}");
    block_on(servers[0].handle().create_bucket(&fruits)).unwrap();
    model.answer(&fruits, &Request::CreateBucket(BucketOptions::default())).unwrap();

    let mut unsupported = 0;
    for (number, (bucket, request)) in rows().into_iter().enumerate() {
        let bucket = format!("{prefix}{bucket}");
        let versions = versions.entry(bucket.clone()).or_default();
        let mut real = request.clone();
        for (key, condition) in real.conditions_mut() {
            if *condition == Condition::VersionIs(CURRENT) {
                *condition = Condition::VersionIs(versions.real(model.version(&bucket, &key)));
            }
        }
        let driver = &mut drivers[number % servers.len()];
        let Some(answer) = retry_until_ready(|| driver.request(&bucket, &real)) else {
            unsupported += 1;
            continue;
        };
        if matches!(answer, Err("outcome_unknown" | "deadline_exceeded")) {
            return None;
        }
        let expected = model.answer(&bucket, &request).map(|reply| seen_by(D::PROTOCOL, reply));
        let answer = answer.map(|reply| versions.translate(&expected, reply));
        if answer != expected {
            let cut = |text: String| text.chars().take(2_000).collect::<String>();
            let (request, answer) = (cut(format!("{request:?}")), cut(format!("{answer:?}")));
            panic!("{bucket}: {request}\n answered: {answer}\n expected: {}", cut(format!("{expected:?}")));
        }
    }
    Some(unsupported)
}

/// Repeats a request that was not proposed, as any client must.
fn retry_until_ready(mut request: impl FnMut() -> Option<Answer>) -> Option<Answer> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match request() {
            Some(Err("no_leader" | "not_ready")) if Instant::now() < deadline => {
                thread::sleep(Duration::from_millis(10));
            }
            answer => return answer,
        }
    }
}

/// Maps the versions of the model to the real ones of a bucket.
struct Versions(BTreeMap<Version, Version>);

impl Default for Versions {
    /// Version 0 means the same in both: the key does not exist.
    fn default() -> Versions {
        Versions([(Version(0), Version(0))].into())
    }
}

impl Versions {
    fn real(&self, version: Version) -> Version {
        self.0.get(&version).copied().unwrap_or_default()
    }

    /// Replaces values that differ between runs. Versions become those of the model, if they are in
    /// the same order. Times to live are rounded to whole hours.
    fn translate(&mut self, expected: &Answer, mut reply: Reply) -> Reply {
        let mut expected = expected.clone();
        let wanted = expected.iter_mut().flat_map(versions_mut);
        for (wanted, version) in wanted.zip(versions_mut(&mut reply)) {
            let mut known = self.0.iter();
            if *wanted == Version(0) || known.all(|(model, real)| model.cmp(wanted) == real.cmp(version)) {
                self.0.entry(*wanted).or_insert(*version);
                *version = *wanted;
            }
        }
        for entry in entries_mut(&mut reply) {
            entry.ttl_ms = entry.ttl_ms.map(|ttl_ms| (ttl_ms + HOUR_MS / 2) / HOUR_MS * HOUR_MS);
        }
        if let Reply::Buckets(buckets) = &mut reply {
            for bucket in buckets {
                (bucket.group, bucket.created_ms, bucket.created_version) = Default::default();
            }
        }
        if let Reply::Created { bucket, .. } = &mut reply {
            (bucket.group, bucket.created_ms, bucket.created_version) = Default::default();
        }
        reply
    }
}
