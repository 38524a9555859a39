//! Drives the REST interface over one connection.

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{BatchOp, BucketInfo, Condition, Entry, OpResult, Page, Reply};
use drey_core::{GroupId, Version};
use drey_service::json::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::model::Answer;
use super::protocol::{Driver, Protocol, rest_error};
use super::server::Server;
use super::table::{Range, Request};
use crate::support::http::{self, Answer as Response};

pub(super) struct Rest(http::Client);

impl Driver for Rest {
    const PROTOCOL: Protocol = Protocol::Rest;

    fn connect(server: &Server) -> Rest {
        Rest(http::Client::connect_to(server.address()))
    }

    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer> {
        self.call(bucket, request).transpose()
    }
}

/// All fields of replies. Each reply has some of them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Body {
    version: u64,
    existed: bool,
    succeeded: bool,
    deleted: Option<u64>,
    keys: Vec<Bytes>,
    more: bool,
    entries: Vec<JsonEntry>,
    next: Option<String>,
    results: Vec<JsonResult>,
}

#[derive(Deserialize)]
struct JsonEntry {
    key: Bytes,
    #[serde(default)]
    value: Bytes,
    version: u64,
    ttl_ms: Option<u64>,
}

#[derive(Deserialize)]
struct JsonResult {
    affected: u64,
    entry: Option<JsonEntry>,
    #[serde(default)]
    keys: Vec<Bytes>,
}

#[derive(Deserialize)]
struct JsonBucket {
    name: String,
    keys_estimate: u64,
    bytes_estimate: u64,
    default_ttl_ms: Option<u64>,
    max_bytes: Option<u64>,
}

#[derive(Deserialize)]
struct JsonBuckets {
    buckets: Vec<JsonBucket>,
}

