//! Links between overlapping rounds: a round can run on the effects of one that is still committing.
//!
//! It then names that predecessor, and fails if the predecessor has not succeeded. The keys that the
//! predecessor has written have no version yet, so the round compares them with [`OF_PREDECESSOR`].
//!
//! A group remembers the last successes in a ring of records (`r`), each with the term of its leader,
//! the number that this leader gave the round, and its version. A predecessor that is forgotten counts as failed.

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::{Codec, DecodeError, codec};
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::{Condition, Write};
use drey_types::store::StoreError;

use crate::applier::Applier;
use crate::keys::{KIND_ROUND, take_number};
use crate::record::damaged;

/// Stands for the version that the predecessor gets.
pub const OF_PREDECESSOR: Version = Version(u64::MAX);
/// The size of the ring.
pub const ROUNDS_KEPT: u64 = 256;

/// The place of a round among those of its leader. Numbers begin with 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub number: u64,
    pub predecessor: Option<u64>,
}

struct Success {
    term: u64,
    number: u64,
    version: Version,
}

codec! { struct Success { term, number, version } }

/// Checks a record of a snapshot. `key` is the part behind [`KIND_ROUND`].
pub fn check_round_record(key: &[u8], record: Bytes) -> Result<(), DecodeError> {
    let is_own = take_number(key) == Some((Success::from_bytes(record)?.number % ROUNDS_KEPT, &[]));
    if is_own { Ok(()) } else { Err(DecodeError::Malformed("a round under another key")) }
}

impl Applier<'_> {
    fn key_of_round(&self, number: u64) -> Bytes {
        self.machine.generation().numbered(KIND_ROUND, number % ROUNDS_KEPT)
    }

    pub(super) fn note_success(&mut self, number: u64, version: Version) {
        self.machine.has_rounds = true;
        let record = Success { term: self.term.0, number, version }.to_bytes();
        self.put_record(self.key_of_round(number), Some(record));
    }

    /// Returns whether a round may be applied. If so, its comparisons have real versions.
    pub(super) fn follow_predecessor(&self, link: Option<Link>, write: &mut Write) -> Result<bool, StoreError> {
        let Some(number) = link.and_then(|link| link.predecessor) else { return Ok(true) };
        let key = self.key_of_round(number);
        let found = self.find(&key)?.map(Success::from_bytes).transpose().map_err(|error| damaged(&key, error))?;
        let version = found.filter(|it| (it.term, it.number) == (self.term.0, number)).map(|it| it.version);
        if version.is_none() && !is_on(Mutation::FailedPredecessorIgnored) {
            return Ok(false);
        }
        let resolve = |expected: &mut Version| match version {
            _ if *expected != OF_PREDECESSOR => true,
            Some(version) => {
                *expected = version;
                true
            }
            None => false,
        };
        match write {
            Write::Edits(edits) => edits.compare.retain_mut(|expected| resolve(&mut expected.version)),
            Write::Txn { compare, .. } => compare.retain_mut(|(_, condition)| match condition {
                Condition::VersionIs(expected) => resolve(expected),
                _ => true,
            }),
            _ => {}
        }
        Ok(true)
    }
}
