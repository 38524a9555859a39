//! What Consul 1.7.3 lacks, so that the comparison cannot cover it. Each test uses it in the way of its main client.

use serde_json::{Value, json};

use super::Site;

fn operation(verb: &str, key: &str, more: Value) -> Value {
    let mut operation = json!({ "Verb": verb, "Key": key, "Value": null, "Flags": 0, "Index": 0, "Session": "" });
    operation.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({ "KV": operation })
}

fn read(key: &str) -> Value {
    operation("get-or-empty", key, json!({}))
}

/// Vault sends this before its first write, to find out whether the store has the verb and takes 128 operations.
#[test]
fn vault_finds_the_larger_transactions() {
    let site = Site::start();
    let reply = site.call("PUT /v1/txn", &json!(vec![read("vault/none"); 128]).to_string()).json(200);
    let empty = json!({ "KV": {
        "LockIndex": 0, "Key": "vault/none", "Flags": 0, "Value": null, "CreateIndex": 0, "ModifyIndex": 0,
    }});
    assert_eq!((&reply["Results"], &reply["Errors"]), (&json!(vec![empty; 128]), &Value::Null));
}

/// Vault checks its lock, reads the keys for its undo log, and then writes them. It takes the first value that the
/// results have for a key, and steps down after an error of the first operation.
#[test]
fn vault_reads_the_former_values_in_a_fenced_transaction() {
    let site = Site::start();
    let session = site.session("");
    site.write(&format!("PUT /v1/kv/vault/lock?acquire={session}"), "");
    site.write("PUT /v1/kv/vault/old", "a");
    let mut operations = vec![operation("check-session", "vault/lock", json!({ "Session": session }))];
    operations.extend(["vault/old", "vault/new"].map(read));
    operations.extend(["vault/old", "vault/new"].map(|key| operation("set", key, json!({ "Value": "Yg==" }))));
    let body = json!(operations).to_string();
    let reply = site.call("PUT /v1/txn", &body).json(200);
    let results = reply["Results"].as_array().unwrap();
    let found =
        Vec::from_iter(results.iter().map(|it| (it["KV"]["Key"].as_str().unwrap(), it["KV"]["Value"].as_str())));
    let expected = [
        ("vault/lock", None),
        ("vault/old", Some("YQ==")),
        ("vault/new", None),
        ("vault/old", None),
        ("vault/new", None),
    ];
    assert_eq!(found, expected);
    site.write(&format!("PUT /v1/kv/vault/lock?release={session}"), "");
    assert_eq!(site.call("PUT /v1/txn", &body).json(409)["Errors"][0]["OpIndex"], 0);
}

/// Consul's library for Go sends the partition and the namespace of its configuration with each call.
#[test]
fn the_default_partition_and_namespace_have_the_keys() {
    let site = Site::start();
    site.write("PUT /v1/kv/a?ns=default&partition=default", "1");
    assert_eq!(site.call("GET /v1/kv/a?raw&ns=default&partition=default", "").text(), "1");
    let scope = json!({ "Namespace": "default", "Partition": "default" });
    let reply = site.call("PUT /v1/txn?partition=default", &json!([operation("get", "a", scope)]).to_string());
    assert_eq!(reply.json(200)["Results"][0]["KV"]["Value"], "MQ==");
}
