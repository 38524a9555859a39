//! The worst inputs of the calls in `/openapi.json`, which REST makes from its table of calls.

use std::collections::BTreeSet;

use drey_core::limits::KEY_BYTES_MAX;
use drey_core::small_limits::{BATCH_OPS_MAX, VALUE_BYTES_MAX};
use serde_json::{Value, json};

use super::grpc::{LARGE_KEYS, REQUEST_BYTES, current_version, store, store_large, store_small};
use super::{Cost, Input, Target, walk};

/// Nearly the longest head of a request.
const HEAD_BYTES: usize = 60_000;
/// The largest number.
const MAX: u64 = u64::MAX;

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_call_withstands_its_worst_inputs() {
    walk(rows, store, inputs);
}

/// Returns the calls as `METHOD /path`.
fn rows(target: &Target) -> BTreeSet<String> {
    let document: Value = serde_json::from_str(&target.fetch("GET /openapi.json")).unwrap();
    let paths = document["paths"].as_object().unwrap().iter();
    let calls = paths.flat_map(|(path, calls)| calls.as_object().unwrap().keys().map(move |method| (method, path)));
    calls.map(|(method, path)| format!("{} {path}", method.to_uppercase())).collect()
}

/// A request to a row. The variables of its path are replaced by the tenant's bucket and by `name`.
#[derive(Clone, Default)]
struct Request {
    row: &'static str,
    has_history: bool,
    name: String,
    query: String,
    headers: String,
    body: String,
}

fn to(row: &'static str) -> Request {
    Request { row, ..Request::default() }
}

impl Request {
    fn with_history(self) -> Request {
        Request { has_history: true, ..self }
    }

    fn name(self, name: impl Into<String>) -> Request {
        Request { name: name.into(), ..self }
    }

    /// `{now}` stands for the last version of the bucket with history.
    fn query(self, query: impl Into<String>) -> Request {
        Request { query: format!("?{}", query.into()), ..self }
    }

    fn header(self, name: &str, value: &str) -> Request {
        Request { headers: format!("{name}: {value}\r\n"), ..self }
    }

    fn body(self, body: impl ToString) -> Request {
        Request { body: body.to_string(), ..self }
    }

    fn input(self, what: &str) -> Input {
        Input::new(self.row, what, move |target| {
            let bucket = if self.has_history { target.history_bucket() } else { target.bucket.clone() };
            let line = self.row.replace("{bucket}", &bucket).replace("{serial}", "x");
            let line =
                ["{key}", "{name}", "{id}", "{check}"].iter().fold(line, |line, name| line.replace(name, &self.name));
            let query = match self.query.contains("{now}") {
                true => self.query.replace("{now}", &current_version(target).to_string()),
                false => self.query.clone(),
            };
            target.http(&(line + &query), &self.headers, self.body.as_bytes())
        })
    }
}

/// Returns a name that fills the head of a request, and grows if it is escaped.
fn long_name() -> String {
    "%01".repeat(HEAD_BYTES / 3)
}

fn endless() -> String {
    "\u{7f}".repeat(REQUEST_BYTES)
}

/// Repeats a text until it fills the head of a request.
fn all_over(text: &str) -> String {
    text.repeat(HEAD_BYTES / text.len())
}

/// Returns an object with lists inside each other in a field.
pub(super) fn nested(field: &str) -> String {
    format!("{{\"{field}\":{}", "[".repeat(REQUEST_BYTES))
}

/// Returns the longest list, in which each large key comes again and again.
fn of_large_keys(element: impl Fn(String) -> Value) -> Vec<Value> {
    (0..BATCH_OPS_MAX).map(|number| element(format!("large/{}", number % LARGE_KEYS))).collect()
}

pub(super) fn inputs() -> Vec<Input> {
    [keys(), ranges(), descriptions(), batches(), buckets(), cluster(), node(), nested_bodies()]
        .into_iter()
        .flatten()
        .collect()
}

