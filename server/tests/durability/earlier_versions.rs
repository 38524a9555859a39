//! Tests that this version reads the files of earlier versions in `tests/compat`, and continues to
//! use them.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{BatchRequest, Entry, IncrementOp, Op, RequestId, op};
use drey_client::{Client, Scan};
use serde::Deserialize;
use tonic::Request;
use tonic::transport::Endpoint;

use crate::support::command_line::{command, finish};
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The expected contents of an archive, written by `tests/compat/save.py`.
#[derive(Deserialize)]
struct Expected {
    /// Name of the node.
    name: String,
    buckets: BTreeMap<String, Entries>,
    /// The bucket `default` at some versions, if it has history.
    #[serde(default)]
    past: BTreeMap<u64, Entries>,
    /// The lease of all keys of the keyspace `etcd`, if there is one.
    lease: Option<u64>,
    /// What `drey get` prints for the collections of the bucket `fruits`.
    #[serde(default)]
    elements: BTreeMap<String, String>,
    /// Commands of Redis for that bucket, with their replies.
    #[serde(default)]
    replies: BTreeMap<String, String>,
    /// Paths of Consul's API, with their replies.
    #[serde(default)]
    consul: BTreeMap<String, serde_json::Value>,
    /// The session and the sequence number of the last write to each bucket's counter.
    sessions: BTreeMap<String, (u64, u64)>,
    /// The administrator's token, if the cluster has tokens.
    token: Option<String>,
}

/// The value, the version and the expiry of each key. Keys and values are in base64.
type Entries = BTreeMap<String, (String, u64, bool)>;

/// Returns the archives of the releases and of the newest data format, or all others.
fn archives(are_of_releases: bool) -> Vec<PathBuf> {
    let files = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_of_release = |path: &Path| {
        let format = path.file_name().unwrap().to_str().unwrap().strip_prefix("format-");
        format.is_none_or(|format| format.starts_with(&drey_core::format::FORMAT.to_string()))
    };
    let all = files(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat")));
    let versions = all.filter(|path| path.is_dir() && is_of_release(path) == are_of_releases);
    versions.flat_map(|version| files(&version).collect::<Vec<_>>()).collect()
}

async fn entries(client: &Client, bucket: &str) -> Entries {
    scanned(client, bucket, Scan::all()).await
}

async fn check_past(client: &Client, expected: &Expected) {
    for (version, saved) in &expected.past {
        assert_eq!(&scanned(client, "default", Scan::all().at_version(*version)).await, saved, "version {version}");
    }
}

fn check_elements(cluster: &Cluster, expected: &Expected, token: Option<&String>) {
    for (key, printed) in &expected.elements {
        let mut get = command(cluster.address(0), ["get", "fruits", key]);
        get.envs(token.map(|token| ("DREY_TOKEN", token)));
        assert_eq!(finish(get.spawn().unwrap()).done().text(), printed);
    }
    // A restore gives the keys new versions.
    let comparable = |mut list: serde_json::Value| {
        list.as_array_mut().unwrap().iter_mut().for_each(|item| drop(item["ModifyIndex"].take()));
        list
    };
    for (path, reply) in &expected.consul {
        let header = token.map(|token| format!("x-consul-token: {token}\r\n")).unwrap_or_default();
        let mut http = crate::support::http::Client::connect_to(cluster.address(0).parse().unwrap());
        assert_eq!(
            comparable(http.request(&format!("GET /v1/{path}"), &header, "").json(200)),
            comparable(reply.clone())
        );
    }
    for (command, reply) in &expected.replies {
        let mut redis = Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap()));
        token.iter().for_each(|token| assert_eq!(redis.request(&format!("AUTH {token}")), "+OK"));
        assert_eq!([redis.request("SELECT fruits"), redis.request(command)], ["+OK", reply]);
    }
}

