//! A drill with mistakes that [`crate::workloads::invalid_requests`] does not make, and with other
//! rare requests.

use bytes::Bytes;
use drey_core::limits::{
    ADDRESS_BYTES_MAX, BATCH_RANGES_MAX, ERROR_TEXT_BYTES_MAX, GRANTS_MAX, IDENTITY_NAME_BYTES_MAX,
    KEY_BOUND_BYTES_MAX, KEY_BYTES_MAX, NODE_NAME_BYTES_MAX, VALUE_BYTES_MAX,
};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, ChangesRead, Command, Condition, Operation, ReadOp, Reply, Write};
use drey_core::system::{Grant, Identity, Permission, SystemWrite};
use drey_core::{Error, NodeId, Version};

use super::driller::{Answer, Driller, Stop, broken, empty_range, ensure, key, prefix, put};
use super::replies::keyed;

/// Each mistake is refused with the right error, and changes nothing.
pub(super) fn mistakes(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    driller.apply([put("k", "v")])?;
    let system = |write| Operation::Write(Command::system(write));
    let mut invalid: Vec<Operation> = invalid_writes().map(|write| driller.write(write)).into();
    invalid.extend(invalid_joins().chain(invalid_identities()).map(system));
    invalid.push(system(SystemWrite::RaiseFormat { format: u16::MAX, changes: 0 }));
    let rename = Write::RenameBucket { to: driller.bucket.clone(), created_version: Version(1), replace: true };
    invalid.push(Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write: rename }));
    // These cannot have an id.
    let revoke = |name: String| system(SystemWrite::RevokeIdentity { name });
    invalid.extend([driller.write(Write::OpenSession), revoke("a".into())].map(|write| keyed(write, "a", "b")));
    for operation in invalid {
        driller.fails("an invalid write is refused", operation, "invalid_argument")?;
    }

    let leave = system(SystemWrite::Leave { member: NodeId(u64::MAX) });
    for operation in [leave, revoke("a".repeat(IDENTITY_NAME_BYTES_MAX + 1))] {
        driller.fails("nothing unknown is removed", operation, "not_found")?;
    }
    let value = driller.get("k")?;
    ensure("refused writes have no effect", value == Some("v".into()), value)?;
    long_errors(driller)?;
    rare_requests(driller)?;
    rare_watches(driller)
}

/// An error that quotes a long key is kept for a repeated write. It is cut between two characters.
fn long_errors(driller: &mut Driller<'_>) -> Result<(), Stop> {
    for padding in ["", "a", "aa"] {
        // The quote has a character of three bytes for each invalid byte.
        let name = [padding.as_bytes(), &[0xff; KEY_BYTES_MAX - 2]].concat();
        let key = Key::new(name).map_err(|error| broken("a key is valid", error))?;
        let text = BatchOp::Put { key: key.clone(), value: "text".into(), ttl_ms: None };
        let batch = driller.batch([text, BatchOp::Increment { key, by: 1 }]);
        let increment = keyed(batch, &format!("long{padding}"), "");
        driller.fails("text is not incremented", increment.clone(), "invalid_argument")?;
        let answer = driller.ask(increment)?;
        let is_cut = matches!(&answer, Err(Error::InvalidArgument(text)) if text.len() <= ERROR_TEXT_BYTES_MAX);
        ensure("a kept error is bounded", is_cut, answer)?;
    }
    Ok(())
}

/// Watches of a range without keys end at their deadlines: alone, and beside other watches.
fn rare_watches(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let next = Version(driller.apply([put("k", "v")])?.0 + 1);
    let (empty, other) = (driller.watch(empty_range(), next), driller.watch(prefix("other"), next));
    driller.bucket = driller.name_in(driller.group(), 0);
    let (bucket, range) = (driller.bucket.clone(), prefix("k"));
    let read = ChangesRead { bucket, range, from: None, waits: false, with_previous: false, bytes_max: 1 };
    driller.fails("a watch needs its bucket", driller.read(ReadOp::Changes(Box::new(read))), "bucket_not_found")?;
    let next = Version(driller.create(None, None)?.created_version.0 + 1);
    let elsewhere = driller.watch(prefix("k"), next);

    let watches = [(&empty, 1), (&other, 2), (&empty, 3), (&elsewhere, 4), (&empty, 5)];
    let ids = watches.map(|(watch, seconds)| driller.send_within(watch.clone(), seconds * 1_000));
    let answers = driller.receive(&ids)?;
    let is_quiet = |answer: &Answer| matches!(answer, Ok(Reply::Changes(read)) if read.changes.is_empty());
    ensure("a watch without changes ends quietly", answers.iter().all(is_quiet), answers)
}

