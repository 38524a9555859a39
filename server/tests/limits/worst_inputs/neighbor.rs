//! One tenant sends all worst inputs to three small nodes, while another makes small writes.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::target::{Outcome, Target};
use super::{Input, MIB, consul, etcd, grpc, redis, rest};
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const MEMORY_BYTES: u64 = 768 * MIB;
/// So many connections send the same inputs at about the same time.
const SENDERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(10);
/// The errors of a command whose key another sender has changed. Redis, too, runs the rest of its transaction.
const ERRORS_OF_REDIS: [&str; 5] =
    ["WRONGTYPE", "NOGROUP", "requires the key to exist", "ERR no such key", "is not a float"];

/// A name, how to store the data, and the inputs.
type Protocol = (&'static str, fn(&Target), fn() -> Vec<Input>);

const PROTOCOLS: [Protocol; 5] = [
    ("redis", redis::store, redis::inputs),
    ("grpc", grpc::store, grpc::inputs),
    ("rest", grpc::store, rest::inputs),
    ("etcd", etcd::store, etcd::inputs),
    ("consul", consul::store, consul::inputs),
];

/// `DREY` names another program than that of the tests, and `NEIGHBOR_SECONDS` another time.
#[tokio::test]
#[ignore = "it takes a quarter of an hour"]
async fn a_tenant_is_served_while_another_sends_all_worst_inputs() {
    let seconds = std::env::var("NEIGHBOR_SECONDS").map_or(600, |seconds| seconds.parse().unwrap());
    let program = std::env::var("DREY").unwrap_or_else(|_| env!("CARGO_BIN_EXE_drey").to_owned());
    let mut cluster = Cluster::start_through(&["prlimit", &format!("--data={MEMORY_BYTES}"), "--core=0", &program]);
    cluster.wait_until_settled(0, 3, Duration::from_secs(60)).await;
    cluster.command(0, &["create", "quiet"]);
    let token_of = |words: &[&str]| cluster.command(0, words)["token"].as_str().unwrap().to_owned();
    let root = token_of(&["token", "create", "root", "--admin"]);
    let root_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&root_file, root).unwrap();
    let root = root_file.path().to_str().unwrap();
    let hostile = token_of(&["--token-file", root, "token", "create", "hostile", "--grant", "worst*:admin"]);
    let quiet = token_of(&["--token-file", root, "token", "create", "quiet", "--grant", "quiet:write"]);
    let addresses = cluster.addresses();
    let target = |node: usize, token: &str, bucket: &str| Target {
        address: addresses[node % 3].clone(),
        token: Some(token.to_owned()),
        bucket: bucket.to_owned(),
    };

    let (end, is_over) = (Instant::now() + Duration::from_secs(seconds), AtomicBool::new(false));
    let errors: Vec<String> = thread::scope(|scope| {
        let (target, is_over, hostile, quiet) = (&target, &is_over, &hostile, &quiet);
        let write = |node| scope.spawn(move || write_until(is_over, &target(node, quiet, "quiet")));
        let writers: Vec<_> = (0..3).map(write).collect();
        let attack = |protocol: Protocol| {
            let targets = (0..SENDERS).map(|node| target(node, hostile, &format!("worst-{}", protocol.0))).collect();
            scope.spawn(move || send_until(end, protocol, targets))
        };
        let attacks = PROTOCOLS.map(attack).map(|attack| attack.join());
        is_over.store(true, Ordering::Relaxed);
        let of_writers = writers.into_iter().flat_map(|writer| writer.join().unwrap());
        attacks.into_iter().flat_map(Result::unwrap).chain(of_writers).collect()
    });
    for node in 0..3 {
        assert!(cluster.is_running(node), "node {node} has ended");
        println!("node {node}: at most {} MiB", cluster.memory(node).1 / MIB);
    }
    assert!(errors.is_empty(), "{} errors, at first: {:#?}", errors.len(), &errors[..errors.len().min(20)]);
}

