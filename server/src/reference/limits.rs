//! The reference of all limits, generated from the constants that enforce them.

use std::fmt::Write;

use drey_core::limits;
use drey_service::text::numbers::{format_bytes, format_count};

const INTRODUCTION: &str = "\
# Limits

Everything in drey has a limit, so that no client can exhaust a node. An error about a limit names
it. This page is made from the program: do not edit it.

The limits for connections, calls and memory are [settings](configuration.md#limits-for-clients).
`drey node` shows how far each is used, and so do the [metrics](metrics.md) `drey_limit_used` and
`drey_limit_max`.
";

/// The value of a limit.
enum Max {
    Bytes(usize),
    Count(usize),
    Words(&'static str),
}

/// Returns the page.
pub(super) fn page() -> String {
    use Max::{Bytes, Count, Words};
    let data = [
        ("a key", Bytes(limits::KEY_BYTES_MAX), ""),
        ("a value", Bytes(limits::VALUE_BYTES_MAX), "Split larger data over several keys"),
        (
            "a value that an append in a batch or a transaction makes",
            Bytes(limits::FORMER_VALUE_BYTES_MAX),
            "Redis's `APPEND` can make a value of the full size",
        ),
        (
            "leases of a keyspace",
            Count(limits::LEASES_MAX as usize),
            "[etcd](etcd.md#what-differs) has the other limits of its API",
        ),
        ("the name of a bucket", Bytes(limits::BUCKET_NAME_BYTES_MAX), "Letters, digits, `.`, `_`, `-`; no `.` first"),
        ("the size of a bucket", Words("none"), "`drey create --max-bytes` sets one"),
        ("buckets of a group", Count(limits::BUCKETS_PER_GROUP_MAX), "A cluster has 16 groups by default"),
        ("a time to live, or the time of a history", Words("100 years"), ""),
        (
            "times that a bucket is emptied at once within its history",
            Count(limits::EMPTYINGS_KEPT_MAX),
            "After that, the limits for deleting keys apply",
        ),
    ];
    let calls = [
        ("operations of a batch or a transaction", Count(limits::BATCH_OPS_MAX), ""),
        ("keys and values of a batch", Bytes(limits::BATCH_BYTES_MAX), ""),
        ("values of the keys that a transaction compares", Bytes(limits::COMPARED_BYTES_MAX), ""),
        ("keys that one call reads", Count(limits::GET_MANY_KEYS_MAX), ""),
        ("the reply to a batch", Bytes(limits::REPLY_BYTES_MAX), "Scans have no limit: they come in parts"),
        (
            "keys that are deleted at once",
            Count(limits::DELETE_RANGE_KEYS_MAX),
            "`drey delete --in-steps` deletes any number, and `--all` empties a bucket of any size",
        ),
        ("data that is deleted at once", Bytes(limits::DELETE_RANGE_BYTES_MAX), "The same"),
        (
            "values that a batch or a transaction stores",
            Bytes(limits::WRITE_STORED_BYTES_MAX),
            "An append or a new time to live stores the whole value again. Further appends to a key count an eighth",
        ),
        ("data that a write replaces in a bucket with history", Bytes(limits::HISTORY_WRITE_BYTES_MAX as usize), ""),
        (
            "sessions of a group",
            Count(limits::SESSIONS_PER_GROUP_MAX),
            "The identity with the most sessions loses its least recently used one",
        ),
        (
            "idempotency keys of a group",
            Count(limits::IDEMPOTENCY_KEYS_MAX),
            "The identity with the most keys loses its oldest one. None is kept for more than 24 hours",
        ),
    ];
    let cluster = [
        ("members", Count(limits::MEMBERS_MAX), ""),
        ("members that vote", Count(limits::VOTERS_MAX), "The others are [read replicas](clusters.md#read-replicas)"),
        ("new members that have not started yet", Count(limits::JOINS_PENDING_MAX), ""),
        ("groups", Count(limits::GROUPS_MAX as usize), "`--groups`, when the cluster is created"),
        ("the name of a node", Bytes(limits::NODE_NAME_BYTES_MAX), ""),
        ("grants of a token", Count(limits::GRANTS_MAX), "One grant can be for many buckets: `app-*:write`"),
        ("all tokens together", Bytes(limits::IDENTITIES_BYTES_MAX), ""),
    ];
    let mut page = INTRODUCTION.to_owned();
    for (title, rows) in [("Data", &data[..]), ("Calls", &calls[..]), ("Clusters", &cluster[..])] {
        let _ = write!(page, "\n## {title}\n\n| what | at most | |\n| --- | ---: | --- |\n");
        for (what, max, advice) in rows {
            let _ = writeln!(page, "| {what} | {} | {advice} |", format_max(max));
        }
    }
    page
}

fn format_max(max: &Max) -> String {
    match max {
        Max::Bytes(bytes) => format_bytes(*bytes as u64).replace(".0 ", " "),
        Max::Count(count) => format_count(*count as u64),
        Max::Words(words) => (*words).to_owned(),
    }
}
