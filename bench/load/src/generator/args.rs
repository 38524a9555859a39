//! The options of the load generator.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};

use crate::error::Error;
use crate::grpc::Access;
use crate::keys::{Distribution, KeyChooser};
use crate::protocol::{Route, Target};

/// The duration of a run without --duration and --operations.
const DURATION_DEFAULT: Duration = Duration::from_secs(10);

/// The maximum duration of a run with --operations alone.
const DURATION_MAX: Duration = Duration::from_secs(600);

/// The largest number of clients, and of connections.
const CLIENTS_MAX: usize = 100_000;

/// The largest value, in bytes. Both systems accept less.
const VALUE_SIZE_MAX: usize = 16 << 20;

/// The largest value that leaves room for its key and bucket in a message of a pipeline.
const PIPELINED_VALUE_SIZE_MAX: usize = 15 << 10;

/// The system, the load and its duration.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// System to measure
    #[arg(long, value_enum, default_value = "drey")]
    pub target: Target,

    /// Addresses of the nodes
    // Defined as in the `drey` command, where `drey bench` replaces the global option.
    #[arg(id = "server", long, value_name = "ADDR[,ADDR]", value_delimiter = ',', default_value = "127.0.0.1:9000")]
    #[arg(env = "DREY_SERVER", hide_env_values = true)]
    pub endpoints: Vec<String>,

    /// Send operations to all nodes in turn, or to the leader of the bucket only
    #[arg(long, value_enum, default_value = "all")]
    pub to: Route,

    /// Number of concurrent clients; each waits for a reply before its next operation
    #[arg(long, default_value_t = 64)]
    pub clients: usize,

    /// Number of connections, which the clients share [default: one per node]
    #[arg(long)]
    pub connections: Option<usize>,

    /// Send all operations of a connection through one stream, Kv.Pipeline (drey only)
    #[arg(long)]
    pub pipeline: bool,

    /// Size of each value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    pub value_size: usize,

    /// Number of different keys, 16 bytes each
    #[arg(long, default_value_t = 100_000)]
    pub key_count: u64,

    /// Percentage of puts; the other operations are linearizable gets
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub puts: u8,

    /// Distribution of the keys: `uniform`, or `zipf:THETA`, such as zipf:0.99
    #[arg(long, default_value = "uniform")]
    pub keys: Distribution,

    /// Duration of the measurement [default: 10s, without --operations]
    #[arg(long, value_parser = humantime::parse_duration)]
    pub duration: Option<Duration>,

    /// Number of operations to measure
    #[arg(long)]
    pub operations: Option<u64>,

    /// Duration of the load before the measurement starts
    #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,

    /// Operations per second, independent of the latency (an open loop)
    ///
    /// The latency includes the delay of operations that start late. Without this option, each
    /// client starts its next operation when the last one is complete (a closed loop).
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,

    /// Bucket to use (drey only)
    #[arg(long, default_value = "default")]
    pub bucket: String,

    /// Seed of the random keys, values and operations
    #[arg(long, default_value_t = 1)]
    pub seed: u64,

    /// Write every key once before the measurement
    #[arg(long)]
    pub preload: bool,

    /// Write a page with charts of the run to this file
    #[arg(long, value_name = "FILE.html")]
    pub report: Option<PathBuf>,

    /// Credentials for the nodes
    #[arg(skip)]
    pub access: Access,

    /// Process ids of the servers, to report their CPU time and memory
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    pub server_pids: Vec<u32>,
}

/// A parser for the defaults, since clap applies the defaults of `Args` only within a `Parser`.
#[derive(Parser)]
struct Defaults {
    #[command(flatten)]
    load: LoadArgs,
}

impl Default for LoadArgs {
    fn default() -> Self {
        Defaults::parse_from(["load"]).load
    }
}

impl LoadArgs {
    /// Validates the options, and returns the chooser of keys.
    pub(super) fn check(&self) -> Result<KeyChooser, Error> {
        let problem = if self.endpoints.is_empty() {
            "give at least one endpoint"
        } else if !(1..=CLIENTS_MAX).contains(&self.clients) {
            "give at least 1 client, and at most 100,000"
        } else if !(1..=CLIENTS_MAX).contains(&self.connection_count(1)) {
            "give at least 1 connection, and at most 100,000"
        } else if self.value_size > VALUE_SIZE_MAX {
            "a value has at most 16 MiB"
        } else if self.pipeline && (self.target != Target::Drey || self.value_size > PIPELINED_VALUE_SIZE_MAX) {
            "--pipeline is for drey, with values of at most 15 KiB"
        } else if !self.rate.is_none_or(|rate| (0.001..=1e9).contains(&rate)) {
            "the rate is above 0 and at most 1e9 a second"
        } else if self.operations == Some(0) || self.duration == Some(Duration::ZERO) {
            "a run has at least one operation, and takes time"
        } else {
            return KeyChooser::new(self.key_count, self.keys).map_err(Error::Usage);
        };
        Err(Error::Usage(problem.to_owned()))
    }

    /// Returns the number of connections for this number of endpoints.
    pub(super) fn connection_count(&self, endpoints: usize) -> usize {
        self.connections.unwrap_or(endpoints)
    }

    /// Returns the maximum duration of the measurement.
    pub(super) fn duration(&self) -> Duration {
        self.duration.unwrap_or(if self.operations.is_some() { DURATION_MAX } else { DURATION_DEFAULT })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        let defaults = LoadArgs::default();
        assert!(defaults.check().is_ok());
        assert_eq!(defaults.duration(), DURATION_DEFAULT);
        assert_eq!(defaults.connection_count(3), 3);
        assert_eq!(LoadArgs { operations: Some(5), ..defaults }.duration(), DURATION_MAX);
    }

    #[test]
    fn invalid_options_are_usage_errors() {
        let good = LoadArgs::default;
        for bad in [
            LoadArgs { endpoints: vec![], ..good() },
            LoadArgs { clients: 0, ..good() },
            LoadArgs { connections: Some(0), ..good() },
            LoadArgs { value_size: VALUE_SIZE_MAX + 1, ..good() },
            LoadArgs { rate: Some(0.0), ..good() },
            LoadArgs { rate: Some(f64::NAN), ..good() },
            LoadArgs { operations: Some(0), ..good() },
            LoadArgs { duration: Some(Duration::ZERO), ..good() },
            LoadArgs { key_count: 0, ..good() },
        ] {
            assert!(matches!(bad.check(), Err(Error::Usage(_))), "{bad:?}");
        }
    }

    #[test]
    fn options_are_parsed() {
        let line = "load --target etcd --server a:1,b:2 --puts 50 --keys zipf:0.99 --duration 1500ms --to leader";
        let load = Defaults::parse_from(line.split(' ')).load;
        assert_eq!((load.target, load.to, load.puts), (Target::Etcd, Route::Leader, 50));
        assert_eq!(load.endpoints, ["a:1", "b:2"]);
        assert_eq!(load.keys, Distribution::Zipf(0.99));
        assert_eq!(load.duration, Some(Duration::from_millis(1_500)));
        assert!(Defaults::try_parse_from(["load", "--puts", "101"]).is_err());
    }
}
