//! Proves that the simulator finds bugs: plants each [`Mutation`], and runs seeds until a law is
//! broken.
//!
//! The seed that finds a mutation does not depend on the number of threads: it is always the first
//! one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drey_core::mutation::{self, Mutation};

use crate::checkers::{UNDECIDED, Violation};
use crate::driver::DriverKind;
use crate::run::run;
use crate::search::pool;
use crate::trace::Text;

/// The number of seeds that must pass without a mutation.
const CLEAN_SEEDS: u64 = 10;
/// The number of seeds that are searched for a replacement if a regression's seed does not find it
/// any more.
const REPLACEMENT_SEEDS: u64 = 1_000;
/// The longest description of a violation.
const SEEN_CHARS_MAX: usize = 200;

/// Mutations that the first few seeds find, according to `docs/mutations.md`.
const QUICKEST: &[u8] = &[7, 14, 15, 21, 23, 24, 30, 34, 36, 37];

/// Former bugs of drey (see `docs/bugs-found.md`): a description, the mutation that restores the
/// bug, and a seed and driver that find it.
const REGRESSIONS: &[(&str, Mutation, u64, DriverKind)] = &[
    ("a member was forgotten too early", Mutation::HardStateNotWithEntries, 12, DriverKind::Queue),
    ("a new voter counted before it was sure", Mutation::ChangeNotConfirmed, 39, DriverKind::Queue),
    ("a clock stayed at 0", Mutation::ClockNeverStamped, 0, DriverKind::Queue),
    ("a leader led on without being a member", Mutation::RemovedLeaderLeads, 53, DriverKind::Queue),
    ("a node was locked out for ever", Mutation::NewcomersAreStrangers, 3, DriverKind::Queue),
    ("a lone voter led before its vote for itself was on disk", Mutation::LoneVoterLeadsEarly, 220, DriverKind::Queue),
    ("two members were removed that could not both be spared", Mutation::RemovedTogether, 13, DriverKind::Queue),
    ("a purge skipped a bucket", Mutation::PurgeSkipsBucket, 0, DriverKind::Queue),
    ("a learner was not promoted in an idle group", Mutation::IdleLearnerWaits, 127, DriverKind::Queue),
    ("a start did not note who votes in a snapshot", Mutation::PositionsMissInstallation, 30, DriverKind::Queue),
    ("a start took any error of the store for damage", Mutation::FailureTakenForDamage, 30, DriverKind::Queue),
    ("writes kept a false list of members alive", Mutation::WritesProlongHearsay, 169, DriverKind::Queue),
    ("corrected wall clocks counted as downtime", Mutation::WallsMeasuredOnce, 51, DriverKind::Queue),
];

/// Plants each former bug. Its seed must find it, and pass without it. If plans are drawn in
/// another way, the same seeds become other runs. Then another seed is searched and printed.
/// Returns false if no seed finds a bug.
pub fn all_regressions_found(threads: usize) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let run = |number| {
        let (_, mutation, seed, driver) = REGRESSIONS[number as usize];
        (verdict((seed, driver), Some(mutation)), verdict((seed, driver), None))
    };
    let mut all = true;
    let mut outdated = Vec::new();
    pool::each(0..REGRESSIONS.len() as u64, threads, run, |number, verdicts| {
        let (name, mutation, seed, driver) = REGRESSIONS[number as usize];
        let seen = match verdicts {
            (Err(violation), Ok(())) if is_proof(&violation) => violation.law.to_owned(),
            (_, Err(violation)) => {
                all = false;
                format!("fails without the mutation, too: {}", shown(&violation))
            }
            _ => {
                outdated.push((name, mutation));
                "not found any more".to_owned()
            }
        };
        println!("{name}: mutation {}, seed {seed} on {driver}: {seen}", mutation.number());
        true
    });
    for (name, mutation) in outdated {
        let search_result = search(Some(mutation), 0..REPLACEMENT_SEEDS, threads);
        match (&search_result.first, &search_result.unsound) {
            (Some((seed, violation)), None) => {
                println!(
                    "{name}: mutation {}: seed {seed} finds it now, enter it in REGRESSIONS: {}",
                    mutation.number(),
                    violation.law
                );
            }
            (_, Some((seed, violation))) => {
                println!("{name}: seed {seed} breaks a law without the mutation, too: {}", shown(violation));
                all = false;
            }
            (None, None) => {
                println!("{name}: mutation {}: NOT FOUND by {REPLACEMENT_SEEDS} seeds", mutation.number());
                all = false;
            }
        }
    }
    all
}