impl Rest {
    fn call(&mut self, bucket: &str, request: &Request) -> Result<Option<Reply>, &'static str> {
        let bucket = format!("/v1/buckets/{}", encode(bucket.as_bytes()));
        let name = |key: &[u8]| format!("{bucket}/keys/{}", encode(key));
        Ok(Some(match request {
            Request::Get(key) => {
                let response = self.0.get(&name(key));
                if is_missing(&response) {
                    return Ok(Some(Reply::Entry(None)));
                }
                let (version, ttl_ms) = (tag(&response), response.headers.get("drey-ttl-ms"));
                let ttl_ms = ttl_ms.map(|ttl_ms| ttl_ms.parse().unwrap());
                let value = successful(response)?.body.into();
                Reply::Entry(Some(Entry::plain(key.clone(), value, version, ttl_ms)))
            }
            Request::GetMany(keys) => {
                let keys: Vec<String> = keys.iter().map(|key| format!("key={}", encode(key))).collect();
                let found: Body = parse(self.0.get(&format!("{bucket}/keys?{}", keys.join("&"))))?;
                Reply::Entries(found.entries.into_iter().map(|entry| Some(entry.into())).collect())
            }
            Request::Scan { range, limit, reverse, keys_only } => {
                let range = query(range);
                let target = format!("{bucket}/keys?{range}&limit={limit}&reverse={reverse}&keys_only={keys_only}");
                let mut page: Body = parse(self.0.get(&target))?;
                let mut entries = page.entries;
                // Without a limit, the reply has pages.
                while *limit == 0
                    && let Some(next) = page.next
                {
                    page = parse(self.0.get(&format!("{target}&next={next}")))?;
                    entries.append(&mut page.entries);
                }
                let entries = entries.into_iter().map(Entry::from).collect();
                Reply::Page(Page { entries, version: Version(0), next: None, more: page.next.is_some() })
            }
            Request::Put { return_previous: true, .. } | Request::Delete { return_previous: true, .. } => {
                return Ok(None);
            }
            Request::Put { key, value, ttl_ms, condition, .. } => {
                let Some(condition) = header(condition.as_ref()) else { return Ok(None) };
                let ttl = ttl_ms.map(|ttl_ms| format!("drey-ttl-ms: {ttl_ms}\r\n")).unwrap_or_default();
                let response = self.0.request(&format!("PUT {}", name(key)), &(condition + &ttl), value);
                let (applied, version) = (!is_unmet(&response), tag(&response));
                if applied {
                    successful(response)?;
                }
                Reply::Put { applied, version, previous: None }
            }
            Request::Delete { key, condition, .. } => {
                let Some(condition) = header(condition.as_ref()) else { return Ok(None) };
                let response = self.0.request(&format!("DELETE {}", name(key)), &condition, "");
                let applied = !is_unmet(&response);
                let body = if applied { parse(response)? } else { Body::default() };
                Reply::Delete { applied, existed: body.existed, version: Version(body.version), previous: None }
            }
            Request::Expire { key, ttl_ms, condition } => {
                let Some(condition) = header(condition.as_ref()) else { return Ok(None) };
                let ttl = ttl_ms.map_or("never".to_owned(), |ttl_ms| format!("{ttl_ms}ms"));
                let response = self.0.request(&format!("PATCH {}?ttl={ttl}", name(key)), &condition, "");
                let (applied, is_missing) = (!is_unmet(&response), is_missing(&response));
                let body = if applied && !is_missing { parse(response)? } else { Body::default() };
                Reply::Expire { applied, existed: applied && !is_missing, version: Version(body.version) }
            }
            Request::DeleteRange { range, return_keys, in_steps } => {
                let range = if matches!(range, Range::All) { "all=true".to_owned() } else { query(range) };
                let target = format!("DELETE {bucket}/keys?{range}&return_keys={return_keys}&in_steps={in_steps}");
                let Body { deleted, keys, more, version, .. } = parse(self.0.request(&target, "", ""))?;
                let keys = keys.into_iter().map(|key| key.0).collect();
                Reply::DeleteRange { deleted, keys, more, version: Version(version) }
            }
            Request::Batch(ops) => {
                let body = json!({ "ops": ops.iter().map(operation).collect::<Vec<_>>() });
                let reply: Body = parse(self.0.request(&format!("POST {bucket}/batch"), "", body.to_string()))?;
                Reply::Batch { version: Version(reply.version), results: results(reply.results) }
            }
            Request::Txn { compare, success, failure } => {
                let compared = |(key, condition): &(drey_core::name::Key, Condition)| json!({ "key": Bytes(key.as_bytes().clone()), "condition": test(condition) });
                let body = json!({
                    "compare": compare.iter().map(compared).collect::<Vec<_>>(),
                    "success": success.iter().map(operation).collect::<Vec<_>>(),
                    "failure": failure.iter().map(operation).collect::<Vec<_>>(),
                });
                let reply: Body = parse(self.0.request(&format!("POST {bucket}/txn"), "", body.to_string()))?;
                let (succeeded, version) = (reply.succeeded, Version(reply.version));
                Reply::Txn { succeeded, version, results: results(reply.results) }
            }
            Request::CreateBucket(options) => {
                let body = json!({ "default_ttl_ms": options.default_ttl_ms, "max_bytes": options.max_bytes });
                let target = format!("PUT {bucket}?if_not_exists={}", options.if_not_exists);
                let response = self.0.request(&target, "", body.to_string());
                let created = response.status == 201;
                Reply::Created { bucket: parse::<JsonBucket>(response)?.into(), created }
            }
            Request::DropBucket => {
                let reply: Body = parse(self.0.request(&format!("DELETE {bucket}"), "", ""))?;
                Reply::Dropped { existed: reply.existed }
            }
            Request::DescribeBucket => Reply::Buckets(vec![parse::<JsonBucket>(self.0.get(&bucket))?.into()]),
            Request::ListBuckets => {
                let target = bucket.replacen("buckets/", "buckets?prefix=", 1);
                let listed: JsonBuckets = parse(self.0.get(&target))?;
                Reply::Buckets(listed.buckets.into_iter().map(BucketInfo::from).collect())
            }
        }))
    }
}

fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

/// Returns whether the error is a missing key, which other protocols return as a reply.
fn is_missing(response: &Response) -> bool {
    response.status == 404 && response.json(404)["error"]["code"] == "key_not_found"
}

/// Returns whether the error is an unmet condition, which other protocols return as a reply.
fn is_unmet(response: &Response) -> bool {
    response.status == 412 && response.json(412)["error"]["code"] == "condition_failed"
}

