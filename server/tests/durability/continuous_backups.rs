//! Tests of continuous backups to a directory. `.ci/acceptance/continuous-backup` has those with S3.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::support::command_line::{CommandResult, Home};
use crate::support::processes::Cluster;

const WITHIN: Duration = Duration::from_secs(90);

pub(super) fn run(home: &Home, cluster: &Cluster, line: &str) -> CommandResult {
    let servers: Vec<_> = cluster.running().into_iter().map(|node| cluster.address(node)).collect();
    home.drey(&format!("--server {} --timeout 30s --output json {line}", servers.join(",")))
}

pub(super) fn json(home: &Home, cluster: &Cluster, line: &str) -> Value {
    run(home, cluster, line).done().json()
}

pub(crate) fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        match found() {
            Some(found) => return found,
            None => assert!(began.elapsed() < WITHIN, "timed out: {what}"),
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// Waits until the backup has all writes so far. Returns a time at which it had them.
pub(crate) fn until_shipped(home: &Home, cluster: &Cluster) -> String {
    let began_ms = now_ms();
    let latest_ms = || run(home, cluster, "backup status").json()["latest_ms"].as_u64();
    drey_service::text::moment::format_time(until("the backup", || latest_ms().filter(|it| *it > began_ms)))
}

pub(super) fn keys(home: &Home, cluster: &Cluster, bucket: &str) -> Vec<String> {
    let key = |line: &str| serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
    run(home, cluster, &format!("scan {bucket}")).done().text().lines().map(key).collect()
}

/// Returns all files below a directory, in order.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    found.sort();
    found
}

pub(super) fn objects(home: &Home, kind: &str) -> Vec<PathBuf> {
    let is_wanted =
        |path: &PathBuf| path.to_str().unwrap().contains("group-1-of-1") && path.to_str().unwrap().contains(kind);
    files(&home.path("store")).into_iter().filter(is_wanted).collect()
}

