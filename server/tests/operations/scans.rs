//! Tests that a scan continues after its last received key when its view is lost.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use drey_client::{Batch, Client, Code, Scan};

use super::node::TIMEOUT;
use crate::support::processes::Cluster;

/// More than connections, pipes and programs buffer.
const ENTRIES: usize = 20_000;
const VALUE_BYTES: usize = 1_000;

#[test]
fn a_scan_survives_the_restart_of_its_node() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let mut cluster = Cluster::start_single();
    let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
    let bucket = client.bucket("default");
    runtime.block_on(async {
        for first in (0..ENTRIES).step_by(1_000) {
            let put = |batch: Batch, key| batch.put(format!("k{key:06}"), vec![b'v'; VALUE_BYTES]);
            bucket.batch((first..first + 1_000).fold(Batch::new(), put)).await.unwrap();
        }
    });
    for order in [&["--prefix", "k"][..], &["--reverse"]] {
        let mut strict = runtime.block_on(bucket.scan(Scan::all())).unwrap();
        runtime.block_on(strict.next_chunk()).unwrap().unwrap();
        let unread = runtime.block_on(bucket.scan(Scan::prefix("k"))).unwrap();
        let mut scan = Command::new(env!("CARGO_BIN_EXE_drey"))
            .args(["--server", cluster.address(0), "--output", "json", "--timeout", "30s", "scan", "default"])
            .args(order)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(scan.stdout.take().unwrap()).lines();
        let first = lines.next().unwrap().unwrap();
        // The output is not read while the node restarts.
        cluster.kill(0);
        cluster.start_node(0);
        runtime.block_on(cluster.wait_until_reachable(0, TIMEOUT));
        let key = |line: String| serde_json::from_str::<serde_json::Value>(&line).unwrap()["key"].to_string();
        let found: Vec<String> = std::iter::once(first).chain(lines.map(Result::unwrap)).map(key).collect();
        assert!(scan.wait().unwrap().success());
        let mut expected: Vec<String> = (0..ENTRIES).map(|key| format!("\"k{key:06}\"")).collect();
        if order == ["--reverse"] {
            expected.reverse();
        }
        assert!(found == expected, "{} keys, from {:?} to {:?}", found.len(), found.first(), found.last());
        // Now the bucket no longer has the state of the other two scans.
        let changed = runtime.block_on(bucket.put("k000000", "changed")).unwrap();
        let (entries, version) = runtime.block_on(unread.collect_with_version()).unwrap();
        assert!(version >= changed && entries.len() == expected.len() && entries[0].value == "changed");
        let error = runtime.block_on(strict.collect()).unwrap_err();
        assert_eq!(error.code, Code::Compacted, "{error}");
        assert!(error.message.contains("the scan ended after key"), "{error}");
    }
}