fn successful(response: Response) -> Result<Response, &'static str> {
    if response.status < 300 {
        return Ok(response);
    }
    let error = response.json(response.status);
    Err(rest_error(error["error"]["code"].as_str().unwrap(), response.status))
}

fn parse<T: DeserializeOwned>(response: Response) -> Result<T, &'static str> {
    Ok(serde_json::from_slice(&successful(response)?.body).unwrap())
}

/// Returns the version in the `ETag` header.
fn tag(response: &Response) -> Version {
    let tag = response.headers.get("etag").map(|tag| tag.trim_matches('"').parse().unwrap());
    Version(tag.unwrap_or_default())
}

/// Returns the headers for a condition, or `None` if there are none.
fn header(condition: Option<&Condition>) -> Option<String> {
    Some(match condition {
        None => String::new(),
        Some(Condition::Exists(false)) => "if-none-match: *\r\n".to_owned(),
        Some(Condition::Exists(true)) => "if-match: *\r\n".to_owned(),
        Some(Condition::VersionIs(version)) => format!("if-match: \"{version}\"\r\n"),
        Some(Condition::ValueIs(_)) => return None,
    })
}

fn test(condition: &Condition) -> Value {
    match condition {
        Condition::VersionIs(version) => json!({ "version_is": version.0 }),
        Condition::ValueIs(value) => json!({ "value_is": Bytes(value.clone()) }),
        Condition::Exists(exists) => json!({ "exists": exists }),
    }
}

fn query(range: &Range) -> String {
    match range {
        Range::All => String::new(),
        Range::Prefix(prefix) => format!("prefix={}", encode(prefix.as_bytes())),
        Range::Between(start, end) => format!("start={}&end={}", encode(start.as_bytes()), encode(end.as_bytes())),
    }
}

fn operation(op: &BatchOp) -> Value {
    let key = |key: &drey_core::name::Key| Bytes(key.as_bytes().clone());
    let bytes = |bytes: &bytes::Bytes| Bytes(bytes.clone());
    match op {
        BatchOp::Put { key: name, value, ttl_ms } => {
            json!({ "put": { "key": key(name), "value": bytes(value), "ttl_ms": ttl_ms } })
        }
        BatchOp::Replace { key: name, value } => {
            json!({ "put": { "key": key(name), "value": bytes(value), "keep_ttl": true } })
        }
        BatchOp::Delete { key: name } => json!({ "delete": { "key": key(name) } }),
        BatchOp::Get { key: name } => json!({ "get": key(name) }),
        BatchOp::Increment { key: name, by } => json!({ "increment": { "key": key(name), "by": by } }),
        BatchOp::Append { key: name, value } => json!({ "append": { "key": key(name), "value": bytes(value) } }),
        BatchOp::Expire { key: name, ttl_ms } => json!({ "expire": { "key": key(name), "ttl_ms": ttl_ms } }),
        BatchOp::DeleteRange { range: KeyRange { start, end }, return_keys } => {
            let range = json!({ "start": start.as_ref().map(bytes), "end": end.as_ref().map(bytes) });
            json!({ "delete_range": { "range": range, "return_keys": return_keys } })
        }
    }
}

impl From<JsonEntry> for Entry {
    fn from(JsonEntry { key, value, version, ttl_ms }: JsonEntry) -> Entry {
        Entry::plain(key.0, value.0, Version(version), ttl_ms)
    }
}

fn results(results: Vec<JsonResult>) -> Vec<OpResult> {
    let result = |JsonResult { affected, entry, keys }| OpResult {
        affected,
        entry: entry.map(Entry::from),
        keys: keys.into_iter().map(|key: Bytes| key.0).collect(),
    };
    results.into_iter().map(result).collect()
}

impl From<JsonBucket> for BucketInfo {
    fn from(bucket: JsonBucket) -> BucketInfo {
        BucketInfo {
            name: BucketName::new(bucket.name).unwrap(),
            group: GroupId(0),
            keys_estimate: bucket.keys_estimate,
            bytes_estimate: bucket.bytes_estimate,
            default_ttl_ms: bucket.default_ttl_ms,
            max_bytes: bucket.max_bytes,
            created_ms: 0,
            created_version: Version(0),
        }
    }
}
