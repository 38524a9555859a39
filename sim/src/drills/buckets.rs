//! Drills that create, fill and rename buckets.

use bytes::Bytes;
use drey_core::archive::{ArchivedBucket, Reader, Record, Source, Writer, restoring_batches};
use drey_core::limits::BUCKETS_PER_GROUP_MAX;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{BatchOp, Command, Entry, Operation, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::{GroupId, Version};

use super::client::{DrillClient, Stop, all_served, broken, create_bucket, ensure, has_code, key, prefix, put};

/// The age of the archive that is restored.
const AGE_MS: u64 = 60_000;
/// More entries than fit into one batch of a restore.
const ARCHIVED: u64 = 3_300;
/// The size of the bounded bucket.
const BOUND_BYTES: usize = 100;

/// A group refuses buckets beyond its limit, until one is dropped.
pub(super) fn many_buckets(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, Some(BOUND_BYTES as u64))?;
    let large = || vec![7; BOUND_BYTES];
    let in_txn = Write::Txn { compare: Vec::new(), success: Vec::new(), failure: vec![put("k", large())] };
    let replace = client.batch([BatchOp::Replace { key: key("k"), value: large().into() }]);
    for write in [client.write(in_txn), replace] {
        client.fails("an entry fits into its bucket", write, "quota_exceeded")?;
    }

    let create = |bucket| Operation::Write(Command { bucket, id: None, write: create_bucket(None, None) });
    let mut creations = client.names_in(client.group()).map(create);
    let answers = client.request_all(creations.by_ref().take(BUCKETS_PER_GROUP_MAX))?;
    let wrong = answers.iter().find(|answer| answer.is_err() && !has_code(answer, "quota_exceeded"));
    ensure("buckets are created or refused", wrong.is_none(), wrong)?;
    let listed = match client.succeeds(client.read(ReadOp::ListBuckets { prefix: String::new() }))? {
        Reply::Buckets(buckets) => buckets.len(),
        reply => return Err(broken("buckets are listed", reply)),
    };
    ensure("a group has as many buckets as it may", listed == BUCKETS_PER_GROUP_MAX, listed)?;
    client.succeeds(client.write(Write::DropBucket { created_version: None }))?;
    creations.take(1).try_for_each(|create| client.succeeds(create).map(drop))
}

/// More buckets come and go than a group remembers. A watch of the first one still learns that its
/// changes are forgotten.
pub(super) fn passing_buckets(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    const CHUNK_LEN: usize = 512;
    let first = client.create(None, None)?.created_version;
    client.apply([put("k", "v")])?;
    let names: Vec<BucketName> = client.names_in(client.group()).take(2 * BUCKETS_PER_GROUP_MAX).collect();
    for names in names.chunks(CHUNK_LEN) {
        for write in [create_bucket(None, None), Write::DropBucket { created_version: None }] {
            let command = |bucket: &BucketName| Command { bucket: bucket.clone(), id: None, write: write.clone() };
            all_served(&client.request_all(names.iter().map(command).map(Operation::Write))?)?;
        }
    }
    let reply = client.succeeds(client.watch(KeyRange::default(), first))?;
    ensure("a watch learns that changes are missing", matches!(reply, Reply::ChangesForgotten { .. }), reply)
}

