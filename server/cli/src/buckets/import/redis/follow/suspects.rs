//! The keys that have changed since they were last compared with the source.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use drey_core::name::Key;

/// With more, all keys count as suspect.
const BYTES_MAX: usize = 32 << 20;
/// About the memory of a key besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 160;

/// A key and its database.
pub(super) type Suspect = (u32, Bytes);

#[derive(Default)]
pub(super) struct Suspects {
    /// False while all keys are suspect, until a comparison of all begins.
    pub are_listed: bool,
    /// The oldest first.
    queue: VecDeque<Suspect>,
    queued: HashSet<Suspect>,
    bytes: usize,
    /// Keys that have just differed. That proves nothing if a command for them was still on its way.
    pub doubts: HashSet<Suspect>,
    /// Whether the programs have stopped. Then a key can be copied while its fields expire.
    pub is_cutover: bool,
}

/// Returns whether a command is one of those that expiry causes.
pub(super) fn is_delete(words: &[Bytes]) -> bool {
    matches!(&words[0][..], b"DEL" | b"UNLINK" | b"HDEL")
}

impl Suspects {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether the differences of a comparison may be added.
    pub(super) fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX / 8
    }

    pub(super) fn add(&mut self, suspect: Suspect) {
        self.doubts.remove(&suspect);
        if self.are_listed && self.queued.insert(suspect.clone()) {
            self.bytes += suspect.1.len() + KEY_OVERHEAD_BYTES;
            self.queue.push_back(suspect);
        }
        if self.bytes > BYTES_MAX {
            self.add_all();
        }
    }

    fn add_all(&mut self) {
        *self = Suspects { is_cutover: self.is_cutover, ..Suspects::default() };
    }

    /// Adds the keys that a command may change. A delete leaves equal keys equal, unless the source is sharded: when a
    /// slot moves, the delete of one shard can arrive after the key from another.
    pub(super) fn add_written(&mut self, database: u32, words: &[Bytes], is_sharded: bool) {
        let (count, step) = match &words[0][..] {
            b"DEL" | b"UNLINK" | b"SORT" | b"GEORADIUS" | b"GEORADIUSBYMEMBER" | b"PFCOUNT" => (usize::MAX, 1),
            b"MSET" | b"MSETNX" => (usize::MAX, 2),
            b"RENAME" | b"RENAMENX" | b"COPY" | b"SMOVE" | b"LMOVE" | b"RPOPLPUSH" | b"BITOP" | b"XGROUP" => (2, 1),
            _ => (1, 1),
        };
        for key in words[1..].iter().step_by(step).take(count) {
            let suspect = (database, key.clone());
            let is_suspect = match &words[0][..] {
                b"HDEL" => self.doubts.contains(&suspect) && !self.is_cutover,
                b"DEL" | b"UNLINK" => self.doubts.contains(&suspect) || is_sharded,
                _ => true,
            };
            if is_suspect {
                self.add(suspect);
            }
        }
    }

    /// Adds all that can be a key of a command that drey may not know.
    pub(super) fn add_missed(&mut self, database: u32, words: &[Bytes]) {
        // Before version 7, Redis can send a script instead of its effects.
        if words[0].starts_with(b"EVAL") {
            return self.add_all();
        }
        for word in words[1..].iter().filter(|word| Key::new((*word).clone()).is_ok()) {
            self.add((database, word.clone()));
        }
    }

    /// Takes the oldest ones.
    pub(super) fn take(&mut self, count_max: usize) -> Vec<Suspect> {
        let taken: Vec<Suspect> = self.queue.drain(..count_max.min(self.queue.len())).collect();
        for suspect in &taken {
            self.queued.remove(suspect);
            self.bytes -= suspect.1.len() + KEY_OVERHEAD_BYTES;
        }
        taken
    }
}
