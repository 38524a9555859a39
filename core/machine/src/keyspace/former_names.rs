//! The names of a group's former keyspaces, and since format 20 of all dropped buckets.
//!
//! A new keyspace begins at version 1. Under the name of a former one, that would make old conditions
//! and fencing tokens valid again. So one record (`t`) has a bit for the hash of each such name. A
//! keyspace whose bit is set begins at the group's version, which does no harm after a collision.

use drey_types::name::BucketName;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Machine;
use crate::applier::Applier;
use crate::keys::KIND_FORMER_NAMES;

const RECORD_BYTES: usize = 1_024;
/// Without a seed, the hashes of a group's names have the same low bits.
const SEED: u64 = 1;

/// Returns the place of a name's byte, and its bit.
fn bit_of(name: &BucketName) -> (usize, u8) {
    let hash = xxh3_64_with_seed(name.as_bytes(), SEED);
    ((hash / 8 % RECORD_BYTES as u64) as usize, 1 << (hash % 8))
}

impl Machine {
    pub(super) fn may_have_had_keyspace(&self, name: &BucketName) -> bool {
        let (place, bit) = bit_of(name);
        self.former_names.as_ref().and_then(|bits| bits.get(place)).is_some_and(|byte| byte & bit != 0)
    }
}

impl Applier<'_> {
    pub(crate) fn remember_former_keyspace(&mut self, name: &BucketName) {
        let ((place, bit), mut bits) = (bit_of(name), self.machine.former_names.take().unwrap_or_default().to_vec());
        bits.resize(RECORD_BYTES, 0);
        bits[place] |= bit;
        self.machine.former_names = Some(bits.into());
        self.put_record(self.machine.generation().key(&[KIND_FORMER_NAMES]), self.machine.former_names.clone());
    }
}
