//! Tests values that begin with the bytes by which nodes exchange the summary of a collection.

use drey_core::collection::{Kind, Summary};

use super::cluster::{connect, start};
use super::collections::{drey, single};
use crate::support::command_line::{command, finish};
use crate::support::http;
use crate::support::processes::Cluster;

fn value() -> Vec<u8> {
    [&Summary::new(Kind::List, 1, 2).to_value()[..], b" and the rest of a file"].concat()
}

/// Returns the value as an argument of an inline command.
fn quoted() -> String {
    format!("\"{}\"", value().iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>())
}

fn rest(cluster: &Cluster, node: usize) -> http::Client {
    http::Client::connect_to(cluster.address(node).parse().unwrap())
}

/// Two of the nodes get the replies to their scripts and writes from the leader.
#[tokio::test]
async fn it_is_a_value_on_each_node() {
    let (cluster, quoted) = (start().await, quoted());
    for node in 0..3 {
        let mut client = connect(&cluster, node);
        let shown = client.request(&format!("ECHO {quoted}"));
        assert_eq!(client.request(&format!("SET file {quoted}")), "+OK");
        for read in ["GET file", "MGET file", "EVAL \"return redis.call('GET', 'file')\" 0", "GETEX file EX 1000"] {
            assert_eq!(client.request(read), shown, "{read}");
        }
        assert_eq!(client.request(&format!("GETSET file {quoted}")), shown);
        assert_eq!(client.request("TYPE file"), "+string");
        assert_eq!(client.request("SCAN 0 TYPE list"), "0 ");
        assert_eq!(client.request("STRLEN file"), format!(":{}", value().len()));
        assert!(client.request("LLEN file").starts_with("-WRONGTYPE"));

        let mut rest = rest(&cluster, node);
        assert_eq!(rest.get("/v1/buckets/default/keys/file").body, value());
        let listed = rest.get("/v1/buckets/default/keys?prefix=file").json(200)["entries"][0].clone();
        assert!(listed["value"].is_object() && listed.get("collection").is_none(), "{listed}");
    }
}

#[test]
fn every_kind_of_copy_has_it() {
    let ((mut cluster, _), files) = (single(), tempfile::tempdir().unwrap());
    let files = files.path().display();
    drey(&cluster, "create files --history 1h").done();
    let version =
        rest(&cluster, 0).request("PUT /v1/buckets/files/keys/file", "", value()).json(200)["version"].clone();
    cluster.kill(0);
    let recover = format!("recover --data-dir {} --save {files}/recovered", cluster.data_dir(0).display());
    assert_eq!(finish(command("", recover.split(' ')).env_clear().spawn().unwrap()).code, Some(0));
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    let commands = format!(
        "create imported; export files {files}/rows; import imported {files}/rows; backup save {files}/backup; \
         backup restore {files}/backup files=restored; backup restore {files}/recovered files=recovered; \
         set files file newer; revert files --to {version} --yes"
    );
    commands.split(';').for_each(|line| drop(drey(&cluster, line).done()));
    let mut rest = rest(&cluster, 0);
    for bucket in ["files", "imported", "restored", "recovered"] {
        assert_eq!(rest.get(&format!("/v1/buckets/{bucket}/keys/file")).body, value(), "{bucket}");
    }
    assert_eq!(rest.get(&format!("/v1/buckets/files/keys/file?at_version={version}")).body, value());
    let versions = rest.get("/v1/buckets/files/versions?key=file").json(200);
    assert!(versions["versions"][2]["value"].is_object(), "{versions}");
}
