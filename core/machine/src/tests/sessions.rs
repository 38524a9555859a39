//! Sessions and their limits. The model has all other rules.

use drey_types::limits::{SESSION_REPLIES_MAX, SESSION_REPLY_BYTES_PER_GROUP_MAX, SESSIONS_PER_GROUP_MAX};
use drey_types::operation::{BatchOp, Owner, WriteId};
use drey_types::small_limits::VALUE_BYTES_MAX;
use drey_types::store::{Read, WriteSet};
use drey_types::system::Identity;

use super::*;
use crate::sessions::idempotency::HEADER_BYTES;

fn open(replica: &mut Replica) -> u64 {
    match replica.run_one(command("default", Write::OpenSession)) {
        Ok(Reply::SessionOpened { session }) => session,
        other => panic!("{other:?}"),
    }
}

fn within(session: u64, sequence: u64, command: Command) -> Command {
    Command { id: Some(WriteId { session, sequence, first_unacked: 1 }), ..command }
}

#[test]
fn the_least_recently_used_session_expires() {
    let mut replica = Replica::new();
    let sessions: Vec<u64> = (0..SESSIONS_PER_GROUP_MAX).map(|_| open(&mut replica)).collect();
    let (first, second) = (sessions[0], sessions[1]);
    assert!(replica.run_one(within(first, 1, put("default", "k", "v"))).is_ok());
    let keys = replica.store.len();
    open(&mut replica);
    assert_eq!(replica.store.len(), keys, "one session was added and one removed");
    assert!(replica.run_one(within(first, 2, put("default", "k", "v"))).is_ok(), "it was used more recently");
    let expired = replica.run_one(within(second, 1, put("default", "k", "w")));
    assert_eq!(expired, Err(Error::SessionExpired));
}

#[test]
fn the_number_of_kept_replies_is_limited() {
    let mut replica = Replica::new();
    let session = open(&mut replica);
    for sequence in 1..=SESSION_REPLIES_MAX {
        assert!(replica.run_one(within(session, sequence, put("default", "k", "v"))).is_ok());
    }
    let version = replica.machine.version();
    let refused = replica.run_one(within(session, SESSION_REPLIES_MAX + 1, put("default", "k", "v")));
    assert!(matches!(refused, Err(Error::Overloaded(_))), "{refused:?}");
    assert_eq!(replica.machine.version(), version, "it was not applied");
    let id = WriteId { session, sequence: SESSION_REPLIES_MAX + 1, first_unacked: 2 };
    assert!(
        replica.run_one(Command { id: Some(id), ..put("default", "k", "v") }).is_ok(),
        "the first reply is acknowledged"
    );
}

#[test]
fn the_size_of_kept_replies_is_limited_and_older_sessions_are_removed() {
    const LEN: usize = VALUE_BYTES_MAX.next_power_of_two() / 2;
    let mut replica = Replica::new();
    let (small, large) = (open(&mut replica), open(&mut replica));
    assert!(replica.run_one(within(small, 1, put("default", "k", "v"))).is_ok());
    let value = vec![7; LEN];
    let write =
        Write::Put { key: key("large"), value: value.into(), ttl_ms: None, condition: None, return_previous: true };
    for sequence in 1..=(SESSION_REPLY_BYTES_PER_GROUP_MAX / LEN) as u64 {
        assert!(replica.run_one(within(large, sequence, command("default", write.clone()))).is_ok());
    }
    assert!(replica.run_one(within(small, 1, put("default", "k", "w"))).is_ok(), "the limit is not reached yet");
    assert!(replica.run_one(within(large, 100, command("default", write.clone()))).is_ok());
    let gone = replica.run_one(within(small, 1, put("default", "k", "w")));
    assert_eq!(gone, Err(Error::SessionExpired));
    let full = replica.run_one(within(large, 101, command("default", write.clone())));
    assert!(matches!(full, Err(Error::Overloaded(_))), "{full:?}");
    let id = WriteId { session: large, sequence: 101, first_unacked: 101 };
    assert!(replica.run_one(Command { id: Some(id), ..command("default", write) }).is_ok());
    let kept: usize = replica.store.pairs().iter().map(|(_, value)| value.len()).sum();
    assert!(kept < 3 * LEN, "acknowledged replies are removed: {kept}");
}

