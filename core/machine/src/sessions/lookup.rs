//! Finds the kept reply to a write in a view, so that a leader can answer a retry without a new entry.

use drey_types::encoding::reply;
use drey_types::operation::{Reply, WriteId};
use drey_types::store::{Read, StoreError};

use super::idempotency::KeptReply;
use crate::Catalog;
use crate::record::damaged;

impl Catalog {
    /// Returns the reply that applying a write with this id would repeat, if that write has succeeded.
    pub fn kept_reply(&self, store: &dyn Read, id: WriteId, clock_ms: u64) -> Result<Option<Reply>, StoreError> {
        let hash = match id.key_owner() {
            Some(owner) => WriteId { session: owner.stored_number(id.session), ..id }.keyed().session,
            None => id.session,
        };
        let key = match id.is_keyed() {
            true => self.generation.session(hash),
            false => self.generation.session_reply(id.session, id.sequence),
        };
        let mut found = store.get(&key)?;
        if id.is_keyed() && found.is_none() {
            found = store.get(&self.generation.ledger_record(hash))?;
        }
        let Some(mut bytes) = found else { return Ok(None) };
        if id.is_keyed() {
            let kept = KeptReply::decode(bytes).map_err(|error| damaged(&key, error))?;
            if kept.request != id.sequence || kept.has_expired(clock_ms) {
                return Ok(None);
            }
            bytes = kept.reply;
        }
        Ok(reply::decode(bytes).map_err(|error| damaged(&key, error))?.ok())
    }
}
