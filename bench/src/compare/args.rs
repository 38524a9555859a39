//! The options of a comparison.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use drey_load::Distribution;
use drey_load::Error;
use drey_load::protocol::{Route, Target};

use super::row::Row;
use crate::cluster::{System, SystemsArgs};

/// The systems to compare, and the load.
#[derive(Args, Clone, Debug)]
pub struct CompareArgs {
    /// The systems to start
    #[command(flatten)]
    pub systems: SystemsArgs,

    /// Compare drey with this binary of drey: an older version, or the same one with other
    /// arguments
    ///
    /// Without --systems, etcd is not started.
    #[arg(long, value_name = "PATH")]
    pub before: Option<PathBuf>,

    /// Additional argument for the nodes of --before; can be repeated
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true, requires = "before")]
    pub before_argument: Vec<String>,

    /// Run all systems at the same time, and load them in turn
    ///
    /// With many short measurements, this shows differences of a few percent between versions of
    /// drey: `--side-by-side --duration 1s --warmup 0s --repetitions 30`.
    #[arg(long)]
    pub side_by_side: bool,

    /// Number of measurements of each system; the table shows the medians
    #[arg(long, default_value = "5")]
    pub repetitions: NonZeroU32,

    /// Percentages of puts, each with its own rows; the other operations are linearizable gets
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', default_value = "100,0,50",
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub puts: Vec<u8>,

    /// Numbers of concurrent clients; the table has a row for each with each percentage of puts
    #[arg(long, value_delimiter = ',', default_value = "64,1000")]
    pub clients: Vec<usize>,

    /// Send operations to all nodes in turn, or to the leader of the bucket only
    #[arg(long, value_enum, default_value = "all")]
    pub to: Route,

    /// Number of connections, which the clients share [default: one per node]
    #[arg(long)]
    pub connections: Option<usize>,

    /// Send all operations of a connection through one stream, Kv.Pipeline (drey only)
    #[arg(long)]
    pub pipeline: bool,

    /// Size of each value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    pub value_size: usize,

    /// Number of different keys, all written before the first measurement
    #[arg(long, default_value_t = 100_000)]
    pub key_count: u64,

    /// Distribution of the keys: `uniform`, or `zipf:THETA`, such as zipf:0.99
    #[arg(long, default_value = "uniform")]
    pub keys: Distribution,

    /// Duration of each measurement
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,

    /// Duration of the load before each measurement
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,

    /// Seed of the random keys, values and operations
    #[arg(long, default_value_t = 1)]
    pub seed: u64,

    /// Append the result of each measurement to this file, as a line of JSON, instead of printing
    /// it
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl CompareArgs {
    /// Returns the systems to compare. Ratios refer to the first one.
    pub(super) fn systems(&self) -> Result<Vec<System>, Error> {
        let Some(before) = &self.before else { return self.systems.systems() };
        let target = Target::Drey;
        let before = System { name: "before", target, binary: before.clone(), arguments: self.before_argument.clone() };
        let others = match self.systems.systems.is_empty() {
            true => vec![self.systems.system(target)],
            false => self.systems.systems()?,
        };
        Ok([vec![before], others].concat())
    }

    /// Returns the rows of the table: for each share of puts, one per number of clients.
    pub(super) fn rows(&self) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::new();
        for &puts_percent in &self.puts {
            rows.extend(self.clients.iter().map(|&clients| Row { puts_percent, clients }));
        }
        if rows.is_empty() {
            return Err(Error::Usage("give at least one share of puts and one number of clients".into()));
        }
        Ok(rows)
    }
}
