//! What one write may store and return, and how far a full history grows.

use drey_types::limits::{
    APPLIED_REPLY_BYTES_MAX, ENTRY_REPLY_BYTES_MAX, FORMER_VALUE_BYTES_MAX, HISTORY_PER_BOUND, WRITE_STORED_BYTES_MAX,
};
use drey_types::operation::{Transaction, TransactionOp};

use super::*;

const MIB: usize = FORMER_VALUE_BYTES_MAX;

fn codes(replies: &[Result<Reply, Error>]) -> Vec<&'static str> {
    replies.iter().map(|reply| reply.as_ref().map_or_else(Error::code, |_| "ok")).collect()
}

fn touch() -> BatchOp {
    BatchOp::Expire { key: key("k"), ttl_ms: None }
}

fn in_transaction(bucket: &str, ops: Vec<TransactionOp>) -> Command {
    extended(bucket, Write::Transaction(Transaction::new(Vec::new(), ops, Vec::new())))
}

#[test]
fn a_write_that_stores_too_much_is_refused_without_an_effect_from_format_17_on() {
    let most = WRITE_STORED_BYTES_MAX / MIB;
    let too_much = [
        batch("default", vec![touch(); most + 1]),
        in_transaction("default", vec![TransactionOp::Op(touch()); most + 1]),
    ];
    for (format, code) in FORMATS.into_iter().zip(["ok", "invalid_argument"]) {
        let mut replica = Replica::of_format(format);
        replica.run(&[put_bytes("default", "k", MIB)]);
        assert_eq!(codes(&replica.run(&[batch("default", vec![touch(); most])])), ["ok"]);
        let version = replica.machine.version();
        assert_eq!(codes(&replica.run(&too_much)), [code; 2]);
        assert_eq!(replica.machine.version() == version, code != "ok");
    }
}

#[test]
fn large_replies_fill_an_entry_only_for_their_own_bucket() {
    let mut replica = Replica::of_format(FORMAT_WITH_BOUNDS);
    replica.run(&[put_bytes("default", "k", MIB), create("other")]);
    let fitting = ENTRY_REPLY_BYTES_MAX / MIB;
    let mut commands = vec![batch("default", [BatchOp::Get { key: key("k") }]); fitting + 1];
    commands.push(put("other", "k", "v"));
    assert_eq!(codes(&replica.run(&commands)), [vec!["ok"; fitting], vec!["overloaded", "ok"]].concat());
}

#[test]
fn a_job_drops_the_large_replies_that_exceed_its_memory() {
    let mut replica = Replica::new();
    replica.run(&[put_bytes("default", "k", MIB)]);
    let fitting = APPLIED_REPLY_BYTES_MAX / MIB;
    let mut commands = vec![batch("default", [BatchOp::Get { key: key("k") }]); fitting + 1];
    commands.push(put("default", "small", "v"));
    assert_eq!(codes(&replica.run(&commands)), [vec!["ok"; fitting], vec!["outcome_unknown", "ok"]].concat());
}

#[test]
fn a_full_history_takes_only_deletes() {
    const VALUE_BYTES: usize = 1_000;
    const MAX_BYTES: u64 = 4 * VALUE_BYTES as u64;
    let keep = TransactionOp::Set { key: key("k"), value: None, lease: Some(0), with_previous: false };
    let keep = KeyspaceWrite::Transaction {
        transaction: Transaction::new(Vec::new(), vec![keep], Vec::new()),
        reply_bytes_max: 100,
    };
    let growing = [
        command("past", Write::Expire { key: key("k"), ttl_ms: None, condition: None }),
        put_bytes("past", "k", VALUE_BYTES),
        batch("past", vec![touch(); 3]),
        batch("past", [BatchOp::Append { key: key("k"), value: "1".into() }]),
        in_transaction("past", vec![TransactionOp::Op(touch())]),
        of_keyspace("past", keep),
    ];
    let bound = HISTORY_PER_BOUND * MAX_BYTES;
    for write in growing {
        let [old, mut new] = FORMATS.map(|format| {
            let mut replica = Replica::of_format(format);
            replica.run(&[create_with_history("past", Some(MAX_BYTES), 1_000), put_bytes("past", "k", VALUE_BYTES)]);
            replica.run(&vec![write.clone(); 100]);
            replica
        });
        let bytes = |replica: &Replica| replica.machine.buckets.histories[&name("past")].bytes;
        assert!(bytes(&old) > 5 * bound && (bound..bound + MAX_BYTES).contains(&bytes(&new)), "{write:?}");
        let delete = batch("past", [BatchOp::Get { key: key("k") }, BatchOp::Delete { key: key("k") }]);
        assert_eq!(codes(&new.run(&[write, delete])), ["quota_exceeded", "ok"]);
        new.assert_stored();
    }
}

#[test]
fn one_write_does_not_flood_a_history_that_has_room() {
    let mut replica = Replica::of_format(FORMAT_WITH_BOUNDS);
    replica.run(&[create_with_history("past", Some(4_000), 1_000), put_bytes("past", "k", 1_000)]);
    let replies = replica.run(&[batch("past", vec![touch(); 100]), batch("past", [touch()])]);
    assert_eq!(codes(&replies), ["quota_exceeded", "ok"]);
    assert_eq!(replica.machine.buckets.histories[&name("past")].bytes, 1 + 1 + 1_000);
}
