//! `drey stat`: prints the activity of the cluster, one line per second.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use drey_service::json::live::rounded;
use drey_service::text::numbers::{format_bytes, format_count};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::cluster::{self, Cluster, ClusterUpdate};
use super::event_stream::is_permanent;
use super::formats::{clock, cpu, latency, rate};
use super::series::Totals;
use crate::{Context, Exit, Failure};

/// The help of `drey stat`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey stat                     The whole cluster, until Ctrl-C
  drey stat --member n2         One node
  drey stat --count 60 | jq     A minute, as JSON

Latencies are those of the slowest node.";

/// The header is repeated after this many lines.
const HEADER_EVERY: u64 = 20;

const INTERVAL: Duration = Duration::from_secs(1);

/// After this many intervals without new numbers, the user is told why there are no lines.
const SILENT_INTERVALS_MAX: u64 = 3;

/// How long to wait for the first numbers.
const FIRST_LINE_WITHIN: Duration = Duration::from_secs(10);

/// Arguments of `drey stat`.
#[derive(Debug, Args)]
pub struct StatArgs {
    /// Name of a node; all by default
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Stop after this many lines
    #[arg(long, short = 'n', value_name = "LINES")]
    count: Option<u64>,
}

#[derive(Serialize)]
struct StatLine {
    at_ms: u64,
    reads: f64,
    writes: f64,
    failures: f64,
    read_p50_us: u64,
    read_p99_us: u64,
    write_p50_us: u64,
    write_p99_us: u64,
    connections: u64,
    cpu: f64,
    memory_bytes: u64,
    disk_bytes: u64,
}

impl StatArgs {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let what = "cannot show statistics";
        let status = context.client.status().await;
        let status = status.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
        if let Some(name) = &self.member
            && !status.members.iter().any(|member| member.name == *name)
        {
            let why = format!("there is no member named {name:?}");
            return Err(Failure::new(Exit::NotFound, what, why, context.suggest("cluster")));
        }
        let (sender, mut updates) = mpsc::channel(64);
        let watch = tokio::spawn(cluster::watch(context.client.clone(), sender));
        let mut cluster = Cluster::default();
        let first_line_until = Instant::now() + FIRST_LINE_WITHIN;
        let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut lines, mut has_news, mut silent_intervals) = (0, false, 0);
        while self.count.is_none_or(|count| lines < count) {
            tokio::select! {
                Some(update) = updates.recv() => {
                    has_news |= self.is_news(&update);
                    cluster.apply(update);
                    continue;
                }
                _ = ticks.tick() => {}
            }
            if let Some(error) = cluster.connection_error.as_ref().filter(|error| is_permanent(error.code)) {
                return Err(Failure::of_call(what, error, |code| context.suggest_for(code)));
            }
            // Old numbers with a new time would show a cluster that works, though it may be down.
            if let Some(totals) = self.totals(&cluster).filter(|_| std::mem::take(&mut has_news)) {
                print(context, &totals, lines)?;
                (lines, silent_intervals) = (lines + 1, 0);
                continue;
            }
            if lines == 0 && Instant::now() > first_line_until {
                let why = "no node reports its activity; the nodes may run an older version";
                return Err(Failure::new(Exit::Unavailable, what, why, context.suggest("cluster")));
            }
            silent_intervals += 1;
            if silent_intervals == SILENT_INTERVALS_MAX {
                let who = self.member.as_deref().unwrap_or("the cluster");
                // Continue if stderr is closed.
                drop(writeln!(std::io::stderr(), "{who} does not answer: waiting for it"));
            }
        }
        watch.abort();
        Ok(())
    }

    /// Returns whether an update has new numbers for the next line.
    fn is_news(&self, update: &ClusterUpdate) -> bool {
        let ClusterUpdate::Activity(member, steps) = update else { return false };
        !steps.is_empty() && self.member.as_ref().is_none_or(|wanted| wanted == member)
    }

    fn totals(&self, cluster: &Cluster) -> Option<Totals> {
        match &self.member {
            Some(name) => cluster.series.of_member(name, 1).pop(),
            None => cluster.series.now(),
        }
    }
}

fn print(context: &mut Context, totals: &Totals, line: u64) -> Result<(), Failure> {
    let at_ms = drey_node::runtime::now().wall_ms;
    let output = &mut context.output;
    if output.is_json() {
        output.json(&StatLine {
            at_ms,
            reads: rounded(totals.reads),
            writes: rounded(totals.writes),
            failures: rounded(totals.failures),
            read_p50_us: totals.read_p50_us,
            read_p99_us: totals.read_p99_us,
            write_p50_us: totals.write_p50_us,
            write_p99_us: totals.write_p99_us,
            connections: totals.connections,
            cpu: rounded(totals.cpu),
            memory_bytes: totals.memory_bytes,
            disk_bytes: totals.disk_bytes,
        })?;
        return Ok(output.finish()?);
    }
    let row = |cells: [&str; 11]| {
        let [time, reads, r50, r99, writes, w50, w99, errors, clients, cpu, memory] = cells;
        format!(
            "{time:<8}{reads:>9}{r50:>9}{r99:>9}{writes:>10}{w50:>9}{w99:>9}{errors:>9}{clients:>8}{cpu:>7}{memory:>11}"
        )
    };
    if line.is_multiple_of(HEADER_EVERY) {
        output.line(&row([
            "TIME", "READS/S", "P50", "P99", "WRITES/S", "P50", "P99", "ERRORS/S", "CLIENTS", "CPU", "MEMORY",
        ]))?;
    }
    output.line(&row([
        &clock(at_ms),
        &rate(totals.reads),
        &latency(totals.read_p50_us),
        &latency(totals.read_p99_us),
        &rate(totals.writes),
        &latency(totals.write_p50_us),
        &latency(totals.write_p99_us),
        &rate(totals.failures),
        &format_count(totals.connections),
        &cpu(totals.cpu),
        &format_bytes(totals.memory_bytes),
    ]))?;
    Ok(output.finish()?)
}
