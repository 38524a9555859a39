//! The reference of all limits, mostly from the constants that enforce them.

use std::fmt::Write;

use drey_core::internal::access;
use drey_core::internal::small_limits;
use drey_core::limits;
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use drey_service::internal::{EtcdLimits, USUAL_BYTES_MAX};
use drey_service::text::numbers::{format_bytes, format_count};

use Max::{Bytes, Count, Words};

const INTRODUCTION: &str = "\
# Limits

Everything in drey has a limit, so that no client can exhaust a node. A call beyond a limit has no
effect, and its error names the limit. This page is made from the program: do not edit it.

While a cluster has a member of an earlier release, a value can have 1.5 MiB, and a write 4,096 keys and
2 MiB.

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

type Row = (&'static str, Max, &'static str);

const DATA: &[Row] = &[
    ("a key", Bytes(limits::KEY_BYTES_MAX), ""),
    (
        "a value, an element, a field, a member, or an entry of a stream",
        Bytes(limits::VALUE_BYTES_MAX),
        "Also as the result of an append",
    ),
    ("a bitmap", Bytes(limits::BITMAP_BYTES_MAX), "`BITOP` takes 32 MiB"),
    ("fields of a stream's entry in an import", Count(limits::STREAM_FIELDS_MAX), ""),
    ("the name of a bucket", Bytes(limits::BUCKET_NAME_BYTES_MAX), "Letters, digits, `.`, `_`, `-`; no `.` first"),
    ("the size of a bucket", Words("none"), "`drey update --max-bytes` sets one"),
    ("buckets of a group", Count(limits::BUCKETS_PER_GROUP_MAX), "A cluster has 16 groups by default"),
    ("a time to live, or the time of a history", Words("100 years"), ""),
    (
        "times that a bucket is emptied at once within its history",
        Count(limits::EMPTYINGS_KEPT_MAX),
        "After that, the limits for deleting keys apply",
    ),
];

