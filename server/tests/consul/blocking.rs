//! Indexes and blocking queries. A query that waits by mistake fails at the timeout of its connection.

use std::time::{Duration, Instant};

use super::Site;
use crate::support::command_line::Home;
use crate::support::http::{Answer, Client};
use crate::support::processes::Cluster;
use crate::support::server::TIMEOUT;

fn index(answer: &Answer) -> u64 {
    answer.headers["x-consul-index"].parse().unwrap()
}

#[test]
fn a_query_waits_for_its_own_keys() {
    let site = Site::start();
    site.write("PUT /v1/kv/other", "");
    for target in ["app/a?", "app/?recurse", "app/?keys", "app/?keys&separator=/"] {
        for (change, status) in [("PUT /v1/kv/app/a", 200), ("DELETE /v1/kv/app/a", 404)] {
            let known = index(&site.call(&format!("GET /v1/kv/{target}"), ""));
            let line = format!("GET /v1/kv/{target}&index={known}");
            let mut waiting = site.connect();
            waiting.send(format!("{line} HTTP/1.1\r\nhost: drey\r\n\r\n").as_bytes());
            site.write("PUT /v1/kv/other", &line);
            assert_eq!(index(&site.call(&format!("{line}&wait=50ms"), "")), known, "{line}");
            site.write(change, "");
            for answer in [waiting.receive(true), site.call(&line, "")] {
                assert!(answer.status == status && index(&answer) > known, "{line} after {change}");
            }
        }
    }
}