/// Stores the data and sends all inputs, again and again, and at least once. Each must be served or
/// refused as a whole. Returns the other outcomes.
fn send_until(end: Instant, (name, store, inputs): Protocol, targets: Vec<Target>) -> Vec<String> {
    let (mut passes, mut served, mut refused) = (0, 0, 0);
    let mut broken = BTreeMap::<String, u32>::new();
    while passes == 0 || Instant::now() < end {
        // The node may refuse a part of the data, as this tenant has used up its share.
        (0..3).any(|_| catch_unwind(|| store(&targets[0])).is_ok());
        let send_all = |target: &Target| {
            let send = |Input { row, what, prepare, send, .. }| {
                drop(catch_unwind(AssertUnwindSafe(|| prepare(target))));
                match catch_unwind(AssertUnwindSafe(|| send(target))) {
                    Ok(Outcome::Broken(why)) => Outcome::Broken(format!("{row} {what}: {why}")),
                    outcome => outcome.unwrap_or_else(|_| Outcome::Broken(format!("{row} {what}: unprepared"))),
                }
            };
            inputs().into_iter().take_while(|_| passes == 0 || Instant::now() < end).map(send).collect::<Vec<_>>()
        };
        thread::scope(|scope| {
            let senders: Vec<_> = targets.iter().map(|target| scope.spawn(move || send_all(target))).collect();
            for outcome in senders.into_iter().flat_map(|sender| sender.join().unwrap()) {
                match outcome {
                    Outcome::Served => served += 1,
                    Outcome::Refused(_) => refused += 1,
                    Outcome::Broken(why) if ERRORS_OF_REDIS.iter().any(|error| why.contains(error)) => served += 1,
                    Outcome::Broken(why) => *broken.entry(why).or_default() += 1,
                }
            }
        });
        passes += 1;
    }
    println!("{name}: {passes} passes, {served} served, {refused} refused");
    assert!(served > 0, "no input of {name} has reached the data");
    broken.into_iter().map(|(why, count)| format!("{count} inputs of {name}: {why}")).collect()
}

/// Makes a plain write, a task and a call of REST in turns. Returns the errors.
fn write_until(is_over: &AtomicBool, target: &Target) -> Vec<String> {
    let mut client = Redis(BufReader::new(TcpStream::connect(&target.address).unwrap()));
    let login = format!("AUTH {}", target.token.as_ref().unwrap());
    // This node may not know the token yet.
    assert!((0..1_000).any(|_| client.request(&login) == "+OK" || {
        thread::sleep(PAUSE);
        false
    }));
    assert_eq!(client.request("SELECT quiet"), "+OK");
    let (mut errors, mut waits, key) = (Vec::new(), Vec::new(), target.address.replace(':', "-"));
    let mut counters = [format!("INCR count-{key}"), format!("HINCRBY counts {key} 1")].map(|line| (line, Some(0)));
    while !is_over.load(Ordering::Relaxed) {
        let mut check = |write: &mut dyn FnMut() -> Option<String>| {
            let began = Instant::now();
            errors.extend(write());
            waits.push(began.elapsed());
        };
        for (line, count) in &mut counters {
            check(&mut || {
                let reply = client.request(line);
                // After an error the count is unknown, until the next reply shows it.
                let last = std::mem::replace(count, reply.strip_prefix(':').and_then(|it| it.parse::<u64>().ok()));
                let is_right = count.is_some_and(|count| last.is_none_or(|last| count == last + 1));
                (!is_right).then(|| format!("{line}: {reply}"))
            });
        }
        let put = format!("PUT /v1/buckets/quiet/keys/{key}");
        check(&mut || {
            Some(target.http(&put, "", b"x")).filter(|it| *it != Outcome::Served).map(|it| format!("{it:?}"))
        });
        thread::sleep(PAUSE);
    }
    waits.sort_unstable();
    let [median, p99, longest] = [50, 99, 100].map(|percent| waits[(waits.len() - 1) * percent / 100]);
    println!("{} writes at {key}: median {median:?}, p99 {p99:?}, longest {longest:?}", waits.len());
    errors
}
