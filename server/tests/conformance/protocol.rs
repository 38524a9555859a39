//! The interfaces, the parts of a reply that each of them returns, and their error codes.

use drey_core::Version;
use drey_core::operation::{BucketInfo, Entry, Reply};
use tonic::Code;

use super::model::Answer;
use super::server::Server;
use super::table::Request;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Rest,
    Redis,
    Client,
    Embedded,
}

/// Translates requests to a protocol, and its replies back.
pub(super) trait Driver {
    const PROTOCOL: Protocol;

    /// Connects to one node.
    fn connect(server: &Server) -> Self;

    /// Sends a request. Returns `None` if the protocol cannot express it. Fields that the protocol
    /// does not return are left empty, as in [`seen_by`].
    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer>;
}

/// Removes the parts of a reply that a protocol does not return.
pub(super) fn seen_by(protocol: Protocol, mut reply: Reply) -> Reply {
    match (protocol, &mut reply) {
        // An iterator does not report whether there are more entries after its limit.
        (Protocol::Client | Protocol::Embedded, Reply::Page(page)) => page.more = false,
        (
            Protocol::Embedded,
            Reply::Delete { version, .. } | Reply::Expire { version, .. } | Reply::DeleteRange { version, .. },
        ) => *version = Version(0),
        // The reply omits missing keys.
        (Protocol::Rest, Reply::Entries(entries)) => entries.retain(Option::is_some),
        // An unmet condition is an error, which has no further fields.
        (
            Protocol::Rest,
            Reply::Delete { applied: false, existed, .. } | Reply::Expire { applied: false, existed, .. },
        ) => {
            *existed = false;
        }
        (Protocol::Redis, reply) => seen_by_redis(reply),
        _ => {}
    }
    reply
}

/// Redis has no versions, and returns values without times to live.
fn seen_by_redis(reply: &mut Reply) {
    versions_mut(reply).into_iter().for_each(|version| *version = Version(0));
    match reply {
        Reply::Put { previous, .. } | Reply::Delete { previous, .. } => {
            previous.iter_mut().for_each(|entry| entry.ttl_ms = None);
        }
        Reply::Batch { results, .. } => {
            results.iter_mut().flat_map(|result| &mut result.entry).for_each(|entry| entry.ttl_ms = None);
        }
        Reply::DeleteRange { deleted, .. } => *deleted = None,
        Reply::Page(page) => page.entries.iter_mut().for_each(|entry| entry.ttl_ms = None),
        Reply::Buckets(buckets) => {
            for bucket in buckets {
                *bucket = BucketInfo { bytes_estimate: 0, default_ttl_ms: None, max_bytes: None, ..bucket.clone() };
            }
        }
        _ => {}
    }
}

/// Returns all entries in a reply.
pub(super) fn entries_mut(reply: &mut Reply) -> Vec<&mut Entry> {
    match reply {
        Reply::Entry(entry) | Reply::Put { previous: entry, .. } | Reply::Delete { previous: entry, .. } => {
            entry.iter_mut().collect()
        }
        Reply::Entries(entries) => entries.iter_mut().flatten().collect(),
        Reply::Page(page) => page.entries.iter_mut().collect(),
        Reply::Batch { results, .. } | Reply::Txn { results, .. } => {
            results.iter_mut().flat_map(|result| &mut result.entry).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns all versions in a reply: its own first, then those of its entries.
pub(super) fn versions_mut(reply: &mut Reply) -> Vec<&mut Version> {
    match reply {
        Reply::Put { version, previous, .. } | Reply::Delete { version, previous, .. } => {
            std::iter::once(version).chain(previous.iter_mut().map(|entry| &mut entry.version)).collect()
        }
        Reply::Batch { version, results } | Reply::Txn { version, results, .. } => {
            let entries = results.iter_mut().flat_map(|result| &mut result.entry);
            std::iter::once(version).chain(entries.map(|entry| &mut entry.version)).collect()
        }
        Reply::Expire { version, .. } | Reply::DeleteRange { version, .. } => vec![version],
        reply => entries_mut(reply).into_iter().map(|entry| &mut entry.version).collect(),
    }
}

/// All errors that a client can get, with their codes in each protocol. They are part of the public
/// API.
const ERRORS: &[(&str, Code, &[u16], &str)] = &[
    ("bucket_not_found", Code::NotFound, &[404], "NOBUCKET"),
    ("bucket_exists", Code::AlreadyExists, &[409], "BUCKETEXISTS"),
    ("invalid_argument", Code::InvalidArgument, &[400, 413], "ERR"),
    ("quota_exceeded", Code::ResourceExhausted, &[429], "OOM"),
    ("overloaded", Code::ResourceExhausted, &[429], "BUSY"),
    ("no_leader", Code::Unavailable, &[503], "CLUSTERDOWN"),
    ("not_ready", Code::Unavailable, &[503], "CLUSTERDOWN"),
    ("outcome_unknown", Code::Aborted, &[504], "UNKNOWN"),
    ("deadline_exceeded", Code::DeadlineExceeded, &[504], "TIMEOUT"),
];

fn find(reported: &str, matches_error: impl Fn(&(&str, Code, &[u16], &str)) -> bool) -> &'static str {
    let found = ERRORS.iter().find(|error| matches_error(error));
    found.unwrap_or_else(|| panic!("an error that is not in the table: {reported}")).0
}

/// Returns the error for a gRPC status code and the name in the metadata.
pub(super) fn grpc_error(name: &str, code: Code) -> &'static str {
    find(&format!("{name}, {code:?}"), |error| (error.0, error.1) == (name, code))
}

/// Returns the error for an HTTP status and the code in the JSON body.
pub(super) fn rest_error(name: &str, status: u16) -> &'static str {
    find(&format!("{name}, {status}"), |error| error.0 == name && error.2.contains(&status))
}

/// Returns the error for the first word of a Redis error message.
pub(super) fn redis_error(message: &str) -> &'static str {
    find(message, |error| message.split(' ').next() == Some(error.3))
}
