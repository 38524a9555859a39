//! The keys of a source that do not arrive whole.

use bytes::Bytes;

use crate::output::printable;
use crate::{Exit, Failure};

/// Further keys are only counted.
const NAMED_MAX: usize = 100;
const SHOWN_KEY_BYTES_MAX: usize = 200;
const KEPT_KEY_BYTES_MAX: usize = 256 << 10;

#[derive(Default, serde::Serialize)]
pub(super) struct Losses {
    count: u64,
    /// Each names a key, or a kind of keys, and the reason.
    keys: Vec<String>,
    /// The whole names of these keys, unless one is huge.
    #[serde(skip)]
    names: Vec<Bytes>,
}

impl Losses {
    pub(super) fn add(&mut self, key: &[u8], why: &str) {
        let line =
            format!("`{}`: {}", printable(&key[..key.len().min(SHOWN_KEY_BYTES_MAX)]), printable(why.as_bytes()));
        // The parts of a large collection come one after the other.
        if self.keys.last() != Some(&line) {
            let names = Vec::from_iter((key.len() <= KEPT_KEY_BYTES_MAX).then(|| Bytes::copy_from_slice(key)));
            self.extend(Losses { count: 1, keys: vec![line], names });
        }
    }

    /// Returns losses that concern no single key.
    pub(super) fn of_lines(lines: Vec<String>) -> Losses {
        Losses { count: lines.len() as u64, keys: lines, names: Vec::new() }
    }

    pub(super) fn extend(&mut self, other: Losses) {
        self.count += other.count;
        self.keys.extend(other.keys);
        self.keys.truncate(NAMED_MAX);
        self.names.extend(other.names);
        self.names.truncate(NAMED_MAX);
    }

    /// Like [`Losses::extend`], for keys that it may have already.
    pub(super) fn merge(&mut self, mut other: Losses) {
        other.count -= other.keys.extract_if(.., |line| self.keys.contains(line)).count() as u64;
        other.names.retain(|name| !self.names.contains(name));
        self.extend(other);
    }

    /// Takes all keys, if it knows them all.
    pub(super) fn take_keys(&mut self) -> Vec<Bytes> {
        if self.names.len() as u64 == self.count { std::mem::take(self).names } else { Vec::new() }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let further = self.count - self.keys.len() as u64;
        self.keys.iter().cloned().chain((further > 0).then(|| format!("{further} further keys")))
    }

    /// Fails if there are any.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Some(first) = self.keys.first() else { return Ok(()) };
        let why = match self.count {
            1 => format!("left out: {first}"),
            count => format!("left out: {first}; and {} more", count - 1),
        };
        let next = "the same command with --accept-losses, if no program needs them";
        Err(Failure::new(Exit::Refused, "the import is not complete", why, next))
    }
}
