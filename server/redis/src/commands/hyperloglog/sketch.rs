//! A HyperLogLog in the bytes of Redis, so that both can go on counting with the other's values.
//!
//! ```text
//! "HYLL" | 0 for dense, 1 for sparse | 3 zeros | count u64, stale if its highest bit is set | registers
//! dense   6 bits for each register, the lowest bits first
//! sparse  runs: 00nnnnnn and 01nnnnnn nnnnnnnn for n + 1 zeros; 1vvvvvnn for n + 1 times v + 1
//! ```

use bytes::Bytes;

use crate::refusal::Refusal;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash in which leading zeros are counted.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// Redis's default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;
const STALE_COUNT: u64 = 1 << 63;

const NOT_VALID: Refusal = Refusal::new("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: Refusal = Refusal::new("INVALIDOBJ Corrupted HLL object detected");

pub(super) struct Sketch {
    /// In the dense form. One more byte lets each register be read from two.
    registers: Vec<u8>,
    is_dense: bool,
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch { registers: vec![0; DENSE_BYTES + 1], is_dense: false }
    }
}

impl Sketch {
    pub(super) fn decode(value: &[u8]) -> Result<Sketch, Refusal> {
        let mut sketch = Sketch::default();
        match value.split_at_checked(HEADER_BYTES) {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], dense)) if dense.len() == DENSE_BYTES => {
                sketch.registers[..DENSE_BYTES].copy_from_slice(dense);
                sketch.is_dense = true;
            }
            Some(([b'H', b'Y', b'L', b'L', 1, ..], runs)) => sketch.add_runs(runs).ok_or(CORRUPTED)?,
            _ => return Err(NOT_VALID),
        }
        Ok(sketch)
    }

    fn add_runs(&mut self, runs: &[u8]) -> Option<()> {
        let (mut runs, mut start) = (runs.iter().map(|byte| usize::from(*byte)), 0);
        while let Some(byte) = runs.next() {
            let (value, len) = match byte {
                ..0x40 => (0, byte + 1),
                0x40..0x80 => (0, ((byte & 0x3f) << 8 | runs.next()?) + 1),
                _ => ((byte >> 2 & 0x1f) as u8 + 1, (byte & 3) + 1),
            };
            let end = Some(start + len).filter(|end| *end <= REGISTERS)?;
            if value > 0 {
                (start..end).for_each(|index| _ = self.raise(index, value));
            }
            start = end;
        }
        (start == REGISTERS).then_some(())
    }

    /// The count in the header is stale, as Redis leaves it after a change.
    pub(super) fn encode(&self) -> Bytes {
        let sparse = if self.is_dense { None } else { self.runs() };
        let header = [&b"HYLL"[..], &[sparse.is_some().into(), 0, 0, 0], &STALE_COUNT.to_le_bytes()].concat();
        [&header, sparse.as_deref().unwrap_or(&self.registers[..DENSE_BYTES])].concat().into()
    }

    /// Returns the sparse form, if the registers fit into it.
    fn runs(&self) -> Option<Vec<u8>> {
        let (values, mut runs) = (self.values().collect::<Vec<u8>>(), Vec::new());
        for run in values.chunk_by(PartialEq::eq) {
            match (run[0], run.len() - 1) {
                (0, more @ ..0x40) => runs.push(more as u8),
                (0, more) => runs.extend((0x4000 | more as u16).to_be_bytes()),
                (value @ ..=SPARSE_VALUE_MAX, _) => {
                    runs.extend(run.chunks(4).map(|part| 0x80 | (value - 1) << 2 | (part.len() as u8 - 1)));
                }
                _ => return None,
            }
        }
        (HEADER_BYTES + runs.len() <= SPARSE_BYTES_MAX).then_some(runs)
    }

    fn values(&self) -> impl Iterator<Item = u8> {
        self.registers.as_chunks().0.iter().flat_map(|&[low, middle, high]| {
            let bits = u32::from_le_bytes([low, middle, high, 0]);
            [0, 6, 12, 18].map(|shift| (bits >> shift & 0x3f) as u8)
        })
    }

    /// Sets a register, unless it is as high already. Returns whether it has changed.
    fn raise(&mut self, index: usize, value: u8) -> bool {
        let (at, shift) = (index * 6 / 8, index * 6 % 8);
        let pair = u16::from_le_bytes([self.registers[at], self.registers[at + 1]]);
        let is_higher = u16::from(value) > pair >> shift & 0x3f;
        if is_higher {
            let pair = pair & !(0x3f << shift) | u16::from(value) << shift;
            self.registers[at..at + 2].copy_from_slice(&pair.to_le_bytes());
        }
        is_higher
    }

    /// Returns whether the sketch has changed.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() + 1;
        self.raise(hash as usize % REGISTERS, rank as u8)
    }

    pub(super) fn merge(&mut self, other: &Sketch) {
        self.is_dense |= other.is_dense;
        let set = other.values().enumerate().filter(|(_, value)| *value > 0);
        set.for_each(|(index, value)| _ = self.raise(index, value));
    }

    /// Estimates the number of elements by Otmar Ertl's method (arXiv:1702.01284), as Redis does.
    pub(super) fn count(&self) -> i64 {
        let mut histogram = [0.0; 64];
        self.values().for_each(|value| histogram[usize::from(value)] += 1.0);
        let registers = REGISTERS as f64;
        let highest = registers * tau((registers - histogram[RANK_BITS + 1]) / registers);
        let sum = histogram[1..=RANK_BITS].iter().rev().fold(highest, |sum, count| (sum + count) / 2.0);
        let sum = sum + registers * sigma(histogram[0] / registers);
        (0.5 / std::f64::consts::LN_2 * registers * registers / sum).round() as i64
    }
}

/// Corrects the estimate for the share of empty registers.
fn sigma(mut power: f64) -> f64 {
    if power == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (power, 1.0);
    loop {
        power *= power;
        let next = sum + power * weight;
        if next == sum {
            return sum;
        }
        sum = next;
        weight *= 2.0;
    }
}

/// Corrects the estimate for the share of registers that are not saturated.
fn tau(mut root: f64) -> f64 {
    if root == 0.0 || root == 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - root, 1.0);
    loop {
        root = root.sqrt();
        weight /= 2.0;
        let next = sum - (1.0 - root).powi(2) * weight;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

/// Austin Appleby's MurmurHash64A, with the seed of Redis.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let last = tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sketch_becomes_dense_and_keeps_its_count_in_both_forms() {
        let mut sketch = Sketch::default();
        for number in 1..=20_000_i64 {
            sketch.add(number.to_string().as_bytes());
            if number % 500 == 0 {
                let encoded = sketch.encode();
                assert_eq!(encoded.len() > SPARSE_BYTES_MAX, number >= 2_000, "{number}");
                assert_eq!(Sketch::decode(&encoded).unwrap().registers, sketch.registers);
                assert!((sketch.count() - number).abs() <= number / 30, "{} for {number}", sketch.count());
            }
        }
    }

    #[test]
    fn runs_must_cover_exactly_all_registers() {
        let empty = Sketch::default().encode();
        assert_eq!(Sketch::decode(&empty).map(|sketch| sketch.count()), Ok(0));
        for runs in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xff\x80", b"\x7f\xfe\xff"] {
            assert_eq!(Sketch::decode(&[&empty[..HEADER_BYTES], runs].concat()).err(), Some(CORRUPTED), "{runs:?}");
        }
    }
}
