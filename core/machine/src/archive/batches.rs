//! Turns the entries of an archive into writes.

use drey_types::Version;
use drey_types::collection::Part;
use drey_types::error::Error;
use drey_types::limits::KEY_BYTES_MAX;
use drey_types::name::Key;
use drey_types::operation::{BatchOp, Entry, Write};

/// The maximum size of the keys and values in a batch.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The maximum number of entries in a batch.
const BATCH_ENTRIES_MAX: u64 = 1_024;

/// More versions than a group can use in a millisecond.
const VERSIONS_PER_MS: u64 = 1_000;

/// How much the wall clocks of two clusters may differ.
const CLOCK_ERROR_MS_MAX: u64 = 3_600_000;

/// Returns a version that a group has not exceeded yet, if it had `archived` `elapsed_ms` ago.
/// Restored keys need higher ones, because clients have also seen the writes after the backup.
pub fn last_possible_version(archived: Version, elapsed_ms: u64) -> Version {
    let used = elapsed_ms.saturating_add(CLOCK_ERROR_MS_MAX).saturating_mul(VERSIONS_PER_MS);
    Version(archived.0.saturating_add(used))
}

/// Writes that restore entries. They only set keys, so they can be repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoringBatch {
    /// The operations.
    pub ops: Vec<BatchOp>,
    /// The number of keys that they set.
    pub keys: u64,
}

/// Returns the batches that restore entries which were read `elapsed_ms` ago. That time counts
/// against their times to live. Entries that have expired since are left out.
///
/// `has_default_ttl`: keys in the new bucket get a time to live by default. Entries without one
/// keep none.
///
/// # Errors
/// If no bucket could have such a key.
pub fn restoring_batches(
    entries: Vec<Entry>,
    elapsed_ms: u64,
    has_default_ttl: bool,
) -> Result<Vec<RestoringBatch>, Error> {
    let mut batches = Vec::new();
    let (mut batch, mut bytes) = (RestoringBatch::default(), 0);
    for Entry { key, value, ttl_ms, .. } in entries {
        let ttl_ms = ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(elapsed_ms));
        if ttl_ms == Some(0) {
            continue;
        }
        let size = key.len() + value.len();
        if batch.keys > 0 && (bytes + size > BATCH_BYTES_MAX || batch.keys >= BATCH_ENTRIES_MAX) {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        let key = Key::new(key)?;
        batch.ops.push(BatchOp::Put { key: key.clone(), value, ttl_ms });
        if has_default_ttl && ttl_ms.is_none() {
            batch.ops.push(BatchOp::Expire { key, ttl_ms: None });
        }
        batch.keys += 1;
        bytes += size;
    }
    batches.extend(Some(batch).filter(|batch| batch.keys > 0));
    Ok(batches)
}

/// Returns the batches that delete the entries which [`restoring_batches`] leaves out. A replayed
/// history ends with these keys.
///
/// # Errors
/// If no bucket could have such a key.
pub fn expiring_batches(entries: &[Entry], elapsed_ms: u64) -> Result<Vec<RestoringBatch>, Error> {
    let expired = entries.iter().filter(|entry| entry.ttl_ms.is_some_and(|ttl_ms| ttl_ms <= elapsed_ms));
    let ops = expired.map(|entry| Key::new(entry.key.clone()).map(|key| BatchOp::Delete { key }));
    let ops = ops.collect::<Result<Vec<BatchOp>, Error>>()?;
    Ok(ops.chunks(BATCH_BYTES_MAX / KEY_BYTES_MAX).map(|ops| RestoringBatch { ops: ops.to_vec(), keys: 0 }).collect())
}

/// Returns the writes that load parts of collections, in order: see [`Write::Load`].
///
/// # Errors
/// If a time to live is not possible.
pub fn loading_writes(parts: Vec<Part>, is_restore: bool) -> Result<Vec<Write>, Error> {
    let (mut batches, mut bytes) = (Vec::<Vec<Part>>::new(), 0);
    for part in parts {
        let size = part.size();
        bytes += size;
        match batches.last_mut().filter(|_| bytes <= BATCH_BYTES_MAX) {
            Some(batch) => batch.push(part),
            None => {
                batches.push(vec![part]);
                bytes = size;
            }
        }
    }
    batches.into_iter().map(|parts| Write::Load { parts: parts.into(), is_restore }.checked()).collect()
}
