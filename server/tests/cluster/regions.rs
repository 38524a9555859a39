//! Tests standby regions from the view of an operator. `.ci/acceptance/standby` adds distance, TLS and real programs.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::durability::continuous_backups::until;
use crate::support::archives::tar;
use crate::support::command_line::{CommandResult, Home};
use crate::support::http;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(60);
const REFUSED: i32 = 5;

fn try_at(cluster: &Cluster, node: usize, line: &str) -> CommandResult {
    Home::new().drey(&format!("--server {} --timeout 20s --output json {line}", cluster.address(node)))
}

fn region(cluster: &Cluster, node: usize, name: &str) -> Option<Value> {
    let view: Value = serde_json::from_str(try_at(cluster, node, "cluster").text()).ok()?;
    view["regions"].as_array()?.iter().find(|region| region["name"] == name).cloned()
}

/// Waits until the region of the first node is the primary one.
pub(crate) fn declare_primary(cluster: &Cluster, name: &str) {
    cluster.wait_until_listening(0);
    cluster.command(0, &["promote", name]);
}

/// Starts a node, and waits until it has caught up.
pub(crate) fn join_region(cluster: &mut Cluster, name: &str, region: &str) -> usize {
    let seed = cluster.address(0).to_owned();
    let node = cluster.join_with(name, &seed, &["--region", region, "--shards", "1"]);
    until("the node has named its region", || {
        self::region(cluster, 0, region).filter(|found| found["members"].as_array().unwrap().contains(&json!(name)))
    });
    until("the node is ready", || (cluster.metric(node, "drey_ready ") == 1.0).then_some(()));
    node
}

/// Waits until a standby member knows its lag.
pub(crate) fn await_known_lag(cluster: &Cluster, node: usize) {
    until("a known lag", || (cluster.metric(node, "drey_standby_lag_known{") == 1.0).then_some(()));
}

/// Repeats a forced promotion until the node has noticed that its quorum is lost.
pub(crate) fn force(cluster: &Cluster, node: usize, region: &str) -> Value {
    let attempt =
        || serde_json::from_str(try_at(cluster, node, &format!("promote {region} --force --yes")).text()).ok();
    until("the forced promotion", attempt)
}

/// Starts the nodes n1, n2 and so on in these regions. That of the first is the primary one.
fn start(regions: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_single_with(&["--region", regions[0], "--groups", "2", "--shards", "1"]);
    declare_primary(&cluster, regions[0]);
    for (region, number) in regions[1..].iter().zip(2..) {
        join_region(&mut cluster, &format!("n{number}"), region);
    }
    cluster
}

fn roles(cluster: &Cluster, node: usize) -> Vec<String> {
    let view: Value = serde_json::from_str(try_at(cluster, node, "cluster").text()).unwrap_or_default();
    let describe = |member: &Value| ["name", "role"].map(|field| member[field].as_str().unwrap()).join(" ");
    view["members"].as_array().into_iter().flatten().map(describe).collect()
}

fn await_roles(cluster: &Cluster, node: usize, expected: &[&str]) {
    until(&expected.join(", "), || (roles(cluster, node) == expected).then_some(()));
}

fn set(cluster: &Cluster, node: usize, key: &str) -> u64 {
    cluster.command(node, &["set", key, "v"])["version"].as_u64().unwrap()
}

fn redis(cluster: &Cluster, node: usize) -> Redis {
    Redis(BufReader::new(TcpStream::connect(cluster.address(node)).unwrap()))
}

fn etcd(cluster: &Cluster, node: usize, call: &str, request: &Value) -> Value {
    let mut client = http::Client::connect_to(cluster.address(node).parse().unwrap());
    client.request(&format!("POST /v3/{call}"), "", request.to_string()).json(200)
}

/// Puts the key `k` with the lease 7 through etcd's API, and returns the revision.
fn put_leased(cluster: &Cluster, node: usize) -> u64 {
    let reply = etcd(cluster, node, "kv/put", &json!({ "key": "aw==", "lease": 7 }));
    reply["header"]["revision"].as_str().unwrap().parse().unwrap()
}

