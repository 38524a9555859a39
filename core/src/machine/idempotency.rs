//! Idempotency keys: a client names a write by a key of its own choice. A write that is sent twice
//! is applied once, and both get the same reply.
//!
//! Unlike a session, an idempotency key needs no call before the write, and the client never
//! acknowledges the reply. So a reply is kept for a limited time, and only while there are not too
//! many. A write that is sent again later is applied again.
//!
//! A key is identified by its hash with the highest bit set. Its record is among those of the
//! sessions:
//! ```text
//! format u8 = 1 | index u64 | made ms u64 | request u64 | reply, as `machine::reply` has it
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};

use crate::limits::{IDEMPOTENCY_KEY_MS_MAX, IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_REPLY_BYTES_MAX};
use crate::machine::cursor::{Cursor, DecodeError};
use crate::machine::keys::Generation;
use crate::operation::WriteId;
use crate::store::WriteSet;
use crate::types::LogIndex;

const FORMAT: u8 = 1;
/// The length of a record before its reply.
pub(super) const HEADER_BYTES: usize = 1 + 3 * 8;
/// How many keys may be removed because of their age when a key is added.
const EXPIRED_REMOVED_MAX: usize = 2;

/// The idempotency keys of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IdempotencyKeys {
    by_id: BTreeMap<u64, KnownKey>,
    /// The order in which keys are removed.
    by_age: BTreeSet<(LogIndex, u64)>,
    /// The size of all records.
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KnownKey {
    index: LogIndex,
    made_ms: u64,
    bytes: usize,
}

impl KnownKey {
    fn has_expired(&self, clock_ms: u64) -> bool {
        clock_ms >= self.made_ms.saturating_add(IDEMPOTENCY_KEY_MS_MAX)
    }
}

/// The record of a key in the store.
///
/// Only hashes of the key and the request are stored. An accidental collision is less likely than
/// the loss of a majority of the disks.
pub(super) struct KeptReply {
    index: LogIndex,
    made_ms: u64,
    /// A hash of the request.
    pub(super) request: u64,
    pub(super) reply: Bytes,
}

impl KeptReply {
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES + self.reply.len());
        out.put_u8(FORMAT);
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.made_ms);
        out.put_u64_le(self.request);
        out.put_slice(&self.reply);
        out.into()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<KeptReply, DecodeError> {
        let mut input = Cursor::new(bytes);
        if input.u8()? != FORMAT {
            return Err(DecodeError("unknown format of an idempotency key"));
        }
        Ok(KeptReply {
            index: LogIndex(input.u64()?),
            made_ms: input.u64()?,
            request: input.u64()?,
            reply: input.into_rest(),
        })
    }
}

impl IdempotencyKeys {
    /// Adds a key that the store has.
    pub(super) fn load(&mut self, id: u64, record: Bytes) -> Result<(), DecodeError> {
        let bytes = record.len();
        let KeptReply { index, made_ms, .. } = KeptReply::decode(record)?;
        self.insert(id, KnownKey { index, made_ms, bytes });
        Ok(())
    }

    /// Returns whether the reply to this key's write is kept and has not expired.
    pub(super) fn knows(&self, id: WriteId, clock_ms: u64) -> bool {
        self.by_id.get(&id.session).is_some_and(|known| !known.has_expired(clock_ms))
    }

    /// Keeps the reply to a write that was applied, and removes old keys.
    pub(super) fn keep_reply(
        &mut self,
        id: WriteId,
        (index, clock_ms): (LogIndex, u64),
        reply: Bytes,
        generation: Generation,
        writes: &mut WriteSet,
    ) {
        let record = KeptReply { index, made_ms: clock_ms, request: id.sequence, reply }.encode();
        self.insert(id.session, KnownKey { index, made_ms: clock_ms, bytes: record.len() });
        writes.changes.insert(generation.session(id.session), Some(record));
        let mut expired_left = EXPIRED_REMOVED_MAX;
        // The new key itself stays, though others of the same entry can sort behind it.
        while let Some(&(_, oldest)) = self.by_age.iter().find(|(_, oldest)| *oldest != id.session) {
            let has_expired =
                expired_left > 0 && self.by_id.get(&oldest).is_some_and(|known| known.has_expired(clock_ms));
            let is_full = self.by_id.len() > IDEMPOTENCY_KEYS_MAX || self.bytes > IDEMPOTENCY_REPLY_BYTES_MAX;
            if !(has_expired || is_full) {
                break;
            }
            expired_left = expired_left.saturating_sub(1);
            self.remove(oldest);
            writes.changes.insert(generation.session(oldest), None);
        }
    }

    fn insert(&mut self, id: u64, known: KnownKey) {
        self.remove(id);
        self.by_age.insert((known.index, id));
        self.bytes += known.bytes;
        self.by_id.insert(id, known);
    }

    fn remove(&mut self, id: u64) {
        if let Some(known) = self.by_id.remove(&id) {
            self.by_age.remove(&(known.index, id));
            self.bytes -= known.bytes;
        }
    }
}
