//! One tenant's sessions and idempotency keys do not push out those of others.

use drey_types::limits::{
    IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_REPLY_BYTES_MAX, SESSION_IDLE_MS_MIN, SESSION_REPLIES_MAX,
    SESSION_REPLY_BYTES_PER_GROUP_MAX, SESSIONS_PER_GROUP_MAX,
};
use drey_types::operation::{Owner, WriteId};

use super::*;

const LARGE_BYTES: usize = 1 << 20;
const FLOODER: Owner = Owner(10);
/// Another bucket of the same owner, and another owner in the same bucket.
const OTHERS: [(Owner, &str); 2] = [(FLOODER, "quiet"), (Owner(11), "busy")];

fn replica() -> Replica {
    let mut replica = Replica::of_format(drey_types::format::corrections::IDEMPOTENCY_KEYS_STAY);
    replica.run_at(1, &[create("busy"), create("quiet")]);
    replica.run(&[put_bytes("busy", "large", LARGE_BYTES), put_bytes("quiet", "large", LARGE_BYTES)]);
    replica
}

/// Opens a session, and returns the id of its first write.
fn open(replica: &mut Replica, owner: Owner, bucket: &str) -> WriteId {
    match replica.run_one(Command::open_session_for(owner, name(bucket))) {
        Ok(Reply::SessionOpened { session }) => WriteId::in_session(session, 1, 1).owned_by(owner),
        other => panic!("{other:?}"),
    }
}

fn keyed(owner: Owner, number: usize) -> WriteId {
    WriteId::in_session(number as u64, 1, 1).keyed().owned_by(owner)
}

/// Returns a write whose reply shows how often it was applied.
fn count(id: WriteId, bucket: &str, is_large: bool) -> Command {
    let get = is_large.then(|| BatchOp::Get { key: key("large") });
    Command { id: Some(id), ..batch(bucket, [BatchOp::Increment { key: key("count"), by: 1 }].into_iter().chain(get)) }
}

/// Checks that the sessions and keys of the others survive a flood, also their large replies.
fn assert_others_survive(flood: impl FnOnce(&mut Replica)) {
    let mut replica = replica();
    let mut writes = Vec::new();
    for (owner, bucket) in OTHERS {
        writes.extend([open(&mut replica, owner, bucket), keyed(owner, 0)].map(|id| count(id, bucket, true)));
    }
    let replies = replica.run(&writes);
    flood(&mut replica);
    replica.assert_stored();
    assert!(replies.iter().all(Result::is_ok) && replica.run(&writes) == replies);
    let stored: usize = replica.store.pairs().iter().map(|(_, value)| value.len()).sum();
    assert!(stored < SESSION_REPLY_BYTES_PER_GROUP_MAX + IDEMPOTENCY_REPLY_BYTES_MAX + 3 * LARGE_BYTES);
}

#[test]
fn large_replies_end_no_session_or_key_of_others() {
    assert_others_survive(|replica| {
        let shared = open(replica, FLOODER, "busy");
        for number in 1..=SESSION_REPLY_BYTES_PER_GROUP_MAX / LARGE_BYTES {
            let ids =
                [open(replica, FLOODER, "busy"), WriteId { sequence: number as u64, ..shared }, keyed(FLOODER, number)];
            assert!(replica.run(&ids.map(|id| count(id, "busy", true))).iter().all(Result::is_ok));
        }
    });
}

#[test]
fn many_small_replies_end_no_session_of_others() {
    assert_others_survive(|replica| {
        const REPLY_BYTES: usize = 800;
        replica.run(&[put_bytes("busy", "small", REPLY_BYTES)]);
        let first = open(replica, FLOODER, "busy");
        let get = |id| Command { id: Some(id), ..batch("busy", [BatchOp::Get { key: key("small") }]) };
        let mut id = first;
        for _ in 0..SESSION_REPLY_BYTES_PER_GROUP_MAX / REPLY_BYTES / SESSION_REPLIES_MAX as usize {
            replica.run(&(1..=SESSION_REPLIES_MAX).map(|sequence| get(WriteId { sequence, ..id })).collect::<Vec<_>>());
            id = open(replica, FLOODER, "busy");
        }
        assert_eq!(replica.run_one(get(first)), Err(Error::SessionExpired));
    });
}

#[test]
fn many_sessions_and_keys_end_none_of_others() {
    assert_others_survive(|replica| {
        let first = count(open(replica, FLOODER, "busy"), "busy", false);
        replica.run(&vec![Command::open_session_for(FLOODER, name("busy")); SESSIONS_PER_GROUP_MAX]);
        assert_eq!(replica.run_one(first), Err(Error::SessionExpired));
        let first = count(keyed(FLOODER, 1), "busy", false);
        let reply = replica.run_one(first.clone());
        let writes = (0..IDEMPOTENCY_KEYS_MAX).map(|number| count(keyed(FLOODER, number + 2), "busy", false));
        replica.run(&writes.collect::<Vec<_>>());
        assert_eq!(replica.run_one(first), reply);
    });
}

#[test]
fn an_owner_gains_nothing_by_naming_many_buckets() {
    assert_others_survive(|replica| {
        let buckets = || (0..1_000).map(|number| format!("b{number}"));
        replica.run(&buckets().map(|bucket| create(&bucket)).collect::<Vec<_>>());
        let opens = buckets().cycle().map(|bucket| Command::open_session_for(Owner(12), name(&bucket)));
        replica.run(&opens.take(SESSIONS_PER_GROUP_MAX + 100).collect::<Vec<_>>());
    });
}

#[test]
fn a_shared_session_loses_its_oldest_large_replies_and_keeps_the_small_ones() {
    let mut replica = replica();
    let id = open(&mut replica, FLOODER, "quiet");
    let last = 1 + (SESSION_REPLY_BYTES_PER_GROUP_MAX / LARGE_BYTES) as u64;
    let write =
        |sequence| count(WriteId { sequence, ..id }, if sequence == 1 { "quiet" } else { "busy" }, sequence > 1);
    let replies = replica.run(&(1..=last).map(write).collect::<Vec<_>>());
    let version = replica.machine.version();
    let again = replica.run(&[1, 2, 3].map(write));
    assert!(again == [replies[0].clone(), Err(Error::SessionExpired), replies[2].clone()]);
    assert_eq!(replica.machine.version(), version, "none is applied again");
    replica.assert_stored();
}

#[test]
fn an_abandoned_session_goes_first() {
    let mut replica = replica();
    let abandoned = open(&mut replica, Owner(11), "quiet");
    replica.run_at(1 + SESSION_IDLE_MS_MIN, &[]);
    let first = open(&mut replica, FLOODER, "busy");
    replica.run(&vec![Command::open_session_for(FLOODER, name("busy")); SESSIONS_PER_GROUP_MAX - 1]);
    assert_eq!(replica.run_one(count(abandoned, "quiet", false)), Err(Error::SessionExpired));
    assert!(replica.run_one(count(first, "busy", false)).is_ok());
}

#[test]
fn a_session_continues_in_entries_of_either_format() {
    let mut replica = replica();
    replica.format = FORMAT_WITH_BUFFERS;
    let writes = [open(&mut replica, FLOODER, "busy"), keyed(FLOODER, 1)].map(|id| count(id, "busy", false));
    let replies = replica.run(&writes);
    for format in [FORMAT_WITH_BOUNDS, FORMAT_WITH_BUFFERS] {
        replica.format = format;
        assert_eq!(replica.run(&writes), replies);
        replica.assert_stored();
    }
}