async fn check_lease(cluster: &Cluster, client: &Client, expected: &Expected) {
    let Some(lease) = expected.lease else { return };
    let token = expected.token.as_ref().map(|token| format!("authorization: {token}\r\n")).unwrap_or_default();
    let mut gateway = crate::support::http::Client::connect_to(cluster.address(0).to_string().parse().unwrap());
    gateway.request("POST /v3/lease/revoke", &token, format!(r#"{{"ID":{lease}}}"#)).json(200);
    assert!(entries(client, "etcd").await.is_empty());
}

async fn scanned(client: &Client, bucket: &str, scan: Scan) -> Entries {
    let found = client.bucket(bucket).scan(scan).await.unwrap().collect().await.unwrap();
    let entry = |entry: Entry| {
        (STANDARD.encode(entry.key), (STANDARD.encode(entry.value), entry.version, entry.ttl_ms.is_some()))
    };
    found.into_iter().map(entry).collect()
}

/// Repeats the last write of a session.
async fn repeat(cluster: &Cluster, expected: &Expected, bucket: &str, (session, sequence): (u64, u64)) {
    let increment = IncrementOp { key: "counter".into(), by: 1 };
    let mut request = Request::new(BatchRequest {
        bucket: bucket.to_owned(),
        ops: vec![Op { op: Some(op::Op::Increment(increment)) }],
        id: Some(RequestId { session, sequence, first_unacked: sequence }),
    });
    if let Some(token) = &expected.token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    let channel = Endpoint::from_shared(format!("http://{}", cluster.address(0))).unwrap().connect().await.unwrap();
    KvClient::new(channel).batch(request).await.unwrap();
}

async fn read_and_go_on(archive: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(directory.path()).status().unwrap();
    assert!(unpacked.success(), "{}", archive.display());
    let expected = fs::read(directory.path().join("expected.json")).unwrap();
    let mut expected: Expected = serde_json::from_slice(&expected).unwrap();
    // The scans of earlier versions did not show that a key ends with its lease.
    let leased = expected.buckets.get_mut("etcd").filter(|_| expected.lease.is_some());
    leased.into_iter().flat_map(BTreeMap::values_mut).for_each(|(_, _, expires)| *expires = true);
    let mut cluster = Cluster::start_on(&directory.path().join("data"), &expected.name);
    let client = Client::builder([cluster.address(0)]).timeout(TIMEOUT).discover(false);
    let client = match &expected.token {
        Some(token) => client.token(token).unwrap(),
        None => client,
    };
    let client = client.connect().unwrap();

    let buckets = client.list_buckets("").await.unwrap();
    let names: Vec<_> = buckets.iter().map(|bucket| &bucket.name).collect();
    assert_eq!(names, expected.buckets.keys().collect::<Vec<_>>(), "{}", archive.display());
    for (bucket, saved) in &expected.buckets {
        assert_eq!(&entries(&client, bucket).await, saved, "{bucket} of {}", archive.display());
    }
    check_past(&client, &expected).await;
    check_elements(&cluster, &expected, expected.token.as_ref());
    for (bucket, last) in &expected.sessions {
        repeat(&cluster, &expected, bucket, *last).await;
        // The repeated write did not count again.
        let (value, ..) = &expected.buckets[bucket][&STANDARD.encode("counter")];
        let sum = client.bucket(bucket).increment("counter", 1).await.unwrap();
        assert_eq!(STANDARD.encode((sum - 1).to_string()), *value, "{bucket} of {}", archive.display());
    }
    // The log now has entries of both versions.
    cluster.kill(0);
    cluster.start_node(0);
    for (bucket, saved) in &expected.buckets {
        assert_eq!(entries(&client, bucket).await.len(), saved.len(), "{bucket} of {}", archive.display());
    }
    check_lease(&cluster, &client, &expected).await;

    let backup = directory.path().join("backup.drey");
    if backup.exists() {
        restore(&backup, &expected).await;
    }
}

/// Restores a backup into a new cluster, where all keys get new versions.
async fn restore(backup: &Path, expected: &Expected) {
    let cluster = Cluster::start_single();
    cluster.wait_until_reachable(0, TIMEOUT).await;
    cluster.command(0, &["backup", "restore", backup.to_str().unwrap()]);
    let client = Client::builder([cluster.address(0)]).timeout(TIMEOUT).connect().unwrap();
    let without_versions = |entries: Entries| -> Vec<_> {
        entries.into_iter().map(|(key, (value, _, expires))| (key, value, expires)).collect()
    };
    check_past(&client, expected).await;
    check_elements(&cluster, expected, None);
    for (bucket, entries) in &expected.buckets {
        let found = self::entries(&client, bucket).await;
        assert_eq!(without_versions(found), without_versions(entries.clone()), "{bucket}");
    }
    check_lease(&cluster, &client, expected).await;
}

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn files_of_earlier_versions_are_read() {
    read_all(&archives(true));
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn files_of_the_formats_between_releases_are_read() {
    read_all(&archives(false));
}

fn read_all(archives: &[PathBuf]) {
    assert!(archives.len() >= 8, "{archives:?}");
    for some in archives.chunks(4) {
        thread::scope(|scope| {
            for archive in some {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                scope.spawn(move || runtime.block_on(read_and_go_on(archive)));
            }
        });
    }
}
