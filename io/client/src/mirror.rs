//! Mirrors: a copy of a range of keys in memory, which follows the cluster.
//!
//! A mirror reads its range once, and then watches it. If changes are missing, it reads the range
//! again. Readers get the old state until the new one is complete.
//!
//! The entries are in a persistent tree, so a snapshot costs the same for any number of keys, and
//! stays as it is while the mirror changes.

use crate::proto::{Entry, KeyRange};
use crate::scan::prefix_end;
use crate::watch::{Change, ChangeKind, Changes, WatchStream};
use crate::{Bucket, Code, Error, Retry, Scan, Watch};
use bytes::Bytes;
use imbl::OrdMap;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::sleep;

/// The pause between two attempts to read the range again.
const PAUSE: Duration = Duration::from_secs(1);

/// How often [`Bucket::mirror`] reads the range, if the nodes forget changes faster than it reads.
const LOADS_MAX: u32 = 3;

/// A copy of a range of keys in memory, which follows the cluster. Made by [`Bucket::mirror`].
///
/// Reads never wait for the network, and work on any thread. While no node can be reached, they
/// return the last known state. Clones are cheap, and share the copy. It is dropped with the last
/// clone.
///
/// The `ttl_ms` of an entry is the time that it had left when it arrived. An expired key disappears
/// like a deleted one.
#[derive(Debug, Clone)]
pub struct Mirror {
    state: Receiver<State>,
}

#[derive(Debug)]
struct State {
    snapshot: Snapshot,
    /// Why the mirror no longer follows the cluster.
    end: Option<Error>,
}

/// The state of a [`Mirror`] at one version. It never changes. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Snapshot {
    version: u64,
    /// The version of the last change, or of the last complete read.
    changed: u64,
    entries: OrdMap<Bytes, Entry>,
}

impl Bucket {
    /// Copies a range of keys into memory, and keeps the copy up to date. When this returns, the
    /// copy is complete. The default range is the whole bucket.
    ///
    /// ```no_run
    /// # async fn example(client: drey_client::Client) -> Result<(), drey_client::Error> {
    /// use drey_client::proto::KeyRange;
    ///
    /// let settings = client.bucket("default").mirror(KeyRange::with_prefix("settings/")).await?;
    /// let color = settings.get("settings/color");
    ///
    /// let mut snapshot = settings.snapshot();
    /// loop {
    ///     println!("{} settings", snapshot.len());
    ///     snapshot = settings.changed_since(&snapshot).await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Bucket::scan`] and [`Bucket::watch`].
    pub async fn mirror(&self, range: KeyRange) -> Result<Mirror, Error> {
        let mut loads = 1;
        let (snapshot, changes) = loop {
            match load(self, &range).await {
                Err(error) if error.code == Code::Compacted && loads < LOADS_MAX => loads += 1,
                loaded => break loaded?,
            }
        };
        let (sender, state) = channel(State { snapshot, end: None });
        let bucket = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = follow(&bucket, &range, changes, &sender) => {}
            }
        });
        Ok(Mirror { state })
    }
}

impl Mirror {
    /// Returns the entry of a key, or `None` if the key does not exist or is not in the range.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Entry> {
        self.state.borrow().snapshot.get(key).cloned()
    }

    /// Returns the current state, for several reads that must fit together.
    pub fn snapshot(&self) -> Snapshot {
        self.state.borrow().snapshot.clone()
    }

    /// Returns the version of the current state. It has all writes to the range up to this version.
    pub fn version(&self) -> u64 {
        self.state.borrow().snapshot.version
    }

    /// Waits until the mirror has all writes up to `version`, for example that of an own write.
    ///
    /// # Errors
    /// The mirror no longer follows the cluster, because the bucket was dropped
    /// ([`Code::BucketNotFound`]) or the permission was revoked ([`Code::PermissionDenied`]). Reads
    /// still return the last known state.
    pub async fn wait_for(&self, version: u64) -> Result<Snapshot, Error> {
        self.wait_until(|snapshot| snapshot.version >= version).await
    }

    /// Waits until a key has changed since `earlier`, and returns the new state. Several changes
    /// may have happened.
    ///
    /// # Errors
    /// As [`Mirror::wait_for`].
    pub async fn changed_since(&self, earlier: &Snapshot) -> Result<Snapshot, Error> {
        self.wait_until(|snapshot| snapshot.changed > earlier.version).await
    }

    async fn wait_until(&self, is_reached: impl Fn(&Snapshot) -> bool) -> Result<Snapshot, Error> {
        let mut state = self.state.clone();
        let reached = state.wait_for(|state| state.end.is_some() || is_reached(&state.snapshot)).await;
        let state = reached.map_err(|_| Error::new(Code::Unavailable, "the runtime of the mirror has ended"))?;
        match &state.end {
            Some(error) if !is_reached(&state.snapshot) => Err(error.clone()),
            _ => Ok(state.snapshot.clone()),
        }
    }
}

