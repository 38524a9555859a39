//! The states of a bucket, and the behaviors by which a user would recognize each.
//!
//! Each bucket has the key `k`, which has what is special about its state and which the events write, and the key
//! `other`, which they leave alone. Times are so long that the saved files of the upgrade stay valid.

use drey_client::proto::import_request::{self, Key};
use drey_client::proto::replicate_request::Step;
use drey_client::proto::{ImportRequest, Op, PutOp, ReplicateRequest, op};
use serde_json::{Value, json};

use super::subject::{Outcome, Subject, base64};

/// Returns whether a bucket behaves in some way. A probe may change the bucket, and may be repeated until it holds.
type Probe = fn(&Subject) -> bool;

pub(super) struct State {
    pub name: &'static str,
    /// Creates the bucket.
    pub enter: fn(&Subject),
    /// What distinguishes the state, in the order in which it is probed.
    pub own_behaviors: &'static [(&'static str, Probe)],
}

impl State {
    pub(super) fn behaviors(&self) -> impl Iterator<Item = (&'static str, Probe)> {
        self.own_behaviors.iter().copied().chain([("data", has_data as Probe)])
    }
}

const YEARS_S: u64 = 50 * 365 * 24 * 3600;
const QUOTA_BYTES: usize = 4096;
const LEASE: u64 = 7;
const FLAGS: u64 = 42;

pub(super) const STATES: &[State] = &[
    State { name: "plain", enter: |it| create(it, "{}"), own_behaviors: &[] },
    State { name: "ttl", enter: enter_ttl, own_behaviors: &[("ttl", |it| expires(it, "k"))] },
    State { name: "default-ttl", enter: enter_default_ttl, own_behaviors: &[("default", gives_default_ttl)] },
    State { name: "full", enter: enter_full, own_behaviors: &[("quota", refuses_more)] },
    State { name: "evicting", enter: enter_evicting, own_behaviors: &[("victim", evicts_k), ("evict", makes_room)] },
    State { name: "history", enter: enter_history, own_behaviors: &[("past", knows_past)] },
    State { name: "compacted", enter: enter_compacted, own_behaviors: &[("hidden", hides_past), ("past", knows_past)] },
    State { name: "leases", enter: enter_leases, own_behaviors: &[("lease", ends_with_lease)] },
    State { name: "locks", enter: enter_locks, own_behaviors: &[("flags", has_flags), ("lock", is_locked)] },
    State {
        name: "collections",
        enter: enter_collections,
        own_behaviors: &[("elements", has_elements), ("fields", has_expiring_field)],
    },
    State { name: "functions", enter: enter_functions, own_behaviors: &[("functions", has_function)] },
    State { name: "protected", enter: enter_protected, own_behaviors: &[("protection", refuses_drop)] },
    State { name: "redis-first", enter: begin_redis_copy, own_behaviors: &[("import", resumes_redis_copy)] },
    State { name: "redis-follow", enter: enter_redis_follow, own_behaviors: &[("import", follows_redis)] },
    State { name: "etcd-first", enter: begin_etcd_copy, own_behaviors: &[("import", resumes_etcd_copy)] },
    State { name: "etcd-follow", enter: enter_etcd_follow, own_behaviors: &[("import", follows_etcd)] },
];

fn put(subject: &Subject, key: &str, value: &str) -> Outcome {
    subject.rest("PUT", &format!("/keys/{key}"), value)
}

fn exists(subject: &Subject, key: &str) -> bool {
    subject.rest("GET", &format!("/keys/{key}"), "").is_ok()
}

pub(super) fn expires(subject: &Subject, key: &str) -> bool {
    let ttl_s = subject.redis(&[&format!("TTL {key}")]).ok().and_then(|reply| reply[1..].parse::<u64>().ok());
    ttl_s.is_some_and(|ttl_s| ttl_s <= YEARS_S)
}

fn has_data(subject: &Subject) -> bool {
    subject.rest("GET", "/keys/other", "").is_ok_and(|value| value == "now")
}

fn create(subject: &Subject, settings: &str) {
    subject.rest("PUT", "", settings).unwrap();
    fill(subject);
}

fn fill(subject: &Subject) {
    for (key, value) in [("other", "once"), ("other", "now"), ("k", "1")] {
        put(subject, key, value).unwrap();
    }
}

fn enter_ttl(subject: &Subject) {
    create(subject, "{}");
    subject.redis(&[&format!("EXPIRE k {YEARS_S}")]).unwrap();
}

fn enter_default_ttl(subject: &Subject) {
    create(subject, &json!({"default_ttl_ms": YEARS_S * 1000}).to_string());
}

fn gives_default_ttl(subject: &Subject) -> bool {
    put(subject, "probe", "1").is_ok() && expires(subject, "probe")
}

fn enter_full(subject: &Subject) {
    create(subject, &json!({"max_bytes": QUOTA_BYTES}).to_string());
    let is_full = (0..1000).any(|number| put(subject, &format!("z{number}"), &"x".repeat(QUOTA_BYTES / 2)).is_err());
    assert!(is_full);
}

