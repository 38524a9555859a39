//! Tests that a backup brings the identities back, and only where that is safe.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::command_line::{CommandResult, Home};
use crate::support::http::Client;
use crate::support::processes::Cluster;

/// A node, and a directory for the tokens and archives of its users.
struct Site<'a> {
    cluster: Cluster,
    home: &'a Home,
}

impl Site<'_> {
    fn start(home: &Home) -> Site<'_> {
        let cluster = Cluster::start_single();
        cluster.command(0, &["set", "k", "v"]);
        cluster.command(0, &["delete", "k"]);
        Site { cluster, home }
    }

    /// Runs a command with the token of an identity, or without any.
    fn run(&self, identity: &str, line: &str) -> CommandResult {
        let token = if identity.is_empty() { String::new() } else { format!("--token-file {identity}") };
        self.home.drey(&format!("--server {} --timeout 20s --output json {token} {line}", self.cluster.address(0)))
    }

    fn json(&self, identity: &str, line: &str) -> Value {
        let result = self.run(identity, line);
        assert_eq!(result.code, Some(0), "{result:?}");
        result.json()
    }

    /// Creates an identity, and keeps its token in a file.
    fn create(&self, creator: &str, file: &str, arguments: &str) {
        let created = self.json(creator, &format!("token create {arguments}"));
        self.home.write(file, created["token"].as_str().unwrap());
    }

    fn can_read(&self, identity: &str) -> bool {
        self.run(identity, "get orders first").code == Some(0)
    }

    /// Starts a node with data and two identities, and saves it to `all.drey`.
    fn saved(home: &Home) -> Site<'_> {
        let site = Site::start(home);
        site.create("", "root", "root --admin");
        site.json("root", "create orders");
        site.json("root", "set orders first apples");
        site.create("root", "app", "app --grant orders:read");
        site.json("root", "backup save all.drey");
        site
    }
}

#[test]
fn a_new_cluster_gets_the_identities_with_their_grants() {
    let home = Home::new();
    drop(Site::saved(&home));
    let new = Site::start(&home);
    assert_eq!(new.json("", "backup verify all.drey")["identities"], 2);
    assert_eq!(new.json("", "backup restore all.drey"), json!({"buckets": 2, "keys": 1, "identities": 2}));
    assert_eq!(["app", "root", ""].map(|identity| new.can_read(identity)), [true, true, false]);
    assert!(new.run("app", "set orders first pears").err.contains("permission_denied"));
}

#[test]
fn a_restore_of_buckets_alone_leaves_a_cluster_open() {
    let home = Home::new();
    Site::saved(&home).json("root", "backup save orders.drey orders");
    for arguments in ["all.drey --no-identities", "all.drey orders", "orders.drey"] {
        let new = Site::start(&home);
        assert!(new.run("", "backup restore orders.drey --identities").err.contains("has no identities"));
        assert_eq!(new.json("", &format!("backup restore {arguments}")).get("identities"), None);
        assert!(new.can_read(""), "{arguments}");
    }
}

#[test]
fn a_cluster_in_use_gets_identities_on_request_and_keeps_its_own() {
    let home = Home::new();
    drop(Site::saved(&home));
    let other = Site::start(&home);
    other.create("", "other-root", "root --admin");
    other.json("other-root", "create invoices");
    assert_eq!(other.json("other-root", "backup restore all.drey")["omitted_identities"], 2);
    assert!(!other.can_read("app"));
    let restored = other.json("other-root", "backup restore all.drey --replace --identities");
    assert_eq!((&restored["identities"], &restored["omitted_identities"]), (&json!(1), &json!(1)));
    assert_eq!(["app", "other-root", "root"].map(|identity| other.can_read(identity)), [true, true, false]);
}

#[test]
fn a_revoked_identity_does_not_come_back() {
    let home = Home::new();
    let site = Site::saved(&home);
    site.json("root", "token revoke app");
    let restored = site.json("root", "backup restore all.drey --replace --identities");
    assert_eq!(restored["omitted_identities"], 1);
    let until = Instant::now() + Duration::from_secs(20);
    while !site.cluster.log(0).contains("without the identities app") {
        assert!(Instant::now() < until, "{}", site.cluster.log(0));
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(!site.can_read("app"));
}

#[test]
fn the_tokens_and_passwords_of_an_earlier_backup_still_work() {
    let home = Home::new();
    home.write("earlier.drey", include_bytes!("../../../tests/compat/identities.drey"));
    home.write("root", "0123456789-0123456789-0123456789-0123456789");
    let new = Site::start(&home);
    new.json("", "backup restore earlier.drey");
    assert!(new.can_read("root"));
    let as_app = format!("authorization: Basic {}\r\n", STANDARD.encode("app:an old password"));
    let mut http = Client::connect_to(new.cluster.address(0).parse().unwrap());
    assert_eq!(http.request("GET /v1/buckets/orders/keys/first", &as_app, "").text(), "apples");
}
