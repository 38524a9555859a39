//! Idempotency keys: a client names a write by a key of its own choice. A write that is sent twice
//! is applied once, and both get the same reply.
//!
//! Unlike a session, an idempotency key needs no call before the write, and the client never
//! acknowledges the reply. So a key is kept for a limited time, in the [ledger](super::ledger).
//!
//! This table has the replies that are too large for the ledger, and all keys of entries before format 20. If there are
//! too many, the tenant that has most loses its oldest.
//!
//! A key is identified by its hash with the highest bit set. Its record is among those of the
//! sessions:
//! ```text
//! format u8 = 2 | index u64 | made ms u64 | request u64 | owner u64 | bucket u64 | reply, as `machine::reply` has it
//! ```
//! Entries before format 17 write the format 1, without the owner and the bucket.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use drey_types::LogIndex;
use drey_types::codec::Codec;
use drey_types::codec::{Cursor, DecodeError};
use drey_types::limits::{IDEMPOTENCY_KEY_MS_MAX, IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_REPLY_BYTES_MAX};
use drey_types::operation::WriteId;

use crate::choices::{self, Choice};
use crate::pending::PendingWrites;
use crate::sessions::AppliedEntry;
use crate::sessions::shares::{Losers, Shares, Tenant};

const FORMAT: u8 = 2;
const FORMAT_WITHOUT_TENANT: u8 = 1;
const TENANT_BYTES: usize = 2 * 8;
/// The length of a record before its tenant.
pub(crate) const HEADER_BYTES: usize = 1 + 3 * 8;
/// How many keys may be removed because of their age when a key is added.
const EXPIRED_REMOVED_MAX: usize = 2;

/// The idempotency keys of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IdempotencyKeys {
    by_id: BTreeMap<u64, KnownKey>,
    /// The oldest first.
    by_age: BTreeMap<(LogIndex, u64), Tenant>,
    counts: Shares,
    /// The sizes of the records.
    bytes: Shares,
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
pub(crate) struct KeptReply {
    index: LogIndex,
    pub(super) made_ms: u64,
    tenant: Option<Tenant>,
    /// A hash of the request.
    pub(crate) request: u64,
    pub(crate) reply: Bytes,
}

impl KeptReply {
    /// Returns a record for the ledger, which needs no tenant.
    pub(crate) fn new(id: WriteId, reply: Bytes, entry: AppliedEntry) -> KeptReply {
        KeptReply { index: entry.index, made_ms: entry.clock_ms, tenant: None, request: id.sequence, reply }
    }

    pub(crate) fn has_expired(&self, clock_ms: u64) -> bool {
        KnownKey { index: self.index, made_ms: self.made_ms, bytes: 0 }.has_expired(clock_ms)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES + self.tenant.map_or(0, |_| TENANT_BYTES) + self.reply.len());
        out.put_u8(if self.tenant.is_some() { FORMAT } else { FORMAT_WITHOUT_TENANT });
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.made_ms);
        out.put_u64_le(self.request);
        self.tenant.iter().for_each(|tenant| tenant.put(&mut out));
        out.put_slice(&self.reply);
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<KeptReply, DecodeError> {
        let mut input = Cursor::new(bytes);
        let format = input.u8()?;
        if !(FORMAT_WITHOUT_TENANT..=FORMAT).contains(&format) {
            return Err(DecodeError::UnknownFormat("unknown format of an idempotency key"));
        }
        Ok(KeptReply {
            index: LogIndex(input.u64()?),
            made_ms: input.u64()?,
            request: input.u64()?,
            tenant: (format == FORMAT).then(|| Tenant::take(&mut input, 0)).transpose()?,
            reply: input.into_rest(),
        })
    }
}

/// Returns the length of a record before its reply.
pub(super) fn header_bytes(record: &[u8]) -> usize {
    HEADER_BYTES + if record.first() == Some(&FORMAT) { TENANT_BYTES } else { 0 }
}

impl IdempotencyKeys {
    /// Adds a key that the store has.
    pub(crate) fn load(&mut self, id: u64, record: Bytes) -> Result<(), DecodeError> {
        let bytes = record.len();
        let KeptReply { index, made_ms, tenant, .. } = KeptReply::decode(record)?;
        self.insert(id, tenant.unwrap_or_default(), KnownKey { index, made_ms, bytes });
        Ok(())
    }

    /// Returns whether the reply to this key's write is kept and has not expired.
    pub(crate) fn knows(&self, id: WriteId, clock_ms: u64) -> bool {
        self.by_id.get(&id.session).is_some_and(|known| !known.has_expired(clock_ms))
    }

    /// Keeps the reply to a write that was applied, and removes old keys.
    pub(crate) fn keep_reply(
        &mut self,
        id: WriteId,
        tenant: Tenant,
        reply: Bytes,
        entry: AppliedEntry,
        writes: &mut PendingWrites,
    ) {
        let AppliedEntry { index, clock_ms, generation, has_bounds } = entry;
        let tenant = has_bounds.then_some(tenant);
        let record = KeptReply { index, made_ms: clock_ms, tenant, request: id.sequence, reply }.encode();
        self.insert(id.session, tenant.unwrap_or_default(), KnownKey { index, made_ms: clock_ms, bytes: record.len() });
        writes.insert(generation.session(id.session), Some(record));
        let mut expired_left = EXPIRED_REMOVED_MAX;
        while let Some(oldest) = self.oldest_of(Losers::default(), id) {
            let has_expired = self.by_id[&oldest].has_expired(clock_ms);
            let removed = match self.exceeded() {
                None if has_expired && expired_left > 0 => oldest,
                None => break,
                Some(_) if has_expired || !has_bounds => oldest,
                Some((shares, limit)) => self.oldest_of(shares.losers(limit), id).unwrap_or(oldest),
            };
            expired_left = expired_left.saturating_sub(1);
            choices::note(|| Choice::KeyForgotten(removed));
            self.remove(removed);
            writes.insert(generation.session(removed), None);
        }
    }

    /// Returns the shares of a limit that is exceeded, with that limit.
    fn exceeded(&self) -> Option<(&Shares, usize)> {
        let limits = [(&self.bytes, IDEMPOTENCY_REPLY_BYTES_MAX), (&self.counts, IDEMPOTENCY_KEYS_MAX)];
        limits.into_iter().find(|(shares, limit)| shares.total() > *limit)
    }

    /// Returns the oldest key of some tenants. The `new` key stays, though others of the same entry
    /// can sort behind it.
    fn oldest_of(&self, tenants: Losers, new: WriteId) -> Option<u64> {
        let found = self.by_age.iter().find(|((_, id), tenant)| *id != new.session && tenants.include(**tenant));
        found.map(|((_, id), _)| *id)
    }

    fn insert(&mut self, id: u64, tenant: Tenant, known: KnownKey) {
        self.remove(id);
        self.by_age.insert((known.index, id), tenant);
        self.counts.add(tenant, 1);
        self.bytes.add(tenant, known.bytes);
        self.by_id.insert(id, known);
    }

    fn remove(&mut self, id: u64) {
        if let Some(known) = self.by_id.remove(&id)
            && let Some(tenant) = self.by_age.remove(&(known.index, id))
        {
            self.counts.remove(tenant, 1);
            self.bytes.remove(tenant, known.bytes);
        }
    }
}
