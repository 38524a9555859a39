//! A bucket under test, and a short way to reach it with each protocol.

use std::io::BufReader;
use std::net::TcpStream;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use drey_client::proto::{ImportRequest, ReplicateRequest};
use serde_json::Value;

use crate::support::command_line::Home;
use crate::support::http;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;
use crate::support::server::run;

/// The result of a call, or the text of its error.
pub(super) type Outcome<T = String> = Result<T, String>;

pub(super) const OPTIONS: &[&str] = &["--groups", "2", "--shards", "1"];

pub(super) fn start_node() -> Cluster {
    let cluster = Cluster::start_single_with(OPTIONS);
    wait_until_serving(&cluster);
    cluster
}

/// Waits until the last node of a cluster takes all kinds of writes.
pub(super) fn wait_until_serving(cluster: &Cluster) {
    let node = *cluster.running().last().unwrap();
    cluster.wait_until_listening(node);
    http::Client::connect_to(cluster.address(node).parse().unwrap());
}

/// Returns bytes as the JSON of etcd and Consul has them.
pub(super) fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

#[derive(Clone)]
pub(super) struct Subject {
    address: String,
    pub name: String,
}

impl Subject {
    /// Names a bucket at the last running node.
    pub(super) fn new(cluster: &Cluster, name: String) -> Subject {
        Subject { address: cluster.address(*cluster.running().last().unwrap()).to_owned(), name }
    }

    /// Returns the bucket that gets a copy of this one.
    pub(super) fn copy(&self) -> Subject {
        Subject { address: self.address.clone(), name: format!("{}-copy", self.name) }
    }

    /// Sends a request of etcd's gateway or of Consul's API.
    pub(super) fn http(&self, line: &str, body: &str) -> Outcome {
        let mut client = http::Client::connect_at_once(self.address.parse().unwrap());
        let answer = client.request(line, &format!("drey-bucket: {}\r\n", self.name), body);
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        if answer.status < 300 { Ok(text) } else { Err(text) }
    }

    /// Sends a request of REST for a path below that of the bucket.
    pub(super) fn rest(&self, method: &str, path: &str, body: &str) -> Outcome {
        self.http(&format!("{method} /v1/buckets/{}{path}", self.name), body)
    }

    pub(super) fn etcd(&self, call: &str, body: &Value) -> Outcome<Value> {
        self.http(&format!("POST /v3/{call}"), &body.to_string()).map(|text| serde_json::from_str(&text).unwrap())
    }

    /// Sends commands on one connection until one fails. Returns the last reply.
    pub(super) fn redis(&self, commands: &[&str]) -> Outcome {
        let mut redis = Redis(BufReader::new(TcpStream::connect(&self.address).unwrap()));
        let mut reply = redis.request(&format!("SELECT {}", self.name));
        let is_error = |reply: &str| reply.starts_with('-') || reply.contains(" -");
        for command in commands {
            if !is_error(&reply) {
                reply = redis.request(command);
            }
        }
        if is_error(&reply) { Err(reply) } else { Ok(reply) }
    }

    /// Runs a command, in which `@` stands for the bucket. Returns all that it has printed.
    pub(super) fn drey(&self, home: &Home, line: &str) -> Outcome {
        let line = line.replace('@', &self.name);
        // A command waits for a keyspace that is being copied until its timeout.
        let timeout = if self.name.starts_with("etcd-first") && self.contents().is_none() { "1s" } else { "60s" };
        let result = home.drey(&format!("--server {} --timeout {timeout} --output json {line}", self.address));
        let text = format!("{}{}", result.text(), result.err);
        if result.code == Some(0) { Ok(text) } else { Err(text) }
    }

    /// Does a step of an import from etcd.
    pub(super) fn import(&self, request: ImportRequest) -> Outcome<()> {
        self.with_client(async |bucket| bucket.import(request).await.map(drop))
    }

    /// Does a step of an import from Redis.
    pub(super) fn replicate(&self, request: ReplicateRequest) -> Outcome<()> {
        self.with_client(async |bucket| drey_client::replicate(bucket, request).await.map(drop))
    }

    /// Makes a call of gRPC.
    pub(super) fn with_client(
        &self,
        call: impl AsyncFnOnce(&drey_client::Bucket) -> Result<(), drey_client::Error>,
    ) -> Outcome<()> {
        run(async {
            let client = drey_client::Client::builder([&self.address]).connect().unwrap();
            call(&client.bucket(&self.name)).await.map_err(|error| error.to_string())
        })
    }

    /// Returns the keys of the bucket with their values and versions, if it can be read.
    pub(super) fn contents(&self) -> Option<Vec<Value>> {
        let listing: Value = serde_json::from_str(&self.rest("GET", "/keys", "").ok()?).unwrap();
        let without_ttl = |entry: &Value| Value::from(["key", "value", "version"].map(|field| entry[field].clone()));
        Some(listing["entries"].as_array().unwrap().iter().map(without_ttl).collect())
    }
}
