//! The options of a run of kills.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};
use drey_load::Error;

use crate::cluster::SystemsArgs;

/// The systems whose leaders to kill, and the load.
#[derive(Args, Clone, Debug)]
pub struct KillsArgs {
    /// The systems to start
    #[command(flatten)]
    pub systems: SystemsArgs,

    /// Number of kills of each system's leader
    #[arg(long, default_value = "20")]
    pub kills: NonZeroU32,

    /// Number of concurrent clients; each writes again when its last write is complete
    #[arg(long, default_value_t = 64)]
    pub clients: usize,

    /// Size of each value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    pub value_size: usize,

    /// Number of different keys, 16 bytes each
    #[arg(long, default_value_t = 10_000)]
    pub key_count: u64,

    /// Bucket whose leader is killed (drey only: etcd has one leader)
    #[arg(long, default_value = "default")]
    pub bucket: String,

    /// Time after which a client repeats a write without a reply, on another node
    #[arg(long, default_value = "100ms", value_parser = humantime::parse_duration)]
    pub attempt_timeout: Duration,

    /// Duration of the load before the first kill, in which drey balances its leaders
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,

    /// Duration of the load after each recovery: when writes succeed again, and when the killed
    /// node has caught up
    #[arg(long, default_value = "1s", value_parser = humantime::parse_duration)]
    pub between: Duration,

    /// Append the result of each kill to this file, as a line of JSON, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// A parser for the defaults, since clap applies the defaults of `Args` only within a `Parser`.
#[derive(Parser)]
struct Defaults {
    #[command(flatten)]
    kills: KillsArgs,
}

impl Default for KillsArgs {
    fn default() -> Self {
        Defaults::parse_from(["kills"]).kills
    }
}

impl KillsArgs {
    /// Validates the options.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.clients == 0 || self.key_count == 0 || self.attempt_timeout.is_zero() {
            return Err(Error::Usage("give at least one client, one key, and some time for an attempt".into()));
        }
        Ok(())
    }
}