fn nested_bodies() -> Vec<Input> {
    let bodies = [
        ("PUT /kv/{key}", "value"),
        ("POST /v1/buckets/{bucket}/batch", "ops"),
        ("POST /v1/buckets/{bucket}/txn", "compare"),
        ("POST /v1/buckets/{bucket}/elements", "after"),
        ("PUT /v1/buckets/{bucket}", "max_bytes"),
        ("PUT /v1/buckets/{bucket}/history", "keep_ms"),
        ("POST /join", "name"),
        ("POST /leave", "name"),
        ("POST /snapshot", "id"),
        ("POST /v1/snapshots/{id}/restore", "buckets"),
        ("POST /v1/tokens", "grants"),
        ("PATCH /v1/tokens/{name}", "add_grants"),
        ("POST /v1/tokens/{name}/rotation", "password"),
        ("POST /v1/roles", "grants"),
        ("PATCH /v1/roles/{name}", "add_grants"),
        ("PATCH /v1/buckets/{bucket}", "max_bytes"),
        ("POST /login", "token"),
    ];
    let nest = |row, field| to(row).name("x").body(nested(field)).input(&format!("lists inside `{field}`"));
    let inputs = bodies.into_iter().flat_map(|(row, field)| [nest(row, field), nest(row, "unknown")]);
    inputs.map(|input| input.refused("not the expected JSON")).collect()
}

fn keys() -> Vec<Input> {
    let longest = "x".repeat(KEY_BYTES_MAX);
    let tags = all_over("\"1\",") + "\"2\"";
    vec![
        to("PUT /kv/{key}").name("x").body(json!({"value": endless()})).input("an endless value"),
        to("GET /kv/{key}").name(long_name()).input("a long key").refused("maximum"),
        to("DELETE /kv/{key}").name(long_name()).input("a long key").refused("maximum"),
        to("GET /v1/buckets/{bucket}/keys/{key}").name("large/0").header("if-none-match", &tags).input("many tags"),
        to("PUT /v1/buckets/{bucket}/keys/{key}")
            .name(&longest)
            .body("\u{1}".repeat(VALUE_BYTES_MAX))
            .input("the largest key and value"),
        to("GET /v1/buckets/{bucket}/keys").query(format!("key={longest}")).input("a value that JSON escapes"),
        to("PUT /v1/buckets/{bucket}/keys/{key}")
            .name("large/0")
            .header("if-match", &tags)
            .input("many tags")
            .refused("412"),
        to("PATCH /v1/buckets/{bucket}/keys/{key}")
            .name("large/0")
            .query(format!("ttl={}", all_over("9d")))
            .input("an endless time")
            .refused("ttl"),
        to("DELETE /v1/buckets/{bucket}/keys/{key}").name(&longest).input("the largest key and value"),
    ]
}

