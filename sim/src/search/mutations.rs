//! Proves that the simulator finds bugs: plants each of [`all_bugs`], and runs seeds until
//! one breaks the bug's invariant.

use drey_core::mutation::Mutation;
use drey_core::mutation::switch::set_mutation;

use crate::checkers::Violation;
use crate::driver::DriverKind;
use crate::run::run;
use crate::search::planted_bugs::{NumberedBug, PLANTED_BUGS, all_bugs};
use crate::search::pool;
use crate::trace::Text;

/// The longest description of a violation.
const SEEN_CHARS_MAX: usize = 200;

/// The result of one seed with a planted bug.
enum Outcome {
    /// The seed breaks the bug's invariant, and passes without the bug.
    Found,
    /// The seed passes, or breaks another invariant first.
    Missed(Option<Violation>),
    /// The seed also fails without the bug. So drey or the simulator has a real one.
    FailsWithoutBug(Violation),
}

/// Returns the mutations with these numbers, or all if there are no numbers, but at most `count_max`.
pub fn chosen(numbers: &[u8], count_max: Option<usize>) -> Vec<Mutation> {
    let all = PLANTED_BUGS.iter().map(|bug| bug.mutation);
    let wanted = all.filter(|mutation| numbers.is_empty() || numbers.contains(&mutation.number()));
    wanted.take(count_max.unwrap_or(usize::MAX)).collect()
}

/// Like [`all_found`] for all bugs, but only with their known seeds.
pub fn all_regressions_found(threads: usize) -> bool {
    are_found(&all_bugs().collect::<Vec<_>>(), &[], threads)
}

/// Like [`are_found`], for the bugs with these mutations.
pub fn all_found(mutations: &[Mutation], seeds: &[u64], threads: usize) -> bool {
    let bugs = all_bugs().filter(|bug| mutations.iter().any(|mutation| mutation.number() == bug.number));
    are_found(&bugs.collect::<Vec<_>>(), seeds, threads)
}

/// Plants each bug, and prints a table of the seeds that find them. A change of core gives a seed
/// other races. So if a bug's known seed misses it, `seeds` are searched. Returns false if a bug
/// was not found, or if a seed fails without its bug.
pub fn are_found(bugs: &[NumberedBug], seeds: &[u64], threads: usize) -> bool {
    // A panic is one way to find a bug.
    std::panic::set_hook(Box::new(|_| {}));
    let mut outcomes = Vec::new();
    let run_known_seed = |place| try_seed(bugs[place as usize], bugs[place as usize].seed);
    pool::each(0..bugs.len() as u64, threads, run_known_seed, |place, outcome| {
        outcomes.push((place as usize, outcome));
        true
    });
    outcomes.sort_by_key(|(place, _)| *place);

    println!("| # | planted bug | broken invariant | seed |\n| --- | --- | --- | --- |");
    let mut found = 0;
    for (place, outcome) in outcomes {
        let bug = bugs[place];
        let result = match outcome {
            Outcome::Missed(_) => search(bug, seeds, threads),
            outcome => Some((bug.seed, outcome)),
        };
        found += usize::from(matches!(result, Some((_, Outcome::Found))));
        let seed = match result {
            Some((seed, Outcome::Found)) if seed == bug.seed => seed.to_string(),
            Some((seed, Outcome::Found)) => format!("{seed} (new: enter it in planted_bugs.rs)"),
            Some((seed, Outcome::FailsWithoutBug(violation))) => {
                format!("**{seed} fails without the bug, too**: {}", shown(&violation))
            }
            Some((_, Outcome::Missed(_))) | None => format!("**not found** by {} seeds", seeds.len()),
        };
        println!("| {} | {} | {} | {seed} |", bug.number, bug.text, bug.invariant);
    }
    println!("\nfound {found} of {} planted bugs", bugs.len());
    found == bugs.len()
}

/// Returns the first seed that does not miss the bug. It does not depend on the number of threads.
fn search(bug: NumberedBug, seeds: &[u64], threads: usize) -> Option<(u64, Outcome)> {
    let mut results = Vec::new();
    pool::each(
        seeds.iter().copied(),
        threads,
        |seed| try_seed(bug, seed),
        |seed, outcome| {
            match outcome {
                Outcome::Missed(None) => {}
                Outcome::Missed(Some(other)) => {
                    eprintln!("    bug {}, seed {seed} breaks another invariant: {}", bug.number, other.law);
                }
                outcome => results.push((seed, outcome)),
            }
            results.is_empty()
        },
    );
    // Seeds run in parallel, and a lower one may end later.
    results.into_iter().min_by_key(|(seed, _)| *seed)
}

fn try_seed(bug: NumberedBug, seed: u64) -> Outcome {
    match verdict(seed, Some(bug.number)) {
        Err(violation) if violation.law == bug.invariant => {
            verdict(seed, None).map_or_else(Outcome::FailsWithoutBug, |()| Outcome::Found)
        }
        other => Outcome::Missed(other.err()),
    }
}

/// Runs a seed with a mutation, or with none.
fn verdict(seed: u64, mutation: Option<u8>) -> Result<(), Violation> {
    set_mutation(mutation);
    let report = run(seed, DriverKind::Queue, Text::None);
    set_mutation(None);
    report.verdict
}

fn shown(violation: &Violation) -> String {
    violation.to_string().replace('\n', " ").chars().take(SEEN_CHARS_MAX).collect()
}