/// A bucket is filled under another name, and then takes the place of the default bucket.
pub(super) fn restores(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let group = group_of(&BucketName::DEFAULT, client.plan.groups);
    let names: Vec<BucketName> = client.names_in(group).take(3).collect();
    let [emptied, filled, free] = [0, 1, 2].map(|number| names[number].clone());
    let other = GroupId(group.0 % client.plan.groups + 1);
    let foreign = client.names_in(other).take(usize::from(other != group));
    let rename =
        |to: &BucketName, created_version, replace| Write::RenameBucket { to: to.clone(), created_version, replace };
    let clear = Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };

    client.bucket = emptied.clone();
    let created = client.create(None, None)?.created_version;
    client.apply([put("k", "v")])?;
    client.succeeds(client.write(clear.clone()))?;
    client.fails("an emptied bucket is not renamed", client.write(rename(&free, created, true)), "bucket_not_found")?;

    client.bucket = filled.clone();
    let created = client.create(Some(AGE_MS), None)?.created_version;
    let expected = restore(client)?;
    let mut refused = vec![
        (rename(&filled, created, true), "invalid_argument"),
        (rename(&emptied, created, false), "bucket_exists"),
        (rename(&free, Version(created.0 + 1), true), "bucket_not_found"),
    ];
    refused.extend(foreign.map(|foreign| (rename(&foreign, created, true), "invalid_argument")));
    for (write, code) in refused {
        client.fails("only a complete bucket is renamed, within its group", client.write(write), code)?;
    }

    let replace = client.rng.chance(500);
    let to_default = client.write(rename(&BucketName::DEFAULT, created, replace));
    client.bucket = BucketName::DEFAULT;
    client.apply([put("old", "v")])?;
    if !replace {
        client.fails("keys are not replaced by accident", to_default.clone(), "bucket_exists")?;
        client.succeeds(client.write(clear))?;
    }
    let next = Version(client.apply([BatchOp::Delete { key: key("none") }])?.0 + 1);
    let watch = client.send([client.watch(prefix("k0"), next)]);
    // The second attempt finds the work done.
    for _ in 0..2 {
        client.get("none")?;
        client.succeeds(to_default.clone())?;
    }
    let answers = client.receive(&watch)?;
    ensure("a watch learns of the new keys", matches!(answers[0], Ok(Reply::ChangesForgotten { .. })), answers)?;
    let found = client.list(KeyRange::default())?;
    let found: Vec<_> = found.into_iter().map(|entry| (entry.key, entry.ttl_ms.is_some())).collect();
    ensure("a restore brings exactly the keys that live", found == expected, (found.len(), expected.len()))
}

/// Restores keys that stay, that will expire, and that have expired. Returns those that must be
/// there, and whether each has a time to live.
fn restore(client: &mut DrillClient<'_>) -> Result<Vec<(Bytes, bool)>, Stop> {
    let entry = |number: u64| Entry {
        key: format!("k{number:04}").into(),
        // The first batch is full of keys, and a later one of bytes.
        value: vec![7; if number < ARCHIVED / 2 { 1 } else { 400 }].into(),
        version: Version(1),
        ttl_ms: [None, Some(10 * AGE_MS), Some(AGE_MS)][number as usize % 3],
        content: drey_core::operation::Content::Value,
    };
    let entries: Vec<Entry> = (0..ARCHIVED).map(entry).collect();
    archive_options(client)?;
    let living = entries.iter().filter(|entry| entry.ttl_ms != Some(AGE_MS));
    let expected = living.map(|entry| (entry.key.clone(), entry.ttl_ms.is_some())).collect();
    for batch in restoring_batches(entries, AGE_MS, true).map_err(|error| broken("keys are valid", error))? {
        client.apply(batch.ops)?;
    }
    Ok(expected)
}

/// An archive keeps the options of a bucket.
fn archive_options(client: &DrillClient<'_>) -> Result<(), Stop> {
    let (name, default_ttl_ms, max_bytes) = (client.bucket.clone(), Some(AGE_MS), Some(BOUND_BYTES as u64));
    let bucket = ArchivedBucket { name, created_ms: 1, version: Version(1), default_ttl_ms, max_bytes };
    let (mut writer, start) = Writer::start(&Source::default());
    let archive = [start, writer.bucket(&bucket)].concat();
    let read = Reader::new(&archive[..]).and_then(|mut reader| reader.next());
    ensure("options are archived", matches!(&read, Ok(Some(Record::Bucket(read))) if *read == bucket), read)
}
