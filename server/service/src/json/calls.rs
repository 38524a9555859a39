//! The records of calls, and the largest keys, in JSON and in words.

use drey_client::proto::{BusyClient, BusyKey, CallsResponse, KeySize, ServedCall, SlowCall};
use schemars::JsonSchema;
use serde::Serialize;

use super::live::rounded;
use super::values::JsonData;

/// The slowest calls of the last hour, and the busiest keys and clients of the last minute.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Calls")]
pub struct CallsView<'a> {
    slowest: Vec<SlowCallView<'a>>,
    keys: Vec<BusyKeyView<'a>>,
    clients: Vec<BusyClientView<'a>>,
    /// The members that did not answer.
    missing: &'a [String],
}

#[derive(JsonSchema, Serialize)]
struct SlowCallView<'a> {
    member: &'a str,
    /// When it ended, in milliseconds since 1970.
    at_ms: u64,
    protocol: &'a str,
    bucket: &'a str,
    /// The first key, with escapes for what is not printable.
    key: &'a str,
    /// The address of the client.
    client: &'a str,
    duration_us: u64,
    /// `ok`, or the code of the error.
    code: &'a str,
    #[serde(flatten)]
    details: CallDetails<'a>,
}

/// What a client has sent, who it is, and where the time went.
#[derive(JsonSchema, Serialize)]
pub struct CallDetails<'a> {
    /// The name that the client's protocol has for the call, such as `LRANGE` or `KV/Range`.
    command: &'a str,
    /// The first arguments of a Redis command. A value appears only as its size.
    arguments: &'a [String],
    /// The name that a Redis client has given itself.
    client_name: &'a str,
    /// The name of its token or certificate.
    identity: &'a str,
    /// The part of the duration in which it waited for a limit of the node.
    waited_us: u64,
    /// The part in which the shards worked on it: elections, other members, disks, scripts.
    cluster_us: u64,
    /// For a slow write: the part of `cluster_us` that the last sync of the node's log took.
    sync_us: u64,
    /// The number of further commands of a pipeline that ran with it.
    together: u32,
}

#[derive(JsonSchema, Serialize)]
struct BusyKeyView<'a> {
    bucket: &'a str,
    /// With escapes for what is not printable.
    key: &'a str,
    /// An estimate from a sample.
    calls_per_second: f64,
}

#[derive(JsonSchema, Serialize)]
struct BusyClientView<'a> {
    host: &'a str,
    name: &'a str,
    identity: &'a str,
    protocol: &'a str,
    bucket: &'a str,
    /// An estimate from a sample.
    calls_per_second: f64,
}

/// A key with its size.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "KeySize")]
pub struct KeySizeView<'a> {
    key: JsonData,
    /// `string`, or the type of a collection.
    r#type: &'a str,
    /// The size of the value, or of all elements.
    bytes: u64,
    /// The number of elements of a collection.
    elements: u64,
}

impl<'a> From<&'a KeySize> for KeySizeView<'a> {
    fn from(KeySize { key, bytes, r#type, elements }: &'a KeySize) -> KeySizeView<'a> {
        KeySizeView { key: JsonData(key.clone()), r#type, bytes: *bytes, elements: *elements }
    }
}

impl<'a> From<&'a ServedCall> for CallDetails<'a> {
    fn from(call: &'a ServedCall) -> CallDetails<'a> {
        CallDetails {
            command: &call.command,
            arguments: &call.arguments,
            client_name: &call.client_name,
            identity: &call.identity,
            waited_us: call.waited_us,
            cluster_us: call.cluster_us,
            sync_us: call.sync_us,
            together: call.together,
        }
    }
}

impl<'a> From<&'a CallsResponse> for CallsView<'a> {
    fn from(calls: &'a CallsResponse) -> CallsView<'a> {
        let slow = |SlowCall { member, at_ms, call, .. }: &'a SlowCall| {
            let call @ ServedCall { protocol, bucket, key, client, code, .. } = call.as_ref()?;
            let (at_ms, duration_us) = (*at_ms, call.duration_us);
            Some(SlowCallView { member, at_ms, protocol, bucket, key, client, duration_us, code, details: call.into() })
        };
        let key = |BusyKey { bucket, key, calls_per_second }: &'a BusyKey| BusyKeyView {
            bucket,
            key,
            calls_per_second: rounded(*calls_per_second),
        };
        let client = |BusyClient { host, name, identity, protocol, bucket, calls_per_second }: &'a BusyClient| {
            BusyClientView { host, name, identity, protocol, bucket, calls_per_second: rounded(*calls_per_second) }
        };
        CallsView {
            slowest: calls.slowest.iter().filter_map(slow).collect(),
            keys: calls.keys.iter().map(key).collect(),
            clients: calls.clients.iter().map(client).collect(),
            missing: &calls.missing,
        }
    }
}
