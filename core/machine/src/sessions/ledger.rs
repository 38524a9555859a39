//! The ledger of idempotency keys, which remembers each key in the store, however many there are.
//!
//! ```text
//! 'k'                    first u64 | next u64: the places that are in use
//! 'k' | 1 | key's hash   the key's record, as `idempotency` has it
//! 'k' | 2 | place        key's hash u64 | made ms u64
//! ```
//! A record has its reply only if that is small. The [table in memory](super::idempotency) keeps larger ones for as long as
//! it has room. Each new key removes up to two old ones, in the order of their places, so no step scans the store.

use bytes::Bytes;
use drey_types::codec::{Codec, DecodeError, codec};
use drey_types::limits::{IDEMPOTENCY_KEY_MS_MAX, IDEMPOTENCY_KEY_MS_MIN, IDEMPOTENCY_KEYS_KEPT_LONG_MAX};
use drey_types::store::StoreError;

use super::idempotency::KeptReply;
use crate::applier::Applier;
use crate::keys::{Generation, KIND_LEDGER, put_number, take_number};
use crate::record::damaged;

/// The largest successful reply that the ledger keeps.
pub(crate) const REPLY_BYTES_MAX: usize = 1_024;
const REMOVED_PER_KEY_MAX: usize = 2;
const BY_HASH: u8 = 1;
const BY_PLACE: u8 = 2;

/// The places that are in use.
#[derive(Default)]
struct Places {
    first: u64,
    next: u64,
}

/// The key at a place.
struct Placed {
    hash: u64,
    made_ms: u64,
}

codec! { struct Places { first, next } }
codec! { struct Placed { hash, made_ms } }

impl Generation {
    /// Returns the key of the record of an idempotency key.
    pub(super) fn ledger_record(&self, hash: u64) -> Bytes {
        self.in_ledger(BY_HASH, hash)
    }

    fn in_ledger(&self, index: u8, number: u64) -> Bytes {
        let mut suffix = vec![KIND_LEDGER, index];
        put_number(number, &mut suffix);
        self.key(&suffix)
    }
}

/// Checks a record of a snapshot. `key` is the part behind [`KIND_LEDGER`].
pub fn check_ledger_record(key: &[u8], value: Bytes) -> Result<(), DecodeError> {
    let is_number = |rest| matches!(take_number(rest), Some((_, [])));
    match key {
        [] => Places::from_bytes(value).map(drop),
        [BY_HASH, rest @ ..] if is_number(rest) => {
            drey_types::encoding::reply::decode(KeptReply::decode(value)?.reply).map(drop)
        }
        [BY_PLACE, rest @ ..] if is_number(rest) => Placed::from_bytes(value).map(drop),
        _ => Err(DecodeError::Malformed("a bad key in the ledger of idempotency keys")),
    }
}

/// Returns whether the oldest of `count` keys may go.
fn may_forget(age_ms: u64, count: u64) -> bool {
    age_ms >= if count > IDEMPOTENCY_KEYS_KEPT_LONG_MAX { IDEMPOTENCY_KEY_MS_MIN } else { IDEMPOTENCY_KEY_MS_MAX }
}

impl Applier<'_> {
    /// Returns the record of an idempotency key, even if that has expired.
    pub(crate) fn find_in_ledger(&self, hash: u64) -> Result<Option<KeptReply>, StoreError> {
        self.read_decoded(&self.machine.generation().ledger_record(hash), KeptReply::decode)
    }

    /// Adds the record of an idempotency key, and removes old ones.
    pub(crate) fn add_to_ledger(&mut self, hash: u64, record: &KeptReply) -> Result<(), StoreError> {
        let generation = self.machine.generation();
        let places_key = generation.key(&[KIND_LEDGER]);
        let mut places = self.read_decoded(&places_key, Places::from_bytes)?.unwrap_or_default();
        for _ in 0..REMOVED_PER_KEY_MAX {
            let place_key = generation.in_ledger(BY_PLACE, places.first);
            let Some(oldest) = self.read_decoded(&place_key, Placed::from_bytes)? else { break };
            if !may_forget(record.made_ms.saturating_sub(oldest.made_ms), places.next.saturating_sub(places.first)) {
                break;
            }
            // A key that was used again after its expiry has a later place, too.
            if self.find_in_ledger(oldest.hash)?.is_some_and(|kept| kept.made_ms == oldest.made_ms) {
                self.put_record(generation.ledger_record(oldest.hash), None);
            }
            self.put_record(place_key, None);
            places.first = places.first.wrapping_add(1);
        }
        self.put_record(generation.ledger_record(hash), Some(record.encode()));
        let placed = Placed { hash, made_ms: record.made_ms };
        self.put_record(generation.in_ledger(BY_PLACE, places.next), Some(placed.to_bytes()));
        places.next = places.next.wrapping_add(1);
        self.put_record(places_key, Some(places.to_bytes()));
        self.machine.has_ledger = true;
        Ok(())
    }

    fn read_decoded<T>(
        &self,
        store_key: &Bytes,
        decode: fn(Bytes) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, StoreError> {
        self.find(store_key)?.map(|bytes| decode(bytes).map_err(|error| damaged(store_key, error))).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_number_of_keys_makes_a_young_one_go() {
        assert!(!may_forget(IDEMPOTENCY_KEY_MS_MIN - 1, u64::MAX));
        assert!(may_forget(IDEMPOTENCY_KEY_MS_MIN, IDEMPOTENCY_KEYS_KEPT_LONG_MAX + 1));
        assert!(!may_forget(IDEMPOTENCY_KEY_MS_MAX - 1, IDEMPOTENCY_KEYS_KEPT_LONG_MAX));
    }
}
