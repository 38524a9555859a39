//! Parses the writes of a script.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Command, Write, WriteId};
use drey_core::system::SystemWrite;
use drey_core::{Incarnation, NodeId, Version};

use super::words::{Words, duration_ms, key, number};

/// Parses a write to a bucket: `put NODE BUCKET KEY VALUE`, for example.
pub(crate) fn command(words: &Words) -> Command {
    let bucket = words.bucket(2);
    let (condition, return_previous) = (words.condition(), words.has("previous"));
    let write = match words.at(0) {
        "put" => Write::Put {
            key: key(words.at(3)),
            value: match words.option("bytes") {
                Some(bytes) => vec![b'x'; number(bytes) as usize].into(),
                None => Bytes::from(words.at(4).to_owned()),
            },
            ttl_ms: words.option("ttl").map(duration_ms),
            condition,
            return_previous,
        },
        "expire" => Write::Expire {
            key: key(words.at(3)),
            ttl_ms: (words.at(4) != "never").then(|| duration_ms(words.at(4))),
            condition,
        },
        "delete-range" => Write::DeleteRange {
            range: range(words.plain.iter().find(|word| word.contains("..")).copied().unwrap_or("..")),
            return_keys: words.has("keys"),
            in_steps: words.has("in-steps"),
        },
        "delete" => Write::Delete { key: key(words.at(3)), condition, return_previous },
        "batch" => Write::Batch { ops: words.plain[3..].iter().map(|word| op(word)).collect() },
        "txn" => {
            let mut lists = words.plain[3..].split(|word| *word == "then" || *word == "else");
            let compare = lists.next().unwrap_or_default().iter().map(|word| {
                let (name, test) = word.split_once('?').expect("KEY?TEST");
                (key(name), super::words::condition(test))
            });
            let compare = compare.collect();
            let mut ops = || lists.next().unwrap_or_default().iter().map(|word| op(word)).collect();
            Write::Txn { compare, success: ops(), failure: ops() }
        }
        "create" => Write::CreateBucket {
            default_ttl_ms: words.option("ttl").map(duration_ms),
            max_bytes: words.option("max-bytes").map(number),
            if_not_exists: words.has("if-not-exists"),
            created_ms: 0,
        },
        "rename-bucket" => Write::RenameBucket {
            to: words.bucket(3),
            created_version: Version(words.option("created").map_or(0, number)),
            replace: words.has("replace"),
        },
        "drop-bucket" => Write::DropBucket { created_version: words.option("created").map(|v| Version(number(v))) },
        "open-session" => Write::OpenSession,
        other => panic!("no write: {other}"),
    };
    Command { bucket, id: words.option("id").map(write_id), write }
}

/// Parses `join NODE NAME [disk=N] [non-voting]` or `leave NODE MEMBER`.
pub(crate) fn system(words: &Words) -> SystemWrite {
    match words.at(0) {
        "join" => SystemWrite::Join {
            name: words.at(2).to_owned(),
            address: format!("{}:9000", words.at(2).replace('n', "host")),
            incarnation: words.option("disk").map(|disk| Incarnation(number(disk))),
            never_votes: words.has("non-voting"),
        },
        _ => SystemWrite::Leave { member: NodeId(words.number(2)) },
    }
}

fn op(word: &str) -> BatchOp {
    let parts: Vec<&str> = word.split(':').collect();
    match parts.as_slice() {
        ["put", name, value] => BatchOp::Put { key: key(name), value: Bytes::from(value.to_string()), ttl_ms: None },
        ["put", name, value, ttl] => {
            BatchOp::Put { key: key(name), value: Bytes::from(value.to_string()), ttl_ms: Some(duration_ms(ttl)) }
        }
        ["get", name] => BatchOp::Get { key: key(name) },
        ["delete", name] => BatchOp::Delete { key: key(name) },
        ["increment", name, by] => BatchOp::Increment { key: key(name), by: by.parse().expect("a number") },
        ["replace", name, value] => BatchOp::Replace { key: key(name), value: Bytes::from(value.to_string()) },
        ["expire", name, ttl] => BatchOp::Expire { key: key(name), ttl_ms: Some(duration_ms(ttl)) },
        ["persist", name] => BatchOp::Expire { key: key(name), ttl_ms: None },
        ["delete-range", bounds] => BatchOp::DeleteRange { range: range(bounds), return_keys: false },
        ["append", name, value] => BatchOp::Append { key: key(name), value: Bytes::from(value.to_string()) },
        _ => panic!("no operation: {word}"),
    }
}

/// Parses `a..c`, where either bound may be missing.
pub(crate) fn range(word: &str) -> KeyRange {
    let (start, end) = word.split_once("..").expect("START..END");
    let bound = |text: &str| (!text.is_empty()).then(|| Bytes::from(text.to_owned()));
    KeyRange::new(bound(start), bound(end)).expect("a good range")
}

/// Parses SESSION.SEQUENCE or SESSION.SEQUENCE.FIRST-UNACKNOWLEDGED.
fn write_id(text: &str) -> WriteId {
    match text.split('.').map(number).collect::<Vec<_>>()[..] {
        [session, sequence] => WriteId { session, sequence, first_unacked: 1 },
        [session, sequence, first_unacked] => WriteId { session, sequence, first_unacked },
        _ => panic!("no id: {text}"),
    }
}
