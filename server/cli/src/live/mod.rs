//! Declares the commands that show what the cluster does now.
//!
//! [`mod@cluster`], [`series`] and [`event_stream`] load the data that these commands share, and
//! [`formats`] and [`call_text`] put it into words.

pub(crate) mod call_text;
pub(crate) mod cluster;
pub(crate) mod event_stream;
pub(crate) mod formats;
pub(crate) mod latency;
pub(crate) mod load;
pub(crate) mod series;
pub(crate) mod stat;
pub(crate) mod tail;

use clap::Subcommand;

#[cfg(feature = "terminal-ui")]
pub(crate) use crate::top::top;
use crate::{Context, Failure};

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
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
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
    pub(crate) fn makes_many_calls(&self) -> bool {
        !matches!(self, LiveCommand::Latency(_))
    }
}

/// Refuses `drey top`, in a program that is built without the feature `terminal-ui`.
#[cfg(not(feature = "terminal-ui"))]
pub(crate) async fn top(_: drey_client::Client) -> Result<std::process::ExitCode, Failure> {
    let why = "this drey was built without the feature `terminal-ui`";
    Err(Failure::usage("cannot show the cluster", why, "drey stat"))
}
