//! What a node remembers about the indexes that its program has given to clients of Consul's API.
//!
//! A history forgets old deletions. Then the store cannot tell whether a client with an old index still has the current
//! keys. A node therefore remembers a fingerprint of each index together with the reply that it stood for. A
//! fingerprint stays true for ever, so members can share them, and a lost one only costs a client a needless reply.
//! Remembering must cost no write to the log, so each node keeps its own in `known-indexes.json`.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, mem};

use serde::{Deserialize, Serialize};

use crate::NodeHandle;
use crate::files::identity::json_file;

const FILE: &str = "known-indexes.json";
/// The most fingerprints of one generation. They fill a hash table of 16,384 places.
const GENERATION_MAX: usize = 14_336;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a save grows with the file, which limits the writes to less than 10 KiB per second.
const PAUSE_PER_FINGERPRINT: Duration = Duration::from_millis(5);
/// A node that stops waits this long for the last save, because its disk may hang.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The start of the question whether a member knows one of the fingerprints that follow. No protobuf message begins
/// like this, so an earlier version answers with nothing.
pub(crate) const QUESTION: &[u8] = b"\0known indexes";
const YES: &[u8] = &[1];

/// A hash of an index and of the reply that it stood for.
pub type Fingerprint = u128;

/// How much a fingerprint is worth keeping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexUse {
    /// A client has got the index, and may never come back with it.
    Given,
    /// A client has waited with the index until its timeout, and will probably do so again.
    Watched,
}

/// A set that forgets its older half when the newer half is full.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Generations {
    young: HashSet<Fingerprint>,
    old: HashSet<Fingerprint>,
}

impl Generations {
    fn contains(&self, fingerprint: Fingerprint) -> bool {
        self.young.contains(&fingerprint) || self.old.contains(&fingerprint)
    }

    /// Returns whether the set has changed.
    fn insert(&mut self, fingerprint: Fingerprint) -> bool {
        if self.young.contains(&fingerprint) {
            return false;
        }
        if self.young.len() >= GENERATION_MAX {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(fingerprint)
    }

    fn oldest_first(&self) -> impl Iterator<Item = Fingerprint> {
        self.old.iter().chain(&self.young).copied()
    }

    fn count(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

/// Each use has its own set, so that a flood of plain reads cannot displace the indexes of watchers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sets {
    given: Generations,
    watched: Generations,
    #[serde(skip)]
    is_unsaved: bool,
}

/// The fingerprints of one node.
#[derive(Debug, Default)]
pub struct KnownIndexes(Mutex<Sets>);

impl KnownIndexes {
    /// Returns the fingerprints of a node.
    pub fn of(node: &NodeHandle) -> &KnownIndexes {
        &node.shared.known_indexes
    }

    /// Remembers a fingerprint.
    pub fn add(&self, fingerprint: Fingerprint, usage: IndexUse) {
        let mut sets = self.locked();
        let has_changed = match usage {
            IndexUse::Given => !sets.watched.contains(fingerprint) && sets.given.insert(fingerprint),
            IndexUse::Watched => sets.watched.insert(fingerprint),
        };
        sets.is_unsaved |= has_changed;
    }

    /// Returns whether this node knows a fingerprint.
    pub fn contains(&self, fingerprint: Fingerprint) -> bool {
        let sets = self.locked();
        sets.watched.contains(fingerprint) || sets.given.contains(fingerprint)
    }

    /// Returns whether this node, or another member in reach, knows one of the fingerprints.
    pub async fn cluster_contains_any(node: &NodeHandle, fingerprints: &[Fingerprint]) -> bool {
        if fingerprints.iter().any(|fingerprint| KnownIndexes::of(node).contains(*fingerprint)) {
            return true;
        }
        let listed = fingerprints.iter().flat_map(|fingerprint| fingerprint.to_be_bytes());
        let answers = node.ask_members(|| QUESTION.iter().copied().chain(listed).collect()).await;
        answers.unwrap_or_default().iter().any(|answer| answer == YES)
    }

    /// Answers a member's question, of which `listed` is the part behind [`QUESTION`].
    pub(crate) fn answer(&self, listed: &[u8]) -> &'static [u8] {
        let is_known = |bytes: &[u8; 16]| self.contains(Fingerprint::from_be_bytes(*bytes));
        if listed.as_chunks().0.iter().any(is_known) { YES } else { &[] }
    }

    /// Adds the fingerprints of a file. A damaged file counts as an empty one.
    fn load(&self, path: &Path) {
        let saved: Sets = json_file::load(path).ok().flatten().unwrap_or_default();
        let mut sets = self.locked();
        saved.given.oldest_first().for_each(|fingerprint| _ = sets.given.insert(fingerprint));
        saved.watched.oldest_first().for_each(|fingerprint| _ = sets.watched.insert(fingerprint));
    }

    /// Writes the file unless it is current. Returns the number of fingerprints that it has tried to write.
    fn save(&self, path: &Path) -> usize {
        let copy = {
            let mut sets = self.locked();
            if !sets.is_unsaved {
                return 0;
            }
            sets.is_unsaved = false;
            sets.clone()
        };
        if let Err(error) = json_file::save(path, &copy) {
            tracing::debug!(%error, "cannot save the indexes of Consul's clients");
            self.locked().is_unsaved = true;
        }
        copy.given.count() + copy.watched.count()
    }

    fn keep_saved(&self, path: &Path, stopped: &Receiver<()>) {
        let mut next_save = Instant::now();
        while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if Instant::now() >= next_save {
                let count = self.save(path);
                next_save = Instant::now() + PAUSE_PER_FINGERPRINT * count as u32;
            }
        }
        self.save(path);
    }