/// Valid requests that other clients do not send. Each write is repeated, so that its reply is read
/// from the store.
fn rare_requests(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let expire = Write::Expire { key: key("k"), ttl_ms: Some(1), condition: Some(Condition::Exists(false)) };
    let delete = vec![BatchOp::DeleteRange { range: prefix("k"), return_keys: true }];
    let txn = Write::Txn { compare: Vec::new(), success: delete, failure: Vec::new() };
    let clear = Write::DeleteRange { range: KeyRange::default(), return_keys: true, in_steps: false };
    let without_id = driller.write(txn.clone());
    let mut replies = Vec::new();
    for (number, write) in [expire, txn, clear].into_iter().enumerate() {
        let write = keyed(driller.write(write), &number.to_string(), "rare");
        let (first, second) = (driller.succeeds(write.clone())?, driller.succeeds(write)?);
        ensure("a repeated write gets the same reply", first == second, (&first, second))?;
        replies.push(first);
    }
    let are_right = matches!(&replies[..], [
        Reply::Expire { applied: false, .. },
        Reply::Txn { results, .. },
        Reply::DeleteRange { deleted: Some(0), .. },
    ] if results[0].keys == ["k"]);
    ensure("only the transaction changes the key", are_right, replies)?;
    driller.succeeds(without_id)?;

    let version = driller.apply([put("k", "v")])?;
    let (bucket, range) = (driller.bucket.clone(), prefix("k"));
    let read = ChangesRead { bucket, range, from: None, waits: false, with_previous: false, bytes_max: 1 };
    let reply = driller.succeeds(driller.read(ReadOp::Changes(Box::new(read))))?;
    let is_later = matches!(&reply, Reply::Changes(read) if read.next > version);
    ensure("a watch begins after all writes", is_later, reply)
}

fn invalid_writes() -> [Write; 5] {
    let delete = |start: Bytes, end: Option<Bytes>| Write::DeleteRange {
        range: KeyRange { start: Some(start), end },
        return_keys: false,
        in_steps: false,
    };
    let delete_in_batch = BatchOp::DeleteRange { range: prefix("k"), return_keys: false };
    [
        Write::Batch { ops: vec![delete_in_batch; BATCH_RANGES_MAX + 1] },
        Write::Batch { ops: vec![put("k", vec![7; VALUE_BYTES_MAX]); 2] },
        delete(vec![0; KEY_BOUND_BYTES_MAX + 1].into(), None),
        delete("z".into(), Some("a".into())),
        Write::SkipVersions { last: Version(u64::MAX) },
    ]
}

fn invalid_joins() -> impl Iterator<Item = SystemWrite> {
    let names = [String::new(), "a b".to_owned(), "a".repeat(NODE_NAME_BYTES_MAX + 1)];
    let long = format!("{}:1", "a".repeat(ADDRESS_BYTES_MAX));
    let addresses = ["0.0.0.0:1", "host", ":1", "host:0", "a b:1", &long];
    let pairs = names.into_iter().map(|name| (name, "host:1".to_owned()));
    let pairs = pairs.chain(addresses.map(|address| ("name".to_owned(), address.to_owned())));
    pairs.map(|(name, address)| SystemWrite::Join { name, address, incarnation: None, never_votes: false })
}

fn invalid_identities() -> impl Iterator<Item = SystemWrite> {
    let names = [String::new(), "a b".to_owned(), "a".repeat(IDENTITY_NAME_BYTES_MAX + 1)];
    let grant = |buckets: &str| Grant { buckets: buckets.to_owned(), permission: Permission::Read };
    let too_many = vec![grant("*"); GRANTS_MAX + 1];
    let grants = [too_many, vec![grant("")], vec![grant("*a")], vec![grant(&"a".repeat(200))]];
    let pairs = names.into_iter().map(|name| (name, Vec::new()));
    let pairs = pairs.chain(grants.map(|grants| ("name".to_owned(), grants)));
    pairs.map(|(name, grants)| SystemWrite::CreateIdentity {
        identity: Identity { name, token: Some([1; 32]), is_admin: true, grants, created_ms: 1, expires_ms: None },
        only_first: false,
    })
}