/// Watches that key from a revision on. Returns the results that follow the watch's creation.
fn watch(cluster: &Cluster, node: usize, revision: u64) -> impl Iterator<Item = Value> + use<> {
    let body = json!({ "create_request": { "key": "aw==", "start_revision": revision } }).to_string();
    let mut stream = TcpStream::connect(cluster.address(node)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "POST /v3/watch HTTP/1.1\r\nhost: drey\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap).filter(|line| line.starts_with('{'));
    let mut results = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap()["result"].take());
    assert_eq!(results.next().unwrap()["created"], true);
    results
}

#[test]
fn a_watch_and_a_lease_continue_through_a_planned_promotion_and_a_forced_one_compacts_lost_writes() {
    let mut cluster = start(&["a", "b"]);
    etcd(&cluster, 0, "lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    let first = put_leased(&cluster, 0);
    let mut watchers = [0, 1].map(|node| watch(&cluster, node, first + 1));
    for (region, revision) in ["b", "a"].into_iter().zip(first + 1..) {
        cluster.command(0, &["promote", region]);
        assert_eq!(put_leased(&cluster, 0), revision);
        for watcher in &mut watchers {
            assert_eq!(watcher.next().unwrap()["events"][0]["kv"]["mod_revision"], revision.to_string());
        }
    }
    drop(watchers);

    cluster.stop(1);
    let lost = put_leased(&cluster, 0);
    cluster.kill(0);
    cluster.start_node(1);
    force(&cluster, 1, "b");
    assert!(put_leased(&cluster, 1) > lost);
    let ended = watch(&cluster, 1, lost + 1).next().unwrap();
    assert!(ended["canceled"] == true && ended["compact_revision"].is_string(), "{ended}");
    etcd(&cluster, 1, "lease/revoke", &json!({ "ID": 7 }));
    assert_eq!(etcd(&cluster, 1, "kv/range", &json!({ "key": "aw==" }))["kvs"], Value::Null);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn both_regions_have_a_finding_while_they_do_not_reach_each_other() {
    let cluster = start(&["a", "b"]);
    await_known_lag(&cluster, 1);
    let findings = |node| cluster.metric(node, "drey_findings{kind=\"lagging_standby\"}");
    for (frozen, other) in [(0, 1), (1, 0)] {
        cluster.freeze(frozen);
        until("the finding begins", || (findings(other) == 1.0).then_some(()));
        cluster.thaw(frozen);
        until("the finding ends", || (findings(0) + findings(1) == 0.0).then_some(()));
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_read_replica_does_not_hide_the_lag_of_its_region_and_rejoins_without_a_vote() {
    let mut cluster = start(&["a", "b"]);
    let seed = cluster.address(0).to_owned();
    let replica = cluster.join_with("n3", &seed, &["--region", "b", "--non-voting"]);
    until("n3 is ready", || (region(&cluster, 0, "b")?["members"] == json!(["n2", "n3"])).then_some(()));
    await_known_lag(&cluster, replica);
    cluster.stop(replica);
    cluster.set_options(replica, &[]);
    cluster.start_node(replica);
    cluster.wait_until_listening(replica);
    await_known_lag(&cluster, replica);
    cluster.stop(1);
    set(&cluster, 0, "later");
    cluster.command(replica, &["get", "later"]);
    assert_eq!(region(&cluster, 0, "b").unwrap()["lag_ms"], Value::Null);
    cluster.kill(0);
    cluster.start_node(1);
    until("the warning", || {
        cluster.refused(1, &["promote", "b", "--force"]).1.contains("n3 has later writes").then_some(())
    });
    force(&cluster, 1, "b");
    await_roles(&cluster, 1, &["n2 voter", "n3 read replica"]);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn each_voter_of_a_lost_region_can_save_its_last_write_before_it_is_fenced() {
    let mut cluster = start(&["a", "a"]);
    await_roles(&cluster, 0, &["n1 voter", "n2 voter"]);
    cluster.command(0, &["transfer", "n1"]);
    set(&cluster, 0, "last");
    // The follower has not stored yet that this write is committed.
    [1, 0].into_iter().for_each(|node| cluster.kill(node));
    for node in [0, 1] {
        let line = format!("--output json recover --data-dir {} --save file", cluster.data_dir(node).display());
        assert_eq!(Home::new().drey(&line).done().json()["keys"], 1);
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn the_secret_promotes_a_restarted_standby_even_beside_a_token() {
    let home = Home::new();
    home.write("secret", home.drey("secret").done().text());
    let secret = home.path("secret");
    let secret = ["--cluster-secret-file", secret.to_str().unwrap()];
    let mut cluster = Cluster::start_single_with(&[&secret[..], &["--region", "a", "--groups", "2"]].concat());
    let seed = cluster.address(0).to_owned();
    let drey =
        |address: &str, line: &str| home.drey(&format!("--server {address} {} --timeout 20s {line}", secret.join(" ")));
    drey(&seed, "promote a").done();
    home.write("token", drey(&seed, "token create root --admin").done().text());
    let standby = cluster.join_with("n2", &seed, &[&secret[..], &["--region", "b"]].concat());
    let address = cluster.address(standby).to_owned();
    until("a known lag", || drey(&seed, "cluster --output text").text().contains("at most").then_some(()));
    cluster.stop(standby);
    cluster.kill(0);
    cluster.start_node(standby);
    until("the promotion", || {
        (drey(&address, "--token-file token promote b --force --yes").code == Some(0)).then_some(())
    });
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_promotion_that_full_disks_could_not_commit_is_refused() {
    let mut cluster = start(&["a", "a", "b", "b"]);
    await_roles(&cluster, 0, &["n1 voter", "n2 voter", "n3 standby", "n4 standby"]);
    let home = Home::new();
    home.write("drey.toml", "");
    let config = home.path("drey.toml");
    cluster.stop(1);
    cluster.set_options(1, &["--config", config.to_str().unwrap()]);
    cluster.start_node(1);
    set(&cluster, 0, "k");
    home.write("drey.toml", "min-free-disk = \"1000000GiB\"");
    cluster.command(1, &["config", "reload"]);
    until("the disk counts as full", || try_at(&cluster, 1, "node").text().contains("exhausted").then_some(()));
    try_at(&cluster, 0, "promote b").failed(REFUSED, &["these have a full disk: n2"]);
}

/// The archive has a node that was promoted by force, and one that is fenced. `SAVE_REGIONS=1` writes it again.
#[test]
fn the_saved_files_of_both_regions_keep_their_roles() {
    let archive = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat/regions-19.tar.gz"));
    if std::env::var_os("SAVE_REGIONS").is_some() {
        let mut cluster = start(&["a", "b"]);
        set(&cluster, 0, "k");
        cluster.command(1, &["get", "k"]);
        cluster.kill(0);
        force(&cluster, 1, "b");
        cluster.start_node(0);
        assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(REFUSED));
        cluster.stop(1);
        let both = tempfile::tempdir().unwrap();
        for (node, name) in ["fenced", "promoted"].into_iter().enumerate() {
            std::fs::rename(cluster.data_dir(node), both.path().join(name)).unwrap();
        }
        tar("-czSf", archive, both.path());
    }
    let directory = tempfile::tempdir().unwrap();
    tar("-xzf", archive, directory.path());
    let mut fenced = Cluster::start_on(&directory.path().join("fenced"), "n1");
    assert_eq!(fenced.wait_for_exit(0, TIMEOUT), Some(REFUSED));
    assert!(fenced.log(0).contains("region b was promoted by force"), "{}", fenced.log(0));
    let promoted = Cluster::start_on(&directory.path().join("promoted"), "n2");
    until("b is the primary region", || region(&promoted, 0, "b").filter(|b| b["role"] == "primary"));
    assert_eq!(promoted.command(0, &["get", "k"])["value"], "v");
}

#[test]
fn a_planned_promotion_moves_the_votes_and_goes_back() {
    let cluster = start(&["a", "a", "b", "b", "c"]);
    let in_a = ["n1 voter", "n2 voter", "n3 standby", "n4 standby", "n5 standby"];
    await_roles(&cluster, 0, &in_a);
    await_known_lag(&cluster, 2);
    assert!(region(&cluster, 0, "b").unwrap()["lag_ms"].is_u64());

    try_at(&cluster, 0, "promote nowhere").failed(1, &["no member is in region nowhere"]);
    try_at(&cluster, 0, "promote c").failed(REFUSED, &["region c needs 2 members that can vote, and has 1"]);
    try_at(&cluster, 2, "promote b --force --yes").failed(REFUSED, &["still reaches a quorum"]);
    assert_eq!(cluster.refused(0, &["promote", "a/b"]).0, Some(2));
    assert_eq!(roles(&cluster, 0), in_a);

    let promotions = [("b", ["n3", "n4"]), ("b", ["n3", "n4"]), ("a", ["n1", "n2"])];
    for (version, (region, voters)) in (set(&cluster, 2, "k")..).zip(promotions) {
        assert_eq!(cluster.command(4, &["promote", region]), json!({ "primary_region": region, "voters": voters }));
        assert_eq!(set(&cluster, 0, "k"), version + 1);
        let ports =
            voters.map(|name| cluster.address(name[1..].parse::<usize>().unwrap() - 1).rsplit(':').next().unwrap());
        let named = || redis(&cluster, 4).request("SENTINEL get-master-addr-by-name mymaster");
        until("Sentinel names a voter", || ports.iter().find(|port| named().contains(**port)));
    }
    cluster.command(0, &["promote", "--all"]);
    await_roles(&cluster, 0, &["n1 voter", "n2 voter", "n3 voter", "n4 voter", "n5 voter"]);
}

#[test]
fn a_standby_that_is_cut_off_serves_local_reads_and_its_lag_grows() {
    let cluster = start(&["a", "b"]);
    let mut subscriber = redis(&cluster, 1);
    subscriber.request("SUBSCRIBE news");
    assert_eq!(redis(&cluster, 0).request("PUBLISH news hello"), ":0", "the count covers the publisher's region");
    assert!(subscriber.reply().contains("hello"));

    set(&cluster, 1, "k");
    cluster.command(1, &["get", "k"]);
    await_known_lag(&cluster, 1);
    cluster.freeze(0);
    until("the lag grows", || (cluster.metric(1, "drey_standby_lag_seconds{") >= 4.0).then_some(()));
    assert_eq!(cluster.command(1, &["get", "k", "--local"])["value"], "v");
    cluster.thaw(0);
    until("the lag falls", || (cluster.metric(1, "drey_standby_lag_seconds{") < 4.0).then_some(()));
}

#[test]
fn a_forced_promotion_fences_the_former_region_until_it_rejoins() {
    let mut cluster = start(&["a", "b", "b"]);
    set(&cluster, 0, "kept");
    for node in [1, 2] {
        cluster.command(node, &["get", "kept"]);
        cluster.stop(node);
    }
    let lost_version = set(&cluster, 0, "lost");
    cluster.kill(0);
    for node in [1, 2] {
        cluster.start_node(node);
        cluster.wait_until_listening(node);
    }
    let unconfirmed = until("the quorum counts as lost", || {
        Some(cluster.refused(1, &["promote", "b", "--force"]).1).filter(|printed| printed.contains("--yes"))
    });
    assert!(unconfirmed.contains("Its lag is unknown"), "{unconfirmed}");
    assert_eq!(region(&cluster, 1, "b").unwrap()["lag_ms"], Value::Null);
    until("the standby members reach each other", || {
        let view: Value = serde_json::from_str(try_at(&cluster, 1, "cluster").text()).ok()?;
        (view["members"][0]["reachable"] == false && view["members"][2]["reachable"] == true).then_some(())
    });

    assert_eq!(force(&cluster, 1, "b")["voters"].as_array().unwrap().len(), 2);
    assert_eq!(cluster.command(2, &["get", "kept"])["value"], "v");
    assert_eq!(cluster.refused(2, &["get", "lost"]).0, Some(1));
    assert!(set(&cluster, 1, "new") > lost_version);

    cluster.start_node(0);
    assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(REFUSED));
    assert!(cluster.log(0).contains("this node is fenced"), "{}", cluster.log(0));
    // The fence holds without the link, and against a recovery.
    [1, 2].into_iter().for_each(|node| cluster.freeze(node));
    for options in [&[][..], &["--recover", "--yes"]] {
        cluster.set_options(0, options);
        cluster.start_node(0);
        assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(REFUSED), "{}", cluster.log(0));
    }
    assert_eq!(cluster.log(0).matches("this node is fenced").count(), 3);
    [1, 2].into_iter().for_each(|node| cluster.thaw(node));

    let home = Home::new();
    home.drey(&format!("recover --data-dir {} --save lost.drey", cluster.data_dir(0).display())).done();
    home.drey(&format!("--server {} --timeout 30s backup restore lost.drey default=former", cluster.address(1))).done();
    assert_eq!(cluster.command(1, &["get", "former", "lost"])["value"], "v");

    cluster.set_options(0, &["--rejoin"]);
    cluster.start_node(0);
    until("n1 is a standby", || region(&cluster, 1, "a").filter(|a| a["role"] == "standby" && a["lag_ms"].is_u64()));
    assert_eq!(cluster.command(0, &["get", "new"])["value"], "v");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_forgotten_rejoin_option_deletes_nothing() {
    let mut cluster = start(&["a", "b"]);
    cluster.stop(0);
    cluster.set_options(0, &["--rejoin"]);
    cluster.start_node(0);
    set(&cluster, 0, "k");
    cluster.command(1, &["get", "k"]);
    cluster.freeze(0);
    force(&cluster, 1, "b");
    cluster.thaw(0);
    assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(REFUSED));
    assert!(cluster.log(0).contains("--rejoin does not count"), "{}", cluster.log(0));
}

#[test]
fn a_minority_is_promoted_only_on_request_and_the_other_member_keeps_its_files_until_it_has_a_copy() {
    let mut cluster = start(&["a", "b", "b"]);
    set(&cluster, 0, "k");
    for node in [1, 2] {
        cluster.command(node, &["get", "k"]);
    }
    cluster.kill(2);
    cluster.kill(0);
    let refusal = || Some(cluster.refused(1, &["promote", "b", "--force", "--yes"]).1);
    until("the refusal", || refusal().filter(|printed| printed.contains("does not answer: n3")));
    cluster.command(1, &["promote", "b", "--force", "--yes", "--minority"]);
    assert!(cluster.refused(1, &["promote", "b", "--force", "--yes"]).1.contains("already, and serves"));

    // The copy takes 16 s at this rate.
    let mut client = http::Client::connect_to(cluster.address(1).parse().unwrap());
    let value = noise(2 << 20);
    for number in 0..8 {
        assert_eq!(client.request(&format!("PUT /v1/buckets/default/keys/{number}"), "", &value).status, 200);
    }
    cluster.stop(1);
    cluster.set_options(1, &["--snapshot-rate", "1MiB"]);
    cluster.start_node(1);
    cluster.start_node(2);
    until("n3 has given up its data", || cluster.log(2).contains("the node joins again").then_some(()));
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    let kept = cluster.data_dir(2).join("before-promotion");
    let saved = Home::new().drey(&format!("--output json recover --data-dir {} --save file", kept.display()));
    assert_eq!(saved.done().json()["keys"], 1);

    cluster.set_options(1, &[]);
    [1, 2].into_iter().for_each(|node| cluster.start_node(node));
    until("n3 votes", || (roles(&cluster, 1) == ["n2 voter", "n3 voter"]).then_some(()));
    // A store is written to disk when its node stops.
    cluster.stop(2);
    assert!(!kept.exists());
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn another_standby_region_that_does_not_answer_must_be_named() {
    let mut cluster = start(&["a", "b", "c"]);
    set(&cluster, 0, "k");
    cluster.command(1, &["get", "k"]);
    [2, 0].into_iter().for_each(|node| cluster.kill(node));
    let refusal = || Some(cluster.refused(1, &["promote", "b", "--force", "--yes", "--minority"]).1);
    until("the refusal", || refusal().filter(|printed| printed.contains("--without-region c")));
    cluster.command(1, &["promote", "b", "--force", "--yes", "--without-region", "c"]);
    assert_eq!(cluster.command(1, &["get", "k"])["value"], "v");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_region_that_reaches_only_the_backup_is_fenced() {
    let mut cluster = start(&["a", "b"]);
    let store = tempfile::tempdir().unwrap();
    cluster.command(0, &["backup", "to", store.path().to_str().unwrap(), "--interval", "1s"]);
    set(&cluster, 0, "k");
    cluster.command(1, &["get", "k"]);
    cluster.kill(0);
    force(&cluster, 1, "b");
    let has_fence =
        || std::process::Command::new("find").arg(store.path()).args(["-name", "fence-*"]).output().unwrap();
    until("the fence is in the backup", || (!has_fence().stdout.is_empty()).then_some(()));
    cluster.kill(1);
    cluster.start_node(0);
    assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(REFUSED), "{}", cluster.log(0));
    assert!(cluster.log(0).contains("this node is fenced"), "{}", cluster.log(0));
}

/// Returns text that hardly compresses.
fn noise(bytes: usize) -> String {
    let numbers = std::iter::successors(Some(1_u64), |last| Some(last.wrapping_mul(6_364_136_223_846_793_005) | 1));
    numbers.map(|number| char::from(b'0' + (number >> 58) as u8)).take(bytes).collect()
}
