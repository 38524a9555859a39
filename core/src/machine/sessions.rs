//! Sessions: a write that is sent twice under one id is applied once, and both get the same reply.
//!
//! A session is opened by a write, and its id is that write's version. It keeps its replies until
//! the client acknowledges them. The number and the size of sessions are bounded: beyond the
//! bounds, the least recently used sessions are removed. A write of a removed session is refused as
//! expired. It is never applied as if it were new.
//!
//! Sessions are in the store, and change in the same write sets as the data:
//! ```text
//! session  format u8 = 1 | last used u64 | first unacknowledged u64
//! reply    as `machine::reply` has it
//! ```
//! A session whose id has the highest bit set is an idempotency key: see `machine::idempotency`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};

use crate::error::Error;
use crate::limits::{SESSION_REPLIES_MAX, SESSION_REPLY_BYTES_PER_GROUP_MAX, SESSIONS_PER_GROUP_MAX};
use crate::machine::cursor::{Cursor, DecodeError};
use crate::machine::idempotency::IdempotencyKeys;
use crate::machine::keys::{Generation, KIND_SESSION, take_number};
use crate::machine::record::{damaged, read_kind};
use crate::operation::WriteId;
use crate::store::{Read, StoreError, WriteSet};
use crate::types::LogIndex;

const FORMAT: u8 = 1;
/// How much memory a kept reply takes besides its bytes.
const REPLY_OVERHEAD_BYTES: usize = 64;

/// The sessions of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sessions {
    by_id: BTreeMap<u64, Session>,
    /// The order in which sessions are removed.
    by_use: BTreeSet<(LogIndex, u64)>,
    /// The size of all kept replies.
    reply_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    last_used: LogIndex,
    first_unacked: u64,
    /// The sizes of the kept replies, by sequence.
    replies: BTreeMap<u64, usize>,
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
        let mut out = Vec::with_capacity(1 + 2 * 8);
        out.put_u8(FORMAT);
        out.put_u64_le(self.last_used.0);
        out.put_u64_le(self.first_unacked);
        out.into()
    }

    /// Reads a session's record. The replies have records of their own.
    pub(super) fn decode(bytes: Bytes) -> Result<Session, DecodeError> {
        let mut input = Cursor::new(bytes);
        if input.u8()? != FORMAT {
            return Err(DecodeError("unknown format of a session"));
        }
        let (last_used, first_unacked) = (LogIndex(input.u64()?), input.u64()?);
        input.finish()?;
        Ok(Session { last_used, first_unacked, replies: BTreeMap::new() })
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
pub(super) fn is_keyed(id: u64) -> bool {
    WriteId { session: id, sequence: 1, first_unacked: 1 }.is_keyed()
}

impl Sessions {
    /// Adds a record of the store. `key` is its key behind the kind. A session must come before its
    /// replies.
    fn load(&mut self, key: &[u8], value: Bytes) -> Result<(), DecodeError> {
        let (id, rest) = take_number(key).ok_or(DecodeError("a session without a number"))?;
        if rest.is_empty() {
            let session = Session::decode(value)?;
            self.by_use.insert((session.last_used, id));
            self.by_id.insert(id, session);
            return Ok(());
        }
        let session = self.by_id.get_mut(&id).ok_or(DecodeError("an answer without its session"))?;
        match take_number(rest) {
            Some((sequence, [])) => session.replies.insert(sequence, value.len()),
            _ => return Err(DecodeError("an answer without a number")),
        };
        self.reply_bytes += value.len() + REPLY_OVERHEAD_BYTES;
        Ok(())
    }

    /// Opens the session `id`. The least recently used session may be removed for it.
    pub(super) fn open(&mut self, id: u64, now: LogIndex, generation: Generation, writes: &mut WriteSet) {
        let session = Session { last_used: now, first_unacked: 1, replies: BTreeMap::new() };
        writes.changes.insert(generation.session(id), Some(session.encode()));
        self.by_use.insert((now, id));
        self.by_id.insert(id, session);
        while self.by_id.len() > SESSIONS_PER_GROUP_MAX {
            self.remove_least_recently_used(generation, writes);
        }
    }

    /// Looks up the id of a write, and removes the replies that the client has acknowledged with
    /// it.
    pub(super) fn look_up(
        &mut self,
        id: WriteId,
        now: LogIndex,
        generation: Generation,
        writes: &mut WriteSet,
    ) -> Lookup {
        let Some(session) = self.by_id.get_mut(&id.session) else { return Lookup::Refused(Error::SessionExpired) };
        self.by_use.remove(&(session.last_used, id.session));
        self.by_use.insert((now, id.session));
        session.last_used = now;
        session.first_unacked = session.first_unacked.max(id.first_unacked);
        while let Some(first) = session.replies.first_entry().filter(|first| *first.key() < session.first_unacked) {
            writes.changes.insert(generation.session_reply(id.session, *first.key()), None);
            self.reply_bytes -= first.remove() + REPLY_OVERHEAD_BYTES;
        }
        writes.changes.insert(generation.session(id.session), Some(session.encode()));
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
        if self.reply_bytes > SESSION_REPLY_BYTES_PER_GROUP_MAX {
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

    /// Keeps the reply to a write that was new. Other sessions may be removed for it.
    pub(super) fn keep_reply(&mut self, id: WriteId, reply: Bytes, generation: Generation, writes: &mut WriteSet) {
        let Some(session) = self.by_id.get_mut(&id.session) else { return };
        session.replies.insert(id.sequence, reply.len());
        self.reply_bytes += reply.len() + REPLY_OVERHEAD_BYTES;
        writes.changes.insert(generation.session_reply(id.session, id.sequence), Some(reply));
        while self.reply_bytes > SESSION_REPLY_BYTES_PER_GROUP_MAX && self.by_id.len() > 1 {
            self.remove_least_recently_used(generation, writes);
        }
    }

    fn remove_least_recently_used(&mut self, generation: Generation, writes: &mut WriteSet) {
        let Some((_, id)) = self.by_use.pop_first() else { return };
        let Some(session) = self.by_id.remove(&id) else { return };
        writes.changes.insert(generation.session(id), None);
        for (sequence, bytes) in session.replies {
            writes.changes.insert(generation.session_reply(id, sequence), None);
            self.reply_bytes -= bytes + REPLY_OVERHEAD_BYTES;
        }
    }
}
