//! The records of sessions and idempotency keys as other replicas see them: in a snapshot that is
//! received, and in digests that are compared.

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::encoding::reply;

use crate::keys::take_number;
use crate::sessions::idempotency::{KeptReply, header_bytes};
use crate::sessions::{Session, is_keyed};

/// The meaning of a record of the kind [`crate::keys::KIND_SESSION`].
#[derive(Debug, PartialEq, Eq)]
pub enum SessionRecord {
    /// The session with this id.
    Session(u64),
    /// A reply that the session with this id keeps.
    Reply(u64),
    /// An idempotency key with its reply.
    IdempotencyKey,
}

impl SessionRecord {
    /// Checks a record that another node sent. `key` is its key behind the kind.
    pub fn check(key: &[u8], value: Bytes) -> Result<SessionRecord, DecodeError> {
        let (id, rest) = take_number(key).ok_or(DecodeError::Malformed("a session without a number"))?;
        if rest.is_empty() && is_keyed(id) {
            let kept = KeptReply::decode(value)?;
            return reply::decode(kept.reply).map(|_| SessionRecord::IdempotencyKey);
        }
        if rest.is_empty() {
            Session::decode(value)?;
            return Ok(SessionRecord::Session(id));
        }
        match take_number(rest) {
            Some((_, [])) => reply::decode(value).map(|_| SessionRecord::Reply(id)),
            _ => Err(DecodeError::Malformed("an answer without a number")),
        }
    }
}

/// Returns the parts of a record that all replicas agree on: the fields before its reply, and the
/// reply without the text of an error. Nodes of different versions may have applied the write, and
/// their texts differ. `key` is the record's key behind the kind.
pub(crate) fn agreed_parts<'a>(key: &[u8], record: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let reply_at = match take_number(key) {
        Some((id, [])) if is_keyed(id) => header_bytes(record),
        None | Some((_, [])) => record.len(),
        Some(_) => 0,
    };
    let (record, reply) = record.split_at_checked(reply_at).unwrap_or((record, &[]));
    (record, reply::without_text(reply))
}
