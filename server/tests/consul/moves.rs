//! Flags and sessions through imports, reverts and backups.

use serde_json::{Value, json};

use super::Site;

#[test]
fn an_import_keeps_flags_and_says_if_clients_would_not_see_it() {
    let source = Site::start();
    source.home.write("keys.json", json!([{"key": "app/a", "flags": u64::MAX, "value": "Ymx1ZQ=="}]).to_string());
    assert!(source.run("import keys.json").err.contains("keys with flags"));
    let misplaced = source.run("import keys.json --accept-losses").noted(&["drey import consul keys.json"]);
    assert!(misplaced.text().contains("Consul's clients do not see"));
    assert_eq!(source.run("import consul keys.json").done().json()["notes"], json!([]));

    let target = Site::start();
    let url = format!("consul://{}", source.cluster.address(0));
    target.run(&format!("import {url}")).done();
    assert!(target.key("app/a")["Flags"] == u64::MAX && target.key("app/a")["Value"] == "Ymx1ZQ==");
    target.run(&format!("compare {url}")).done();
    target.write("PUT /v1/kv/app/a?flags=2", "blue");
    let compared = target.run(&format!("compare {url}/app/"));
    assert!(compared.code == Some(3) && compared.text().contains("and 2 in drey"), "{}", compared.text());
}

#[test]
fn a_revert_brings_back_values_with_their_flags() {
    let site = Site::start();
    site.write("PUT /v1/kv/deleted?flags=1", "good");
    site.write("PUT /v1/kv/state?flags=2", "good");
    let version = site.key("state")["ModifyIndex"].clone();
    site.write("DELETE /v1/kv/deleted", "");
    site.write("PUT /v1/kv/state?flags=3", "bad");
    site.run(&format!("revert consul --to {version} --yes")).done();
    for (key, flags) in [("deleted", 1), ("state", 2)] {
        assert!(site.key(key)["Flags"] == flags && site.key(key)["Value"] == "Z29vZA==", "{}", site.key(key));
    }
}

#[test]
fn flags_and_sessions_survive_a_backup() {
    let source = Site::start();
    let sessions = ["release", "delete"].map(|behavior| {
        let session = source.session(&json!({"Name": "worker", "TTL": "1h", "Behavior": behavior}).to_string());
        source.write(&format!("PUT /v1/kv/{behavior}?acquire={session}&flags={}", u64::MAX), "held");
        session
    });
    // One key is in the first state of the history, and the other in a change.
    source.run(&format!("compact consul --to {}", source.key("delete")["ModifyIndex"])).done();
    source.run("backup save all.drey").done();
    let target = Site::start();
    target.run(&format!("backup restore {}", source.home.path("all.drey").display())).done();
    assert_eq!(target.call("GET /v1/session/list", "").json(200), source.call("GET /v1/session/list", "").json(200));
    for (key, session) in ["release", "delete"].into_iter().zip(sessions) {
        for field in ["Value", "Flags", "Session", "LockIndex", "CreateIndex"] {
            assert_eq!(target.key(key)[field], source.key(key)[field], "{field} of {key}");
        }
        target.call(&format!("PUT /v1/session/renew/{session}"), "").json(200);
        target.write(&format!("PUT /v1/session/destroy/{session}"), "");
    }
    assert_eq!(target.call("GET /v1/kv/?keys", "").json(200), json!(["release"]));
    assert_eq!(target.key("release")["Session"], Value::Null);
}

#[test]
fn an_export_carries_flags_and_a_copy_does_not_drop_them_unasked() {
    let site = Site::start();
    site.write("PUT /v1/kv/plain", "v");
    site.write("PUT /v1/kv/flagged?flags=7", "v");
    site.run("export consul rows").done();
    site.write("DELETE /v1/kv/?recurse", "");
    site.run("import consul rows").done();
    assert_eq!([&site.key("flagged")["Flags"], &site.key("plain")["Flags"]], [7, 0]);
    site.run("compare consul rows").done();

    for file in ["rows.csv", "rows.rdb"] {
        assert!(site.run(&format!("export consul {file}")).err.contains("`flagged` has flags"));
        site.run(&format!("export consul {file} --accept-losses")).done();
    }
    assert!(site.run("copy consul default").err.contains("`flagged` has flags"));
    site.run("copy consul default --accept-losses").done();
}

#[test]
fn a_revert_leaves_the_holders_of_a_semaphore_alone() {
    let site = Site::start();
    let put = |holders: &str| site.write("PUT /v1/kv/.lock?flags=16210313421097356768", holders);
    put("none");
    let version = site.key(".lock")["ModifyIndex"].clone();
    put("one");
    assert_eq!(site.run(&format!("revert consul --to {version} --yes")).code, Some(3));
    assert_eq!(site.key(".lock")["Value"], "b25l");
}