#[test]
fn any_moment_comes_back_after_a_kill_and_after_the_loss_of_all_nodes() {
    let (home, mut cluster) = (Home::new(), Cluster::start_with(&["--groups", "3"]));
    let key = json(&home, &cluster, "backup key key")["public_key"].as_str().unwrap().to_owned();
    until("the format", || {
        run(&home, &cluster, &format!("backup to store --encrypt-to {key}")).code.filter(|it| *it == 0)
    });
    json(&home, &cluster, "create jobs --max-bytes 1MiB");
    json(&home, &cluster, "set jobs a a-secret-value");
    let first = until_shipped(&home, &cluster);
    let version = json(&home, &cluster, "set jobs b 2")["version"].as_u64().unwrap();
    cluster.kill(0);
    until("a leader", || run(&home, &cluster, "set jobs c 3").code.filter(|it| *it == 0));
    let before_drop = until_shipped(&home, &cluster);
    json(&home, &cluster, "drop jobs");
    json(&home, &cluster, "set last 1");
    json(&home, &cluster, "protect default");

    let restore = |cluster: &Cluster, options: &str| {
        run(&home, cluster, &format!("backup restore store --key-file key {options}"))
    };
    restore(&cluster, &format!("--at {before_drop} jobs")).done();
    restore(&cluster, &format!("--at {first} jobs=first")).done();
    assert!(restore(&cluster, &format!("--at {first} jobs")).err.contains("already exists"));
    restore(&cluster, "--at 2020-01-01T00:00:00Z jobs=early").failed(5, &["the nearest time that it can reach is"]);
    assert_eq!(keys(&home, &cluster, "jobs"), ["a", "b", "c"]);
    assert_eq!(keys(&home, &cluster, "first"), ["a"]);
    restore(&cluster, &format!("--before {} jobs --replace", version + 1)).done();
    assert_eq!(keys(&home, &cluster, "jobs"), ["a", "b"]);
    until_shipped(&home, &cluster);
    assert_eq!(json(&home, &cluster, "backup status")["gaps"], serde_json::json!([]));
    drop(cluster);

    let has_secret = |path: &PathBuf| fs::read(path).unwrap().windows(6).any(|part| part == b"secret");
    assert!(!files(&home.path("store")).iter().any(has_secret));
    let new = Cluster::start_single();
    json(&home, &new, "backup key other");
    run(&home, &new, "backup restore store").failed(5, &["is encrypted", &key]);
    run(&home, &new, "backup restore store --key-file other").failed(5, &["the key is wrong", &key]);
    assert_eq!(restore(&new, "").done().json()["keys"], 4);
    let listed = run(&home, &new, "ls").done();
    let listed: Vec<Value> = listed.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&listed[0]["is_protected"], &listed[2]["max_bytes"]), (&true.into(), &(1 << 20).into()));
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn damage_is_named_and_mended_by_a_new_base() {
    let (home, mut cluster) = (Home::new(), Cluster::start_single_with(&["--groups", "1"]));
    json(&home, &cluster, "backup to store");
    let times = ["a", "b", "c"].map(|key| {
        let before = until_shipped(&home, &cluster);
        json(&home, &cluster, &format!("set {key} 1"));
        before
    });
    until_shipped(&home, &cluster);
    cluster.stop(0);
    let other = Cluster::start_single();
    assert_eq!(json(&home, &other, "backup verify store")["buckets"][0]["keys"], 3);

    let segments = objects(&home, "/log-");
    let second = &segments[segments.len() - 2];
    let mut bytes = fs::read(second).unwrap();
    bytes[20] ^= 1;
    fs::write(second, bytes).unwrap();
    let damaged = [second.file_name().unwrap().to_str().unwrap(), "its checksum is wrong"];
    run(&home, &other, "backup verify store").failed(5, &damaged);
    run(&home, &other, "backup restore store").failed(5, &damaged).failed(5, &["the nearest time"]);
    fs::remove_file(second).unwrap();
    run(&home, &other, "backup verify store").failed(5, &["is missing"]);
    run(&home, &other, "backup restore store").failed(5, &["is missing", "the nearest time"]);
    assert_eq!(json(&home, &other, &format!("backup restore store --at {} default=early", times[0]))["keys"], 0);
    assert_eq!(keys(&home, &other, "default"), [""; 0]);

    cluster.start_node(0);
    let restored =
        until("a new base", || Some(run(&home, &other, "backup restore store")).filter(|it| it.code == Some(0)));
    assert_eq!(restored.json()["keys"], 3);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_store_that_is_gone_delays_no_write_and_is_reported() {
    let (home, cluster) = (Home::new(), Cluster::start_single_with(&["--groups", "1"]));
    run(&home, &cluster, "backup status").failed(3, &["no continuous backup"]);
    json(&home, &cluster, "backup to store");
    until_shipped(&home, &cluster);
    fs::rename(home.path("store"), home.path("unmounted")).unwrap();
    json(&home, &cluster, "set a 1");
    let problem = || json(&home, &cluster, "cluster")["backup"]["problem"].as_str().map(str::to_owned);
    assert!(until("the problem", problem).contains("is not mounted"));
    assert_eq!(cluster.metric(0, "drey_backup_problem{"), 1.0);
    assert!(!home.path("store").exists());

    fs::rename(home.path("unmounted"), home.path("store")).unwrap();
    until_shipped(&home, &cluster);
    until("the end of the problem", || problem().is_none().then_some(()));
    assert_eq!(json(&home, &cluster, "backup restore store default=copy")["keys"], 1);
    assert_eq!(objects(&home, "/base-").len(), 1, "the log has kept the entries");
}

#[test]
fn retention_removes_only_old_objects_of_its_own_cluster() {
    let home = Home::new();
    let clusters = [(); 2].map(|()| Cluster::start_single_with(&["--groups", "1"]));
    json(&home, &clusters[0], "backup to store --keep 1s");
    until_shipped(&home, &clusters[0]);
    let first = objects(&home, "/base-").remove(0);
    let foreign = first.with_file_name("notes");
    fs::write(&foreign, "mine").unwrap();
    json(&home, &clusters[1], "backup to store");
    until_shipped(&home, &clusters[1]);
    let kept: Vec<_> = objects(&home, "/").into_iter().filter(|path| path.parent() != first.parent()).collect();

    json(&home, &clusters[0], "set a 1");
    until("the first base goes", || (!first.exists()).then_some(()));
    assert!(foreign.exists() && !kept.is_empty() && kept.iter().all(|path| path.exists()));
    assert_eq!(json(&home, &clusters[0], "backup restore store default=copy")["keys"], 1);
    run(&home, &clusters[0], "backup verify store").failed(5, &["several clusters"]);
}

#[test]
fn an_encrypted_archive_is_restored_only_whole_and_with_its_key() {
    let (home, cluster) = (Home::new(), Cluster::start_single());
    json(&home, &cluster, "set a 1");
    let key = json(&home, &cluster, "backup key key")["public_key"].as_str().unwrap().to_owned();
    run(&home, &cluster, "backup key key").failed(5, &["exists"]);
    json(&home, &cluster, &format!("backup save all.drey --encrypt-to {key}"));
    run(&home, &cluster, "backup verify all.drey").failed(5, &["is encrypted"]);
    assert_eq!(json(&home, &cluster, "backup restore all.drey --key-file key default=copy")["keys"], 1);
    let bytes = fs::read(home.path("all.drey")).unwrap();
    home.write("cut.drey", &bytes[..bytes.len() - 1]);
    run(&home, &cluster, "backup restore cut.drey --key-file key default=cut").failed(5, &["damaged or incomplete"]);

    json(&home, &cluster, &format!("backup to store --keep 14d --encrypt-to {key}"));
    json(&home, &cluster, "backup to none");
    let again = json(&home, &cluster, "backup to store");
    assert_eq!((&again["encrypt_to"][0], &again["keep_ms"]), (&key.as_str().into(), &(14 * 86_400_000).into()));
    run(&home, &cluster, "backup to off").failed(2, &["`none` ends the backup"]);

    let private = fs::read_to_string(home.path("key")).unwrap().lines().last().unwrap().to_owned();
    for line in
        [format!("backup to store --encrypt-to {private}"), format!("backup verify all.drey --key-file {private}")]
    {
        assert!(!run(&home, &cluster, &line).failed(2, &[]).err.contains(&private));
    }
}

#[test]
fn the_backups_of_earlier_versions_replay_to_the_same_keys() {
    let saved = files(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat")));
    let is_backup = |path: &&PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with("continuous-");
    let backups: Vec<_> = saved.iter().filter(is_backup).collect();
    assert!(!backups.is_empty());
    for backup in backups {
        let (home, cluster) = (Home::new(), Cluster::start_single());
        assert!(Command::new("tar").arg("-xzf").arg(backup).arg("-C").arg(home.path("")).status().unwrap().success());
        assert_eq!(json(&home, &cluster, "backup restore store --key-file key")["buckets"], 3);
        for expected in files(&home.path("expected")) {
            json(&home, &cluster, &format!("export {} found.jsonl", expected.file_stem().unwrap().display()));
            assert!(fs::read(home.path("found.jsonl")).unwrap() == fs::read(&expected).unwrap(), "{expected:?}");
        }
        assert!(run(&home, &cluster, "history past color").done().text().contains("red"));
        run(&home, &cluster, "drop past").failed(5, &["is protected"]);
    }
}

/// A lifecycle rule of the store would otherwise reach the only base of such a group.
#[test]
fn a_group_without_writes_gets_new_bases() {
    let (home, cluster) = (Home::new(), Cluster::start_single_with(&["--groups", "1"]));
    json(&home, &cluster, "backup to store --keep 1s");
    let first = until("the first base", || objects(&home, "/base-").into_iter().next());
    until("the first base goes", || (!first.exists()).then_some(()));
    assert_eq!(json(&home, &cluster, "backup restore store default=copy")["buckets"], 1);
}
