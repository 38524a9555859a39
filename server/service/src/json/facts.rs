//! What the other protocols have stored with a key, in JSON.

use drey_client::proto::{ConsumerGroup, KeyFacts, KeyLock};
use schemars::JsonSchema;
use serde::Serialize;

/// What the other protocols have stored with a key. Each field is missing unless the key has it.
#[derive(Debug, Default, JsonSchema, Serialize)]
#[schemars(rename = "KeyFacts")]
pub struct JsonFacts {
    /// The lease of etcd's API with which the key ends, in hexadecimal digits as etcdctl shows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock: Option<JsonLock>,
    /// The flags of Consul's API, in decimal digits, because JavaScript cannot hold all of these numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    flags: Option<String>,
    /// The consumer groups of a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<JsonGroup>>,
    /// The stream has too many groups to list them.
    #[serde(skip_serializing_if = "Option::is_none")]
    has_too_many_groups: Option<bool>,
}

/// The lock that a session of Consul's API holds on a key.
#[derive(Debug, JsonSchema, Serialize)]
#[schemars(rename = "KeyLock")]
struct JsonLock {
    /// The id of the session.
    session: String,
    /// How often the lock was acquired.
    lock_index: u64,
    /// The key is deleted when the session ends. Otherwise only its lock is released.
    is_deleted_with_session: bool,
}

/// A consumer group of a stream.
#[derive(Debug, JsonSchema, Serialize)]
#[schemars(rename = "ConsumerGroup")]
struct JsonGroup {
    /// Bytes that are not UTF-8 are replaced.
    name: String,
    consumers: u64,
    /// The number of entries that were delivered and are not acknowledged.
    pending: u64,
    last_delivered_id: String,
    /// The number of entries that the group has not read. It is null if deleted entries hide it.
    lag: Option<u64>,
}

impl From<KeyFacts> for JsonFacts {
    fn from(KeyFacts { lease, lock, flags, groups, has_too_many_groups }: KeyFacts) -> JsonFacts {
        let group = |ConsumerGroup { name, consumers, pending, last_delivered_id, lag }| JsonGroup {
            name: String::from_utf8_lossy(&name).into_owned(),
            consumers,
            pending,
            last_delivered_id,
            lag,
        };
        JsonFacts {
            lease: lease.map(|lease| format!("{lease:016x}")),
            lock: lock.map(|KeyLock { session, lock_index, is_deleted_with_session }| JsonLock {
                session,
                lock_index,
                is_deleted_with_session,
            }),
            flags: (flags != 0).then(|| flags.to_string()),
            groups: (!groups.is_empty()).then(|| groups.into_iter().map(group).collect()),
            has_too_many_groups: has_too_many_groups.then_some(true),
        }
    }
}
