//! Tests that no protocol drops, replaces or empties a protected bucket.

use std::io::BufReader;
use std::net::TcpStream;

use crate::support::command_line::Home;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

#[test]
fn a_protected_bucket_keeps_its_keys_until_the_protection_is_lifted() {
    let (home, mut cluster) = (Home::new(), Cluster::start_single());
    let address = cluster.address(0).to_owned();
    let drey = |line: &str| home.drey(&format!("--server {address} --timeout 20s {line}"));
    let connect = || Redis(BufReader::new(TcpStream::connect(&address).unwrap()));
    drey("create db1").done();
    ["set db1 a/1 1", "set db1 a/2 1", "set a 1", "backup save all.drey", "protect db1"]
        .into_iter()
        .for_each(|line| drop(drey(line).done()));
    cluster.kill(0);
    cluster.start_node(0);
    cluster.wait_until_listening(0);

    for line in
        ["drop db1", "delete db1 --all", "delete db1 --prefix a/ --in-steps", "backup restore all.drey --replace"]
    {
        drey(line).failed(5, &["is protected", "drey protect --off db1"]);
    }
    let mut redis = connect();
    assert!(redis.request("FLUSHALL").contains("is protected"));
    assert_eq!(redis.request("DBSIZE"), ":1", "no other bucket is emptied");
    redis.request("SELECT 1");
    assert!(redis.request("FLUSHDB").contains("is protected"));
    assert_eq!(redis.request("DBSIZE"), ":2");

    drey("protect --off db1").done();
    assert_eq!(redis.request("FLUSHALL"), "+OK");
    drey("drop db1").done();
}

#[test]
fn a_revert_does_not_empty_a_protected_bucket() {
    let (home, cluster) = (Home::new(), Cluster::start_single());
    let drey = |line: &str| home.drey(&format!("--server {} --timeout 20s {line}", cluster.address(0)));
    let version = |line: &str| drey(line).done().json()["version"].clone();
    drey("create shop --history 1h").done();
    drey("protect shop").done();
    drey("set shop a 1").done();
    let empty = version("delete shop a");
    let with_one = version("set shop a 1");
    drey("set shop b 1").done();
    drey("set shop c 1").done();

    let refused = drey(&format!("revert shop --to {empty} --yes"));
    assert!(refused.code == Some(5) && refused.err.contains("drey protect --off shop"), "{refused:?}");
    assert_eq!(drey("scan shop").done().text().lines().count(), 3);
    drey(&format!("revert shop --to {with_one} --yes")).done();
    assert_eq!(drey("scan shop").done().text().lines().count(), 1);
}
