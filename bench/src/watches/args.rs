//! The options of a measurement of watches.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use drey_load::Error;
use drey_load::protocol::Target;

use crate::cluster::SystemsArgs;

/// The nodes, the watchers and the load.
#[derive(Args, Clone, Debug)]
pub struct WatchesArgs {
    /// The nodes to start
    #[command(flatten)]
    pub systems: SystemsArgs,

    /// Numbers of watchers; each watches its own part of the keys
    #[arg(long, value_delimiter = ',', default_value = "0,1000")]
    pub watchers: Vec<usize>,

    /// Number of watchers whose memory is measured while nothing changes
    #[arg(long, default_value_t = 10_000)]
    pub idle_watchers: usize,

    /// Puts per second
    #[arg(long, value_name = "PER_SECOND", default_value_t = 5_000.0)]
    pub rate: f64,

    /// Size of each value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    pub value_size: usize,

    /// Number of different keys
    #[arg(long, default_value_t = 100_000)]
    pub key_count: u64,

    /// Number of measurements with each number of watchers; the table shows the medians
    #[arg(long, default_value = "5")]
    pub repetitions: NonZeroU32,

    /// Duration of each measurement
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,

    /// Append the result of each measurement to this file, as a line of JSON, instead of printing
    /// it
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl WatchesArgs {
    /// Validates the options.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.systems.systems.iter().any(|system| *system != Target::Drey) {
            return Err(Error::Usage("only the watches of drey can be measured".into()));
        }
        let most = self.watchers.iter().chain([&self.idle_watchers]).max().map_or(0, |&most| most as u64);
        if self.watchers.is_empty() || most > self.key_count {
            return Err(Error::Usage("give at least one number of watchers, and a key for each watcher".into()));
        }
        Ok(())
    }
}
