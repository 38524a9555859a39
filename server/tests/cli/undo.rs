//! The past of a keyspace stays readable and revertible after a client of etcd's API has compacted it.

use drey_node::transaction::{RangeRead, Transaction, TransactionOp, TransactionResult};
use drey_node::{KeyRange, Version, block_on};
use serde_json::{Value, json};

use crate::support::command_line::{CommandResult, Home};
use crate::support::http::Client;
use crate::support::server::Server;

/// The key `pod`, as the gateway of etcd's API spells it.
const POD: &str = "cG9k";

/// A node whose keyspace `etcd` has the key `pod` with the value `good`, and keeps its changes for a week.
struct Plane {
    http: Client,
    home: Home,
    server: Server,
}

impl Plane {
    fn start() -> Plane {
        let server = Server::start();
        let mut plane = Plane { http: Client::connect(&server), home: Home::new(), server };
        plane.post("/v3/kv/put", &json!({"key": POD, "value": "Z29vZA=="}), 200);
        plane.run("history etcd --keep 7d").done();
        plane
    }

    fn run(&self, line: &str) -> CommandResult {
        self.home.drey(&format!("{line} --server {} --timeout 60s", self.server.address()))
    }

    fn post(&mut self, path: &str, body: &Value, status: u16) -> Value {
        self.http.request(&format!("POST {path}"), "", body.to_string()).json(status)
    }

    fn version(&self) -> u64 {
        self.run("history etcd").done().json()["history"]["version"].as_u64().unwrap()
    }

    /// Deletes all keys and compacts the keyspace, both through etcd's API. Returns the version before that.
    fn delete_and_compact(&mut self) -> u64 {
        let good = self.version();
        self.post("/v3/kv/deleterange", &json!({"key": "AA==", "range_end": "AA=="}), 200);
        self.post("/v3/kv/compaction", &json!({"revision": good + 1}), 200);
        good
    }

    fn assert_compacted_for_etcd(&mut self, version: u64) {
        let range = json!({"key": POD, "revision": version});
        let transaction = json!({"success": [{"request_range": range}]});
        for (path, body) in [("/v3/kv/range", range), ("/v3/kv/txn", transaction)] {
            let refusal = self.post(path, &body, 400);
            assert_eq!(refusal["message"], "etcdserver: mvcc: required revision has been compacted", "{path}");
        }
    }
}

#[test]
fn each_command_reaches_behind_the_compaction_of_a_client() {
    let mut plane = Plane::start();
    let good = plane.delete_and_compact();
    plane.assert_compacted_for_etcd(good);
    for read in [
        format!("get etcd pod --at {good}"),
        format!("scan etcd --at {good}"),
        format!("diff etcd --since {good}"),
        format!("history etcd pod --until {good}"),
        format!("watch etcd pod --from {good} --count 1"),
    ] {
        assert!(plane.run(&read).done().text().contains("good"), "{read}");
    }

    plane.run(&format!("revert etcd --to {good} --yes")).done();
    assert_eq!(plane.post("/v3/kv/range", &json!({"key": POD}), 200)["kvs"][0]["value"], "Z29vZA==");
    plane.assert_compacted_for_etcd(good);

    plane.run("compact etcd --to now").done();
    plane.run(&format!("revert etcd --to {good} --yes")).failed(5, &["compacted"]);
}

#[test]
fn the_calls_of_the_dashboard_reach_behind_the_compaction_of_a_client() {
    let mut plane = Plane::start();
    let good = plane.delete_and_compact();
    for read in [format!("keys/pod?at_version={good}"), format!("keys?at_version={good}"), "versions?key=pod".into()] {
        assert!(plane.http.get(&format!("/v1/buckets/etcd/{read}")).text().contains("good"), "{read}");
    }
    let restore = json!({"success": [{"put": {"key": "pod", "value": "good"}}], "flags_of_version": good});
    assert_eq!(plane.post("/v1/buckets/etcd/txn", &restore, 200)["succeeded"], true);

    plane.run("compact etcd --to now").done();
    assert_eq!(plane.post("/v1/buckets/etcd/txn", &restore, 410)["error"]["code"], "compacted");
}

