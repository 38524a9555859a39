//! Tests `drey recover` on a single node with damaged files: it reports and saves the readable
//! data.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use drey_client::Client;

use crate::support::processes::Cluster;

const KEYS: usize = 6_000;
const VALUE_BYTES: usize = 4 << 10;
const PUTS_AT_ONCE: usize = 64;

/// Runs `drey recover`, and returns its output and the keys that it saved.
fn recover(data: &Path) -> (Output, BTreeSet<String>) {
    let saved = tempfile::tempdir().unwrap();
    let file = saved.path().join("saved.jsonl");
    let output = Command::new(env!("CARGO_BIN_EXE_drey"))
        .args(["recover", "--output", "text", "--data-dir"])
        .arg(data)
        .arg("--save")
        .arg(&file)
        .output()
        .unwrap();
    let key = |line: &str| {
        let entry: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(entry["bucket"], "default");
        assert_eq!(entry["value"].as_str().unwrap().len(), VALUE_BYTES, "{entry}");
        entry["key"].as_str().unwrap().to_owned()
    };
    let keys = fs::read_to_string(&file).unwrap_or_default().lines().map(key).collect();
    (output, keys)
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Returns a killed node, with some of its keys in the store's tables and the last ones in its log.
fn killed(engine: &str) -> (Cluster, PathBuf) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start_single_with(&["--engine", engine, "--shards", "1"]);
        let client = Client::builder(cluster.addresses()).timeout(Duration::from_secs(60)).connect().unwrap();
        let bucket = client.bucket("default");
        let puts = (0..KEYS).map(|at| {
            let bucket = bucket.clone();
            async move { bucket.put(format!("key-{at:05}"), vec![b'v'; VALUE_BYTES]).await.unwrap() }
        });
        let mut puts = puts.collect::<Vec<_>>().into_iter();
        for round in 0..KEYS.div_ceil(PUTS_AT_ONCE) {
            if round == KEYS / PUTS_AT_ONCE * 3 / 4 {
                // A node that stops persists its store.
                cluster.stop(0);
                cluster.start_node(0);
            }
            let some: Vec<_> = puts.by_ref().take(PUTS_AT_ONCE).map(tokio::spawn).collect();
            for put in some {
                put.await.unwrap();
            }
        }
        cluster.kill(0);
        let data = cluster.data_dir(0);
        (cluster, data)
    })
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn all_data_of_an_intact_node_is_saved() {
    for engine in ["lsm", "btree"] {
        let (mut cluster, data) = killed(engine);
        let (output, keys) = recover(&data);
        assert_eq!(output.status.code(), Some(0), "{}", printed(&output));
        assert!(printed(&output).contains("6000 keys"), "{}", printed(&output));
        assert_eq!(keys.len(), KEYS);
        // `drey recover` changes no files, so the node starts as before.
        cluster.start_node(0);
        cluster.command(0, &["get", "key-05999"]);
        let (running, _) = recover(&data);
        assert_eq!(running.status.code(), Some(5));
        assert!(printed(&running).contains("in use by process"), "{}", printed(&running));
    }
}

#[test]
fn undamaged_data_is_saved() {
    let (_cluster, data) = killed("lsm");
    let tables = fs::read_dir(data.join("store/keyspaces/1/tables")).unwrap();
    let table = tables.map(|file| file.unwrap().path()).max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap();
    let mut bytes = fs::read(&table).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 20_000].fill(0);
    fs::write(&table, bytes).unwrap();
    let (output, keys) = recover(&data);
    assert_eq!(output.status.code(), Some(5), "{}", printed(&output));
    assert!(printed(&output).contains("LOST: any keys between key-"), "{}", printed(&output));
    assert!((KEYS - 40..KEYS - 2).contains(&keys.len()), "{} keys: {}", keys.len(), printed(&output));

    // Damages the log as well.
    fs::remove_dir_all(data.join("log")).unwrap();
    let (output, fewer) = recover(&data);
    assert_eq!(output.status.code(), Some(5), "{}", printed(&output));
    assert!(printed(&output).contains("the latest writes, which only the log has"), "{}", printed(&output));
    assert!(fewer.len() <= keys.len() && fewer.len() > KEYS / 2, "{} keys: {}", fewer.len(), printed(&output));

    // Damages the whole store.
    fs::write(data.join("store/keyspaces/1/current"), "?").unwrap();
    let (output, none) = recover(&data);
    assert!(none.is_empty() && printed(&output).contains("the engine lsm cannot open"), "{}", printed(&output));
}