/// The limit is soft, so the first large value may still be accepted.
fn refuses_more(subject: &Subject) -> bool {
    let large = "x".repeat(QUOTA_BYTES / 2);
    ["p1", "p2", "p3"].iter().any(|key| put(subject, key, &large).is_err_and(|error| error.contains("quota_exceeded")))
}

fn enter_evicting(subject: &Subject) {
    enter_ttl(subject);
    subject.rest("PATCH", "", &json!({"max_bytes": QUOTA_BYTES, "evicts": true}).to_string()).unwrap();
}

/// Writes four times the quota, in keys that expire later than `k`. Returns whether some were evicted.
fn makes_room(subject: &Subject) -> bool {
    let keys = Vec::from_iter((0..16).map(|number| format!("p{number}")));
    let write = |key| put(subject, &format!("{key}?ttl={}s", YEARS_S + 1000), &"x".repeat(QUOTA_BYTES / 4)).is_ok();
    keys.iter().all(write) && !keys.iter().all(|key| exists(subject, key))
}

fn evicts_k(subject: &Subject) -> bool {
    makes_room(subject) && !exists(subject, "k")
}

fn enter_history(subject: &Subject) {
    create(subject, &json!({"history_ms": YEARS_S * 1000}).to_string());
}

fn knows_past(subject: &Subject) -> bool {
    subject.rest("GET", "/versions?key=other", "").is_ok_and(|versions| versions.contains("once"))
}

fn create_keyspace(subject: &Subject) {
    subject.etcd("kv/put", &json!({"key": base64("k"), "value": base64("0")})).unwrap();
    fill(subject);
}

/// With a retention period, the compaction of etcd's clients hides revisions only from them.
fn enter_compacted(subject: &Subject) {
    create_keyspace(subject);
    subject.rest("PUT", "/history", &json!({"keep_ms": YEARS_S * 1000}).to_string()).unwrap();
    let revision = &subject.etcd("kv/range", &json!({"key": base64("k")})).unwrap()["header"]["revision"];
    subject.etcd("kv/compaction", &json!({"revision": revision})).unwrap();
}

fn hides_past(subject: &Subject) -> bool {
    let read = |revision: u64| subject.etcd("kv/range", &json!({"key": base64("other"), "revision": revision}));
    knows_past(subject) && read(0).is_ok() && read(3).is_err_and(|error| error.contains("compacted"))
}

fn enter_leases(subject: &Subject) {
    create_keyspace(subject);
    subject.etcd("lease/grant", &json!({"ID": LEASE, "TTL": YEARS_S})).unwrap();
    subject.etcd("kv/put", &json!({"key": base64("k"), "value": base64("1"), "lease": LEASE})).unwrap();
}

fn ends_with_lease(subject: &Subject) -> bool {
    exists(subject, "k") && subject.etcd("lease/revoke", &json!({"ID": LEASE})).is_ok() && !exists(subject, "k")
}

