//! Tests that a reader does not get what was deleted before it had its rights, unless an operator keeps a history.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::provider::Provider;
use crate::support::site::{Site, until};

const SECRET: &str = "deleted-secret";

/// Stores and deletes a secret through Consul's API. Returns its version.
fn store_and_delete(site: &Site) -> u64 {
    site.consul_put(&site.root, "app/color", "blue");
    site.consul_put(&site.root, "app/password", SECRET);
    let version = site.http(&site.root, "GET /v1/kv/app/password", "").json(200)[0]["ModifyIndex"].as_u64().unwrap();
    assert_eq!(site.http(&site.root, "DELETE /v1/kv/app/password", "").text().trim(), "true");
    version
}

/// Returns the whole reply to a watch of the changes so far.
fn watch(site: &Site, token: &str, bucket: &str, query: &str) -> String {
    let mut client = Client::connect_at_once(site.address().parse().unwrap());
    let headers = format!("authorization: Bearer {token}\r\nconnection: close\r\n");
    let answer = client.request(&format!("GET /v1/buckets/{bucket}/watch?follow=false&{query}"), &headers, "");
    let mut text = answer.text().to_owned();
    client.read_to_end(&mut text);
    text
}

/// Returns, for each way to read the past, whether it shows the secret.
fn reveals(site: &Site, token: &str, version: u64) -> [bool; 4] {
    let has_secret =
        |path: String| site.http(token, &format!("GET /v1/buckets/consul/{path}"), "").text().contains(SECRET);
    let range = json!({ "key": STANDARD.encode("app/password"), "revision": version });
    [
        has_secret("versions?key=app/password".to_owned()),
        has_secret(format!("keys?prefix=app/&at_version={version}")),
        watch(site, token, "consul", &format!("prefix=app/&from={version}")).contains(SECRET),
        site.etcd(token, "kv/range", &range).text().contains(&STANDARD.encode(SECRET)),
    ]
}

#[test]
fn the_default_history_of_consul_needs_an_administrator_until_an_operator_keeps_it() {
    let site = Site::start(&[]);
    let early = site.token("token create early --grant other:read --home consul");
    let version = store_and_delete(&site);
    site.admin("token update early --grant consul:read");
    let reader = site.token("token create reader --grant consul/app/*:read --home consul");
    let owner = site.token("token create owner --grant consul:admin --home consul");
    assert_eq!(reveals(&site, &reader, version), [false; 4]);
    assert_eq!(reveals(&site, &early, version), [false; 4]);
    assert_eq!(reveals(&site, &owner, version), [true; 4]);

    let listed = site.http(&reader, "GET /v1/kv/app/?recurse", "");
    let index: u64 = listed.headers["x-consul-index"].parse().unwrap();
    site.consul_put(&site.root, "app/color", "green");
    let woken = site.http(&reader, &format!("GET /v1/kv/app/color?raw&index={index}&wait=30s"), "");
    assert_eq!(woken.text(), "green");
    let changes = watch(&site, &reader, "consul", &format!("prefix=app/&from={}", index + 1));
    assert!(changes.contains("green"), "a watch continues after the caller's own read: {changes}");

    site.admin("history consul --keep 1d");
    assert_eq!(reveals(&site, &reader, version), [true; 4]);
}

#[test]
fn the_readers_of_an_etcd_keyspace_keep_its_past() {
    let site = Site::start(&[]);
    let revision = site.etcd_put(&site.root, "k", SECRET).json(200)["header"]["revision"].clone();
    site.etcd_put(&site.root, "k", "new");
    let reader = site.token("token create reader --grant etcd:read");
    let past = site.etcd(&reader, "kv/range", &json!({ "key": STANDARD.encode("k"), "revision": revision }));
    assert_eq!(past.json(200)["kvs"][0]["value"], STANDARD.encode(SECRET));
}