fn ranges() -> Vec<Input> {
    let (read, delete) = (|| to("GET /v1/buckets/{bucket}/keys"), || to("DELETE /v1/buckets/{bucket}/keys"));
    let one_key = "key=large/0&".repeat(BATCH_OPS_MAX);
    vec![
        read().query(format!("limit={MAX}")).input("everything"),
        read().query("count=true").input("a count"),
        read().query(format!("match={}", "*?".repeat(KEY_BYTES_MAX / 2))).input("a pattern of stars"),
        read()
            .query(&one_key)
            .input("one large value again and again")
            .refused("ask for fewer keys")
            .within(Cost::LARGEST_REPLY),
        read()
            .with_history()
            .query(one_key + "at_version={now}")
            .input("the same in the past")
            .refused("fewer keys")
            .within(Cost::LARGEST_REPLY),
        delete().query("prefix=gone/&return_keys=true").input("many keys").after(|target| store_small(target, "gone")),
        delete()
            .query("prefix=gone/&return_keys=true")
            .input("large values")
            .after(|target| store_large(target, "gone")),
        to("GET /v1/buckets/{bucket}/elements").query(format!("key=list&limit={MAX}")).input("all elements"),
        to("GET /v1/buckets/{bucket}/elements").query(format!("key=list&position={MAX}")).input("the last position"),
        to("POST /v1/buckets/{bucket}/elements")
            .body(format!(r#"{{"after":[{}"#, r#""","#.repeat(REQUEST_BYTES / 3)))
            .input("many strings")
            .refused("at most"),
        to("POST /v1/buckets/{bucket}/elements")
            .body(json!({"key": "list", "type": "list", "position": MAX, "before": [endless()]}))
            .input("an endless element at the last position"),
        to("GET /v1/buckets/{bucket}/versions")
            .with_history()
            .query(format!("key=large/0&limit={MAX}"))
            .input("all large versions"),
        to("GET /v1/buckets/{bucket}/watch")
            .with_history()
            .query("from={now}&previous=true&follow=false")
            .input("a large change"),
    ]
}

fn descriptions() -> Vec<Input> {
    let types = |count| to("GET /v1/buckets/{bucket}/types").query("key=large/0&".repeat(count));
    let object = || to("GET /v1/buckets/{bucket}/object");
    let names = format!(r#"{{"{}":"#, "n".repeat(300)).repeat(25);
    let fields = format!("{names}[{}0]{}", "0,".repeat(VALUE_BYTES_MAX / 4), "}".repeat(25));
    let widget = format!(r#"{{"apiVersion":"v1","kind":"Widget","metadata":{{"name":"w"}},"spec":{fields}}}"#);
    vec![
        types(100).input("large values"),
        to("GET /v1/buckets/{bucket}/facts").query("key=large/0").input("a large value"),
        to("GET /v1/buckets/{bucket}/flags").with_history().input("a large bucket"),
        types(BATCH_OPS_MAX).input("many keys").refused("maximum"),
        to("PUT /v1/buckets/{bucket}/keys/{key}").name("widget").body(widget).input("an object"),
        object().query("key=widget").input("many fields with long paths"),
        object().with_history().query(format!("key=large/0&version={MAX}")).input("the last version").refused("404"),
    ]
}

fn batches() -> Vec<Input> {
    let batch = |ops: Vec<Value>| to("POST /v1/buckets/{bucket}/batch").body(json!({ "ops": ops }));
    let txn = || to("POST /v1/buckets/{bucket}/txn");
    let many_gets = format!("{{\"ops\":[{}", r#"{"get":"k"},"#.repeat(REQUEST_BYTES / 12));
    let exists = of_large_keys(|key| json!({"key": key, "condition": {"exists": true}}));
    vec![
        batch(of_large_keys(|key| json!({ "get": key })))
            .input("reads of large values")
            .refused("split it")
            .within(Cost::LARGEST_REPLY),
        batch(vec![json!({"append": {"key": "growing", "value": "x"}}); BATCH_OPS_MAX])
            .input("appends to a large value")
            .refused("stores more than"),
        to("POST /v1/buckets/{bucket}/batch").body(many_gets).input("many operations").refused("too many elements"),
        txn().body(json!({ "compare": exists })).input("comparisons of large values").refused("compared keys"),
        txn().body(json!({ endless(): 1 })).input("an endless field").refused("unknown field"),
        to("POST /v1/buckets/{bucket}/sessions").input("a large bucket"),
        txn()
            .query(format!("session={MAX}&sequence={MAX}"))
            .body(json!({"success": [{"get": "large/0"}]}))
            .input("the last write of the last session")
            .refused("session"),
    ]
}

fn buckets() -> Vec<Input> {
    vec![
        to("GET /v1/buckets").input("large buckets"),
        to("GET /v1/buckets/{bucket}").input("a large bucket"),
        to("PUT /v1/buckets/{bucket}").body(json!({ "history_ms": MAX })).input("an endless time").refused("history"),
        to("DELETE /v1/buckets/{bucket}")
            .header("if-match", &(all_over("\"1\",") + "\"2\""))
            .input("many tags")
            .refused("412"),
        to("PUT /v1/buckets/{bucket}/history")
            .body(json!({ "keep_ms": MAX }))
            .input("an endless time")
            .refused("history"),
        to("POST /v1/buckets/{bucket}/compact")
            .with_history()
            .query(format!("to={MAX}"))
            .input("the last version")
            .refused("version"),
        to("DELETE /v1/buckets/{bucket}/history").input("a large bucket"),
        to("PUT /v1/buckets/{bucket}/protection").with_history().input("a bucket with history"),
        to("DELETE /v1/buckets/{bucket}/protection").with_history().input("a bucket with history"),
    ]
}

fn cluster() -> Vec<Input> {
    let of_member = |row| to(row).query(format!("member={}", long_name())).input("a long member").refused("member");
    let named = |row, error| to(row).name(long_name()).input("a long name").refused(error);
    let buckets: serde_json::Map<_, _> = (0..300_000).map(|number| (format!("{number:x}"), json!(""))).collect();
    vec![
        of_member("GET /status"),
        of_member("GET /cluster"),
        of_member("GET /cluster/status"),
        of_member("GET /v1/activity"),
        of_member("GET /v1/calls"),
        to("GET /v1/buckets/{bucket}/largest").query(format!("limit={}", u32::MAX)).input("a large bucket"),
        to("GET /v1/members").body(endless()).input("a needless body"),
        to("GET /v1/tail").query(format!("recent={}&follow=false", u32::MAX)).input("all recent events"),
        to("POST /join").body(json!({"name": endless(), "address": ""})).input("an endless name").refused("name"),
        to("POST /leave").body(json!({"name": endless()})).input("an endless name").refused("member"),
        named("DELETE /v1/members/{name}", "member"),
        named("POST /v1/members/{name}/transfer", "member"),
        to("POST /snapshot").body(json!({"id": endless()})).input("an endless name").refused("name"),
        to("GET /v1/snapshots").body(endless()).input("a needless body"),
        to("POST /v1/snapshots/{id}/restore")
            .name("none")
            .body(json!({ "buckets": buckets }))
            .input("many buckets")
            .refused("names more than"),
        named("DELETE /v1/snapshots/{id}", "name"),
        to("GET /v1/tokens").body(endless()).input("a needless body"),
        to("POST /v1/tokens")
            .body(format!("{{\"name\":\"x\",\"grants\":[{}\"\"]}}", "\"\",".repeat(REQUEST_BYTES / 3)))
            .input("many grants")
            .refused("grant"),
        named("DELETE /v1/tokens/{name}", "long name"),
        named("DELETE /v1/tokens/{name}/rotation", "no identity"),
        named("PUT /v1/tokens/{name}/revoked-certificates/{serial}", "serial"),
        named("DELETE /v1/tokens/{name}/revoked-certificates/{serial}", "serial"),
        to("GET /v1/roles").body(endless()).input("a needless body"),
        to("DELETE /v1/roles/{name}").name(long_name()).input("a long name"),
    ]
}

fn node() -> Vec<Input> {
    let with_list = |row, name, element| to(row).header(name, &all_over(element)).input("a long list");
    vec![
        to("GET /health").body(endless()).input("a needless body"),
        to("GET /readyz").body(endless()).input("a needless body"),
        to("GET /livez").body(endless()).input("a needless body"),
        to("GET /readyz/{check}").name(long_name()).input("a long name").refused("check"),
        to("GET /livez/{check}").name(long_name()).input("a long name").refused("check"),
        to("GET /openapi.json").body(endless()).input("a needless body"),
        to("GET /v1/overview").query("since_ms=0").input("all activity, and large buckets"),
        with_list("GET /", "accept-encoding", "gzip;q=0,"),
        with_list("GET /metrics", "accept", "a/b;q=0.1,"),
        with_list("GET /v1/caller", "cookie", "a=b; "),
        with_list("POST /logout", "cookie", "a=b; "),
        to("GET /dashboard/{name}").name(all_over("a/")).input("a long name").refused("404"),
        to("POST /login").body(json!({"token": endless()})).input("an endless token").refused("token"),
    ]
}