    fn locked(&self) -> MutexGuard<'_, Sets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the file with the fingerprints of a node current, until it is dropped.
#[derive(Debug)]
pub struct IndexSaver {
    stop: Sender<()>,
    /// The thread holds the other end until it has saved for the last time.
    ended: Receiver<()>,
}

impl IndexSaver {
    /// Loads the file, and starts the thread that writes it. Returns None for a node without files.
    pub fn start(node: &NodeHandle) -> io::Result<Option<IndexSaver>> {
        let Some(directories) = &node.shared.directories else { return Ok(None) };
        let path: PathBuf = directories.data.join(FILE);
        let indexes = Arc::clone(&node.shared.known_indexes);
        indexes.load(&path);
        let (stop, stopped) = mpsc::channel();
        let (running, ended) = mpsc::channel();
        crate::threads::spawn_small("drey-indexes", move || {
            indexes.keep_saved(&path, &stopped);
            drop(running);
        })?;
        Ok(Some(IndexSaver { stop, ended }))
    }
}

impl Drop for IndexSaver {
    fn drop(&mut self) {
        if self.stop.send(()).is_ok() {
            let _ = self.ended.recv_timeout(LAST_SAVE_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_reads_is_bounded_and_displaces_no_watcher() {
        let indexes = KnownIndexes::default();
        indexes.add(0, IndexUse::Watched);
        let last = 5 * GENERATION_MAX as Fingerprint;
        (1..=last).for_each(|fingerprint| indexes.add(fingerprint, IndexUse::Given));
        assert_eq!([0, 1, last].map(|fingerprint| indexes.contains(fingerprint)), [true, false, true]);
        assert_eq!(indexes.locked().given.count(), 2 * GENERATION_MAX);
    }

    #[test]
    fn the_file_is_written_only_after_a_change_and_ignored_if_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let indexes = KnownIndexes::default();
        indexes.add(Fingerprint::MAX, IndexUse::Watched);
        indexes.add(7, IndexUse::Given);
        assert_eq!(indexes.save(&path), 2);
        indexes.add(Fingerprint::MAX, IndexUse::Given);
        indexes.add(Fingerprint::MAX, IndexUse::Watched);
        assert_eq!(indexes.save(&path), 0);
        let after_restart = || {
            let loaded = KnownIndexes::default();
            loaded.load(&path);
            [Fingerprint::MAX, 7, 8].map(|fingerprint| loaded.answer(&fingerprint.to_be_bytes()) == YES)
        };
        assert_eq!(after_restart(), [true, true, false]);
        std::fs::write(&path, "{").unwrap();
        assert_eq!(after_restart(), [false; 3]);
    }
}