#[test]
fn a_watch_of_a_bucket_without_history_begins_no_earlier_than_its_rights() {
    let site = Site::start(&[]);
    site.admin("create plain");
    let watch = |token: &str, from: u64| watch(&site, token, "plain", &format!("from={from}"));
    let first = site.admin("set plain color blue")[0]["version"].as_u64().unwrap();
    // A watch makes the node keep the latest changes.
    watch(&site.root, first + 1);
    let version = site.admin(&format!("set plain password {SECRET}"))[0]["version"].as_u64().unwrap();
    site.admin("delete plain password");
    let reader = site.token("token create reader --grant plain:read");
    let later = site.admin("set plain color green")[0]["version"].as_u64().unwrap();
    assert!(watch(&site.root, version).contains(SECRET));
    let refused = watch(&reader, version);
    assert!(refused.contains("compacted") && !refused.contains(SECRET), "{refused}");
    assert!(watch(&reader, later).contains("green"));
}

#[test]
fn a_replica_that_is_catching_up_reveals_nothing() {
    let mut site = Site::of(Cluster::start());
    site.consul_put(&site.root, "app/first", "v");
    site.cluster.kill(2);
    until("the bucket has a leader", || site.consul_put(&site.root, "app/second", "v").status == 200);
    let version = store_and_delete(&site);
    let reader = site.token("token create reader --grant consul/app/*:read");
    site.cluster.start_node(2);
    site.cluster.wait_until_listening(2);
    site.node = 2;
    until("the replica refuses the watch", || {
        let reply = watch(&site, &reader, "consul", &format!("prefix=app/&from={version}"));
        assert!(!reply.contains(SECRET), "{reply}");
        reply.contains("compacted")
    });
}

#[test]
fn neither_a_new_bucket_nor_an_extended_token_gives_a_right_to_earlier_changes() {
    let site = Site::start(&[]);
    let expired = site.token("token create expired --grant shop:read --home default --expires 1ms");
    site.admin("create shop");
    let version = site.admin(&format!("set shop password {SECRET}"))[0]["version"].as_u64().unwrap();
    site.admin("drop shop");
    let tenant = site.token("tenant create shop --max-bytes 1MiB");
    site.admin("token update expired --expires 1d");
    for token in [tenant, expired] {
        let reply = watch(&site, &token, "shop", &format!("from={version}"));
        assert!(reply.contains("compacted") && !reply.contains(SECRET), "{reply}");
    }
}

#[test]
fn the_holder_of_a_new_jwt_can_list_and_then_watch() {
    let site = Site::start(&[]);
    let provider = Provider::start();
    site.admin("role create reader --grant default:read");
    site.admin(&format!("issuer create idp --url {} --audience drey", provider.url));
    site.admin("issuer allow idp --claim sub=job --role reader");
    let mut claims = provider.claims("job");
    claims.as_object_mut().unwrap().remove("iat");
    let without_time = provider.key.sign(&claims);
    claims["iat"] = json!(crate::support::provider::now_s());
    for token in [provider.key.sign(&claims), without_time] {
        assert_eq!(site.http(&token, "GET /v1/buckets/default/keys", "").status, 200);
        let version = site.admin("set color green")[0]["version"].as_u64().unwrap();
        let reply = watch(&site, &token, "default", &format!("from={version}"));
        assert!(reply.contains("green"), "{reply}");
    }
}

#[test]
fn a_restored_identity_has_no_right_to_the_earlier_changes_of_its_new_cluster() {
    let former = Site::start(&[]);
    let reader = former.token("token create reader --grant consul/app/*:read");
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("archive.drey");
    former.admin(&format!("backup save {}", archive.display()));
    let site = Site::start(&[]);
    let version = store_and_delete(&site);
    site.admin(&format!("backup restore {} default=former --identities", archive.display()));
    assert_eq!(site.http(&reader, "GET /v1/buckets/consul/keys/app/color", "").text(), "blue");
    let refused = watch(&site, &reader, "consul", &format!("prefix=app/&from={version}"));
    assert!(refused.contains("compacted") && !refused.contains(SECRET), "{refused}");
}