#[test]
fn neither_a_compaction_nor_a_foreign_index_hides_a_deletion() {
    let site = Site::start();
    for key in ["app/a", "app/b"] {
        site.write(&format!("PUT /v1/kv/{key}"), "");
    }
    let known = index(&site.call("GET /v1/kv/app/?keys", ""));
    site.write("DELETE /v1/kv/app/a", "");
    site.write("PUT /v1/kv/other", "");
    site.run(&format!("compact consul --to {}", site.key("other")["ModifyIndex"])).done();
    for given in [known, 1, 4_711, u64::MAX] {
        let answer = site.call(&format!("GET /v1/kv/app/?keys&index={given}"), "");
        assert!(answer.text() == r#"["app/b"]"# && index(&answer) > known, "{given}");
    }
}

#[test]
fn a_key_that_came_and_went_ends_a_query() {
    let site = Site::start();
    site.write("PUT /v1/kv/other", "");
    let known = index(&site.call("GET /v1/kv/brief", ""));
    site.write("PUT /v1/kv/brief", "");
    site.write("DELETE /v1/kv/brief", "");
    assert!(index(&site.call(&format!("GET /v1/kv/brief?index={known}"), "")) > known);
}

/// A query with the index that it has got.
struct Watch {
    target: String,
    known: u64,
}

impl Watch {
    fn begin(client: &mut Client, target: &str) -> Watch {
        Watch { target: format!("/v1/{target}"), known: index(&client.get(&format!("/v1/{target}"))) }
    }

    #[track_caller]
    fn assert_waits(&self, client: &mut Client) {
        let began = Instant::now();
        let answer = client.get(&format!("{}&index={}&wait=50ms", self.target, self.known));
        assert_eq!(index(&answer), self.known, "{}", self.target);
        assert!(began.elapsed() >= Duration::from_millis(50), "{} has not waited", self.target);
    }

    /// Sends the query without a time limit.
    fn send(&self, client: &mut Client) {
        client.send(format!("GET {}&index={} HTTP/1.1\r\nhost: drey\r\n\r\n", self.target, self.known).as_bytes());
    }

    #[track_caller]
    fn assert_wakes(&self, client: &mut Client) {
        self.send(client);
        assert!(index(&client.receive(true)) > self.known, "{}", self.target);
    }
}

impl Site {
    /// Removes all earlier changes from the history.
    fn move_history_on(&self) {
        for value in ["1", "2"] {
            self.write("PUT /v1/kv/other", value);
        }
        self.run(&format!("compact consul --to {}", self.key("other")["ModifyIndex"])).done();
    }

    /// Begins a query of each kind. The last change of `app/` is a put, and that of `thinned/` a deletion.
    fn watch_each_kind(&self) -> Vec<Watch> {
        for key in ["thinned/a", "thinned/b", "app/a", "app/b/c", "gone"] {
            self.write(&format!("PUT /v1/kv/{key}"), "");
        }
        self.write("DELETE /v1/kv/thinned/b", "");
        self.write("DELETE /v1/kv/gone", "");
        let targets = [
            "app/a?",
            "app/?recurse",
            "app/?keys",
            "app/?keys&separator=/",
            "thinned/?recurse",
            "gone?",
            "gone?recurse",
            "never?",
            "never/?keys&stale",
        ];
        targets.map(|target| Watch::begin(&mut self.connect(), &format!("kv/{target}"))).into()
    }
}

#[test]
fn a_query_keeps_its_index_when_the_history_moves_on() {
    let site = Site::start();
    let watches = site.watch_each_kind();
    for _ in 0..2 {
        site.move_history_on();
        watches.iter().for_each(|watch| watch.assert_waits(&mut site.connect()));
    }
}

#[test]
fn a_query_wakes_for_a_deletion_that_has_left_the_history() {
    let site = Site::start();
    for key in ["app/a", "app/b"] {
        site.write(&format!("PUT /v1/kv/{key}"), "");
    }
    let mut client = site.connect();
    // The node first learns that the key is missing, at another index.
    let before = Watch::begin(&mut client, "kv/brief?");
    site.write("PUT /v1/kv/brief", "");
    let targets = ["kv/app/?recurse", "kv/app/?keys", "kv/app/?keys&separator=/", "kv/brief?", "kv/brief?recurse"];
    let watches = targets.map(|target| Watch::begin(&mut client, target));
    site.move_history_on();
    watches.iter().for_each(|watch| watch.assert_waits(&mut client));
    site.write("DELETE /v1/kv/app/a", "");
    site.write("DELETE /v1/kv/brief", "");
    site.move_history_on();
    before.assert_waits(&mut client);
    watches.iter().for_each(|watch| watch.assert_wakes(&mut client));
}

#[test]
fn a_query_outlasts_the_creation_of_the_bucket_and_a_compaction_and_then_gets_its_change() {
    let site = Site::start();
    let mut client = site.connect();
    Watch::begin(&mut client, "kv/app/?keys").send(&mut client);
    site.move_history_on();
    site.write("PUT /v1/kv/app/a", "");
    assert_eq!(client.receive(true).text(), r#"["app/a"]"#);
}

#[test]
fn a_query_keeps_its_index_after_a_stop() {
    let mut site = Site::start();
    let watches = site.watch_each_kind();
    site.move_history_on();
    site.cluster.stop(0);
    site.cluster.start_node(0);
    site.cluster.wait_until_listening(0);
    watches.iter().for_each(|watch| watch.assert_waits(&mut site.connect()));
}

#[test]
fn a_query_keeps_its_index_after_a_crash() {
    let mut site = Site::start();
    site.write("PUT /v1/kv/app/a", "");
    let watch = Watch::begin(&mut site.connect(), "kv/app/?recurse");
    site.move_history_on();
    let deadline = Instant::now() + TIMEOUT;
    while !site.cluster.data_dir(0).join("known-indexes.json").exists() {
        assert!(Instant::now() < deadline, "the node does not save its indexes");
        std::thread::sleep(Duration::from_millis(10));
    }
    site.cluster.kill(0);
    site.cluster.start_node(0);
    site.cluster.wait_until_listening(0);
    watch.assert_waits(&mut site.connect());
}

#[tokio::test]
async fn a_query_keeps_its_index_at_a_node_that_has_never_seen_it() {
    let site = Site { cluster: Cluster::start(), home: Home::new() };
    for node in 0..3 {
        site.cluster.wait_until_settled(node, 3, TIMEOUT).await;
    }
    let watches = site.watch_each_kind();
    site.move_history_on();
    let connect = |node| Client::connect_to(site.cluster.address(node).parse().unwrap());
    watches.iter().for_each(|watch| watch.assert_waits(&mut connect(1)));
    site.write("DELETE /v1/kv/app/a", "");
    site.move_history_on();
    watches[..4].iter().for_each(|watch| watch.assert_wakes(&mut connect(2)));
}

#[test]
fn a_query_keeps_its_index_when_the_search_of_the_history_gets_shorter() {
    let site = Site::start();
    for letter in ["a", "b", "c"] {
        site.write("PUT /v1/kv/app/large", &letter.repeat(600 << 10));
    }
    let last_change = site.key("app/large")["ModifyIndex"].as_u64().unwrap();
    site.write("PUT /v1/kv/other", "");
    let watch = Watch::begin(&mut site.connect(), "kv/app/?keys");
    assert!(watch.known > last_change);
    site.run(&format!("compact consul --to {last_change}")).done();
    let deadline = Instant::now() + TIMEOUT;
    while index(&site.call("GET /v1/kv/app/?keys", "")) != last_change {
        assert!(Instant::now() < deadline, "the former values are not removed");
        std::thread::sleep(Duration::from_millis(10));
    }
    watch.assert_waits(&mut site.connect());
}

#[test]
fn a_query_wakes_for_a_key_that_a_restore_has_lost() {
    let site = Site::start();
    site.write("PUT /v1/kv/other", "");
    site.run("backup save saved consul").done();
    site.write("PUT /v1/kv/lost", "");
    let watch = Watch::begin(&mut site.connect(), "kv/lost?");
    site.run("drop consul").done();
    site.run("backup restore saved").done();
    watch.assert_wakes(&mut site.connect());
}

#[test]
fn a_query_waits_for_its_own_sessions() {
    let site = Site::start();
    let own = site.session(r#"{"Node": "own"}"#);
    let mut client = site.connect();
    let watches =
        [&format!("session/info/{own}?"), "session/node/own?"].map(|target| Watch::begin(&mut client, target));
    let all = Watch::begin(&mut client, "session/list?");
    site.call("PUT /v1/session/create", r#"{"Node": "other"}"#).json(200);
    watches.iter().for_each(|watch| watch.assert_waits(&mut client));
    all.assert_wakes(&mut client);
    let all = Watch::begin(&mut client, "session/list?");
    // A lease of etcd's API moves the index of sessions, as a lock delay does.
    client.request("POST /v3/lease/grant", "drey-bucket: consul\r\n", r#"{"TTL": 900}"#).json(200);
    watches.iter().chain([&all]).for_each(|watch| watch.assert_waits(&mut client));
    site.write(&format!("PUT /v1/session/destroy/{own}"), "");
    watches.iter().chain([&all]).for_each(|watch| watch.assert_wakes(&mut client));
}

#[test]
fn a_session_that_came_and_went_ends_a_query() {
    let site = Site::start();
    site.session("");
    let watch = Watch::begin(&mut site.connect(), "session/list?");
    site.write(&format!("PUT /v1/session/destroy/{}", site.session("")), "");
    watch.assert_wakes(&mut site.connect());
}