/// Returns the selected mutations.
pub fn chosen(only: &[u8], quickest: Option<usize>) -> Vec<Mutation> {
    let quickest_ones = &QUICKEST[..quickest.map_or(0, |count| count.min(QUICKEST.len()))];
    let wanted = |number: u8| match quickest {
        Some(_) => quickest_ones.contains(&number),
        None => only.is_empty() || only.contains(&number),
    };
    Mutation::ALL.iter().copied().filter(|mutation| wanted(mutation.number())).collect()
}

/// Plants each mutation, and prints what found it. Returns false if one was not found, or if a seed
/// fails without a mutation.
pub fn all_found(mutations: &[Mutation], seeds: &[u64], threads: usize) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let sound = search(None, 0..CLEAN_SEEDS, threads);
    if let Some((seed, violation)) = sound.first {
        println!("seed {seed} breaks a law without a mutation: {}", shown(&violation));
        return false;
    }
    println!("without a mutation, {CLEAN_SEEDS} seeds pass\n");
    println!("| # | mutation | found by | seeds | seconds |\n| --- | --- | --- | --- | --- |");
    let mut all = true;
    for &mutation in mutations {
        let search_result = search(Some(mutation), seeds.iter().copied(), threads);
        let (law, count) = match &search_result.first {
            Some((seed, violation)) => (violation.law, seeds.partition_point(|other| other <= seed)),
            None => ("**not found**", seeds.len()),
        };
        let seconds = search_result.elapsed.as_secs_f64();
        println!("| {} | {} | {law} | {count} | {seconds:.1} |", mutation.number(), mutation.text());
        match &search_result.first {
            Some((seed, violation)) => eprintln!("    seed {seed}: {}", shown(violation)),
            None => all = false,
        }
        if let Some((seed, violation)) = &search_result.unsound {
            println!("seed {seed} breaks a law without the mutation, too: {}", shown(violation));
            all = false;
        }
        if !search_result.undecided.is_empty() {
            eprintln!("    not counted: {:?}", search_result.undecided);
        }
    }
    all
}

/// The result of a search for a seed.
struct Search {
    /// The first seed that broke a law, with the violation.
    first: Option<(u64, Violation)>,
    /// Violations that prove nothing, and how often they occurred.
    undecided: BTreeMap<&'static str, u64>,
    /// A seed that also breaks a law without the mutation.
    unsound: Option<(u64, Violation)>,
    elapsed: Duration,
}

/// Runs a seed with a mutation, or with none.
fn verdict((seed, driver): (u64, DriverKind), mutation: Option<Mutation>) -> Result<(), Violation> {
    mutation::set(mutation);
    let report = run(seed, driver, Text::None);
    mutation::set(None);
    report.verdict
}

fn search(mutation: Option<Mutation>, seeds: impl Iterator<Item = u64> + Send, threads: usize) -> Search {
    let started = Instant::now();
    let mut search_result = Search { first: None, undecided: BTreeMap::new(), unsound: None, elapsed: Duration::ZERO };
    let run = |seed| {
        let on_queue = (seed, DriverKind::Queue);
        match verdict(on_queue, mutation) {
            // A violation that also occurs without the mutation is a bug of drey or of the
            // simulator.
            Err(violation) if mutation.is_some() => Err((violation, verdict(on_queue, None).is_err())),
            found => found.map_err(|violation| (violation, false)),
        }
    };
    pool::each(seeds, threads, run, |seed, verdict| {
        match verdict {
            Err((violation, true)) => search_result.unsound = Some((seed, violation)),
            Err((violation, _)) if mutation.is_some() && !is_proof(&violation) => {
                *search_result.undecided.entry(violation.law).or_default() += 1;
            }
            // Seeds run in parallel, and a lower one may end later.
            Err((violation, _)) if search_result.first.as_ref().is_none_or(|(first, _)| seed < *first) => {
                search_result.first = Some((seed, violation));
            }
            _ => {}
        }
        search_result.first.is_none()
    });
    Search { elapsed: started.elapsed(), ..search_result }
}

/// Returns whether a violation proves a bug.
fn is_proof(violation: &Violation) -> bool {
    violation.law != UNDECIDED
}

fn shown(violation: &Violation) -> String {
    violation.to_string().replace('\n', " ").chars().take(SEEN_CHARS_MAX).collect()
}
