//! The figures that the manual promises for a node hold with any number of shards.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use drey_client::{Batch, Client, Watch};

use crate::support::processes::Cluster;
use crate::support::server::run;

/// Together, they take three quarters of the default of `--watch-memory`.
const VALUES: usize = 16;
const VALUE_BYTES: usize = 1_536 << 10;

#[test]
fn a_watch_reaches_back_as_far_and_the_log_is_as_small_with_any_number_of_shards() {
    for shards in ["1", "8", "32"] {
        let cluster = Cluster::start_single_with(&["--shards", shards, "--groups", "1", "--memory", "12GiB"]);
        run(async {
            let client = Client::builder([cluster.address(0)]).timeout(Duration::from_secs(60)).connect().unwrap();
            let bucket = client.bucket("default");
            let first = bucket.put("first", "v").await.unwrap();
            let log_bytes = cluster.metric(0, "drey_log_bytes ");
            assert!(log_bytes <= f64::from(65 << 20), "{log_bytes} bytes of log with {shards} shards");
            for number in 0..VALUES {
                bucket.batch(Batch::new().put(number.to_string(), vec![b'v'; VALUE_BYTES])).await.unwrap();
            }
            let mut watch = bucket.watch(Watch::all().from(first)).await.unwrap();
            for _ in 0..=VALUES {
                watch.next().await.unwrap_or_else(|error| panic!("with {shards} shards: {error}"));
            }
        });
    }
}
