//! Hashes of parts of a group's state. They are equal on all replicas that applied the same
//! entries.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::{Read, StoreError};
use xxhash_rust::xxh3::Xxh3;

use crate::keys::{Generation, KIND_BUCKET, KIND_MEMBERS, KIND_SESSION, StoreRange};
use crate::record::Meta;
use crate::sessions::records::agreed_parts;
use crate::state::Machine;

/// How many bytes each record and each range counts in addition to its own, so that a part has a
/// limited number of them.
const RECORD_COST: u64 = 64;
const RANGE_COST: u64 = 512;

/// The hash of a part of a state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Digest {
    /// The hash of the part's records, of the position of the next part, and of the group's
    /// position.
    pub hash: u64,
    /// The number of bytes that were read.
    pub bytes: u64,
    /// The position at which the next part begins. None after the last part.
    pub next: Option<Bytes>,
}

impl Machine {
    /// Returns the ranges of the store on which replicas agree, in the order of keys. The marks of
    /// dropped buckets are not among them, because each replica purges at its own pace. Nor is the
    /// meta record.
    pub fn agreed_ranges(&self) -> Vec<StoreRange> {
        let mut ranges = self.bucket_ranges();
        ranges.extend([KIND_BUCKET, KIND_MEMBERS, KIND_SESSION].map(|kind| self.generation().kind_range(kind)));
        ranges.sort();
        ranges
    }

    /// Reads the part of the state that begins at `position`, a key without its generation, or
    /// empty for the first part. It has about `bytes_max` bytes, and at least one record if any are
    /// left.
    pub fn digest(&self, reader: &dyn Read, position: &[u8], bytes_max: u64) -> Result<Digest, StoreError> {
        self.agreed_state().digest(reader, position, bytes_max)
    }

    pub fn agreed_state(&self) -> AgreedState {
        let meta = Meta { generation: 0, ..self.meta().clone() };
        AgreedState { meta, generation: self.generation(), ranges: self.agreed_ranges() }
    }
}

/// All that a digest needs besides the store, as of one applied entry.
pub struct AgreedState {
    meta: Meta,
    generation: Generation,
    ranges: Vec<StoreRange>,
}

impl AgreedState {
    /// See [`Machine::digest`].
    pub fn digest(self, reader: &dyn Read, position: &[u8], bytes_max: u64) -> Result<Digest, StoreError> {
        let AgreedState { meta, generation, ranges } = self;
        let mut hash = Xxh3::new();
        hash.update(&meta.encode());
        let first = generation.key(position);
        let (mut bytes, mut cost, mut next) = (0, 0, None);
        for (start, end) in ranges {
            if next.is_some() || end[..] <= first[..] {
                continue;
            }
            let start = start.as_slice().max(&first);
            if cost >= bytes_max && cost > 0 {
                next = Some(Bytes::copy_from_slice(generation.suffix(start)));
                break;
            }
            cost += RANGE_COST;
            reader.scan_borrowed(start, &end, false, &mut |key, value| {
                let suffix = generation.suffix(key);
                let (value, reply) = match suffix.split_first() {
                    Some((&KIND_SESSION, key)) => agreed_parts(key, value),
                    _ => (value, &[][..]),
                };
                let record_bytes = (suffix.len() + value.len() + reply.len()) as u64;
                if bytes > 0 && cost + record_bytes > bytes_max {
                    next = Some(Bytes::copy_from_slice(suffix));
                    return ControlFlow::Break(());
                }
                bytes += record_bytes;
                cost += RECORD_COST + record_bytes;
                add(&mut hash, suffix);
                if !is_on(Mutation::ScrubSkipsValues) {
                    add(&mut hash, value);
                    hash.update(reply);
                }
                ControlFlow::Continue(())
            })?;
        }
        add(&mut hash, next.as_deref().unwrap_or_default());
        Ok(Digest { hash: hash.digest(), bytes, next })
    }
}

/// Adds a field with its length, so that different sequences of fields have different hashes.
fn add(hash: &mut Xxh3, field: &[u8]) {
    hash.update(&(field.len() as u64).to_le_bytes());
    hash.update(field);
}
