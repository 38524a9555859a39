//! Corrects one wrong byte in the last batch of a chain.
//!
//! Nothing attests that batch, so a broken one could be a write that a power cut has torn, or an acknowledged write that
//! the disk has damaged since. A tear leaves whole sectors as they were before. If the batch differs from what was written
//! in one byte, it is complete either way, and recovery keeps it.

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, body_hash};

/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// One wrong byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WrongByte {
    pub position: usize,
    /// The bits that differ.
    pub bits: u8,
}

/// Returns each single wrong byte that explains why `bytes` do not have the checksum `expected`. In a large batch, some
/// do by chance.
pub(super) fn explanations(seed: u32, bytes: &[u8], expected: u32) -> impl Iterator<Item = WrongByte> + use<> {
    // A CRC is linear, so the difference of the checksums is the checksum of the error. This undoes it byte by byte.
    let mut difference = crc32c::crc32c_append(seed, bytes) ^ expected;
    (0..bytes.len()).rev().filter_map(move |position| {
        for _ in 0..u8::BITS {
            let was_reduced = difference >> 31 == 1;
            difference = if was_reduced { (difference ^ POLYNOMIAL) << 1 | 1 } else { difference << 1 };
        }
        let bits = u8::try_from(difference).ok().filter(|bits| *bits != 0)?;
        Some(WrongByte { position, bits })
    })
}

/// Corrects the body of `batch`, if it has one wrong byte, and returns the position of that byte in `batch`.
pub(super) fn correct_body(seed: u32, header: &BatchHeader, batch: &mut [u8]) -> Option<usize> {
    let body = &mut batch[BATCH_HEADER_BYTES..];
    for WrongByte { position, bits } in explanations(seed, body, header.body_checksum) {
        body[position] ^= bits;
        if body_hash(&body[..header.payload_bytes as usize]) == header.body_hash && is_padded(header, body) {
            return Some(BATCH_HEADER_BYTES + position);
        }
        body[position] ^= bits;
    }
    None
}

fn is_padded(header: &BatchHeader, body: &[u8]) -> bool {
    body[header.payload_bytes as usize..].iter().all(|byte| *byte == 0)
}
