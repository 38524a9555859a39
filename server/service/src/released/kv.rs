//! Reads and writes of keys, and transactions that read, compute and write.

use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Condition, Entry, ReadMode, Reply, Write};
use drey_core::{Error, Version};
use drey_io::runtime;

use crate::keys::kv;
use crate::{Backend, Call, Overlay, unexpected};

/// Reads the value of one key. Fails if it has a collection.
pub async fn get<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    key: Key,
) -> Result<Option<Entry>, Error> {
    Ok(kv::get(call, mode, bucket, key).await?.map(Entry::from))
}

/// Reads one key, which may have a [collection](Entry::collection).
pub async fn find<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    key: Key,
) -> Result<Option<Entry>, Error> {
    Ok(kv::find(call, mode, bucket, key).await?.map(Entry::from))
}

/// Reads several keys from one view of the bucket. Returns their entries in the same order.
pub async fn get_many<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    keys: Vec<Key>,
) -> Result<Vec<Option<Entry>>, Error> {
    Ok(kv::get_many(call, mode, bucket, keys).await?.into_iter().map(|entry| entry.map(Entry::from)).collect())
}

/// Makes any write. [`Write`] says which reply each one gets.
pub fn write<B: Backend>(call: &Call<B>, command: Command) -> impl Future<Output = Result<Reply, Error>> + use<'_, B> {
    let asked = kv::write(call, command.into());
    async { asked.await.map(Reply::from) }
}

/// Runs a computation on a view of a bucket, and applies its writes only if the entries that it has
/// read are unchanged. Otherwise runs it again, as long as the call has time.
///
/// `keys` are read before the computation starts. If it needs other keys, these are read, and it
/// starts again. So it must have no other effects than its result and its changes to the view.
///
/// Returns `None` and writes nothing if a key in `watched` does not have the version given there.
/// Version 0 means that the key does not exist.
///
/// A closure cannot travel to the bucket's leader, so calls on the same key compete with each
/// other. Those of [`Call::execute`] do not.
pub async fn update<B: Backend, T>(
    call: &Call<B>,
    bucket: &BucketName,
    keys: Vec<Key>,
    watched: &[(Key, Version)],
    mut compute: impl AsyncFnMut(&mut Overlay) -> T,
) -> Result<Option<T>, Error> {
    let end_ms = runtime::now().mono_ms + call.left_ms();
    let watched_keys = watched.iter().map(|(key, _)| key.clone());
    let mut unread: Vec<Key> = keys.into_iter().chain(watched_keys).collect();
    let mut overlay = Overlay::default();
    // The parts of the call that hold the memory of the entries that were read.
    let mut parts = Vec::new();
    loop {
        let left_ms = end_ms.saturating_sub(runtime::now().mono_ms);
        if left_ms == 0 {
            return Err(Error::DeadlineExceeded);
        }
        if !unread.is_empty() {
            let part = call.new_part(left_ms);
            let entries = get_many(&part, ReadMode::Linearizable, bucket.clone(), unread.clone()).await?;
            overlay.add_read(std::mem::take(&mut unread), entries);
            parts.push(part);
        }
        if watched.iter().any(|(key, version)| overlay.version(key) != Some(*version)) {
            return Ok(None);
        }
        overlay.restart();
        let result = compute(&mut overlay).await;
        unread = overlay.take_unread();
        if !unread.is_empty() {
            continue;
        }
        let success = overlay.operations();
        // Entries that were read together come from one view, and need no comparison.
        if success.is_empty() && parts.len() <= 1 {
            return Ok(Some(result));
        }
        let watched = watched.iter().map(|(key, version)| (key.clone(), Condition::VersionIs(*version)));
        let compare = overlay.comparisons().chain(watched).collect();
        let write = Write::Txn { compare, success, failure: Vec::new() };
        match self::write(call, Command { bucket: bucket.clone(), id: None, write }).await? {
            Reply::Txn { succeeded: true, .. } => return Ok(Some(result)),
            Reply::Txn { succeeded: false, .. } => {
                unread = overlay.forget();
                parts.clear();
            }
            other => return Err(unexpected(&other)),
        }
    }
}
