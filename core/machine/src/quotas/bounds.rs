//! Decides whether a write fits into a bucket with a maximum size, before it is proposed.

use drey_types::error::Error;
use drey_types::limits::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX, HISTORY_PER_BOUND};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::key_uses::UsesKeys;
use drey_types::operation::key_uses::{Effect, KeyUse};
use drey_types::operation::{Command, SpaceNeeded, Write};
use drey_types::small_limits;
use drey_types::system::access::is_place;
use drey_types::unfinished_buckets::is_unfinished;

use crate::{BucketBound, BucketBounds};

/// Refuses writes to a full bucket, and those that can never fit into it.
pub fn check_bound(command: &Command, bounds: &BucketBounds) -> Result<(), Error> {
    let copy = if let Write::Replicate { step, .. } = &command.write { step.copy() } else { None };
    let Some(BucketBound { max_bytes, is_full }) = bounds.get(copy.unwrap_or(&command.bucket)) else { return Ok(()) };
    if command.write.space_needed() != SpaceNeeded::InBucket || is_on(Mutation::BoundsIgnored) {
        return Ok(());
    }
    let bucket = command.bucket.as_str();
    if *is_full {
        return Err(Error::QuotaExceeded(format!(
            "bucket {bucket:?} has reached its maximum size of {max_bytes} bytes (max_bytes): writes that add data are \
             refused until keys are deleted or expire, and while a history has {HISTORY_PER_BOUND} times that size; \
             reads and deletes still work"
        )));
    }
    match largest_entry(command) {
        bytes if bytes > *max_bytes => Err(Error::QuotaExceeded(format!(
            "a key and its value have {bytes} bytes, and bucket {bucket:?} has space for {max_bytes} (max_bytes)"
        ))),
        _ if command.encoded_len() as u64 > (*max_bytes).max(ENTRY_BYTES_MAX as u64) => {
            Err(Error::QuotaExceeded(format!(
                "the write has {} bytes, and bucket {bucket:?} has space for {max_bytes} (max_bytes)",
                command.encoded_len()
            )))
        }
        _ => Ok(()),
    }
}

/// Refuses a place in the queue of a lock while its bucket is nearly full. Otherwise the waiters could fill
/// the bucket, and the holder could not renew the lock, or an eviction would remove it.
pub fn check_room_for_waiters(command: &Command, nearly_full: &[BucketName]) -> Result<(), Error> {
    if !nearly_full.contains(&command.bucket) {
        return Ok(());
    }
    let adds_place = |key_use: KeyUse| {
        matches!(key_use.effect, Effect::Put { .. }) && key_use.keys.only().is_some_and(|key| is_place(key))
    };
    if command.write.any_key_use(adds_place) {
        let bucket = command.bucket.as_str();
        return Err(Error::QuotaExceeded(format!("bucket {bucket:?} is too full for the waiters of a lock")));
    }
    Ok(())
}

/// Returns about the largest write that a bucket with this bound accepts.
pub fn write_bytes_max(max_bytes: u64) -> u64 {
    max_bytes.clamp(small_limits::BATCH_BYTES_MAX as u64, BATCH_BYTES_MAX as u64)
}

/// Returns the size of the largest key and value that a write sets.
pub fn largest_entry(command: &Command) -> u64 {
    let mut largest = 0;
    // A restore has made room for all that it writes, and counts the elements of collections in another way.
    if !is_unfinished(&command.bucket) {
        command.write.for_each_key_use(|key_use| largest = largest.max(key_use.entry_bytes()));
    }
    largest as u64
}

#[cfg(test)]
mod tests {
    use drey_types::name::{BucketName, Key};
    use drey_types::operation::BatchOp;
    use drey_types::operation::keyspace::KeyspaceWrite;

    use super::*;

    fn write(write: Write) -> Command {
        Command { bucket: BucketName::DEFAULT, id: None, write }
    }

    fn key() -> Key {
        Key::new("k").expect("a key")
    }

    fn put() -> Command {
        write(Write::Put { key: key(), value: "v".into(), ttl_ms: None, condition: None, return_previous: false })
    }

    fn delete() -> Command {
        write(Write::Delete { key: key(), condition: None, return_previous: false })
    }

    #[test]
    fn a_full_keyspace_grants_no_lease_but_renews_and_revokes_them() {
        let bounds = [(BucketName::DEFAULT, BucketBound { max_bytes: 1, is_full: true })].into();
        let check = |of: KeyspaceWrite| check_bound(&write(Write::Keyspace(of)), &bounds);
        assert!(matches!(check(KeyspaceWrite::Grant { id: 1, ttl_ms: 1 }), Err(Error::QuotaExceeded(_))));
        assert_eq!(check(KeyspaceWrite::Renew { ids: vec![1] }), Ok(()));
        assert_eq!(check(KeyspaceWrite::Revoke { id: 1 }), Ok(()));
    }

    #[test]
    fn a_value_that_cannot_fit_into_its_bucket_is_refused() {
        let bounds = |max_bytes, is_full| [(BucketName::DEFAULT, BucketBound { max_bytes, is_full })].into();
        assert!(check_bound(&put(), &bounds(2, false)).is_ok(), "a key and a value of one byte each");
        let error = check_bound(&put(), &bounds(1, false)).unwrap_err();
        assert!(error.to_string().contains("have 2 bytes") && error.code() == "quota_exceeded", "{error}");
        let put = BatchOp::Put { key: key(), value: "v".into(), ttl_ms: None };
        let batch = write(Write::Batch { ops: vec![put.clone(), put] });
        assert!(check_bound(&batch, &bounds(2, false)).is_ok() && check_bound(&batch, &bounds(1, false)).is_err());
        assert!(check_bound(&batch, &bounds(9, true)).is_err() && check_bound(&delete(), &bounds(1, true)).is_ok());
    }
}
