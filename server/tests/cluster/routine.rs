//! Tests routine operations while a group is being copied, or a replica has stopped advancing.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::support::command_line::{CommandResult, Home, command, finish};
use crate::support::http::{Answer, Client};
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(90);
const KEY: &str = "/v1/buckets/default/keys/key";
/// A reserve above the size of the disk has the effect of a full disk.
const FULL_DISK: &str = "min-free-disk: 900000GiB";

/// Three founders that share a configuration file, and read it again one by one.
struct Operated {
    cluster: Cluster,
    home: Home,
    /// The token of the administrator, once there is one.
    token: Option<String>,
}

impl Operated {
    fn start(settings: &str) -> Operated {
        let home = Home::new();
        home.write("drey.yaml", settings);
        let config = home.path("drey.yaml");
        let cluster = Cluster::start_with(&["--groups", "3", "--config", config.to_str().unwrap()]);
        let operated = Operated { cluster, home, token: None };
        operated.until(|| operated.drey(0, "cluster --check"), |result| result.code == Some(0));
        operated
    }

    fn drey(&self, node: usize, line: &str) -> CommandResult {
        let mut command = command(self.cluster.address(node), line.split_whitespace());
        command.envs(self.token.as_ref().map(|token| ("DREY_TOKEN", token)));
        finish(command.args(["--timeout", "60s"]).spawn().unwrap())
    }

    fn configure(&self, node: usize, settings: &str) {
        self.home.write("drey.yaml", settings);
        let reloaded = self.drey(node, "config reload");
        assert_eq!((reloaded.code, reloaded.err.lines().count()), (Some(0), 1), "{reloaded:?}");
        assert!(reloaded.err.starts_with(&format!("only n{} has read its file again: ", node + 1)), "{reloaded:?}");
    }

    fn http(&self, node: usize) -> Client {
        self.cluster.wait_until_listening(node);
        Client::connect_at_once(self.cluster.address(node).parse().unwrap())
    }

