//! The command line of the simulator: runs a seed, searches for seeds that fail, and shows what
//! happened in a run.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::{Args, Parser, Subcommand};
use drey_core::GroupId;
use drey_sim::driver::DriverKind;
use drey_sim::plan::Plan;
use drey_sim::plan::overrides::Overrides;
use drey_sim::run::report;
use drey_sim::run::{Report, run_plan, run_plan_twice};
use drey_sim::search::digest;
use drey_sim::search::outcomes;
use drey_sim::search::pool;
use drey_sim::search::selection::Selection;
use drey_sim::search::shrink::{self, Shrunk};
use drey_sim::search::throughput;
use drey_sim::search::totals::Totals;
use drey_sim::timeline::{Filter, html};
use drey_sim::trace::Text;

/// Runs allocate and free many small objects, each run on its own thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates whole clusters and their faults from a seed.
#[derive(Parser)]
#[command(name = "drey-sim", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// The option `--driver` of the commands that must agree on the run of a seed.
#[derive(Clone, Copy, Args)]
struct DriverChoice {
    /// The network that connects the hosts. By default, every fourth seed (3, 7, 11, ...) runs on
    /// turmoil, and the others on the queue.
    #[arg(long, value_enum)]
    driver: Option<DriverKind>,
}

impl DriverChoice {
    fn of(self, seed: u64) -> DriverKind {
        self.driver.unwrap_or(DriverKind::for_seed(seed))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed twice, and print the result.
    Run {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        driver: DriverChoice,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Run many seeds, each twice, and stop at the first one that fails.
    Explore {
        /// The number of seeds.
        #[arg(long)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// The number of threads, by default one for each core.
        #[arg(long)]
        threads: Option<usize>,
        #[command(flatten)]
        selection: Selection,
        /// Run each seed only once: twice as fast, but without the check that both runs are equal.
        #[arg(long)]
        once: bool,
        /// Continue after a seed that fails.
        #[arg(long)]
        keep_going: bool,
        #[command(flatten)]
        driver: DriverChoice,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Run one seed and print all events, or write them to an HTML page.
    Trace {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        driver: DriverChoice,
        /// Write an HTML page with the nodes as lanes over time, instead of printing events.
        #[arg(long)]
        html: Option<PathBuf>,
        /// Write an HTML page that plays the messages of group 1 one by one, instead of printing
        /// events.
        #[arg(long, conflicts_with = "html")]
        replay: Option<PathBuf>,
        /// With --replay: the end of the page, in simulated milliseconds.
        #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
        until_ms: u64,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Reduce a run that fails to a smaller one that breaks the same invariant.
    Shrink {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        driver: DriverChoice,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Plant known bugs in drey, one at a time, and print a seed that finds each.
    #[cfg(feature = "mutations")]
    #[command(alias = "regressions")]
    Mutations {
        /// Only this many mutations. Each runs on a known seed, so all are about equally quick.
        #[arg(long, hide = true)]
        quickest: Option<usize>,
        /// Only the mutations with these numbers.
        #[arg(long, value_delimiter = ',')]
        only: Vec<u8>,
        /// The number of seeds that are searched if the known seed of a mutation misses it.
        #[arg(long, default_value_t = 2_000)]
        seeds: u64,
        #[command(flatten)]
        selection: Selection,
        /// The number of threads, by default one for each core.
        #[arg(long)]
        threads: Option<usize>,
    },
    /// Run many seeds, and print in how many each kind of write was applied, and refused for each reason.
    Outcomes {
        /// The number of seeds.
        #[arg(long, default_value_t = 200)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// The number of threads, by default one for each core.
        #[arg(long)]
        threads: Option<usize>,
    },
    /// Run many seeds, and print a hash of all events of each. Two builds must print the same.
    Digest {
        /// The number of seeds.
        #[arg(long)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// The number of threads, by default one for each core.
        #[arg(long)]
        threads: Option<usize>,
        /// The network that connects the hosts.
        #[arg(long, value_enum, default_value_t = DriverKind::Queue)]
        driver: DriverKind,
    },
    /// Measure how fast one core simulates clusters of five nodes under load.
    Throughput {
        /// The number of seeds on each driver.
        #[arg(long, default_value_t = 10)]
        seeds: usize,
        /// Only this driver instead of both.
        #[arg(long, value_enum)]
        driver: Option<DriverKind>,
    },
}

fn main() -> ExitCode {
    let failed = match Arguments::parse().command {
        Command::Run { seed, driver, overrides } => {
            let report = run_plan_twice(&overrides.plan(seed), driver.of(seed));
            println!("{}", report::line(&report));
            print_failure(&report)
        }
        Command::Trace { seed, driver, replay: Some(file), until_ms, overrides, .. } => {
            let text = Text::Timeline(html::replay_filter(GroupId(1), until_ms));
            let report = run_plan(&overrides.plan(seed), driver.of(seed), text);
            println!("{}", report::line(&report));
            report.verdict.is_err() | !write_page(&file, &html::replay(&report, until_ms))
        }
        Command::Trace { seed, driver, html: None, overrides, .. } => {
            let report = run_plan(&overrides.plan(seed), driver.of(seed), Text::Print);
            println!("{}", report::line(&report));
            if let Err(violation) = &report.verdict {
                println!("seed {seed} breaks an invariant: {violation}");
            }
            report.verdict.is_err()
        }
        Command::Trace { seed, driver, html: Some(file), overrides, .. } => {
            let report = run_plan(&overrides.plan(seed), driver.of(seed), Text::Timeline(Filter::ALL));
            println!("{}", report::line(&report));
            report.verdict.is_err() | !write_page(&file, &html::page(&report))
        }
        Command::Shrink { seed, driver, overrides } => shrink(&overrides.plan(seed), driver.of(seed)),
        #[cfg(feature = "mutations")]
        Command::Mutations { quickest, only, seeds, selection, threads } => {
            use drey_sim::search::mutations::are_found;
            use drey_sim::search::planted_bugs::{PLANTED_BUGS, with_number};
            if let Some(number) = only.iter().find(|number| with_number(**number).is_none()) {
                eprintln!("no planted bug has the number {number}");
                return ExitCode::FAILURE;
            }
            let seeds: Vec<u64> = selection.of(0..seeds).collect();
            let wanted =
                PLANTED_BUGS.iter().copied().filter(|bug| only.is_empty() || only.contains(&bug.mutation.number()));
            let bugs: Vec<_> = wanted.take(quickest.unwrap_or(usize::MAX)).collect();
            !are_found(&bugs, &seeds, threads.unwrap_or_else(pool::cores))
        }
        Command::Outcomes { seeds, from, threads } => {
            !outcomes::are_frequent(from..from + seeds, threads.unwrap_or_else(pool::cores))
        }
        Command::Digest { seeds, from, threads, driver } => {
            let threads = threads.unwrap_or_else(pool::cores);
            digest::of_all(from..from + seeds, driver, threads).iter().for_each(|line| println!("{line}"));
            false
        }
        Command::Throughput { seeds, driver } => {
            let drivers = driver.map_or(vec![DriverKind::Queue, DriverKind::Turmoil], |driver| vec![driver]);
            let mut failed = false;
            for driver in drivers {
                let measured = throughput::measure(driver, seeds);
                println!("{driver}: {measured}");
                failed |= measured.failed > 0;
            }
            failed
        }
        Command::Explore { seeds, from, threads, selection, once, keep_going, driver, overrides } => {
            explore(from..from + seeds, &selection, (driver, &overrides), threads, once, keep_going)
        }
    };
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Writes a page to a file. Prints the error and returns false if that fails.
fn write_page(file: &Path, page: &str) -> bool {
    let written = std::fs::write(file, page);
    if let Err(error) = &written {
        println!("{}: {error}", file.display());
    }
    written.is_ok()
}

fn print_failure(report: &Report) -> bool {
    let failure = report::failure(report);
    if let Some(failure) = &failure {
        println!("{failure}");
    }
    failure.is_some()
}

fn shrink(plan: &Plan, driver: DriverKind) -> bool {
    // A panic is one way to fail. One line about it is enough.
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let Some(Shrunk { report, runs }) = shrink::shrink(plan, driver, |step| println!("{step}")) else {
        println!("seed {} breaks no invariant on {driver}", plan.plan_seed);
        return false;
    };
    println!("after {runs} runs, no further step succeeds. The smallest plan differs from the seed's plan:");
    shrink::differences(&Plan::draw(plan.plan_seed), &report.plan).iter().for_each(|line| println!("  {line}"));
    println!("{}", report::line(&report));
    print_failure(&report)
}

/// The number of seeds between two progress lines.
const PROGRESS_EVERY: u64 = 20;

fn explore(
    seeds: std::ops::Range<u64>,
    selection: &Selection,
    (driver, overrides): (DriverChoice, &Overrides),
    threads: Option<usize>,
    once: bool,
    keep_going: bool,
) -> bool {
    let (started, runs_each) = (Instant::now(), if once { 1 } else { 2 });
    let mut totals = Totals::default();
    let run_seed = |seed| match once {
        true => run_plan(&overrides.plan(seed), driver.of(seed), Text::None),
        false => run_plan_twice(&overrides.plan(seed), driver.of(seed)),
    };
    pool::each(selection.of(seeds), threads.unwrap_or_else(pool::cores), run_seed, |_, report| {
        totals.add(&report);
        let failed = report.verdict.is_err();
        if failed {
            println!("{}", report::line(&report));
            print_failure(&report);
        }
        if !failed && !report.counts() {
            println!("{}", report::line(&report));
        }
        if totals.seeds.is_multiple_of(PROGRESS_EVERY) {
            println!("{}", totals.progress(started.elapsed(), runs_each));
        }
        keep_going || !failed
    });
    println!("{}\n{totals}", totals.progress(started.elapsed(), runs_each));
    if totals.is_idle() {
        println!("too many runs did too little to count");
    }
    // Some kinds occur only in other seeds.
    let misses_kinds = selection.is_everything() && overrides.is_empty() && totals.misses_kinds();
    if misses_kinds {
        println!(
            "these kinds are not tested any more: fix the simulator, or say in sim/src/search/totals.rs why they may be missing"
        );
    }
    totals.failed > 0 || totals.is_idle() || misses_kinds
}
