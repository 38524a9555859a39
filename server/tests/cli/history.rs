//! Reads the past, and undoes mistakes.

use serde_json::{Value, json};

use crate::support::command_line::{CommandResult, Home};
use crate::support::processes::Cluster;
use crate::support::server::Server;

fn lines(result: CommandResult) -> Vec<Value> {
    result.done().text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_mistake_is_found_and_reverted() {
    let (server, home) = (Server::start(), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", server.address()));
    run("create config --history 7d --ttl 1h").done();
    for line in ["set config a/color blue", "set config a/size 1", "set config b x", "expire config b never"] {
        run(line).done();
    }
    let good = run("set config lock me --ttl 1ms").done().json()["version"].clone();
    run(&format!("watch config lock --from {good} --count 2")).done();
    for line in ["set config a/color red", "delete config --all", "set config a/new 2"] {
        run(line).done();
    }
    assert_eq!(run(&format!("get config a/color --at {good}")).done().text(), "blue");
    assert_eq!(run(&format!("scan config --at {good} --match a/* --count")).done().json(), 2);
    let versions: Vec<Value> =
        lines(run("history config a/color")).iter().map(|it| json!([it["kind"], it["value"]])).collect();
    assert_eq!(json!(versions), json!([["clear", null], ["put", "red"], ["put", "blue"]]));
    assert_eq!(lines(run(&format!("history config a/color --since {good}"))).len(), 2);

    let differing =
        || json!(lines(run(&format!("diff config --since {good}"))).iter().map(|it| &it["key"]).collect::<Vec<_>>());
    let unconfirmed = run(&format!("revert config --to {good}"));
    assert!(unconfirmed.code == Some(5) && unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
    run(&format!("revert config --to {good} --prefix= --yes")).failed(2, &["empty"]);
    for (options, left) in [
        ("--dry-run", json!(["a/color", "a/new", "a/size", "b", "lock"])),
        ("a/size --yes", json!(["a/color", "a/new", "b", "lock"])),
        ("--prefix a/ --expiring --yes", json!(["b", "lock"])),
        ("--yes", json!(["lock"])),
    ] {
        run(&format!("revert config --to {good} {options}")).done();
        assert_eq!(differing(), left, "{options}");
    }

    run("expire config a/size 5m").done();
    assert_eq!(differing(), json!(["a/size", "lock"]));
    run(&format!("get config a/new --at {good}")).failed(1, &["did not exist"]);
    run("get config b --at 99999").failed(5, &["future_version"]);
    let first = run("compact config --to now").done().json()["history"]["first_version"].clone();
    for at in [&good.to_string(), "10m"] {
        run(&format!("get config b --at {at}")).failed(5, &["compacted", &format!("first kept version is {first}")]);
    }
    run("history config --off").done();
    run("diff config --since 1m").failed(5, &["no_history", "drey history config --keep 7d"]);
}

#[test]
fn the_history_of_a_stopped_node_is_recovered_and_needs_permissions() {
    let (mut cluster, server, home) = (Cluster::start_single(), Server::start(), Home::new());
    cluster.metrics(0);
    cluster.command(0, &["history", "default", "--keep", "1h"]);
    let version = cluster.command(0, &["set", "k", "old"])["version"].clone();
    cluster.command(0, &["set", "k", "new"]);
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", cluster.address(0)));
    home.write("root", run("token create root --admin --output json").json()["token"].as_str().unwrap());
    for (name, grant) in [("writer", "default:write"), ("other", "other:admin")] {
        let created = run(&format!("token create {name} --grant {grant} --token-file root --output json"));
        home.write(name, created.json()["token"].as_str().unwrap());
    }
    for line in ["history default --off", "compact default --to now", "create new --history 1h"] {
        run(&format!("{line} --token-file writer")).failed(5, &["permission_denied"]);
    }
    run("history default k --token-file writer").done();
    run("history default k --token-file other").failed(5, &["permission_denied"]);

    cluster.kill(0);
    home.drey(&format!("recover --data-dir {} --save saved", cluster.data_dir(0).display())).done();
    let run = |line: &str| home.drey(&format!("{line} --server {} --timeout 60s", server.address())).done();
    run("backup restore saved.history");
    assert_eq!([run(&format!("get k --at {version}")).text(), run("get k").text()], ["old", "new"]);
}
