//! A cluster with an administrator, and short calls of each protocol with a token.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::command_line::{CommandResult, Home};
use super::http::{Answer, Client};
use super::processes::Cluster;
use super::redis::Redis;

const WITHIN: Duration = Duration::from_secs(40);

pub(crate) struct Site {
    pub cluster: Cluster,
    /// The directory of the commands. The file `root` has the administrator's token.
    pub home: Home,
    pub root: String,
    /// The node that gets the calls.
    pub node: usize,
}

/// Waits until a condition holds.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + WITHIN;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns whether the node closes a connection instead of answering a command.
pub(crate) fn is_closed(redis: &mut Redis) -> bool {
    _ = redis.0.get_mut().write_all(b"PING\r\n");
    !matches!(redis.0.read(&mut [0; 256]), Ok(1..))
}

impl Site {
    pub(crate) fn start(options: &[&str]) -> Site {
        Site::of(Cluster::start_single_with(options))
    }

    pub(crate) fn of(cluster: Cluster) -> Site {
        let mut site = Site { cluster, home: Home::new(), root: String::new(), node: 0 };
        site.wait_for_format();
        let created = site.home.drey(&format!("--server {} --timeout 30s token create root --admin", site.address()));
        site.root = created.done().text().trim().to_owned();
        site.home.write("root", &site.root);
        site
    }

    /// A new cluster raises its format a moment after it is ready.
    pub(crate) fn wait_for_format(&self) {
        until("the cluster has the newest format", || {
            let line = format!("--server {} --timeout 30s --output json cluster", self.address());
            self.home.drey(&line).done().json()["format"] == drey_core::format::FORMAT
        });
    }

    pub(crate) fn address(&self) -> &str {
        self.cluster.address(self.node)
    }

    /// Runs a command with a token.
    pub(crate) fn run(&self, token: &str, line: &str) -> CommandResult {
        self.home.write("token", token);
        self.home.drey(&format!("--server {} --timeout 30s --output json --token-file token {line}", self.address()))
    }

    /// Runs a command of the administrator that must succeed, and returns its lines.
    pub(crate) fn admin(&self, line: &str) -> Vec<Value> {
        let result = self.run(&self.root, line);
        assert_eq!(result.code, Some(0), "{line}: {result:?}");
        result.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs a command that prints a new token.
    pub(crate) fn token(&self, line: &str) -> String {
        self.admin(line)[0]["token"].as_str().unwrap().to_owned()
    }

    /// Returns the value of a key, as the administrator sees it.
    pub(crate) fn value(&self, bucket: &str, key: &str) -> Option<String> {
        let answer = self.http(&self.root, &format!("GET /v1/buckets/{bucket}/keys/{key}"), "");
        (answer.status == 200).then(|| answer.text().to_owned())
    }

    pub(crate) fn connect(&self) -> Redis {
        Redis(BufReader::new(TcpStream::connect(self.address()).unwrap()))
    }

    /// Returns a Redis connection that has logged in with these arguments of `AUTH`.
    pub(crate) fn redis(&self, login: &str) -> Redis {
        let mut redis = self.connect();
        assert_eq!(redis.request(&format!("AUTH {login}")), "+OK");
        redis
    }

    pub(crate) fn http(&self, token: &str, line: &str, body: &str) -> Answer {
        self.request(line, &format!("authorization: Bearer {token}\r\n"), body)
    }

    /// Logs in as the dashboard does. Returns the headers of the session.
    pub(crate) fn log_in(&self, token: &str) -> String {
        let login = self.request("POST /login", "", &json!({ "token": token }).to_string());
        let cookie = login.headers["set-cookie"].split(';').next().unwrap();
        format!("cookie: {cookie}\r\ndrey-dashboard: {}\r\n", login.json(200)["session_key"].as_str().unwrap())
    }

    pub(crate) fn request(&self, line: &str, headers: &str, body: &str) -> Answer {
        Client::connect_to(self.address().parse().unwrap()).request(line, headers, body)
    }

    pub(crate) fn etcd(&self, token: &str, call: &str, request: &Value) -> Answer {
        self.http(token, &format!("POST /v3/{call}"), &request.to_string())
    }

    pub(crate) fn etcd_put(&self, token: &str, key: &str, value: &str) -> Answer {
        self.etcd(token, "kv/put", &json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(value) }))
    }

    pub(crate) fn etcd_get(&self, token: &str, key: &str) -> Option<String> {
        let answer = self.etcd(token, "kv/range", &json!({ "key": STANDARD.encode(key) }));
        let found: Value = serde_json::from_slice(&answer.body).unwrap();
        Some(String::from_utf8(STANDARD.decode(found["kvs"][0]["value"].as_str()?).unwrap()).unwrap())
    }

    pub(crate) fn consul_put(&self, token: &str, key: &str, value: &str) -> Answer {
        self.http(token, &format!("PUT /v1/kv/{key}"), value)
    }

    pub(crate) fn consul_get(&self, token: &str, key: &str) -> Option<String> {
        let answer = self.http(token, &format!("GET /v1/kv/{key}?raw"), "");
        (answer.status == 200).then(|| answer.text().to_owned())
    }
}
