//! A drill with mistakes that [`crate::workloads::invalid_requests`] does not make, and with other
//! rare requests.

use bytes::Bytes;
use drey_core::limits::{
    ADDRESS_BYTES_MAX, BATCH_BYTES_MAX, BATCH_OPS_MAX, BATCH_RANGES_MAX, ERROR_TEXT_BYTES_MAX, GRANTS_MAX,
    IDENTITY_NAME_BYTES_MAX, KEY_BOUND_BYTES_MAX, KEY_BYTES_MAX, NODE_NAME_BYTES_MAX, VALUE_BYTES_MAX,
};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::replication::{ReplicationStep, Token};
use drey_core::operation::{BatchOp, ChangesRead, Command, Condition, Operation, ReadOp, Reply, Write};
use drey_core::system::regions::RegionChange;
use drey_core::system::{BackupChange, BackupSetting, Grant, Identity, Permission, SystemWrite};
use drey_core::{Error, NodeId, Version};

use super::cached_replies::keyed;
use super::client::{Answer, DrillClient, Stop, broken, empty_range, ensure, is_leaderless, key, prefix, put};

/// Each mistake is refused with the right error, and changes nothing.
pub(super) fn invalid_requests(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("k", "v")])?;
    let system = |write| Operation::Write(Command::system(write));
    let mut invalid: Vec<Operation> = invalid_writes().map(|write| client.write(write)).into();
    invalid.extend(invalid_joins().chain(invalid_identities()).map(system));
    invalid.push(system(SystemWrite::RaiseFormat { format: u16::MAX, changes: 0 }));
    let rename = Write::RenameBucket { to: client.bucket.clone(), created_version: Version(1), replace: true };
    invalid.push(Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write: rename }));
    invalid.extend(invalid_imports().map(|write| client.write(write)));
    let of_cluster = |write: Write| Command { bucket: BucketName::DEFAULT, id: None, write };
    invalid.extend(invalid_backups().chain(invalid_regions()).map(of_cluster).map(Operation::Write));
    // These cannot have an id.
    let revoke = |name: String| system(SystemWrite::RevokeIdentity { name });
    invalid.extend([client.write(Write::OpenSession), revoke("a".into())].map(|write| keyed(write, "a", "b")));
    for operation in invalid {
        client.fails("an invalid write is refused", operation, "invalid_argument")?;
    }

    let leave = system(SystemWrite::Leave { member: NodeId(u64::MAX) });
    for operation in [leave, revoke("a".repeat(IDENTITY_NAME_BYTES_MAX + 1))] {
        client.fails("nothing unknown is removed", operation, "not_found")?;
    }
    let value = client.get("k")?;
    ensure("refused writes have no effect", value == Some("v".into()), value)?;
    long_errors(client)?;
    rare_requests(client)?;
    rare_watches(client)
}

/// An error that quotes a long key is kept for a repeated write. It is cut between two characters.
fn long_errors(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    for padding in ["", "a", "aa"] {
        // The quote has a character of three bytes for each invalid byte.
        let name = [padding.as_bytes(), &[0xff; KEY_BYTES_MAX - 2]].concat();
        let key = Key::new(name).map_err(|error| broken("a key is valid", error))?;
        let text = BatchOp::Put { key: key.clone(), value: "text".into(), ttl_ms: None };
        let batch = client.batch([text, BatchOp::Increment { key, by: 1 }]);
        let increment = keyed(batch, &format!("long{padding}"), "");
        client.fails("text is not incremented", increment.clone(), "invalid_argument")?;
        let answer = client.request(increment)?;
        let is_cut = matches!(&answer, Err(Error::InvalidArgument(text)) if text.len() <= ERROR_TEXT_BYTES_MAX);
        ensure("a kept error is bounded", is_cut, answer)?;
    }
    Ok(())
}

/// Watches of a range without keys end at their deadlines: alone, and beside other watches.
fn rare_watches(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let next = Version(client.apply([put("k", "v")])?.0 + 1);
    let (empty, other) = (client.watch(empty_range(), next), client.watch(prefix("other"), next));
    client.bucket = client.name_in(client.group(), 0);
    let (bucket, range) = (client.bucket.clone(), prefix("k"));
    let read = ChangesRead { bucket, range, from: None, waits: false, with_previous: false, bytes_max: 1 };
    client.fails("a watch needs its bucket", client.read(ReadOp::changes(Box::new(read))), "bucket_not_found")?;
    let next = Version(client.create(None, None)?.created_version.0 + 1);
    let elsewhere = client.watch(prefix("k"), next);

    let watches = [(&empty, 1), (&other, 2), (&empty, 3), (&elsewhere, 4), (&empty, 5)];
    let ids = watches.map(|(watch, seconds)| client.send_within(watch.clone(), seconds * 1_000));
    let answers = client.receive(&ids)?;
    if answers.iter().any(is_leaderless) {
        return Err(Stop::Interrupted);
    }
    let is_quiet = |answer: &Answer| matches!(answer, Ok(Reply::Changes(read)) if read.changes.is_empty());
    ensure("a watch without changes ends quietly", answers.iter().all(is_quiet), answers)
}

