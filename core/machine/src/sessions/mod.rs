//! Sessions: a write that is sent twice under one id is applied once, and both get the same reply.
//!
//! A session is opened by a write, and its id is that write's version. It keeps its replies until
//! the client acknowledges them. The number and the size of sessions are bounded: `eviction` makes
//! room, and `shares` decides at whose cost. A write of a removed session is refused as expired. It
//! is never applied as if it were new.
//!
//! Sessions are in the store, and change in the same write sets as the data:
//! ```text
//! session  format u8 = 2 | last used u64 | first unacknowledged u64 | owner u64 | bucket u64 | used ms u64
//! reply    as `machine::reply` has it
//! ```
//! A session that no entry of format 17 has used has the format 1, without the last three fields.
//! One whose id has the highest bit set is an idempotency key: see `idempotency`. `records` checks
//! and compares the records of both.

mod eviction;
pub(super) mod idempotency;
pub(crate) mod ledger;
mod lookup;
pub(super) mod records;
mod shares;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};
use drey_types::LogIndex;
use drey_types::codec::Codec;
use drey_types::codec::{Cursor, DecodeError};
use drey_types::error::Error;
use drey_types::limits::{SESSION_REPLIES_MAX, SESSION_REPLY_BYTES_PER_GROUP_MAX};
use drey_types::operation::WriteId;
use drey_types::store::{Read, StoreError};

use crate::applier::Applier;
use crate::keys::{Generation, KIND_SESSION, take_number};
use crate::pending::PendingWrites;
use crate::record::{damaged, read_kind};
use idempotency::IdempotencyKeys;
use shares::{Shares, Tenant};

const FORMAT: u8 = 2;
const FORMAT_WITHOUT_TENANT: u8 = 1;
/// How much memory a kept reply takes besides its bytes.
const REPLY_OVERHEAD_BYTES: usize = 64;

/// The sessions of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    pub by_id: BTreeMap<u64, Session>,
    /// The least recently used first.
    by_use: BTreeSet<(LogIndex, u64)>,
    counts: Shares,
    /// The sizes of the kept replies.
    reply_bytes: Shares,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    last_used: LogIndex,
    pub first_unacked: u64,
    tenant: Tenant,
    /// The group's clock when an entry with bounds used it last.
    used_ms: Option<u64>,
    /// The sizes of the kept replies, by sequence, and their sum. Both include the overhead.
    pub replies: BTreeMap<u64, usize>,
    reply_bytes: usize,
}

/// What sessions and idempotency keys need to know of the entry that is being applied.
#[derive(Clone, Copy)]
pub(super) struct AppliedEntry {
    index: LogIndex,
    clock_ms: u64,
    generation: Generation,
    /// See [`Applier::has_bounds`]. Without them, age alone decides who makes room.
    has_bounds: bool,
}

impl Applier<'_> {
    pub(super) fn applied_entry(&self) -> AppliedEntry {
        AppliedEntry {
            index: self.index,
            clock_ms: self.machine.clock_ms(),
            generation: self.machine.generation(),
            has_bounds: self.has_bounds(),
        }
    }
}

/// What a session knows about the id of a write.
pub(super) enum Lookup {
    /// The write is new and must be applied.
    New,
    /// The write was applied before. Its reply has this key in the store.
    Answered(Bytes),
    /// The write must not be applied.
    Refused(Error),
}

impl Session {
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(1 + 8 * if self.used_ms.is_some() { 5 } else { 2 });
        out.put_u8(if self.used_ms.is_some() { FORMAT } else { FORMAT_WITHOUT_TENANT });
        out.put_u64_le(self.last_used.0);
        out.put_u64_le(self.first_unacked);
        if let Some(used_ms) = self.used_ms {
            self.tenant.put(&mut out);
            out.put_u64_le(used_ms);
        }
        out.into()
    }

    /// Reads a session's record. The replies have records of their own.
    fn decode(bytes: Bytes) -> Result<Session, DecodeError> {
        let mut input = Cursor::new(bytes);
        let format = input.u8()?;
        if !(FORMAT_WITHOUT_TENANT..=FORMAT).contains(&format) {
            return Err(DecodeError::UnknownFormat("unknown format of a session"));
        }
        let mut session =
            Session { last_used: LogIndex(input.u64()?), first_unacked: input.u64()?, ..Session::default() };
        if format == FORMAT {
            session.tenant = Tenant::take(&mut input, 0)?;
            session.used_ms = Some(input.u64()?);
        }
        input.finish()?;
        Ok(session)
    }

    /// Counts a reply of this length, in place of any other with its sequence.
    fn add_reply(&mut self, sequence: u64, len: usize, shares: &mut Shares) {
        let bytes = len + REPLY_OVERHEAD_BYTES;
        let replaced = self.replies.insert(sequence, bytes).unwrap_or_default();
        self.reply_bytes = self.reply_bytes + bytes - replaced;
        shares.add(self.tenant, bytes);
        shares.remove(self.tenant, replaced);
    }
}