pub(super) fn create_session(subject: &Subject) -> Outcome {
    let created: Value =
        serde_json::from_str(&subject.http("PUT /v1/session/create", r#"{"LockDelay": "0s"}"#)?).unwrap();
    Ok(created["ID"].as_str().unwrap().to_owned())
}

fn enter_locks(subject: &Subject) {
    let session = create_session(subject).unwrap();
    subject.rest("PUT", "/history", &json!({"keep_ms": YEARS_S * 1000}).to_string()).unwrap();
    fill(subject);
    assert_eq!(subject.http(&format!("PUT /v1/kv/k?acquire={session}&flags={FLAGS}"), "1").unwrap().trim(), "true");
}

fn consul_entry(subject: &Subject) -> Value {
    subject.http("GET /v1/kv/k", "").map_or(Value::Null, |text| serde_json::from_str::<Value>(&text).unwrap()[0].take())
}

fn has_flags(subject: &Subject) -> bool {
    consul_entry(subject)["Flags"] == FLAGS
}

/// Returns whether a rival gets the lock only after the holder's session has ended.
fn is_locked(subject: &Subject) -> bool {
    let Value::String(holder) = consul_entry(subject)["Session"].take() else { return false };
    let rival = create_session(subject).unwrap();
    let acquires = || subject.http(&format!("PUT /v1/kv/k?acquire={rival}"), "2").unwrap().trim() == "true";
    !acquires() && subject.http(&format!("PUT /v1/session/destroy/{holder}"), "").is_ok() && acquires()
}

fn enter_collections(subject: &Subject) {
    create(subject, "{}");
    let expire = format!("HEXPIRE hash {YEARS_S} FIELDS 1 f");
    let stream = ["XADD stream 1-1 f v", "XGROUP CREATE stream group 0", "XREADGROUP GROUP group me STREAMS stream >"];
    subject.redis(&["HSET hash f v g w", &expire, "RPUSH list a b", "SADD set a", "ZADD sorted 1 a"]).unwrap();
    subject.redis(&stream).unwrap();
}

fn has_elements(subject: &Subject) -> bool {
    let replies = [
        ("HMGET hash f g", "v w"),
        ("LRANGE list 0 -1", "a b"),
        ("SMEMBERS set", "a"),
        ("ZSCORE sorted a", "1"),
        ("XPENDING stream group", ":1 1-1 1-1 me 1"),
    ];
    replies.iter().all(|(command, expected)| subject.redis(&[command]).is_ok_and(|reply| reply == *expected))
}

fn has_expiring_field(subject: &Subject) -> bool {
    subject.redis(&["HTTL hash FIELDS 1 f"]).is_ok_and(|reply| reply[1..].parse::<u64>().is_ok())
}

fn enter_functions(subject: &Subject) {
    create(subject, "{}");
    let load = r##"FUNCTION LOAD "#!lua name=pairs\nredis.register_function('seven', function() return 7 end)""##;
    subject.redis(&[load]).unwrap();
}

fn has_function(subject: &Subject) -> bool {
    subject.redis(&["FCALL seven 0"]).is_ok_and(|reply| reply == ":7")
}

fn enter_protected(subject: &Subject) {
    create(subject, "{}");
    subject.rest("PUT", "/protection", "").unwrap();
}

fn refuses_drop(subject: &Subject) -> bool {
    // The probe must not drop a bucket that has lost its protection, because its data is probed next.
    let is_shown = subject.rest("GET", "", "").is_ok_and(|bucket| bucket.contains(r#""is_protected":true"#));
    is_shown && subject.rest("DELETE", "", "").is_err_and(|error| error.contains("protected"))
}

fn redis_step(step: Step, sequence: u64) -> ReplicateRequest {
    ReplicateRequest { step: step.into(), claim: 5, sequence, source: "redis://old".into(), ..Default::default() }
}

fn stage_key(subject: &Subject, key: &'static str, value: &'static str) -> Outcome<()> {
    let put = PutOp { key: key.into(), value: value.into(), ..Default::default() };
    let ops = vec![Op { op: Some(op::Op::Put(put)) }];
    subject.replicate(ReplicateRequest { ops, is_staged: true, ..redis_step(Step::Keys, 1) })
}

fn begin_redis_copy(subject: &Subject) {
    subject.rest("PUT", "", "").unwrap();
    subject.replicate(redis_step(Step::Claim, 0)).unwrap();
    subject.replicate(redis_step(Step::Stage, 0)).unwrap();
    stage_key(subject, "other", "now").unwrap();
}

fn finish_redis_copy(subject: &Subject) -> Outcome<()> {
    stage_key(subject, "k", "1")?;
    subject.replicate(redis_step(Step::Swap, 1))
}

fn resumes_redis_copy(subject: &Subject) -> bool {
    finish_redis_copy(subject).is_ok() && follows_redis(subject)
}

fn enter_redis_follow(subject: &Subject) {
    begin_redis_copy(subject);
    finish_redis_copy(subject).unwrap();
}

/// Returns whether the bucket takes writes only from its source until the cutover.
fn follows_redis(subject: &Subject) -> bool {
    let words = ["SET", "next", "1"].map(Into::into).to_vec();
    let commands = ReplicateRequest { words, word_counts: vec![3], ..redis_step(Step::Commands, 2) };
    put(subject, "probe", "1").is_err()
        && subject.replicate(commands).is_ok()
        && subject.replicate(redis_step(Step::End, 0)).is_ok()
        && has_cut_over(subject)
}

fn has_cut_over(subject: &Subject) -> bool {
    exists(subject, "next") && put(subject, "probe", "1").is_ok()
}

fn etcd_step(subject: &Subject, step: import_request::Step, keys: &[(&'static str, &'static str, u64)]) -> Outcome<()> {
    let key = |&(key, value, version): &(&'static str, &'static str, u64)| Key {
        key: key.into(),
        value: value.into(),
        version,
        created: version,
        puts: 1,
        is_last: true,
        ..Default::default()
    };
    let keys = keys.iter().map(key).collect();
    subject.import(ImportRequest { source: 5, step: step.into(), version: 10, keys, ..Default::default() })
}

fn begin_etcd_copy(subject: &Subject) {
    etcd_step(subject, import_request::Step::Begin, &[]).unwrap();
    etcd_step(subject, import_request::Step::Keys, &[("first", "1", 8)]).unwrap();
}

fn finish_etcd_copy(subject: &Subject) -> Outcome<()> {
    etcd_step(subject, import_request::Step::LastKeys, &[("other", "now", 9)])?;
    etcd_step(subject, import_request::Step::Changes, &[("k", "1", 11)])
}

fn resumes_etcd_copy(subject: &Subject) -> bool {
    finish_etcd_copy(subject).is_ok() && exists(subject, "first") && follows_etcd(subject)
}

fn enter_etcd_follow(subject: &Subject) {
    begin_etcd_copy(subject);
    finish_etcd_copy(subject).unwrap();
}

pub(super) fn follows_etcd(subject: &Subject) -> bool {
    put(subject, "probe", "1").is_err()
        && etcd_step(subject, import_request::Step::Changes, &[("next", "1", 12)]).is_ok()
        && etcd_step(subject, import_request::Step::End, &[]).is_ok()
        && has_cut_over(subject)
}
