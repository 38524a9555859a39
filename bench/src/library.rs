//! Measures gets through drey's own client library, with its default options.

use std::time::{Duration, Instant};

use clap::Args;
use drey_client::{Bucket, Client};
use drey_load::Error;
use drey_load::generator::runtime;
use drey_load::keys::write_key;
use serde::Serialize;
use tokio::task::JoinSet;

/// Each task steps through the keys by this prime, from another start.
const STRIDE: u64 = 1_000_000_007;

/// The cluster and the load. The keys are those that `drey-bench load --preload` writes.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct LibraryArgs {
    /// Addresses of the nodes
    #[arg(long = "server", value_name = "ADDR[,ADDR]", value_delimiter = ',', default_value = "127.0.0.1:9000")]
    pub endpoints: Vec<String>,

    /// Number of tasks, which share one client; each waits for a reply before its next get
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub tasks: u64,

    /// Number of different keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub key_count: u64,

    /// Duration of the measurement
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,

    /// Duration of the load before the measurement starts
    #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,
}

/// The result of [`library()`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct LibrarySummary {
    /// Gets a second that ended within the measurement.
    pub ops_per_second: f64,
    /// How many of them found no key.
    pub not_found: u64,
}

/// Runs the load on the calling thread. Fails at the first error of a get.
pub fn library(args: &LibraryArgs) -> Result<LibrarySummary, Error> {
    let failed = |error| Error::io("a get through the client library", std::io::Error::other(error));
    runtime()?.block_on(async {
        let bucket = Client::connect(args.endpoints.clone()).map_err(failed)?.bucket("default");
        let start = Instant::now() + args.warmup;
        let task = |task| {
            get_keys(bucket.clone(), task * args.key_count / args.tasks, args.key_count, start..start + args.duration)
        };
        let (mut gets, mut not_found) = (0, 0);
        for counts in (0..args.tasks).map(task).collect::<JoinSet<_>>().join_all().await {
            let (of_task, missing) = counts.map_err(failed)?;
            (gets, not_found) = (gets + of_task, not_found + missing);
        }
        Ok(LibrarySummary { ops_per_second: gets as f64 / args.duration.as_secs_f64(), not_found })
    })
}

/// Returns the number of gets that ended within `measured`, and how many of them found no key.
async fn get_keys(
    bucket: Bucket,
    mut number: u64,
    key_count: u64,
    measured: std::ops::Range<Instant>,
) -> Result<(u64, u64), drey_client::Error> {
    let (mut gets, mut not_found) = (0, 0);
    loop {
        number = (number + STRIDE) % key_count;
        let mut key = Vec::new();
        write_key(number, &mut key);
        let found = bucket.get(key).await?;
        let now = Instant::now();
        if now >= measured.end {
            return Ok((gets, not_found));
        }
        if now >= measured.start {
            (gets, not_found) = (gets + 1, not_found + u64::from(found.is_none()));
        }
    }
}
