//! Finds the kept reply to a write in a view, so that a leader can answer a retry without a new entry.

use super::idempotency::KeptReply;
use crate::machine::Catalog;
use crate::machine::record::damaged;
use crate::machine::reply;
use crate::operation::WriteId;
use crate::operation::typed::Reply;
use crate::store::{Read, StoreError};

impl Catalog {
    /// Returns the reply that applying a write with this id would repeat, if that write has succeeded.
    pub(crate) fn kept_reply(&self, store: &dyn Read, id: WriteId, clock_ms: u64) -> Result<Option<Reply>, StoreError> {
        let key = match id.key_owner() {
            _ if !id.is_keyed() => self.generation.session_reply(id.session, id.sequence),
            Some(owner) => {
                self.generation.session(WriteId { session: owner.stored_number(id.session), ..id }.keyed().session)
            }
            None => self.generation.session(id.session),
        };
        let Some(mut bytes) = store.get(&key)? else { return Ok(None) };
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
