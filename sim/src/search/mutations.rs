//! Proves that the simulator finds bugs: plants each of the [`PlantedBug`]s, and runs seeds until
//! one breaks the bug's invariant.

use drey_core::mutation::{self, Mutation};

use crate::checkers::Violation;
use crate::driver::DriverKind;
use crate::run::run;
use crate::search::planted_bugs::PlantedBug;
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

/// Plants each bug, and prints a table of the seeds that find them. A change of core gives a seed
/// other races. So if a bug's known seed misses it, `seeds` are searched. Returns false if a bug
/// was not found, or if a seed fails without its bug.
pub fn are_found(bugs: &[PlantedBug], seeds: &[u64], threads: usize) -> bool {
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
        println!("| {} | {} | {} | {seed} |", bug.mutation.number(), bug.mutation.text(), bug.invariant);
    }
    println!("\nfound {found} of {} planted bugs", bugs.len());
    found == bugs.len()
}

/// Returns the first seed that does not miss the bug. It does not depend on the number of threads.
fn search(bug: PlantedBug, seeds: &[u64], threads: usize) -> Option<(u64, Outcome)> {
    let mut results = Vec::new();
    pool::each(
        seeds.iter().copied(),
        threads,
        |seed| try_seed(bug, seed),
        |seed, outcome| {
            match outcome {
                Outcome::Missed(None) => {}
                Outcome::Missed(Some(other)) => {
                    eprintln!("    bug {}, seed {seed} breaks another invariant: {}", bug.mutation.number(), other.law);
                }
                outcome => results.push((seed, outcome)),
            }
            results.is_empty()
        },
    );
    // Seeds run in parallel, and a lower one may end later.
    results.into_iter().min_by_key(|(seed, _)| *seed)
}

fn try_seed(bug: PlantedBug, seed: u64) -> Outcome {
    match verdict(seed, Some(bug.mutation)) {
        Err(violation) if violation.law == bug.invariant => {
            verdict(seed, None).map_or_else(Outcome::FailsWithoutBug, |()| Outcome::Found)
        }
        other => Outcome::Missed(other.err()),
    }
}

/// Runs a seed with a mutation, or with none.
fn verdict(seed: u64, planted: Option<Mutation>) -> Result<(), Violation> {
    mutation::set(planted);
    let report = run(seed, DriverKind::Queue, Text::None);
    mutation::set(None);
    report.verdict
}

fn shown(violation: &Violation) -> String {
    violation.to_string().replace('\n', " ").chars().take(SEEN_CHARS_MAX).collect()
}