#[test]
fn sessions_survive_a_restart() {
    let mut replica = Replica::new();
    let session = open(&mut replica);
    let first = replica.run_one(within(session, 1, put("default", "k", "v")));
    replica.machine = Machine::load(&replica.store, GROUP, GROUPS).unwrap();
    assert_eq!(replica.run_one(within(session, 1, put("default", "k", "w"))), first);
}

#[test]
fn digests_ignore_the_texts_of_errors() {
    let mut replica = Replica::new();
    let session = open(&mut replica);
    let keyed = WriteId::in_session(7, 1, 1).keyed();
    let generation = replica.machine.generation();
    let increment = command("default", Write::Batch { ops: vec![BatchOp::Increment { key: key("k"), by: 1 }] });
    assert!(replica.run_one(put("default", "k", "text")).is_ok());
    assert!(replica.run_one(within(session, 1, increment.clone())).is_err());
    assert!(replica.run_one(Command { id: Some(keyed), ..increment }).is_err());

    let digest = |replica: &Replica| replica.machine.digest(&replica.store, &[], u64::MAX).unwrap();
    let agreed = digest(&replica);
    for (record, code_at) in
        [(generation.session_reply(session, 1), 2), (generation.session(keyed.session), HEADER_BYTES + 2)]
    {
        let reply = replica.store.get(&record).unwrap().unwrap();
        let mut write = |reply: Vec<u8>| {
            replica.store.write(WriteSet { changes: [(record.clone(), Some(reply.into()))].into() }).unwrap();
            digest(&replica)
        };
        assert_eq!(write([&reply[..], b", in other words"].concat()), agreed);
        let mut other_error = reply.to_vec();
        other_error[code_at] += 1;
        assert_ne!(write(other_error), agreed);
        assert_eq!(write(reply.to_vec()), agreed);
    }
}

fn owner(name: &str, created_ms: u64) -> Owner {
    let (name, grants) = (name.to_owned(), Vec::new());
    Owner::of(&Identity { name, token: None, is_admin: false, grants, created_ms, expires_ms: None })
}

#[test]
fn only_its_owner_reaches_a_session() {
    let mut replica = Replica::new();
    let alice = owner("alice", 1);
    let opened = replica.run_one(Command::open_session_for(alice, BucketName::DEFAULT));
    let Ok(Reply::SessionOpened { session }) = opened else { panic!("{opened:?}") };
    let id = WriteId::in_session(session, 1, 1);
    let write = |id| Command { id: Some(id), ..put("default", "k", "v") };
    let first = replica.run_one(write(id.owned_by(alice)));
    assert!(first.is_ok(), "{first:?}");
    for other in [id, id.owned_by(Owner::ANONYMOUS), id.owned_by(owner("bob", 1)), id.owned_by(owner("alice", 2))] {
        assert_eq!(replica.run_one(write(other)), Err(Error::SessionExpired));
    }
    replica.machine = Machine::load(&replica.store, GROUP, GROUPS).unwrap();
    assert_eq!(replica.run_one(write(id.owned_by(alice))), first);
}

#[test]
fn each_owner_has_its_own_idempotency_keys() {
    let mut replica = Replica::new();
    let mut run = |key: &str, request: &str, owner: Option<Owner>| {
        let id = WriteId::from_idempotency_key(key.as_bytes(), request.as_bytes());
        let id = owner.map_or(id, |owner| id.owned_by(owner));
        replica.run_one(Command { id: Some(id), ..put("default", "k", "v") }).unwrap()
    };
    let (alice, bob) = (Some(owner("alice", 1)), Some(owner("bob", 1)));
    let first = run("one", "a", alice);
    assert_ne!(run("one", "a", bob), first);
    assert_ne!(run("one", "b", Some(Owner::ANONYMOUS)), first);
    assert_eq!(run("one", "a", alice), first);

    let without_owner = run("two", "a", None);
    assert_eq!(run("two", "a", alice), without_owner, "a retry after an upgrade is not applied again");
    assert_ne!(run("two", "b", bob), without_owner);
}