impl Snapshot {
    /// Returns the entry of a key, or `None` if the key does not exist or is not in the range.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Entry> {
        self.entries.get(key.as_ref())
    }

    /// Returns all entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Returns the entries of a range, such as `"a".."c"` or `"a"..="c"`, in key order.
    pub fn range<K: AsRef<[u8]>>(&self, range: impl RangeBounds<K>) -> impl Iterator<Item = &Entry> {
        let copy = |key: &K| Bytes::copy_from_slice(key.as_ref());
        let (start, end) = (range.start_bound().map(copy), range.end_bound().map(copy));
        // The tree panics if the end is before the start.
        let is_empty = match (&start, &end) {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
                start >= end
            }
        };
        let entries = (!is_empty).then(|| self.entries.range::<_, Bytes>((start, end)));
        entries.into_iter().flatten().map(|(_, entry)| entry)
    }

    /// Returns the entries whose keys start with `prefix`, in key order.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> impl Iterator<Item = &Entry> {
        let start = Bytes::copy_from_slice(prefix.as_ref());
        let end = prefix_end(&start).map_or(Bound::Unbounded, Bound::Excluded);
        self.range((Bound::Included(start), end))
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the version of this state. It has all writes to the range up to this version.
    pub fn version(&self) -> u64 {
        self.version
    }

    fn apply(&mut self, changes: Changes) {
        for Change { version, kind, .. } in changes.changes {
            self.changed = version;
            match kind {
                ChangeKind::Put(entry) => self.insert(&entry),
                ChangeKind::Delete(key) | ChangeKind::Expire(key) => drop(self.entries.remove(key.as_ref())),
                ChangeKind::Clear | ChangeKind::Drop => self.entries = OrdMap::new(),
            }
        }
        self.version = changes.version;
    }

    fn insert(&mut self, entry: &Entry) {
        // The bytes of a received entry are a part of its message. One long-lived entry would keep
        // the whole message in memory.
        let key = Bytes::copy_from_slice(&entry.key);
        let value = Bytes::copy_from_slice(&entry.value);
        self.entries.insert(key.clone(), Entry { key, value, collection: entry.collection.clone(), ..*entry });
    }
}

/// Reads the range, and begins to watch it from then on.
async fn load(bucket: &Bucket, range: &KeyRange) -> Result<(Snapshot, WatchStream), Error> {
    let mut snapshot = Snapshot { version: 0, changed: 0, entries: OrdMap::new() };
    let mut scan = bucket.scan(Scan::range(range.clone())).await?;
    while let Some(chunk) = scan.next_chunk().await? {
        (snapshot.version, snapshot.changed) = (chunk.version, chunk.version);
        chunk.entries.iter().for_each(|entry| snapshot.insert(entry));
    }
    let changes = bucket.watch(Watch::range(range.clone()).from(snapshot.version + 1)).await?;
    Ok((snapshot, changes))
}

/// Applies all changes, until the range cannot be watched any more.
async fn follow(bucket: &Bucket, range: &KeyRange, mut changes: WatchStream, state: &Sender<State>) {
    loop {
        let mut error = loop {
            match changes.next_changes().await {
                Ok(changes) => state.send_modify(|state| state.snapshot.apply(changes)),
                Err(error) => break error,
            }
        };
        changes = loop {
            if error.code.retry() == Retry::Never {
                return state.send_modify(|state| state.end = Some(error));
            }
            match load(bucket, range).await {
                Ok((snapshot, changes)) => {
                    state.send_modify(|state| state.snapshot = snapshot);
                    break changes;
                }
                Err(failed) => error = failed,
            }
            sleep(PAUSE).await;
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(version: u64, key: &'static str, value: &'static str) -> Change {
        let entry = Entry { key: key.into(), value: value.into(), version, ..Entry::default() };
        Change { version, kind: ChangeKind::Put(entry), previous: None }
    }

    fn change(version: u64, kind: ChangeKind) -> Change {
        Change { version, kind, previous: None }
    }

    fn values<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
        entries.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()).collect()
    }

    fn empty() -> Snapshot {
        Snapshot { version: 0, changed: 0, entries: OrdMap::new() }
    }

    #[test]
    fn a_snapshot_stays_as_it_is() {
        let mut snapshot = empty();
        snapshot.apply(Changes { changes: vec![put(3, "a", "1"), put(4, "b", "2"), put(4, "c", "3")], version: 7 });
        let earlier = snapshot.clone();
        let kinds = [ChangeKind::Delete("a".into()), ChangeKind::Expire("b".into()), ChangeKind::Delete("x".into())];
        snapshot.apply(Changes { changes: kinds.map(|kind| change(8, kind)).into(), version: 8 });
        assert_eq!((values(snapshot.iter()), snapshot.version(), snapshot.len()), ("3".to_owned(), 8, 1));
        assert_eq!((values(earlier.iter()), earlier.version(), earlier.changed), ("123".to_owned(), 7, 4));
        snapshot.apply(Changes { changes: vec![change(9, ChangeKind::Clear), put(10, "d", "4")], version: 10 });
        assert_eq!(values(snapshot.iter()), "4");
    }

    #[test]
    fn ranges_and_prefixes_select_entries() {
        let mut snapshot = empty();
        let changes = [("a", "1"), ("b", "2"), ("b\u{7f}", "3"), ("c", "4")].map(|(key, value)| put(1, key, value));
        snapshot.apply(Changes { changes: changes.into(), version: 1 });
        assert_eq!(values(snapshot.range("a".."b")), "1");
        assert_eq!(values(snapshot.range("b"..="c")), "234");
        assert_eq!(values(snapshot.range::<&str>(..)), "1234");
        assert_eq!(values(snapshot.prefix("b")), "23");
        assert_eq!(values(snapshot.prefix("")), "1234");
        assert_eq!(values(snapshot.prefix([0xff])), "");
        let backwards = (Bound::Included("c"), Bound::Excluded("a"));
        assert_eq!(values(snapshot.range::<&str>(backwards)), "");
        let nothing = (Bound::Excluded("b"), Bound::Excluded("b"));
        assert_eq!(values(snapshot.range::<&str>(nothing)), "");
        assert_eq!(values(snapshot.range("b"..="b")), "2");
    }
}
