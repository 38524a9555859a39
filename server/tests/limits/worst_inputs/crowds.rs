//! Sends each worst input from many clients at once, beside values of the largest size, and compares the peak of the
//! node's allocations with what its clients can reserve.

use std::fmt::Write;
use std::thread;

use drey_node::memory::MemoryPlan;

use super::measured_node::MeasuredNode;
use super::target::{Outcome, Target};
use super::{Input, MIB, etcd, grpc, redis, rest};

const MEMORY_BYTES: u64 = 768 * MIB;
const CLIENTS_MAX: u64 = 64;
/// A connection has this much without a reservation.
const CONNECTION_BYTES: u64 = MIB / 2;

/// `--nocapture` shows the peaks, and `CROWD_ROWS` selects the calls that contain its text.
fn walk(store: fn(&Target), inputs: fn() -> Vec<Input>, large_keys: impl Fn(&Target) -> String) {
    let mut node = MeasuredNode::start(&format!("--memory {MEMORY_BYTES}"));
    let target = &Target { address: node.address.clone(), token: None, bucket: "worst".to_owned() };
    store(target);
    for number in 1..=2 {
        let line = format!("PUT /v1/buckets/{}{number}", large_keys(target));
        target.http(&line, "", &vec![b'x'; 16 << 20]).expect_served();
    }
    // A request or a reply exists twice while it is decoded or encoded. A page with a value of the largest size also
    // takes memory for buffers.
    let plan = MemoryPlan::new(MEMORY_BYTES);
    let reserved_bytes = 2 * (plan.request_bytes() + plan.reply_bytes()) + plan.buffer_bytes();
    let rows = std::env::var("CROWD_ROWS").unwrap_or_default();

    let mut faults = String::new();
    for Input { row, what, prepare, send, .. } in inputs().into_iter().filter(|input| input.row.contains(&rows)) {
        let name = format!("{row}, {what}");
        prepare(target);
        let alone_bytes = node.measure(&name, || send(target)).1.peak_bytes;
        if alone_bytes <= CONNECTION_BYTES {
            continue;
        }
        // Without reservations, so many would need the whole budget.
        let clients = MEMORY_BYTES.div_ceil(alone_bytes).min(CLIENTS_MAX);
        prepare(target);
        let (outcomes, cost) = node.measure(&name, || {
            thread::scope(|scope| {
                let calls: Vec<_> = (0..clients).map(|_| scope.spawn(|| send(target))).collect();
                calls.into_iter().map(|call| call.join().unwrap()).collect::<Vec<_>>()
            })
        });
        let peak_mib = cost.peak_bytes / MIB;
        println!("{name}: {} MiB alone, {peak_mib} MiB for {clients} clients", alone_bytes / MIB);
        // One call may exceed its part.
        if cost.peak_bytes > reserved_bytes + alone_bytes + clients * CONNECTION_BYTES {
            writeln!(faults, "{name}: {clients} clients take {peak_mib} MiB").unwrap();
        }
        if let Some(broken) = outcomes.iter().find(|outcome| matches!(outcome, Outcome::Broken(_))) {
            writeln!(faults, "{name}: {broken:?}").unwrap();
        }
    }
    assert!(faults.is_empty(), "\n{faults}");
}

#[test]
#[ignore = "it takes minutes"]
fn crowds_of_redis_clients_stay_within_their_reservations() {
    walk(redis::store, redis::inputs, |target| format!("{}/keys/value:", target.bucket));
}

#[test]
#[ignore = "it takes minutes"]
fn crowds_of_grpc_clients_stay_within_their_reservations() {
    walk(grpc::store, grpc::inputs, |target| format!("{}/keys/large/", target.bucket));
}

#[test]
#[ignore = "it takes minutes"]
fn crowds_of_rest_clients_stay_within_their_reservations() {
    walk(grpc::store, rest::inputs, |target| format!("{}/keys/large/", target.bucket));
}

#[test]
#[ignore = "it takes minutes"]
fn crowds_of_etcd_clients_stay_within_their_reservations() {
    walk(etcd::store, etcd::inputs, |target| format!("{}/keys/large/", target.keyspace()));
}
