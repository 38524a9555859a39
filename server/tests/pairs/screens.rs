//! drey's own screens show what the other protocols have stored.

use serde_json::{Value, json};

use super::subject::{self, Subject};
use crate::support::command_line::Home;

#[test]
fn get_and_rest_show_leases_locks_flags_groups_and_imports() {
    let home = Home::new();
    let cluster = subject::start_node();
    super::enter_all_states(&cluster);
    let bucket = |name: &str| Subject::new(&cluster, name.to_owned());
    let parse = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    let get = |name| parse(bucket(name).drey(&home, "get @ k").unwrap());
    let facts = |name, key| parse(bucket(name).rest("GET", &format!("/facts?key={key}"), "").unwrap());

    assert_eq!(get("leases")["lease"], "0000000000000007");
    let sessions = parse(bucket("locks").http("GET /v1/session/list", "").unwrap());
    let lock = json!({"session": sessions[0]["ID"], "lock_index": 1, "is_deleted_with_session": false});
    assert_eq!(get("locks")["lock"], lock);
    assert_eq!(facts("locks", "k"), json!({"lock": lock, "flags": "42"}));

    bucket("collections").redis(&["XADD stream 2-1 f v"]).unwrap();
    let group = json!({"name": "group", "consumers": 1, "pending": 1, "last_delivered_id": "1-1", "lag": 1});
    assert_eq!(facts("collections", "stream"), json!({"groups": [group]}));

    bucket("plain").rest("PUT", "/keys/large", &"x".repeat(1 << 20)).unwrap();
    for (name, key) in
        [("plain", "k"), ("plain", "large"), ("plain", "none"), ("collections", "hash"), ("locks", "other")]
    {
        assert_eq!(facts(name, key), json!({}), "{name} {key}");
    }
    assert!(bucket("redis-follow").rest("GET", "", "").unwrap().contains("redis://old"));
}
