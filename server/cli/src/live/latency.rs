//! `drey latency`: measures how long a node takes to answer a client.
//!
//! Three kinds of calls show where the time goes. A local read needs the network and the node. A
//! linearizable read also needs the group's leader, which confirms its leadership with the other
//! members. A write also needs the disks of a majority.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use drey_client::proto::{Condition, DeleteRequest};
use drey_client::{Code, Error, ReadMode};
use drey_service::text::duration;
use hdrhistogram::Histogram;
use serde::Serialize;
use signal_hook::consts::SIGINT;
use tokio::time::{Instant, sleep};

use super::formats::latency as format_latency;
use crate::{Context, Failure};

/// The help of `drey latency`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey latency                              Until Ctrl-C
  drey latency --duration 10s --server n2:9000";

/// A key that does not exist. The measured writes require that it exists, so they pass through the
/// log like all writes, but change nothing.
const KEY: &str = "drey-latency";

/// The pause between two calls, which keeps the load low.
const CALL_PAUSE: Duration = Duration::from_millis(10);

/// How often the numbers on a terminal are updated.
const SHOW_EVERY: Duration = Duration::from_millis(500);

/// The width of a row up to its last column, which explains the call.
const NUMBERS_COLUMNS: usize = 72;

/// The longest latency that is recorded, in microseconds. Longer calls count as this long.
const LATENCY_US_MAX: u64 = 60_000_000;

/// Arguments of `drey latency`.
#[derive(Debug, Args)]
pub struct LatencyArgs {
    /// Stop after this time, such as 10s
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    duration: Option<Duration>,
    /// Bucket to read from and write to
    #[arg(long, value_name = "BUCKET", default_value = "default")]
    bucket: String,
}

/// A kind of call.
#[derive(Clone, Copy)]
enum Call {
    LocalRead,
    Read,
    Write,
}

const CALLS: [(Call, &str, &str); 3] = [
    (Call::LocalRead, "local_read", "the network and the node"),
    (Call::Read, "read", "and the leader, which asks the others"),
    (Call::Write, "write", "and the disks of a majority"),
];

#[derive(Serialize)]
struct LatencyLine {
    call: &'static str,
    count: u64,
    min_us: u64,
    p50_us: u64,
    p90_us: u64,
    p99_us: u64,
    max_us: u64,
}

impl LatencyArgs {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let is_over = Arc::new(AtomicBool::new(false));
        if !drey_process::is_ignored(SIGINT) {
            let registered = signal_hook::flag::register(SIGINT, Arc::clone(&is_over));
            registered.map_err(|error| Failure::local("cannot wait for Ctrl-C", &error))?;
        }
        let began = Instant::now();
        let is_live = context.output.is_terminal() && !context.output.is_json();
        let mut measured = Vec::new();
        for _ in 0..self.allowed_calls(context).await? {
            let histogram = Histogram::<u64>::new_with_max(LATENCY_US_MAX, 3);
            let histogram = histogram
                .map_err(|error| Failure::local("cannot measure", &std::io::Error::other(error.to_string())))?;
            measured.push(histogram);
        }
        let mut shown_at = None;
        while !is_over.load(Ordering::Relaxed) && self.duration.is_none_or(|duration| began.elapsed() < duration) {
            for ((call, ..), histogram) in CALLS.iter().zip(&mut measured) {
                let asked = Instant::now();
                self.call(context, *call).await.map_err(|error| failed(context, &error))?;
                histogram.saturating_record(asked.elapsed().as_micros() as u64);
                sleep(CALL_PAUSE).await;
            }
            if is_live && shown_at.is_none_or(|shown: Instant| shown.elapsed() >= SHOW_EVERY) {
                show(context, &measured, shown_at.is_some())?;
                shown_at = Some(Instant::now());
            }
        }
        show(context, &measured, shown_at.is_some())
    }

    /// Returns how many of [`CALLS`] this client may make. It also connects, which is not measured.
    async fn allowed_calls(&self, context: &Context) -> Result<usize, Failure> {
        self.call(context, Call::LocalRead).await.map_err(|error| failed(context, &error))?;
        match self.call(context, Call::Write).await {
            Ok(()) => Ok(CALLS.len()),
            Err(error) if error.code == Code::PermissionDenied => {
                eprintln!("measuring only reads: you may not write to `{}`", self.bucket);
                Ok(CALLS.len() - 1)
            }
            Err(error) => Err(failed(context, &error)),
        }
    }

    async fn call(&self, context: &Context, call: Call) -> Result<(), Error> {
        let bucket = context.client.bucket(&self.bucket);
        match call {
            Call::LocalRead => bucket.get_with(KEY, ReadMode::Local).await.map(drop),
            Call::Read => bucket.get(KEY).await.map(drop),
            Call::Write => {
                let condition = Some(Condition::exists(true));
                let request = DeleteRequest { key: KEY.into(), condition, ..DeleteRequest::default() };
                bucket.delete_with(request).await.map(drop)
            }
        }
    }
}

fn failed(context: &Context, error: &Error) -> Failure {
    Failure::of_call("cannot measure", error, |code| match code {
        Code::BucketNotFound => context.suggest("ls"),
        Code::PermissionDenied => context.suggest("latency --bucket BUCKET"),
        code => context.suggest_for(code),
    })
}

/// Prints the numbers. On a terminal, they overwrite the previous ones.
fn show(context: &mut Context, measured: &[Histogram<u64>], is_update: bool) -> Result<(), Failure> {
    let output = &mut context.output;
    let lines = CALLS.iter().zip(measured).map(|((_, name, needs), histogram)| {
        let at = |quantile| histogram.value_at_quantile(quantile);
        let line = LatencyLine {
            call: name,
            count: histogram.len(),
            min_us: histogram.min(),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            max_us: histogram.max(),
        };
        (line, needs)
    });
    if output.is_json() {
        for (line, _) in lines {
            output.json(&line)?;
        }
        return Ok(());
    }
    if is_update {
        // Move the cursor up to the first line, to overwrite it.
        write!(output.raw(), "\x1b[{}A", measured.len() + 1)?;
    }
    // The next update could not overwrite a line that wraps.
    let columns = output.columns().unwrap_or(usize::MAX);
    let has_room = CALLS.iter().all(|(.., needs)| NUMBERS_COLUMNS + needs.len() <= columns);
    let row = |cells: [&str; 8]| {
        let [call, count, min, p50, p90, p99, max, needs] = cells;
        let needs = if has_room { needs } else { "" };
        let row = format!("{call:<12}{count:>7}{min:>10}{p50:>10}{p90:>10}{p99:>10}{max:>10}   {needs}");
        row.chars().take(columns).collect::<String>()
    };
    output.line(&row(["CALL", "COUNT", "FASTEST", "P50", "P90", "P99", "SLOWEST", "NEEDS"]))?;
    for (line, needs) in lines {
        let name = line.call.replace('_', " ");
        let count = line.count.to_string();
        let [min, p50, p90, p99, max] =
            [line.min_us, line.p50_us, line.p90_us, line.p99_us, line.max_us].map(format_latency);
        output.line(&row([&name, &count, &min, &p50, &p90, &p99, &max, needs]))?;
    }
    Ok(output.finish()?)
}
