//! Brings the fingerprints of each key together, with bounded memory. They are dealt to piles in temporary
//! files, by the hashes of their keys. A pile that is too large to be read at once is dealt again.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use bytes::{Buf, BufMut, Bytes};
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::fingerprint::Fingerprint;

const PILES: usize = 32;
/// A smaller pile needs no file.
const HELD_BYTES_MAX: usize = 64 << 10;
const READ_BYTES_MAX: u64 = 4 << 20;
/// A pile that is still large after so many rounds has few keys, many times.
const ROUNDS_MAX: u64 = 6;
const FIELDS_BYTES: usize = 4 + 2 + 1 + 16 + 4 * 8;
/// The origin of drey's own keys.
pub(in crate::buckets::import) const OF_DREY: u16 = u16::MAX;

/// The last fingerprints of a key.
#[derive(Default)]
pub(super) struct Pair {
    /// With its origin.
    pub source: Option<(Fingerprint, u16)>,
    pub copy: Option<Fingerprint>,
}

/// A stack of piles, each with the number of rounds in which it was dealt.
pub(super) struct Piles(Vec<(BufWriter<SpooledTempFile>, u64)>);

impl Piles {
    pub(super) fn new() -> Piles {
        Piles::of_round(0)
    }

    fn of_round(round: u64) -> Piles {
        Piles((0..PILES).map(|_| (BufWriter::new(SpooledTempFile::new(HELD_BYTES_MAX)), round)).collect())
    }

    /// Adds a fingerprint, before any pile is taken.
    pub(super) fn add(&mut self, print: &Fingerprint, origin: u16) -> io::Result<()> {
        let mut fields = [0; FIELDS_BYTES];
        let mut out = &mut fields[..];
        out.put_u32(print.key.len() as u32);
        out.put_u16(origin);
        out.put_u8(print.kind.unwrap_or(u8::MAX));
        out.put_u128(print.digest);
        [print.version, print.flags, print.expires_ms, print.fields_expire_ms]
            .into_iter()
            .for_each(|number| out.put_u64(number));
        let number = xxh3_64_with_seed(&print.key, self.0[0].1) as usize % PILES;
        let pile = &mut self.0[number].0;
        pile.write_all(&fields).and_then(|()| pile.write_all(&print.key))
    }

    /// Takes the next pile.
    pub(super) fn take(&mut self) -> io::Result<Option<BTreeMap<Bytes, Pair>>> {
        while let Some((pile, round)) = self.0.pop() {
            let mut pile = pile.into_inner().map_err(io::IntoInnerError::into_error)?;
            let is_large = pile.stream_position()? > READ_BYTES_MAX && round < ROUNDS_MAX;
            pile.rewind()?;
            let mut pile = BufReader::new(pile);
            let mut prints = std::iter::from_fn(|| read(&mut pile).transpose());
            if is_large {
                let mut smaller = Piles::of_round(round + 1);
                prints.try_for_each(|read| read.and_then(|(print, origin)| smaller.add(&print, origin)))?;
                self.0.extend(smaller.0);
                continue;
            }
            let mut pairs = BTreeMap::<Bytes, Pair>::new();
            for read in prints {
                let (print, origin) = read?;
                let (pair, print) = (pairs.entry(print.key.clone()).or_default(), print.kind.map(|_| print));
                match origin {
                    OF_DREY => pair.copy = print,
                    _ => pair.source = print.map(|print| (print, origin)),
                }
            }
            return Ok(Some(pairs));
        }
        Ok(None)
    }
}

fn read(pile: &mut BufReader<SpooledTempFile>) -> io::Result<Option<(Fingerprint, u16)>> {
    if pile.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut fields = [0; FIELDS_BYTES];
    pile.read_exact(&mut fields)?;
    let mut fields = &fields[..];
    let (mut key, origin) = (vec![0; fields.get_u32() as usize], fields.get_u16());
    pile.read_exact(&mut key)?;
    let print = Fingerprint {
        key: key.into(),
        kind: Some(fields.get_u8()).filter(|kind| *kind != u8::MAX),
        digest: fields.get_u128(),
        version: fields.get_u64(),
        flags: fields.get_u64(),
        expires_ms: fields.get_u64(),
        fields_expire_ms: fields.get_u64(),
    };
    Ok(Some((print, origin)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_pile_is_dealt_again_and_keeps_the_last_of_each_key() {
        let print =
            |number: u32, value: &[u8]| Fingerprint::of_string(number.to_be_bytes().repeat(1_000).into(), value, 0);
        let of_one_pile =
            (0..).filter(|number| (xxh3_64_with_seed(&print(*number, b"").key, 0) as usize).is_multiple_of(PILES));
        let (numbers, mut piles) = (Vec::from_iter(of_one_pile.take(400)), Piles::new());
        for (value, origin) in [(b"old", 0), (b"new", 1), (b"new", OF_DREY)] {
            numbers.iter().for_each(|number| piles.add(&print(*number, value), origin).unwrap());
        }
        let taken: Vec<_> = std::iter::from_fn(|| piles.take().unwrap()).collect();
        assert_eq!(taken.len(), 2 * PILES - 1);
        let is_equal = |pair: &&Pair| matches!(pair, Pair { source: Some((source, 1)), copy: Some(copy) } if source.digest == copy.digest);
        assert_eq!(taken.iter().flat_map(BTreeMap::values).filter(is_equal).count(), numbers.len());
    }
}
