//! Proves that each checker notices violations: for each invariant, some replies are changed in
//! whole runs, and exactly that invariant must be reported.

use drey_sim::checkers::false_replies::FalseReply;
use drey_sim::driver::DriverKind;
use drey_sim::plan::{Plan, WorkloadPlan};
use drey_sim::run::run_plan;
use drey_sim::search::pool;
use drey_sim::trace::Text;

/// The number of seeds that must break the expected invariant. Two cannot be a coincidence.
const BROKEN: usize = 2;
/// The most seeds that are tried.
const SEEDS_MAX: u64 = 40;

/// Returns a plan with most workloads.
fn plan(seed: u64, false_reply: Option<FalseReply>) -> Plan {
    let workloads = WorkloadPlan {
        ids_every: 2,
        txns: 400,
        drops: 150,
        local_reads: 500,
        counters: 3,
        locks: 3,
        tables: 2,
        invalid_requests: 1,
        limited_buckets: 1,
        watches: 3,
        ..WorkloadPlan::default()
    };
    Plan { workloads, false_reply, ..Plan::draw(seed) }
}

/// Returns how many seeds break the expected invariant, and which other invariants are broken.
fn invariants_broken(false_reply: FalseReply) -> (usize, Vec<&'static str>) {
    let seeds = (0..SEEDS_MAX).filter(|&seed| !Plan::draw(seed).is_dense());
    let (mut meant, mut others) = (0, Vec::new());
    for seed in seeds {
        match run_plan(&plan(seed, Some(false_reply)), DriverKind::Queue, Text::None).verdict {
            Err(violation) if violation.law == false_reply.law() => meant += 1,
            Err(violation) => others.push(violation.law),
            Ok(()) => {}
        }
        if meant == BROKEN {
            break;
        }
    }
    (meant, others)
}

#[test]
fn no_invariant_is_broken_without_false_replies() {
    for seed in 0..2 {
        let report = run_plan(&plan(seed, None), DriverKind::Queue, Text::None);
        assert_eq!(report.verdict, Ok(()), "seed {seed}");
    }
}

/// Some false replies also break another invariant. For example, a key that was reported as expired
/// exists again in the next read.
#[test]
#[ignore = "long: .ci/full long-tests"]
fn each_false_reply_breaks_its_invariant() {
    let mut wrong = Vec::new();
    let broken = |number: u64| invariants_broken(FalseReply::ALL[number as usize]);
    pool::each(0..FalseReply::ALL.len() as u64, pool::cores(), broken, |number, (meant, others)| {
        let false_reply = FalseReply::ALL[number as usize];
        if meant < BROKEN {
            wrong.push(format!(
                "{false_reply:?} should break {:?}, did so {meant} times, and broke {others:?}",
                false_reply.law()
            ));
        }
        true
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}
