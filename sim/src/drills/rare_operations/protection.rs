//! A drill on protected buckets.

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{BatchOp, ExtendedRead, ExtendedWrite, Reply, Write};

use crate::drills::client::{DrillClient, Stop, ensure, prefix, put};
use crate::workloads::collections::protected_fields;

/// The place of a name that no other drill uses.
const OTHER_NAME: usize = 51;

pub(super) fn protection(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.bucket = client.name_in(client.group(), OTHER_NAME);
    let other = client.create(None, Some(1 << 20))?;
    let growing = client.succeeds(client.read(ExtendedRead::Growing.of(client.bucket.clone())))?;
    let is_listed = matches!(&growing, Reply::Buckets(found) if found.iter().any(|it| it.name == other.name));
    ensure("a group lists its buckets with a maximum size", is_listed, growing)?;
    client.use_new_bucket();
    client.create(None, None)?;
    client.apply([put("kept", "1"), put("old/1", "1")])?;
    client.extended(ExtendedWrite::Protect { is_protected: true })?;
    let delete = |range| Write::DeleteRange { range, return_keys: false, in_steps: false };
    let from_zero = KeyRange { start: Some([0].as_slice().into()), end: None };
    let in_batch = Write::Batch { ops: vec![BatchOp::DeleteRange { range: from_zero, return_keys: false }] };
    let present = delete(KeyRange { start: Some("a".into()), end: Some("z".into()) });
    for write in [Write::DropBucket { created_version: None }, delete(KeyRange::default()), in_batch, present] {
        client.fails("a protected bucket is neither dropped nor emptied", client.write(write), "refused")?;
    }
    let protected = std::mem::replace(&mut client.bucket, other.name);
    let replace = Write::RenameBucket { to: protected.clone(), created_version: other.created_version, replace: true };
    client.fails("a protected bucket is not replaced", client.write(replace), "refused")?;
    let listed = client.succeeds(client.read(ExtendedRead::Protected.of(client.bucket.clone())))?;
    let is_of_drill = |name: &&BucketName| !protected_fields::owns(name);
    let is_listed = matches!(&listed, Reply::Buckets(found) if found.iter().map(|it| &it.name).filter(is_of_drill).eq([&protected]));
    ensure("a group lists its protected buckets", is_listed, listed)?;

    client.bucket = protected;
    client.succeeds(client.write(delete(prefix("old/"))))?;
    let left = client.list(KeyRange::default())?;
    ensure("a protected bucket deletes ranges", left.iter().map(|entry| &entry.key).eq(["kept"]), left)?;
    client.apply((0..200).map(|number| put(format!("many/{number:03}"), "1")))?;
    client.fails("a protected bucket is not nearly emptied", client.write(delete(prefix("many/"))), "refused")?;
    client.succeeds(client.write(delete(prefix("many/0"))))?;
    client.extended(ExtendedWrite::Protect { is_protected: false })?;
    client.succeeds(client.write(delete(KeyRange::default())))?;
    // This stays for the audit.
    client.extended(ExtendedWrite::Protect { is_protected: true }).map(drop)
}