const CALLS: &[Row] = &[
    (
        "keys or operations of a batch, a command, a transaction or a script",
        Count(limits::BATCH_OPS_MAX),
        "It can compare as many",
    ),
    ("the keys and values that it writes", Bytes(limits::BATCH_BYTES_MAX), ""),
    (
        "its request, with the headers of its protocol",
        Bytes(REQUEST_BYTES_MAX),
        "And an eighth of [`--memory`](memory.md). `--max-request-size` lowers it, and what a script or a command writes",
    ),
    (
        "its reply",
        Bytes(limits::REPLY_BYTES_MAX),
        "And an eighth of `--memory`. `--max-reply-size` lowers it. Scans have no limit: they come in parts",
    ),
    (
        "keys that ranges delete at once",
        Count(limits::DELETE_RANGE_KEYS_MAX),
        "`drey delete --in-steps` deletes any number, and `--all` empties a bucket of any size",
    ),
    ("data that they delete at once", Bytes(limits::DELETE_RANGE_BYTES_MAX), "The same"),
    ("values of the keys that a transaction compares", Bytes(limits::COMPARED_BYTES_MAX), ""),
    (
        "values that a batch or a transaction stores",
        Bytes(limits::WRITE_STORED_BYTES_MAX),
        "An append or a new time to live stores the whole value again. Further appends to a key count an eighth",
    ),
    ("data that a write replaces in a bucket with history", Bytes(limits::HISTORY_WRITE_BYTES_MAX as usize), ""),
    ("keys of a get of several keys, or of `WATCH`", Count(limits::GET_MANY_KEYS_MAX), "`MGET` takes more"),
    (
        "a reply that is kept for a repeated write",
        Bytes(limits::KEPT_REPLY_BYTES_MAX),
        "4 MiB with an idempotency key. The write is still applied once, and its repetition says so",
    ),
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

const REDIS: &[Row] = &[
    (
        "what a command, a transaction or a script reads",
        Bytes(limits::TASK_READ_BYTES_MAX),
        "And a sixth of `--memory`. Each key counts 200 bytes more",
    ),
    (
        "elements that a command returns, sorts, combines, or removes from a sorted set",
        Count(limits::ELEMENTS_PER_COMMAND_MAX as usize),
        "",
    ),
    ("the work of a command", Words("5 s"), "And 10 million steps. A step searches a page, or compares 4 KiB"),
    (
        "a command that can block, or is not about keys",
        Bytes(USUAL_BYTES_MAX),
        "And 16,384 arguments. `PUBLISH` takes a message as large as a value",
    ),
    (
        "the memory of a transaction or a script, with all that it reads and writes",
        Words("256 MiB"),
        "A third of a `--memory` below 768 MiB; a twelfth of one above 3 GiB, up to 1 GiB. Each changed collection counts about 2 KiB",
    ),
    ("a pattern", Words("64 KiB"), ""),
    (
        "the value of `DUMP`, or of `RESTORE`",
        Words("32 MiB, or 64 MiB"),
        "Each string counts up to 96 bytes more. [RDB files](import.md#rdb-files) have no such limit",
    ),
];

const SCRIPTS: &[Row] = &[
    ("the time of a script", Words("5 s"), "8 s for a transaction. `--max-script-time` changes this"),
    ("its source, or that of a library", Words("512 KiB"), "1,200 operators, calls and brackets inside each other"),
    ("its own values", Words("128 MiB"), "A sixth of `--memory`, but at least 32 MiB"),
    ("the messages that it publishes", Bytes(small_limits::REPLY_BYTES_MAX), ""),
    ("levels of its reply", Count(32), ""),
    ("results of `unpack`", Count(250_000), "Redis has this error too, from 8,000 on, so `pcall` can catch this one"),
    ("the result of `cjson`, `cmsgpack` or `struct`", Bytes(limits::VALUE_BYTES_MAX), "127 levels"),
    ("a Lua pattern with a set or a back reference", Words("2^28"), "Its length times the length of the text"),
    (
        "the functions of a bucket",
        Bytes(small_limits::VALUE_BYTES_MAX),
        "4,096 functions; 256 bytes for a library's name",
    ),
];

const ETCD: &[Row] = &[
    (
        "a put or a transaction",
        Bytes(EtcdLimits::DEFAULT.request_bytes),
        "`--max-request-bytes` raises it up to the limits above. Beyond it, or with a longer key: `request is too large`",
    ),
    (
        "a list of a transaction",
        Count(EtcdLimits::DEFAULT.txn_ops),
        "`--max-txn-ops` raises it. All lists together have 32 times as many, from 4,096 to 250,000, in 16 levels",
    ),
    ("the data that a write deletes", Bytes(limits::DELETE_RANGE_BYTES_MAX), "Keys count four times"),
    (
        "the data that its other ranges read",
        Bytes(limits::TRANSACTION_READ_BYTES_MAX),
        "Each key counts 256 bytes more",
    ),
    (
        "what the ranges of a transaction read without adding much to the result",
        Words("about 256 MiB"),
        "The range that reads most does not count",
    ),
    ("the response to a read", Words("1 GiB"), "And four times `--max-reply-memory`, and a twelfth of `--memory`"),
    ("leases of a keyspace", Count(limits::LEASES_MAX as usize), ""),
    (
        "keys that the end of a lease deletes in one revision",
        Count(limits::REMOVED_KEYS_MAX),
        "And 32 MiB. The rest follows in the next revisions",
    ),
    (
        "events of one revision that a watcher gets",
        Count(limits::EVENTS_PER_VERSION_MAX),
        "And 256 MiB, and a twelfth of `--memory`. After more, as from `drey delete --all`, it is cancelled as compacted",
    ),
    (
        "watchers of a connection",
        Count(49_152),
        "As its [share of memory](memory.md#the-parts) allows. 48 count as one of `--max-watches-per-client`",
    ),
];

const CLUSTERS: &[Row] = &[
    ("members", Count(limits::MEMBERS_MAX), ""),
    ("members that vote", Count(limits::VOTERS_MAX), "The others are [read replicas](clusters.md#read-replicas)"),
    ("new members that have not started yet", Count(limits::JOINS_PENDING_MAX), ""),
    ("groups", Count(limits::GROUPS_MAX as usize), "`--groups`, when the cluster is created"),
    ("the name of a node", Bytes(limits::NODE_NAME_BYTES_MAX), ""),
    (
        "grants of an identity or a role",
        Count(access::KEY_GRANTS_MAX),
        "One grant can be for many buckets: `app-*:write`",
    ),
    ("roles of an identity", Count(access::ROLES_MAX), ""),
    ("tokens and passwords of an identity", Count(access::SECRETS_MAX), ""),
    ("identities, roles and revoked certificates", Count(access::RECORDS_MAX), ""),
    ("all of these together", Bytes(access::RECORDS_BYTES_MAX), ""),
    ("grants of an identity before data format 18", Count(limits::GRANTS_MAX), ""),
    ("all identities before data format 18", Bytes(limits::IDENTITIES_BYTES_MAX), ""),
];

/// Returns the page.
pub(super) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    let sections = [
        ("Data", DATA),
        ("Calls", CALLS),
        ("Redis", REDIS),
        ("Scripts", SCRIPTS),
        ("etcd", ETCD),
        ("Clusters", CLUSTERS),
    ];
    for (title, rows) in sections {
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
