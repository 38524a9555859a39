//! Declares the commands that show what the cluster does now, and starts `drey top`.

use super::{Context, Exit, Failure, latency, stat, suggest_access, tail};
use crate::top;
use clap::Subcommand;
use drey_client::Client;
use std::process::ExitCode;
use std::time::Duration;

/// How long `drey top` waits for a reply before it tries another node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The commands that show what the cluster does now, in the order of the help.
#[derive(Debug, Subcommand)]
pub enum LiveCommand {
    /// Show the cluster live: nodes, groups, keys, rates, logs and calls
    ///
    /// Press `?` for all keys, and `q` to quit.
    Top,
    /// Print the rates and latencies of the cluster, a line per second
    #[command(after_help = stat::EXAMPLES)]
    Stat(stat::StatArgs),
    /// Measure how long a node takes to answer, read and write
    ///
    /// The writes go through the log of all members, but change nothing.
    #[command(after_help = latency::EXAMPLES)]
    Latency(latency::LatencyArgs),
    /// Print the logs of all nodes, and the calls that they serve, live
    ///
    /// If the cluster has a secret, certificates or tokens, only administrators may do this. It
    /// never shows values.
    #[command(after_help = tail::EXAMPLES)]
    Tail(tail::TailArgs),
}

impl LiveCommand {
    pub(super) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            // `dispatch` handles this command, because it needs stdout for itself.
            LiveCommand::Top => Ok(()),
            LiveCommand::Stat(args) => args.run(context).await,
            LiveCommand::Latency(args) => args.run(context).await,
            LiveCommand::Tail(args) => args.run(context).await,
        }
    }

    /// Returns whether the command makes many calls, and continues with another node if the first
    /// one fails. `drey latency` must stay with the node that it measures.
    pub(super) fn makes_many_calls(&self) -> bool {
        !matches!(self, LiveCommand::Latency(_))
    }
}

/// Runs `drey top`.
pub(super) async fn top(client: Client) -> Result<ExitCode, Failure> {
    let what = "cannot show the cluster";
    let client = client.with_timeout(ANSWER_TIMEOUT);
    // Report a wrong address or token before the screen is taken over.
    let next = |code| {
        suggest_access(code).unwrap_or("drey top --server HOST:PORT, with the address of a running node").to_owned()
    };
    client.status().await.map_err(|error| Failure::of_call(what, &error, next))?;
    let ended = top::run(client).await;
    ended.map_err(|error| Failure::new(Exit::Usage, what, error.to_string(), "drey stat, which needs no terminal"))?;
    Ok(ExitCode::SUCCESS)
}