    fn redis(&self, node: usize) -> Redis {
        let stream = TcpStream::connect(self.cluster.address(node)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Redis(BufReader::new(stream))
    }

    fn await_readiness(&self, node: usize, status: u16) -> Answer {
        self.until(|| self.http(node).get("/readyz"), |answer| answer.status == status)
    }

    /// Fills the disk of a node, and waits until the others lead all groups.
    fn fill_disk(&self, node: usize) {
        self.configure(node, FULL_DISK);
        let has_yielded =
            |it: &serde_json::Value| it["leader_count"] == 0 && it["metadata"]["disk_space"] == "exhausted";
        self.until(|| self.drey(node, "node").json(), has_yielded);
    }

    #[track_caller]
    fn until<T: Debug>(&self, mut look: impl FnMut() -> T, is_reached: impl Fn(&T) -> bool) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let seen = look();
            if is_reached(&seen) {
                return seen;
            }
            assert!(Instant::now() < deadline, "{seen:?}\n{}", self.cluster.logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_copy_holds_back_readiness_and_the_removal_of_a_running_voter() {
    let mut nodes = Operated::start("snapshot-rate: 1MiB");
    nodes.home.write("value", vec![7; 4 << 20]);
    // The copy would take over a minute, until the test raises the rate.
    for key in 0..20 {
        let mut set = command(nodes.cluster.address(0), ["set", &key.to_string(), "-", "--timeout", "60s"]);
        finish(set.stdin(std::fs::File::open(nodes.home.path("value")).unwrap()).spawn().unwrap()).done();
    }
    let new = nodes.cluster.join("n4");
    let is_copying = |it: &CommandResult| it.text().contains(r#""to":"n4""#);
    nodes.until(|| nodes.drey(0, "cluster"), is_copying);

    let mut removal = command(nodes.cluster.address(0), ["remove", "n3", "--timeout", "60s"]).spawn().unwrap();
    let mut progress = BufReader::new(removal.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(progress.any(|line| line.starts_with("waiting for n3 to leave") && line.contains("n4 is copying")));
    assert_eq!(nodes.http(new).get("/readyz").status, 503);
    assert!(!nodes.drey(0, "cluster --check").text().contains("healthy"));
    // The leaving member still serves, and still makes a quorum.
    nodes.await_readiness(2, 200);
    assert_eq!(nodes.drey(0, "cluster --can-stop n2 --wait").json()["can_stop"], true);
    nodes.cluster.stop(1);
    nodes.drey(0, "set last yes").done();
    let refused = nodes.drey(0, "cluster --can-stop n3");
    assert_eq!(refused.code, Some(4), "{refused:?}");
    nodes.drey(0, "cluster --can-stop n9").failed(1, &["no member of this name"]);

    nodes.configure(2, "snapshot-rate: 1GiB");
    nodes.configure(0, "snapshot-rate: 1GiB");
    nodes.await_readiness(new, 200);
    assert_eq!(nodes.drey(new, "get last --local").done().text(), "yes");
    assert_eq!(finish(removal).json()["state"], "removed");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_node_with_a_full_disk_sends_its_watchers_away() {
    let nodes = Operated::start("log-level: info");
    let named = |node| nodes.redis(node).request("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").replace(' ', ":");
    let first = named(0);
    let full = nodes.cluster.addresses().iter().position(|address| *address == first).unwrap();
    let other = (full + 1) % 3;
    let mut watch = nodes.redis(full);
    assert_eq!(
        watch.request("GET /v1/buckets/default/watch HTTP/1.1\r\nhost: drey\r\nconnection: close\r\n"),
        "HTTP/1.1 200 OK"
    );
    let mut subscriber = nodes.redis(full);
    assert!(subscriber.request("SUBSCRIBE __keyspace@0__:key").starts_with("subscribe"));
    let mut cache = nodes.redis(full);
    assert_eq!(cache.request("CLIENT TRACKING ON BCAST"), "+OK");

    nodes.fill_disk(full);
    nodes.drey(other, "set key new").done();
    let [watched, ..] = [watch, subscriber, cache].map(|mut connection| {
        let mut rest = String::new();
        connection.0.read_to_string(&mut rest).unwrap();
        rest
    });
    assert!(watched.contains("stopped applying changes"), "{watched}");
    assert!(nodes.await_readiness(full, 503).text().contains("stopped applying changes"));
    nodes.until(|| [full, other].map(named), |addresses| !addresses.contains(&first));
    let is_reported = |it: &CommandResult| it.text().contains(&format!("n{} is not ready", full + 1));
    nodes.until(|| nodes.drey(other, "cluster --check"), |it| is_reported(it) && it.code == Some(3));
    assert_eq!(nodes.drey(other, &format!("cluster --can-stop n{}", other + 1)).code, Some(4));
    nodes.until(|| nodes.redis(full).request("GET key"), |value| value == "new");

    nodes.configure(full, "log-level: info");
    nodes.await_readiness(full, 200);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_node_with_a_full_disk_knows_the_current_tokens() {
    let mut nodes = Operated::start("log-level: info");
    let create = |nodes: &Operated, words| nodes.drey(1, &format!("token create {words}")).text().trim().to_owned();
    nodes.token = Some(create(&nodes, "root --admin"));
    let old = create(&nodes, "old --grant default:read");
    nodes.drey(1, "set key value").done();
    let get = |nodes: &Operated, token: &str, query: &str| {
        nodes.http(0).request(&format!("GET {KEY}{query}"), &format!("authorization: Bearer {token}\r\n"), "").status
    };
    nodes.until(|| get(&nodes, &old, "?read=local"), |status| *status == 200);

    nodes.fill_disk(0);
    nodes.drey(1, "token revoke old").done();
    let new = create(&nodes, "new --grant default:read");
    nodes.until(|| [get(&nodes, &old, ""), get(&nodes, &new, "")], |statuses| *statuses == [401, 200]);

    nodes.await_readiness(0, 503);
    nodes.cluster.kill(1);
    nodes.cluster.kill(2);
    nodes.until(|| get(&nodes, &new, ""), |status| *status == 503);
    let local = |token| get(&nodes, token, "?read=local");
    nodes.until(|| [local(&old), local(&new)], |statuses| *statuses == [401, 200]);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn leaders_follow_the_priorities() {
    let nodes = Operated::start("leader-priority: 1");
    let await_count = |count: u64| nodes.until(|| nodes.drey(2, "node").json(), |node| node["leader_count"] == count);
    nodes.configure(2, "leader-priority: 2");
    await_count(4);
    nodes.configure(2, "leader-priority: 0");
    await_count(0);
}