#[test]
fn an_embedded_node_reads_behind_the_compaction_of_a_client() {
    let mut plane = Plane::start();
    let good = Version(plane.delete_and_compact());
    let bucket = plane.server.embedded_bucket("etcd");
    assert_eq!(block_on(bucket.get_at("pod", good)).unwrap().unwrap().value, "good");
    assert_eq!(block_on(bucket.key_history("pod", None)).unwrap().versions.len(), 2);

    let mut read = RangeRead::new(KeyRange::default());
    read.at = Some(good);
    let transaction = Transaction::new(Vec::new(), vec![TransactionOp::Scan(read)], Vec::new());
    let (branch, _) = block_on(bucket.transaction(transaction)).unwrap();
    let [TransactionResult::Scan { entries, .. }] = &branch.results[..] else { panic!("{branch:?}") };
    assert_eq!(entries[0].entry.value, "good");
}

#[test]
fn a_revert_finds_the_hidden_flags_of_more_keys_than_one_read_scans() {
    const KEYS: u64 = 300;
    let mut plane = Plane::start();
    let rows = (1..=KEYS).map(|number| json!({"key": format!("flagged/{number:03}"), "flags": number, "value": ""}));
    plane.home.write("keys.json", Value::from_iter(rows).to_string());
    plane.run("import etcd keys.json").noted(&["Consul's clients read bucket `consul`"]);
    let good = plane.delete_and_compact();

    plane.run(&format!("revert etcd --to {good} --yes")).done();
    let listed = plane.http.request("GET /v1/kv/flagged/?recurse", "drey-bucket: etcd\r\n", "").json(200);
    let flags = listed.as_array().unwrap().iter().map(|entry| entry["Flags"].as_u64().unwrap());
    assert_eq!(Vec::from_iter(flags), Vec::from_iter(1..=KEYS));
}

#[test]
fn forever_keeps_what_a_client_compacts() {
    let mut plane = Plane::start();
    plane.run("history etcd --keep forever").done();
    let good = plane.delete_and_compact();
    assert_eq!(plane.run(&format!("get etcd pod --at {good}")).done().text(), "good");

    plane.run("history etcd --keep until-compacted").done();
    plane.run("set etcd pod later").done();
    let later = plane.delete_and_compact();
    plane.run(&format!("get etcd pod --at {later}")).failed(5, &["compacted"]);
}

#[test]
fn a_revert_takes_no_lock_from_its_holder_and_brings_no_key_of_a_lease_back() {
    let mut plane = Plane::start();
    let lease_key = |plane: &mut Plane, lease: u64, key: &str| {
        plane.post("/v3/lease/grant", &json!({"ID": lease, "TTL": 600}), 200);
        plane.post("/v3/kv/put", &json!({"key": key, "lease": lease}), 200);
    };
    lease_key(&mut plane, 1, "Zm9ybWVy");
    let good = plane.version();
    plane.post("/v3/lease/revoke", &json!({"ID": 1}), 200);
    lease_key(&mut plane, 2, "aGVsZA==");
    plane.run("set etcd lock owner --ttl 10m").done();
    plane.run("set etcd pod wrong").done();
    let keys = |plane: &Plane| {
        let key = |line| serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
        plane.run("scan etcd").done().text().lines().map(key).collect::<Vec<_>>()
    };

    let revert = format!("revert etcd --to {good} --yes");
    let reverted = plane.run(&revert);
    assert!(
        reverted.code == Some(3) && reverted.text().contains(r#""expired":1,"held":1,"expiring":1"#),
        "{}",
        reverted.text()
    );
    assert_eq!(plane.run("get etcd pod").done().text(), "good");
    assert_eq!(keys(&plane), ["held", "lock", "pod"]);
    assert_eq!(plane.run(&format!("{revert} --expiring")).code, Some(3));
    assert_eq!(keys(&plane), ["held", "pod"]);

    let delete = json!({"success": [{"delete": {"key": "held"}}], "flags_of_version": good});
    assert_eq!(plane.post("/v1/buckets/etcd/txn", &delete, 200)["succeeded"], false);
    let flagged = plane.http.get(&format!("/v1/buckets/etcd/flags?at_version={good}")).json(200);
    assert_eq!(flagged["entries"], json!([{"key": "former", "flags": "0", "is_held": true, "ends_with_holder": true}]));
}

#[test]
fn a_revert_restores_flags_that_have_changed_alone() {
    let mut plane = Plane::start();
    let good = plane.version();
    plane.http.request("PUT /v1/kv/pod?flags=7", "drey-bucket: etcd\r\n", "good").json(200);
    plane.run(&format!("revert etcd --to {good} --yes")).done();
    assert_eq!(plane.http.request("GET /v1/kv/pod", "drey-bucket: etcd\r\n", "").json(200)[0]["Flags"], 0);
}
