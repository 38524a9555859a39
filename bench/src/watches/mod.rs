//! Measures what watchers cost three nodes, and how soon changes reach them.
//!
//! The same puts run at a fixed rate, alternately without and with watchers. So the CPU time
//! of a put shows their cost. Beside this load, probes measure the time from the acknowledgement of
//! a put to its arrival at a watcher on another node.

mod args;
mod probe;
mod table;
mod watcher;

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::time::Duration;

use drey_load::Error;
use drey_load::Latency;
use drey_load::LoadArgs;
use drey_load::generator::{preload, run_on_this_thread, runtime};
use drey_load::machine;
use drey_load::protocol::Target;
use hdrhistogram::Histogram;
use tokio::time::sleep;

pub use self::args::WatchesArgs;
use self::probe::Probe;
use self::table::Measured;
use self::watcher::Watchers;
use crate::cluster::{Cluster, environment};

/// The highest delay that is recorded, in microseconds.
const DELAY_US_MAX: u64 = 60_000_000;

/// The time in which the memory of new nodes and new watchers settles.
const SETTLING: Duration = Duration::from_secs(3);

/// Measures watches, and returns the table in Markdown. Calls `line` with each measurement as a
/// line of JSON. If `line` returns `Break`, stops the nodes and returns [`Error::Interrupted`].
///
/// Must not be called from within a tokio runtime, like [`crate::run`].
pub fn watches(args: &WatchesArgs, mut line: impl FnMut(&str) -> ControlFlow<()>) -> Result<String, Error> {
    args.check()?;
    let place = args.systems.place()?;
    let system = args.systems.system(Target::Drey);
    let mut cluster = Cluster::start(&system, args.systems.logs.as_deref(), &place)?;
    cluster.wait_until_ready()?;
    let load = LoadArgs {
        endpoints: cluster.endpoints(),
        server_pids: cluster.pids(),
        value_size: args.value_size,
        key_count: args.key_count,
        duration: Some(args.duration),
        warmup: Duration::from_secs(1),
        rate: Some(args.rate),
        ..LoadArgs::default()
    };
    let idle_bytes = runtime()?.block_on(idle_bytes(args, &load))?;
    preload(&load)?;
    let mut runs = Vec::new();
    for repetition in 0..args.repetitions.get() {
        let mut order = args.watchers.clone();
        if repetition % 2 == 1 {
            order.reverse();
        }
        for watchers in order {
            let measured = runtime()?.block_on(measure(&load, watchers))?;
            let go_on = line(&measured.to_json());
            runs.push(measured);
            if go_on.is_break() {
                cluster.stop()?;
                return Err(Error::Interrupted);
            }
        }
    }
    cluster.stop()?;
    Ok(format!(
        "{} {} puts a second of {} B to {} keys, each watcher with its own part of them. Median of {} measurements, {} s \
         each.\n\n{}\n{} idle watchers use {:.1} MiB in all nodes together.",
        environment(&[system], &place),
        args.rate,
        args.value_size,
        args.key_count,
        args.repetitions,
        args.duration.as_secs_f64(),
        table::to_markdown(&args.watchers, &runs),
        args.idle_watchers,
        idle_bytes as f64 / f64::from(1 << 20),
    ))
}

/// Returns by how much idle watchers increase the memory of the nodes.
async fn idle_bytes(args: &WatchesArgs, load: &LoadArgs) -> Result<u64, Error> {
    let memory = || {
        let bytes = machine::processes_rss_bytes(&load.server_pids);
        bytes.map_err(|source| Error::io("reading memory sizes from /proc", source))
    };
    sleep(SETTLING).await;
    let before = memory()?;
    let _watchers = Watchers::start(&load.endpoints, args.idle_watchers, args.key_count).await?;
    sleep(SETTLING).await;
    Ok(memory()?.saturating_sub(before))
}

/// Runs the load with this number of watchers.
async fn measure(load: &LoadArgs, watchers: usize) -> Result<Measured, Error> {
    let delays = RefCell::new(Histogram::new_with_max(DELAY_US_MAX, 3).expect("3 digits are valid"));
    let watching = Watchers::start(&load.endpoints, watchers, load.key_count).await?;
    let mut probes = Vec::new();
    for (number, written_at) in load.endpoints.iter().enumerate() {
        let watched_at = &load.endpoints[(number + 1) % load.endpoints.len()];
        // These keys are after those of the load.
        probes.push(Probe::start(written_at, watched_at, load.key_count + number as u64).await?);
    }
    let [first, second, third] = probes.try_into().unwrap_or_else(|_| panic!("a cluster has three nodes"));
    let probing = async { tokio::try_join!(first.run(&delays), second.run(&delays), third.run(&delays)) };
    let summary = tokio::select! {
        summary = run_on_this_thread(load) => summary?,
        Err(error) = probing => return Err(watcher::failed(error)),
    };
    let delay = Latency::of(&delays.borrow());
    Ok(Measured { watchers, changes: watching.changes(), delay, summary })
}
