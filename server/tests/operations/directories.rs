//! Tests that an unusable data directory is an error at startup, whatever free space its file
//! system reports.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use super::node::{command, wait};
use crate::support::processes::Cluster;

#[test]
fn an_unusable_directory_is_refused_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let below = file.join("data");
    for (path, cause) in
        [("/proc/foo", ""), (file.to_str().unwrap(), "is a file"), (below.to_str().unwrap(), "is a file")]
    {
        for option in ["--data-dir", "--log-dir"] {
            let good = directory.path().join("good");
            let other = if option == "--log-dir" { "--data-dir" } else { "--log-dir" };
            let mut process = command(":")
                .args(["start", "--listen", "127.0.0.1:0", option, path, other])
                .arg(good)
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let status = wait(&mut process);
            let printed = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
            assert_eq!(status.code(), Some(5), "{option} {path}: {printed}");
            assert!(
                printed.contains(&format!("{option} {path} cannot be used")) && printed.contains(cause),
                "{printed}"
            );
            assert!(printed.contains("\n  try: drey start"), "{printed}");
        }
    }
}

#[test]
fn a_new_node_refuses_the_data_of_etcd_and_redis() {
    const SEGMENT: &str = "0000000000000000-00000000000000a1.wal";
    let layouts = [
        ("--data-dir", "member/snap/db", "", "etcd"),
        ("--data-dir", &format!("default/member/wal/{SEGMENT}"), "", "etcd"),
        ("--data-dir", "snap/db", "", "etcd"),
        ("--log-dir", SEGMENT, "", "etcd"),
        ("--data-dir", "dump.rdb", "", "redis"),
        ("--data-dir", "6379/sessions.db", "REDIS0011", "redis"),
        ("--data-dir", "cache", "VALKEY080", "redis"),
        ("--data-dir", "appendonly.aof", "", "redis"),
        ("--data-dir", "appendonlydir/appendonly.aof.manifest", "", "redis"),
    ];
    for (option, file, content, scheme) in layouts {
        let directory = tempfile::tempdir().unwrap();
        let foreign = directory.path().join("foreign");
        fs::create_dir_all(foreign.join(file).parent().unwrap()).unwrap();
        fs::write(foreign.join(file), content).unwrap();
        let other = if option == "--log-dir" { "--data-dir" } else { "--log-dir" };
        let mut start = command(":");
        start.args(["start", "--listen", "127.0.0.1:0", option]).arg(&foreign).arg(other);
        let mut process = start.arg(directory.path().join("new")).stderr(Stdio::piped()).spawn().unwrap();
        let status = wait(&mut process);
        let printed = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
        assert_eq!(status.code(), Some(5), "{file}: {printed}");
        assert!(printed.contains(&format!("drey import {scheme}://")), "{file}: {printed}");
        assert_eq!(fs::read_dir(&foreign).unwrap().count(), 1, "{file}: nothing is added");
    }
}

#[test]
fn a_command_line_of_etcd_refuses_the_directory_that_etcd_would_take() {
    for (folder, variable) in [("n1.etcd", None), ("elsewhere", Some(("ETCD_DATA_DIR", "elsewhere")))] {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join(folder).join("member/wal")).unwrap();
        let mut start = command(":");
        start.args(["start", "--name", "n1", "--listen-client-urls", "http://127.0.0.1:2379"]).envs(variable);
        let mut process = start.current_dir(directory.path()).stderr(Stdio::piped()).spawn().unwrap();
        let status = wait(&mut process);
        let printed = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
        assert_eq!(status.code(), Some(5), "{printed}");
        assert!(printed.contains(folder) && printed.contains("drey import etcd://"), "{printed}");
    }
}

#[tokio::test]
async fn an_existing_node_starts_next_to_the_data_of_another_server() {
    let mut cluster = Cluster::start_single();
    cluster.wait_until_settled(0, 1, Duration::from_secs(30)).await;
    cluster.stop(0);
    fs::write(cluster.data_dir(0).join("dump.rdb"), "REDIS0011").unwrap();
    cluster.start_node(0);
    cluster.wait_until_settled(0, 1, Duration::from_secs(30)).await;
}
