//! Writes with idempotency keys.

use drey_types::format::corrections;
use drey_types::limits::{IDEMPOTENCY_KEY_MS_MAX, IDEMPOTENCY_KEYS_MAX};
use drey_types::operation::{BatchOp, WriteId};

use super::*;

const NOW_MS: u64 = 1_000;

/// Returns a command that adds 1 to a counter.
fn add(idempotency_key: &str, request: &str) -> Command {
    let ops = vec![BatchOp::Increment { key: key("n"), by: 1 }];
    let id = Some(WriteId::from_idempotency_key(idempotency_key.as_bytes(), request.as_bytes()));
    Command { id, ..command("default", Write::Batch { ops }) }
}

fn sum(reply: &Result<Reply, Error>) -> &[u8] {
    match reply {
        Ok(Reply::Batch { results, .. }) => &results[0].entry.as_ref().unwrap().value,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_write_with_the_same_key_is_applied_once() {
    let mut replica = Replica::new();
    let replies = replica.run_at(NOW_MS, &[add("one", "a"), add("one", "a"), add("two", "a")]);
    assert_eq!(replies.iter().map(sum).collect::<Vec<_>>(), [b"1", b"1", b"2"]);
    replica.machine = Machine::load(&replica.store, GROUP, GROUPS).unwrap();
    let again = replica.run_at(NOW_MS + IDEMPOTENCY_KEY_MS_MAX - 1, &[add("one", "a"), add("one", "b")]);
    assert_eq!(again[0], replies[0], "also after a restart");
    assert!(matches!(&again[1], Err(Error::InvalidArgument(why)) if why.contains("another request")));
    // The key has expired.
    let late = replica.run_at(NOW_MS + IDEMPOTENCY_KEY_MS_MAX, &[add("one", "b")]);
    assert_eq!(sum(&late[0]), b"3");
}

#[test]
fn a_key_outlasts_any_number_of_others_and_its_records_go_after_a_day() {
    let mut replica = Replica::of_format(corrections::IDEMPOTENCY_KEYS_STAY);
    for number in 0..=IDEMPOTENCY_KEYS_MAX {
        replica.run_at(NOW_MS, &[add(&number.to_string(), "a")]);
    }
    replica.assert_stored();
    let records = replica.store.len();
    assert_eq!(sum(&replica.run_at(NOW_MS, &[add("0", "a")])[0]), b"1");
    replica.run_at(NOW_MS + IDEMPOTENCY_KEY_MS_MAX, &[add("2", "again"), add("later", "a")]);
    assert_eq!(replica.store.len(), records - 4, "each new key has removed two old ones");
    let again = replica.run_at(NOW_MS + IDEMPOTENCY_KEY_MS_MAX, &[add("2", "again")]);
    assert_eq!(sum(&again[0]), (IDEMPOTENCY_KEYS_MAX + 2).to_string().as_bytes(), "its former place is gone");
}

#[test]
fn an_earlier_format_removes_the_oldest_keys_when_there_are_too_many() {
    let mut replica = Replica::new();
    for number in 0..=IDEMPOTENCY_KEYS_MAX {
        replica.run_at(NOW_MS, &[add(&number.to_string(), "a")]);
    }
    let keys = replica.store.len();
    let replies = replica.run_at(NOW_MS, &[add("1", "a"), add("0", "a")]);
    assert_eq!(sum(&replies[0]), b"2", "the key is known");
    assert_eq!(sum(&replies[1]), (IDEMPOTENCY_KEYS_MAX + 2).to_string().as_bytes(), "the key is removed");
    assert_eq!(replica.store.len(), keys);
}