/// Reads the sessions and the idempotency keys from the store.
pub(super) fn load(reader: &dyn Read, generation: Generation) -> Result<(Sessions, IdempotencyKeys), StoreError> {
    let (mut sessions, mut keys) = (Sessions::default(), IdempotencyKeys::default());
    for (key, value) in read_kind(reader, generation, KIND_SESSION)? {
        let suffix = &generation.suffix(&key)[1..];
        let loaded = match take_number(suffix) {
            Some((id, [])) if is_keyed(id) => keys.load(id, value),
            _ => sessions.load(suffix, value),
        };
        loaded.map_err(|error| damaged(&key, error))?;
    }
    Ok((sessions, keys))
}

/// Returns whether the id of a session stands for an idempotency key.
fn is_keyed(id: u64) -> bool {
    WriteId { session: id, sequence: 1, first_unacked: 1 }.is_keyed()
}

impl Sessions {
    /// Adds a record of the store. `key` is its key behind the kind. A session must come before its
    /// replies.
    fn load(&mut self, key: &[u8], value: Bytes) -> Result<(), DecodeError> {
        let (id, rest) = take_number(key).ok_or(DecodeError::Malformed("a session without a number"))?;
        if rest.is_empty() {
            self.insert(id, Session::decode(value)?);
            return Ok(());
        }
        let session = self.by_id.get_mut(&id).ok_or(DecodeError::Malformed("an answer without its session"))?;
        let Some((sequence, [])) = take_number(rest) else {
            return Err(DecodeError::Malformed("an answer without a number"));
        };
        session.add_reply(sequence, value.len(), &mut self.reply_bytes);
        Ok(())
    }

    fn insert(&mut self, id: u64, session: Session) {
        self.by_use.insert((session.last_used, id));
        self.counts.add(session.tenant, 1);
        self.by_id.insert(id, session);
    }

    /// Opens the session `id`. Another one may be removed for it.
    pub(super) fn open(&mut self, id: u64, tenant: Tenant, entry: AppliedEntry, writes: &mut PendingWrites) {
        let mut session = Session { last_used: entry.index, first_unacked: 1, ..Session::default() };
        if entry.has_bounds {
            session.tenant = tenant;
            session.used_ms = Some(entry.clock_ms);
        }
        // Only the snapshot of a faulty peer has a session with this id.
        self.remove(id, entry, writes);
        writes.insert(entry.generation.session(id), Some(session.encode()));
        self.insert(id, session);
        self.limit_count(entry, writes);
    }

    /// Looks up the id of a write, and removes the replies that the client has acknowledged with
    /// it.
    pub(super) fn look_up(&mut self, id: WriteId, entry: AppliedEntry, writes: &mut PendingWrites) -> Lookup {
        let AppliedEntry { index, clock_ms, generation, has_bounds } = entry;
        let Some(session) = self.by_id.get_mut(&id.session) else { return Lookup::Refused(Error::SessionExpired) };
        self.by_use.remove(&(session.last_used, id.session));
        self.by_use.insert((index, id.session));
        session.last_used = index;
        if has_bounds {
            session.used_ms = Some(clock_ms);
        }
        session.first_unacked = session.first_unacked.max(id.first_unacked);
        let mut released = 0;
        while let Some(first) = session.replies.first_entry().filter(|first| *first.key() < session.first_unacked) {
            writes.insert(generation.session_reply(id.session, *first.key()), None);
            released += first.remove();
        }
        session.reply_bytes -= released;
        self.reply_bytes.remove(session.tenant, released);
        writes.insert(generation.session(id.session), Some(session.encode()));
        if id.sequence < session.first_unacked {
            let message = format!("write {} of session {} was already acknowledged", id.sequence, id.session);
            return Lookup::Refused(Error::invalid(message));
        }
        if session.replies.contains_key(&id.sequence) {
            return Lookup::Answered(generation.session_reply(id.session, id.sequence));
        }
        if id.sequence - session.first_unacked >= SESSION_REPLIES_MAX {
            let message =
                format!("session {} has {SESSION_REPLIES_MAX} unacknowledged writes, the maximum", id.session);
            return Lookup::Refused(Error::Overloaded(message));
        }
        if !has_bounds && self.reply_bytes.total() > SESSION_REPLY_BYTES_PER_GROUP_MAX {
            // This is the only session: `keep_reply` removes all others first.
            let message = format!("the unacknowledged replies of session {} are too large", id.session);
            return Lookup::Refused(Error::Overloaded(message));
        }
        Lookup::New
    }

    /// Returns whether the reply to this write is kept.
    pub(super) fn has_reply(&self, id: WriteId) -> bool {
        self.by_id.get(&id.session).is_some_and(|session| session.replies.contains_key(&id.sequence))
    }

    /// Keeps the reply to a write that was new. Other replies or sessions may be removed for it.
    pub(super) fn keep_reply(&mut self, id: WriteId, reply: Bytes, entry: AppliedEntry, writes: &mut PendingWrites) {
        let Some(session) = self.by_id.get_mut(&id.session) else { return };
        session.add_reply(id.sequence, reply.len(), &mut self.reply_bytes);
        writes.insert(entry.generation.session_reply(id.session, id.sequence), Some(reply));
        self.limit_reply_bytes(entry, writes);
    }
}
