//! Consul's API. `.ci/scenarios/consul_comparison.py` compares its replies with those of a real Consul.

mod blocking;
mod headers;
mod moves;
mod newer_calls;
mod permissions;

use serde_json::Value;

use crate::support::command_line::{CommandResult, Home};
use crate::support::http::{Answer, Client};
use crate::support::processes::Cluster;

struct Site {
    cluster: Cluster,
    home: Home,
}

impl Site {
    fn start() -> Site {
        Site { cluster: Cluster::start_single(), home: Home::new() }
    }

    fn run(&self, line: &str) -> CommandResult {
        self.home.drey(&format!("--server {} --timeout 30s --output json {line}", self.cluster.address(0)))
    }

    fn connect(&self) -> Client {
        Client::connect_to(self.cluster.address(0).parse().unwrap())
    }

    fn call(&self, line: &str, body: &str) -> Answer {
        self.connect().request(line, "", body)
    }

    #[track_caller]
    fn write(&self, line: &str, body: &str) {
        assert_eq!(self.call(line, body).text(), "true", "{line}");
    }

    #[track_caller]
    fn key(&self, key: &str) -> Value {
        self.call(&format!("GET /v1/kv/{key}"), "").json(200)[0].clone()
    }

    fn session(&self, body: &str) -> String {
        self.call("PUT /v1/session/create", body).json(200)["ID"].as_str().unwrap().to_owned()
    }
}

#[test]
fn no_unserved_call_looks_like_an_empty_result() {
    let site = Site::start();
    site.run("create consul").noted(&["drey history consul --keep"]);
    let refused = site.call("GET /v1/kv/a", "");
    assert!(refused.status == 500 && refused.text().contains("drey history consul --keep"), "{}", refused.text());
    site.run("history consul --keep 1h").done();
    for (line, status) in [
        ("GET /v1/catalog/services", 501),
        ("GET /v1/health/service/web", 501),
        ("PUT /v1/agent/service/register", 501),
        ("GET /v1/session/other", 501),
        ("PUT /v1/kv/a?dc=dc2", 500),
        ("PUT /v1/kv/a?ns=other", 400),
        ("PUT /v1/kv/a?partition=other", 400),
        ("GET /v1/kv/a?dc=dc1&ns=default", 404),
    ] {
        assert_eq!(site.call(line, "").status, status, "{line}");
    }
}

#[test]
fn an_error_quotes_a_key_as_go_does() {
    let site = Site::start();
    let body = serde_json::json!([{ "KV": { "Verb": "get", "Key": "e\u{301}\u{fe0f} \u{a0}\u{200b}\t" } }]);
    let reply = site.call("PUT /v1/txn", &body.to_string()).json(409);
    assert_eq!(reply["Errors"][0]["What"], "key \"e\u{301}\u{fe0f} \\u00a0\\u200b\\t\" doesn't exist");
}

#[test]
fn a_lock_outlasts_the_puts_of_other_protocols_and_its_delay_a_restart() {
    let mut site = Site::start();
    let [first, second] = [(); 2].map(|()| site.session(r#"{"LockDelay": "60s"}"#));
    site.write(&format!("PUT /v1/kv/lock?acquire={first}&flags=7"), "a");
    site.run("put consul lock b").done();
    assert!(site.key("lock")["Session"] == first && site.key("lock")["Flags"] == 7);
    assert_eq!(site.run("get consul lock").done().json()["ttl_ms"], Value::Null);
    site.write(&format!("PUT /v1/session/destroy/{first}"), "");
    site.cluster.kill(0);
    site.cluster.start_node(0);
    site.cluster.wait_until_listening(0);
    assert_eq!(site.run("get consul lock").done().json()["value"], "b");
    assert_eq!(site.call(&format!("PUT /v1/kv/lock?acquire={second}"), "").text(), "false");
    assert_eq!(site.key("lock")["Session"], Value::Null);
}

#[test]
fn a_lock_outlasts_reverts_default_ttls_and_evictions_and_is_released_in_a_full_bucket() {
    let site = Site::start();
    let session = site.session("");
    site.write("PUT /v1/kv/state", "good");
    let version = site.key("state")["ModifyIndex"].clone();
    site.write(&format!("PUT /v1/kv/lock?acquire={session}"), "");
    site.write("PUT /v1/kv/state", "bad");
    let reverted = site.run(&format!("revert consul --to {version} --yes"));
    assert!(
        reverted.code == Some(3) && reverted.err.contains("1 key that a lease or a lock holds"),
        "{}",
        reverted.err
    );
    assert_eq!(site.key("state")["Value"], "Z29vZA==");
    site.run("update consul --ttl 1h").done();
    site.run("put consul lock a").done();
    assert_eq!(site.run("get consul lock").done().json()["ttl_ms"], Value::Null);
    site.run("put consul lock b --ttl 1h").done();
    let version = site.run("put consul page c --ttl 2h").done().json()["version"].clone();
    site.run("update consul --max-bytes 1 --evict").done();
    assert_eq!(site.call(&format!("GET /v1/kv/page?index={version}"), "").status, 404);
    assert_eq!(site.call("PUT /v1/kv/more", "").status, 500);
    site.write(&format!("PUT /v1/kv/lock?release={session}"), "done");
}

#[test]
fn keys_are_escaped_as_consul_escapes_them() {
    let site = Site::start();
    site.write("PUT /v1/kv/%3Ca%3E%26%22%E2%80%A8%E2%80%A9%E2%82%AC", "");
    assert_eq!(site.call("GET /v1/kv/?keys", "").text(), r#"["\u003ca\u003e\u0026\"\u2028\u2029€"]"#);
}
