//! Tests where an import from a running server puts its keys, and what it advises. A second node plays that server.

use serde_json::json;

use crate::redis::server::Server;
use crate::support::command_line::{CommandResult, Home};
use crate::support::http::Client;
use crate::support::ports::reserve_address;

fn drey(home: &Home, server: &Server, line: &str) -> CommandResult {
    home.drey(&format!("--server {} --timeout 60s {line}", server.address()))
}

#[test]
fn a_database_that_a_url_names_arrives_where_select_finds_it() {
    let (home, source, target) = (Home::new(), Server::start(), Server::start());
    source.connect().check("SET shared zero\r\nSELECT 1\r\nSET shared one", "+OK +OK +OK");
    for database in [0, 1] {
        drey(&home, &target, &format!("import redis://{}/{database}", source.address())).done();
    }
    target.connect().check("GET shared\r\nSELECT 1\r\nGET shared", "$4 zero +OK $3 one");
}

#[test]
fn an_import_from_etcd_names_the_identities_that_use_another_keyspace() {
    let (home, source, target) = (Home::new(), Server::start(), Server::start());
    Client::connect_to(source.address()).request("POST /v3/kv/put", "", r#"{"key":"YQ=="}"#).json(200);
    home.write("root", drey(&home, &target, "token create root --admin --output text").out);
    let as_root = |line: &str| drey(&home, &target, &format!("--token-file root {line}"));
    for (name, keyspace) in [("patroni", "patroni"), ("plane", "etcd")] {
        assert_eq!(as_root(&format!("token create {name} --grant {keyspace}:write")).code, Some(0));
    }
    let imported = as_root(&format!("import etcd://{} --once", source.address()));
    assert_eq!(imported.json()["identities_elsewhere"], json!({"patroni": "patroni"}));
}

#[test]
fn an_import_from_etcd_that_has_copied_nothing_does_not_advise_to_finish() {
    let (home, target) = (Home::new(), Server::start());
    let failed = drey(&home, &target, &format!("import etcd://{}", reserve_address()));
    assert_eq!(failed.code, Some(4), "{failed:?}");
    assert!(failed.err.contains("etcdctl endpoint health") && !failed.err.contains("--finish"), "{failed:?}");
}
