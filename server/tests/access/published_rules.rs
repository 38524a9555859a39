//! Tests the users and rules that programs publish for etcd and Redis.

use std::io::{Read, Write};

use serde_json::json;

use crate::support::site::Site;

#[test]
fn a_reader_of_etcd_has_leases_but_cannot_delete_keys_with_them() {
    let site = Site::start(&[]);
    for (name, grant) in [("all", "etcd:read"), ("some", "etcd/app/*:read")] {
        let reader = site.token(&format!("token create {name} --grant {grant}"));
        let grant_lease = || json!({ "ID": site.etcd(&reader, "lease/grant", &json!({ "TTL": 60 })).json(200)["ID"] });
        let own = grant_lease();
        let mut stream = site.connect();
        let head = format!("POST /v3/lease/keepalive HTTP/1.0\r\nauthorization: {reader}\r\ncontent-length: ");
        write!(stream.0.get_mut(), "{head}{}\r\n\r\n{own}", own.to_string().len()).unwrap();
        let renewed = std::io::read_to_string(stream.0).unwrap();
        assert!(renewed.contains(r#""TTL":"60""#), "{renewed}");
        assert_eq!(site.etcd(&reader, "lease/revoke", &own).status, 200);
        let used = grant_lease();
        site.etcd(&site.root, "kv/put", &json!({ "key": "YXBwL2s=", "value": "dg==", "lease": used["ID"] })).json(200);
        assert_eq!(site.etcd(&reader, "lease/revoke", &used).status, 403);
        assert_eq!(site.etcd_get(&reader, "app/k").as_deref(), Some("v"));
    }
    let stranger = site.token("token create stranger");
    assert_eq!(site.etcd(&stranger, "lease/grant", &json!({ "TTL": 60 })).status, 403);
}

#[test]
fn a_user_that_reads_all_keys_dumps_them() {
    let site = Site::start(&[]);
    site.admin("set k v");
    let mut root = site.redis(&site.root);
    assert_eq!(root.request("ACL SETUSER nightly on >pw %R~* -@all +@read +sync +psync +replconf"), "+OK");
    assert_eq!([root.request("ACL DRYRUN nightly SYNC"), root.request("ACL SAVE")], ["+OK", "+OK"]);
    let mut dump = Vec::new();
    let mut nightly = site.redis("nightly pw");
    nightly.0.get_mut().write_all(b"SYNC\r\n").unwrap();
    nightly.0.read_to_end(&mut dump).unwrap();
    assert!(dump.windows(5).any(|bytes| bytes == b"REDIS"), "{dump:?}");
}

#[test]
fn a_dry_run_agrees_with_what_happens() {
    let site = Site::start(&[]);
    let mut root = site.redis(&site.root);
    for rules in ["all ~* &*", "reader %R~* &*", "writer %W~* &*", "prefix ~app:* &app:*", "nothing"] {
        assert_eq!(root.request(&format!("ACL SETUSER {rules} on >pw +@all")), "+OK");
    }
    site.home.write("password", "pw");
    for identity in ["one --grant default:write", "viewer --grant default:read", "status"] {
        site.admin(&format!("token create {identity} --password-file password"));
    }
    site.admin("tenant create tenant --max-bytes 1MiB --password-file password");
    let commands = "GET app:k,SET app:k v,SET other v,INCR app:n,LPOP app:list,EXISTS app:k,MOVE app:k 1,\
        COPY app:k app:c DB 1,KEYS *,KEYS app:*,SCAN 0,DBSIZE,RANDOMKEY,FLUSHDB,FLUSHALL,INFO,INFO keyspace,\
        PUBLISH app:news x,PUBLISH news x,PUBSUB CHANNELS,PUBSUB NUMSUB app:news,EVAL return 0,EVAL return 1 app:k,\
        SCRIPT LOAD return,SCRIPT FLUSH,FUNCTION LIST,FUNCTION FLUSH,SLOWLOG GET,SLOWLOG RESET,CLIENT LIST,\
        CONFIG GET save,ACL WHOAMI,ACL LIST,ACL LOG,ACL SAVE,WATCH app:k,SELECT 1,MEMORY USAGE app:k,PING,WAIT 0 1";
    let mut disagreements = Vec::new();
    for user in ["all", "reader", "writer", "prefix", "nothing", "one", "viewer", "status", "tenant"] {
        for command in commands.split(',') {
            assert_eq!(root.request("SET app:k v"), "+OK");
            assert_eq!(site.redis("tenant pw").request("SET app:k v"), "+OK");
            let predicted = root.request(&format!("ACL DRYRUN {user} {command}"));
            let reply = site.redis(&format!("{user} pw")).request(command);
            let is_denied = reply.starts_with("-NOPERM") || reply.contains("only the database 0");
            if is_denied == (predicted == "+OK") {
                disagreements.push(format!("{user}: {command}: {predicted}, but {reply:.100}"));
            }
        }
    }
    assert!(disagreements.is_empty(), "{disagreements:#?}");
}

#[test]
fn a_hidden_number_of_keys_does_not_look_like_an_empty_store() {
    let site = Site::start(&[]);
    site.admin("set k v");
    let token = site.token("token create app --grant default/app:*:write");
    let mut redis = site.redis(&token);
    assert!(redis.request("INFO keyspace").starts_with("-NOPERM") && redis.request("DBSIZE").starts_with("-NOPERM"));
    assert!(redis.request("INFO").ends_with("# Keyspace\r\nnot_shown:db0\r\n"));
    assert_eq!(site.run(&token, "ls").json()["is_size_hidden"], true);
}
