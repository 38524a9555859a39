//! Each kind of write of each protocol. Most of them write the key `k`.

use serde_json::json;

use super::Event;
use super::states::create_session;
use super::subject::{Outcome, Subject, base64};

/// Makes an event of a call that leaves the bucket where it is.
macro_rules! write_event {
    ($name:literal, |$subject:ident| $call:expr) => {
        Event { name: $name, prepare: |_| {}, run: |$subject| $call.map(|_| $subject.clone()) }
    };
}

pub(super) const EVENTS: &[Event] = &[
    write_event!("grpc put", |it| it.with_client(async |bucket| bucket.put("k", "2").await.map(drop))),
    write_event!("grpc increment", |it| it.with_client(async |bucket| bucket.increment("k", 1).await.map(drop))),
    write_event!("rest put", |it| it.rest("PUT", "/keys/k", "2")),
    write_event!("rest append", |it| it.rest("POST", "/batch", r#"{"ops": [{"append": {"key": "k", "value": "0"}}]}"#)),
    write_event!("rest txn", |it| it.rest("POST", "/txn", r#"{"success": [{"increment": {"key": "k", "by": 1}}]}"#)),
    write_event!("rest expire", |it| it.rest("PATCH", "/keys/k?ttl=1000d", "")),
    write_event!("rest delete range", |it| it.rest("DELETE", "/keys?prefix=q", "")),
    write_event!("redis set", |it| it.redis(&["SET k 2"])),
    write_event!("redis set keepttl", |it| it.redis(&["SET k 2 KEEPTTL"])),
    write_event!("redis incr", |it| it.redis(&["INCR k"])),
    write_event!("redis incrbyfloat", |it| it.redis(&["INCRBYFLOAT k 0.5"])),
    write_event!("redis setrange", |it| it.redis(&["SETRANGE k 1 0"])),
    write_event!("redis setbit", |it| it.redis(&["SETBIT k 6 1"])),
    write_event!("redis multi", |it| it.redis(&["MULTI", "INCR k", "APPEND k 0", "EXEC"])),
    write_event!("redis script", |it| it.redis(&[r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#])),
    write_event!("redis persist", |it| it.redis(&["PERSIST k"])),
    write_event!("redis rename", |it| it.redis(&["RENAME k q", "RENAME q k"])),
    write_event!("redis copy", |it| it.redis(&["COPY k q", "COPY q k REPLACE"])),
    write_event!("redis recreate", |it| it.redis(&[r#"EVAL "redis.call('DEL', 'k') redis.call('SET', 'k', 1)" 0"#])),
    Event { name: "redis move", prepare: |it| _ = it.copy().rest("PUT", "", ""), run: move_and_return },
    write_event!("redis push", |it| it.redis(&["RPUSH queue a"])),
    write_event!("redis flush", |it| it.redis(&["FLUSHDB"])),
    write_event!("etcd put", |it| it.etcd("kv/put", &json!({"key": base64("k"), "value": base64("2")}))),
    write_event!("etcd put same lease", |it| {
        it.etcd("kv/put", &json!({"key": base64("k"), "value": base64("2"), "ignore_lease": true}))
    }),
    write_event!("etcd txn", |it| {
        it.etcd("kv/txn", &json!({"success": [{"request_put": {"key": base64("q"), "value": base64("2")}}]}))
    }),
    write_event!("etcd delete range", |it| {
        it.etcd("kv/deleterange", &json!({"key": base64("q"), "range_end": base64("r")}))
    }),
    write_event!("etcd lease", |it| use_lease(it)),
    write_event!("consul put", |it| it.http("PUT /v1/kv/k", "2")),
    write_event!("consul txn", |it| {
        it.http("PUT /v1/txn", &json!([{"KV": {"Verb": "set", "Key": "q", "Value": base64("2")}}]).to_string())
    }),
    write_event!("consul delete tree", |it| it.http("DELETE /v1/kv/q?recurse", "")),
    write_event!("consul lock", |it| use_lock(it)),
];

fn move_and_return(subject: &Subject) -> Outcome<Subject> {
    let copy = subject.copy();
    let moved = subject.redis(&[&format!("MOVE other {}", copy.name)]);
    assert_eq!(copy.contents().unwrap().len(), usize::from(moved.is_ok()), "{}: {moved:?}", subject.name);
    moved?;
    // This makes room in the full bucket.
    subject.rest("DELETE", "/keys?prefix=z", "")?;
    copy.redis(&[&format!("MOVE other {}", subject.name)]).map(|_| subject.clone())
}

fn use_lease(subject: &Subject) -> Outcome<()> {
    subject.etcd("lease/grant", &json!({"ID": 8, "TTL": 600}))?;
    subject.etcd("kv/put", &json!({"key": base64("q"), "value": base64("2"), "lease": 8})).unwrap();
    subject.etcd("lease/revoke", &json!({"ID": 8})).unwrap();
    Ok(())
}

fn use_lock(subject: &Subject) -> Outcome<()> {
    let session = create_session(subject)?;
    assert_eq!(subject.http(&format!("PUT /v1/kv/q?acquire={session}"), "2").unwrap().trim(), "true");
    subject.http(&format!("PUT /v1/session/destroy/{session}"), "").unwrap();
    Ok(())
}
