//! Gives each call of each protocol its worst inputs, on large stored data.
//!
//! A protocol's module has the rows of its table of calls, the data that it stores first, and its
//! inputs. The inputs only need a [`Target`], so they can also be sent to a running cluster. [`walk`]
//! sends them to a node that counts its allocations and its reads, and checks them.

mod consul;
mod crowds;
mod etcd;
mod grpc;
mod measured_node;
mod needless_work;
mod neighbor;
mod nested_fields;
mod redis;
mod rest;
mod target;
mod usual_calls;
mod waiting_calls;

use std::collections::BTreeSet;
use std::fmt::Write;

use measured_node::MeasuredNode;
use target::{Outcome, Target};

const MIB: u64 = 1 << 20;

/// What a call costs the node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    /// The most bytes that it had allocated at once, beyond those before the call.
    pub peak_bytes: u64,
    /// The size of all its allocations.
    pub allocated_bytes: u64,
    /// The records that it has read from its store.
    pub read_records: u64,
    /// The size of these records.
    pub read_bytes: u64,
}

impl Cost {
    /// The most that an input may cost, unless it has its own limit. It allows to read all stored
    /// data twice, but not to hold it.
    pub(super) const MAX: Cost =
        Cost { peak_bytes: 64 * MIB, allocated_bytes: 1_024 * MIB, read_records: 200_000, read_bytes: 192 * MIB };

    /// The cost of a call that builds the largest reply, or finds out that it needs more.
    pub(super) const LARGEST_REPLY: Cost = Cost { peak_bytes: 80 * MIB, ..Cost::MAX };

    fn is_within(self, max: Cost) -> bool {
        self.peak_bytes <= max.peak_bytes
            && self.allocated_bytes <= max.allocated_bytes
            && self.read_records <= max.read_records
            && self.read_bytes <= max.read_bytes
    }
}

/// One of the worst inputs of a call.
pub(super) struct Input {
    /// The call, as the table of its protocol names it.
    pub row: String,
    /// What makes the input bad.
    pub what: String,
    /// Stores what only this input needs. It is not measured.
    pub prepare: Box<dyn Fn(&Target)>,
    /// Makes the call.
    pub send: Box<dyn Fn(&Target) -> Outcome + Sync>,
    /// A part of the expected error. None: the call is served.
    pub refusal: Option<&'static str>,
    pub cost_max: Cost,
}

impl Input {
    /// Creates an input that the node serves.
    pub(super) fn new(
        row: impl Into<String>,
        what: impl Into<String>,
        send: impl Fn(&Target) -> Outcome + Sync + 'static,
    ) -> Input {
        Input {
            row: row.into(),
            what: what.into(),
            prepare: Box::new(|_| {}),
            send: Box::new(send),
            refusal: None,
            cost_max: Cost::MAX,
        }
    }

    /// Expects an error with this text, and that nothing changes.
    pub(super) fn refused(self, text: &'static str) -> Input {
        Input { refusal: Some(text), ..self }
    }

    pub(super) fn after(self, prepare: impl Fn(&Target) + 'static) -> Input {
        Input { prepare: Box::new(prepare), ..self }
    }

    /// Allows another cost. Say why.
    pub(super) fn within(self, cost_max: Cost) -> Input {
        Input { cost_max, ..self }
    }
}

/// Checks that each row has an input, and the outcome and the cost of each input, in their order.
/// It must be all that its test does, because that test also runs as the node. `--nocapture` shows
/// the costs.
pub(super) fn walk(
    rows: impl FnOnce(&Target) -> BTreeSet<String>,
    store: impl FnOnce(&Target),
    inputs: fn() -> Vec<Input>,
) {
    // With lower limits, less data reaches them. `crowds` has the default ones.
    let mut node = MeasuredNode::start("--memory 1GiB --max-request-size 4MiB --max-reply-size 3MiB");
    let target = Target { address: node.address.clone(), token: None, bucket: "worst".to_owned() };
    let inputs = inputs();
    assert_covered(&rows(&target), &inputs);
    store(&target);

    let mut faults = String::new();
    for Input { row, what, prepare, send, refusal, cost_max } in inputs {
        prepare(&target);
        let before = refusal.map(|_| state(&target));
        let (outcome, cost) = node.measure(&format!("{row}, {what}"), || send(&target));
        println!("{row}, {what}: {cost:?}");
        let is_expected = match (&outcome, refusal) {
            (Outcome::Served, None) => true,
            (Outcome::Refused(error), Some(text)) => error.contains(text),
            _ => false,
        };
        if !is_expected {
            writeln!(faults, "{row}, {what}: {:.300} instead of the refusal {refusal:?}", format!("{outcome:?}"))
                .unwrap();
        }
        if !cost.is_within(cost_max) {
            writeln!(faults, "{row}, {what}: {cost:?} is above {cost_max:?}").unwrap();
        }
        if let Some(before) = before {
            for (before, after) in before.iter().zip(state(&target)).filter(|(before, after)| *before != after) {
                writeln!(faults, "{row}, {what}: it has changed {before:.500} into {after:.500}").unwrap();
            }
        }
    }
    assert!(faults.is_empty(), "\n{faults}");
}

/// Returns what any change would change. A scan tells the version of its bucket. That of a bucket
/// without history is the version of the node's only group, which also counts changes of buckets.
fn state(target: &Target) -> Vec<String> {
    let buckets = ["default".to_owned(), target.history_bucket(), target.keyspace()];
    let scans = buckets.map(|bucket| format!("GET /v1/buckets/{bucket}/keys?prefix=~none"));
    let lists = ["GET /v1/tokens", "GET /v1/members", "GET /v1/snapshots"];
    scans.iter().map(String::as_str).chain(lists).map(|line| target.fetch(line)).chain([leases(target)]).collect()
}

/// Returns the list of leases in the order of their ids. The node orders it by the time that is left, which changes
/// without any call: a node that has stalled gives all leases their full TTL again.
fn leases(target: &Target) -> String {
    let mut list: serde_json::Value = serde_json::from_str(&target.fetch("POST /v3/lease/leases")).unwrap();
    if let Some(leases) = list.get_mut("leases").and_then(serde_json::Value::as_array_mut) {
        leases.sort_by_cached_key(ToString::to_string);
    }
    list.to_string()
}

/// Checks that each call has an input, and each input a call.
fn assert_covered(rows: &BTreeSet<String>, inputs: &[Input]) {
    let covered: BTreeSet<String> = inputs.iter().map(|input| input.row.clone()).collect();
    assert_eq!(Vec::from_iter(rows.difference(&covered)), [""; 0], "these calls have no worst input");
    assert_eq!(Vec::from_iter(covered.difference(rows)), [""; 0], "these calls do not exist");
}