/// Valid requests that other clients do not send. Each write is repeated, so that its reply is read
/// from the store.
fn rare_requests(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let expire = Write::Expire { key: key("k"), ttl_ms: Some(1), condition: Some(Condition::Exists(false)) };
    let delete = vec![BatchOp::DeleteRange { range: prefix("k"), return_keys: true }];
    let txn = Write::Txn { compare: Vec::new(), success: delete, failure: Vec::new() };
    let clear = Write::DeleteRange { range: KeyRange::default(), return_keys: true, in_steps: false };
    let without_id = client.write(txn.clone());
    let mut replies = Vec::new();
    for (number, write) in [expire, txn, clear].into_iter().enumerate() {
        let write = keyed(client.write(write), &number.to_string(), "rare");
        let (first, second) = (client.succeeds(write.clone())?, client.succeeds(write)?);
        ensure("a repeated write gets the same reply", first == second, (&first, second))?;
        replies.push(first);
    }
    let are_right = matches!(&replies[..], [
        Reply::Expire { applied: false, .. },
        Reply::Txn { results, .. },
        Reply::DeleteRange { deleted: Some(0), .. },
    ] if results[0].keys == ["k"]);
    ensure("only the transaction changes the key", are_right, replies)?;
    client.succeeds(without_id)?;

    let version = client.apply([put("k", "v")])?;
    let (bucket, range) = (client.bucket.clone(), prefix("k"));
    let read = ChangesRead { bucket, range, from: None, waits: false, with_previous: false, bytes_max: 1 };
    let reply = client.succeeds(client.read(ReadOp::changes(Box::new(read))))?;
    let is_later = matches!(&reply, Reply::Changes(read) if read.next > version);
    ensure("a watch begins after all writes", is_later, reply)
}

fn invalid_writes() -> [Write; 6] {
    let delete = |start: Bytes, end: Option<Bytes>| Write::DeleteRange {
        range: KeyRange { start: Some(start), end },
        return_keys: false,
        in_steps: false,
    };
    let delete_in_batch = BatchOp::DeleteRange { range: prefix("k"), return_keys: false };
    [
        Write::Batch { ops: vec![delete_in_batch; BATCH_RANGES_MAX + 1] },
        Write::Batch { ops: vec![put("k", vec![7; VALUE_BYTES_MAX]); BATCH_BYTES_MAX / VALUE_BYTES_MAX] },
        Write::Batch { ops: vec![put("k", ""); BATCH_OPS_MAX + 1] },
        delete(vec![0; KEY_BOUND_BYTES_MAX + 1].into(), None),
        delete("z".into(), Some("a".into())),
        Write::SkipVersions { last: Version(u64::MAX) },
    ]
}

fn invalid_imports() -> [Write; 2] {
    let steps = [
        ReplicationStep::Claim { source: "two\nlines".to_owned(), former: 0, adopts_keys: true },
        ReplicationStep::Swap { progress: vec![0; 1 << 17].into() },
    ];
    steps.map(|step| Write::Replicate { token: Token { claim: 1, sequence: 0 }, step })
}

fn invalid_backups() -> impl Iterator<Item = Write> {
    let long = || "a".repeat(1 << 12);
    let valid = || BackupSetting { place: "/backup".to_owned(), keep_ms: 60_000, recipients: Vec::new(), since_ms: 1 };
    let settings = [
        BackupSetting { place: long(), ..valid() },
        BackupSetting { keep_ms: 1, ..valid() },
        BackupSetting { recipients: vec![String::new(); 100], ..valid() },
        BackupSetting { recipients: vec![long()], ..valid() },
    ];
    let changes =
        [BackupChange::IntervalMs(0), BackupChange::Verified { destination: 0, at_ms: 1, failure: Some(long()) }];
    let settings = settings.into_iter().map(|setting| Write::SetBackup { setting: setting.into() });
    settings.chain(changes.map(|change| Write::ChangeBackup(change.into())))
}

fn invalid_regions() -> [Write; 2] {
    let member = drey_core::NodeId(1);
    let changes = [
        RegionChange::Place { member, region: "a b".to_owned() },
        RegionChange::Promote { region: "a".to_owned(), voters: vec![member; 1 << 10], promotions: 0 },
    ];
    changes.map(|change| Write::ChangeRegions(change.into()))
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
