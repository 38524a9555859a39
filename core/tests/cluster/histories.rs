//! The commands of a script for buckets with history, and for the leases of keyspaces.

use bytes::Bytes;
use drey_core::Version;
use drey_core::operation::keyspace::{KeyspaceRead, KeyspaceWrite, Lease, Outcome};
use drey_core::operation::{
    Command, HistoryInfo, Moment, ReadMode, ReadOp, Transaction, TransactionOp, Write, WriteId,
};
use drey_core::placement::group_of;

use super::Cluster;
use super::words::{Words, duration_ms, key};

/// Sends a write: `compact NODE BUCKET VERSION`, for example.
pub(crate) fn write(cluster: &mut Cluster, words: &Words) {
    let write = match words.at(0) {
        "create-history" => Write::CreateWithHistory {
            default_ttl_ms: None,
            max_bytes: None,
            if_not_exists: false,
            created_ms: 0,
            keep_ms: duration_ms(words.at(3)),
        },
        "end-history" => Write::SetHistory { keep_ms: None },
        "compact" => Write::Compact { to: Moment::Version(Version(words.number(3))) },
        "create-keyspace" => Write::Keyspace(KeyspaceWrite::Create { created_ms: 0 }),
        "grant" => Write::Keyspace(KeyspaceWrite::Grant { id: words.number(3), ttl_ms: duration_ms(words.at(4)) }),
        "put-leased" => {
            let set = TransactionOp::Set {
                key: key(words.at(3)),
                value: Some(Bytes::from(words.at(4).to_owned())),
                lease: Some(words.number(5)),
                with_previous: false,
            };
            let transaction = Transaction::new(Vec::new(), vec![set], Vec::new());
            Write::Keyspace(KeyspaceWrite::Transaction { transaction, reply_bytes_max: 1 << 20 })
        }
        other => panic!("no write: {other}"),
    };
    let command = Command { bucket: words.bucket(2), id: words.has("repeated").then_some(WriteId::AUTOMATIC), write };
    cluster.write(words.number(1), words.deadline_ms(), command);
}

/// Sends a linearizable read: `get-at NODE BUCKET KEY VERSION` or `lease NODE BUCKET ID`.
pub(crate) fn read(cluster: &mut Cluster, words: &Words) {
    let bucket = words.bucket(2);
    let group = group_of(&bucket, cluster.settings.groups);
    let op = match words.at(0) {
        "get-at" => ReadOp::GetAt {
            bucket,
            keys: vec![key(words.at(3))],
            at: Moment::Version(Version(words.number(4))),
            bytes_max: usize::MAX,
        },
        "lease" => ReadOp::of_keyspace(bucket, KeyspaceRead::Lease { id: words.number(3), keys_from: None }),
        other => panic!("no read: {other}"),
    };
    cluster.read(words.number(1), words.deadline_ms(), group, ReadMode::Linearizable, op);
}

/// Describes how far back a bucket's history reaches.
pub(crate) fn history_text(history: Option<&HistoryInfo>) -> String {
    match history {
        Some(history) => format!("history of versions {}..={}", history.first_version, history.version),
        None => "no history".into(),
    }
}

/// Describes the result of an operation on a keyspace.
pub(crate) fn outcome_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done => "done".into(),
        Outcome::Branch(branch) if branch.succeeded => "txn succeeded".into(),
        Outcome::Lease { lease, .. } => lease_text(lease),
        Outcome::Leases { leases, .. } => leases.iter().map(lease_text).collect::<Vec<_>>().join(", "),
        other => format!("{other:?}"),
    }
}

fn lease_text(lease: &Lease) -> String {
    if !lease.exists() {
        return "no such lease".into();
    }
    format!("lease {} has {} of {} ms left", lease.id, lease.left_ms, lease.ttl_ms)
}
