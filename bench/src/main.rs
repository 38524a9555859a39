//! The `drey-bench` command: measures a running cluster, compares systems, or kills leaders under
//! load.

use std::fs::File;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Parser;
use drey_bench::{CompareArgs, Error, KillsArgs, KubernetesArgs, LibraryArgs, LoadArgs, PlotsArgs, WatchesArgs};
use signal_hook::consts::{SIGINT, SIGTERM};

/// The allocator of `drey bench`. The load generator needs less CPU time with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Load generator for drey and etcd
#[derive(Parser)]
#[command(name = "drey-bench", version)]
enum Command {
    /// Measure a running cluster, and print the result as one line of JSON
    Load {
        #[command(flatten)]
        args: Box<LoadArgs>,
        /// Read this many consecutive keys in each operation, instead of putting or getting one
        #[arg(long, value_name = "KEYS", conflicts_with_all = ["puts", "pipeline"])]
        range: Option<u64>,
    },
    /// Measure gets from a running cluster through drey's client library, and print the result as
    /// one line of JSON
    Library(LibraryArgs),
    /// Send the requests of Kubernetes to a running cluster through etcd's API, and print the result as
    /// one line of JSON
    Kubernetes(KubernetesArgs),
    /// Start three nodes of each system in turn, measure them under the same load, and print a
    /// table
    Compare(Box<CompareArgs>),
    /// Start three nodes of each system in turn, kill their leaders while clients write, and print
    /// a table
    Kills(Box<KillsArgs>),
    /// Start three nodes of drey, and measure what watchers cost them
    Watches(Box<WatchesArgs>),
    /// Draw the charts of the documentation from the results of a comparison
    Plots(PlotsArgs),
}

fn main() -> ExitCode {
    match execute(Command::parse()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(if matches!(error, Error::Usage(_)) { 2 } else { 1 })
        }
    }
}

fn execute(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Library(args) => {
            println!("{}", serde_json::json!(drey_bench::library(&args)?));
            Ok(ExitCode::SUCCESS)
        }
        Command::Kubernetes(args) => {
            println!("{}", serde_json::json!(drey_bench::kubernetes_summary(args)?));
            Ok(ExitCode::SUCCESS)
        }
        Command::Load { args, range } => {
            let summary = match range {
                Some(length) => drey_load::generator::run_ranges(&args, length)?,
                None => drey_bench::run(*args)?,
            };
            println!("{}", summary.to_json());
            Ok(ExitCode::from(u8::from(summary.operations == 0)))
        }
        Command::Compare(args) => print_table(args.json.as_deref(), |line| drey_bench::compare(&args, line)),
        Command::Plots(args) => {
            for path in drey_bench::plots(&args)? {
                println!("{}", path.display());
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Watches(args) => print_table(args.json.as_deref(), |line| drey_bench::watches(&args, line)),
        Command::Kills(args) => print_table(args.json.as_deref(), |line| drey_bench::kills(&args, line)),
    }
}

/// A callback that receives lines of JSON, and returns whether to continue.
type TakeLine<'a> = &'a mut dyn FnMut(&str) -> ControlFlow<()>;

/// Prints the table that `make` returns. Appends its lines of JSON to `path`, or prints them.
fn print_table(
    path: Option<&Path>,
    make: impl FnOnce(TakeLine<'_>) -> Result<String, Error>,
) -> Result<ExitCode, Error> {
    let interrupted = watch_for_signals()?;
    let mut lines = lines_to(path)?;
    let table = make(&mut |line| {
        let written = writeln!(lines, "{line}");
        if interrupted.load(Ordering::Relaxed) || written.is_err() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    println!("{table}");
    Ok(ExitCode::SUCCESS)
}

/// Returns a flag that is set by SIGINT and SIGTERM. The caller checks it after each run or kill,
/// and stops the nodes that it has started. Otherwise they would outlive this process.
fn watch_for_signals() -> Result<Arc<AtomicBool>, Error> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in drey_process::unless_ignored([SIGINT, SIGTERM]) {
        // A second signal ends the process at once.
        signal_hook::flag::register_conditional_default(signal, flag.clone())
            .and_then(|_| signal_hook::flag::register(signal, flag.clone()))
            .map_err(|source| Error::Io { what: "watching for signals".into(), source })?;
    }
    Ok(flag)
}

/// Returns the output for the lines of JSON: a file, or the standard output.
fn lines_to(path: Option<&Path>) -> Result<Box<dyn Write>, Error> {
    let Some(path) = path else { return Ok(Box::new(io::stdout())) };
    match File::options().create(true).append(true).open(path) {
        Ok(file) => Ok(Box::new(file)),
        Err(source) => Err(Error::Io { what: format!("opening {path:?}"), source }),
    }
}
