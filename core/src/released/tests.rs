//! The conversions lose nothing, and the engine's types have the bytes of the released ones.

use bytes::Bytes;

use super::*;
use crate::collection::{Kind, Part, Summary};
use crate::internal::{self as typed, Content};
use crate::machine::reply;
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::keyspace::{Header, KeyspaceRead, KeyspaceWrite, Outcome, Query};
use crate::operation::{BatchOp, ChangesRead, Moment, Transaction, TransactionOp, WriteId};
use crate::types::Version;

fn key() -> Key {
    Key::new("k").unwrap()
}

fn lookalike() -> typed::Entry {
    typed::Entry::plain("k".into(), Summary::new(Kind::List, 1, 2).to_value(), Version(3), None)
}

fn exchanged(reply: typed::Reply) -> typed::Reply {
    let mut bytes = Vec::new();
    reply::encode(&Ok(reply), &mut bytes);
    reply::decode(bytes.into()).unwrap().unwrap()
}

#[test]
fn later_writes_pass_through_released_puts_and_through_the_log() {
    let ops =
        vec![TransactionOp::Op(BatchOp::Delete { key: key() }), TransactionOp::Query(Query::new(KeyRange::default()))];
    let transaction = Transaction::new(Vec::new(), ops, Vec::new());
    let writes = [
        ExtendedWrite::CreateBucket {
            default_ttl_ms: None,
            max_bytes: Some(1),
            if_not_exists: true,
            created_ms: 2,
            keep_ms: 3_000,
        },
        ExtendedWrite::SetHistory { keep_ms: None },
        ExtendedWrite::Compact { to: Moment::AgoMs(1) },
        ExtendedWrite::Replay { part: 1, steps: "steps".into(), is_copy: true },
        ExtendedWrite::Transaction(Transaction::new(Vec::new(), Vec::new(), Vec::new())),
        ExtendedWrite::Keyspace(KeyspaceWrite::Transaction { transaction, reply_bytes_max: 1 }),
        ExtendedWrite::Edits(Default::default()),
        ExtendedWrite::Load { parts: vec![Part::new(key(), Kind::Set, vec![vec!["a".into()]])], is_restore: true },
    ];
    for (write, id) in writes.iter().flat_map(|write| [(write, None), (write, Some(WriteId::in_session(1, 1, 1)))]) {
        let released = write.clone().into_write().unwrap();
        assert_eq!(released.extended().unwrap().as_ref(), Ok(write));
        let command = Command { bucket: BucketName::DEFAULT, id, write: released }.typed();
        assert_eq!(command.write, write.clone().into());
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        assert_eq!(bytes.len(), command.encoded_len(), "{write:?}");
        assert_eq!(typed::Command::decode(bytes.into()).as_ref(), Ok(&command));

        let mut entry = crate::machine::entry::EntryBuilder::new();
        entry.push_with_receipts(&command, crate::machine::rounds::receipts::NO_RECEIPTS);
        let commands = crate::machine::entry::EntryCommands::new(entry.finish(0, Default::default()).into()).unwrap();
        assert_eq!(commands.can_be_prepared(), matches!(write, ExtendedWrite::Edits(_) | ExtendedWrite::Load { .. }));
    }
}

#[test]
fn a_carried_write_that_was_changed_is_refused() {
    let mut write = ExtendedWrite::Compact { to: Moment::Now }.into_write().unwrap();
    let Write::Put { value, .. } = &mut write else { panic!("{write:?}") };
    *value = "garbage".into();
    let refused = Command { bucket: BucketName::DEFAULT, id: None, write }.validate().unwrap_err();
    assert_eq!(refused.code(), "invalid_argument");
}

#[test]
fn a_load_that_no_replica_could_read_is_refused() {
    let part = Part::new(key(), Kind::Set, vec![Vec::new(); crate::codec::ITEMS_MAX + 1]);
    assert!(ExtendedWrite::Load { parts: vec![part], is_restore: true }.into_write().is_err());
}

#[test]
fn a_read_that_is_too_long_to_be_carried_is_refused() {
    let read = ExtendedRead::GetAt { keys: vec![key(); crate::codec::ITEMS_MAX + 1], at: Moment::Now };
    let refused = typed::ReadOp::from(read.of(BucketName::DEFAULT)).validate().unwrap_err();
    assert_eq!(refused.code(), "invalid_argument");
}

#[test]
fn later_reads_pass_through_released_gets_with_their_limits() {
    let (bucket, range, at) = (BucketName::DEFAULT, KeyRange::default(), Moment::Now);
    let read = ChangesRead {
        bucket: bucket.clone(),
        range: range.clone(),
        from: None,
        waits: true,
        with_previous: true,
        bytes_max: 1,
    };
    let reads = [
        ExtendedRead::GetAt { keys: vec![key()], at },
        ExtendedRead::ScanAt { range: range.clone(), limit: 1, reverse: true, keys_only: false, at },
        ExtendedRead::KeyHistory { key: key(), before: None, limit: 1 },
        ExtendedRead::Histories { buckets: vec![bucket.clone()] },
        ExtendedRead::Export,
        ExtendedRead::Changes { read },
        ExtendedRead::Keyspace(KeyspaceRead::Describe),
        ExtendedRead::Elements { range, position: 1 },
    ];
    for read in reads {
        let typed = typed::ReadOp::from(read.of(bucket.clone()));
        assert_eq!(ReadOp::from(typed.clone()), read.of(bucket.clone()));
        let limited = typed.up_to(7);
        assert_eq!(typed::ReadOp::from(ReadOp::from(limited.clone())), limited);
    }
}

#[test]
fn later_replies_pass_through_released_entries_and_between_nodes() {
    let replies = [
        typed::Reply::EntriesAt { version: Version(1), entries: vec![None, Some(lookalike())] },
        typed::Reply::Histories(vec![None]),
        typed::Reply::Keyspace { header: Header::default(), outcome: Outcome::Done },
        typed::Reply::Task(Bytes::new()),
        typed::Reply::Entry(Some(typed::Entry::plain("-".into(), "a user's".into(), Version(1), None))),
    ];
    for reply in replies {
        let released = Reply::from(reply.clone());
        let Reply::Entry(Some(entry)) = &released else { panic!("{released:?}") };
        assert_eq!(reply.single_bytes(), entry.key.len() + entry.value.len());
        assert_eq!(typed::Reply::from(released), reply);
        assert_eq!(exchanged(reply.clone()), reply);
    }
}

#[test]
fn a_value_that_begins_like_a_collection_stays_a_value_between_nodes() {
    let collection = typed::Entry { content: Content::Collection, ..lookalike() };
    let mut both = typed::Reply::Entries(vec![Some(lookalike()), Some(collection.clone())]);
    assert_eq!(exchanged(both.clone()), both);

    // An older member gets the bytes that it knows.
    both.for_older_member();
    assert_eq!(both, typed::Reply::Entries(vec![Some(collection); 2]));
}
