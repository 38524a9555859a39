//! The payload of `FUNCTION DUMP`, in the format of Redis's RDB files. So libraries can move between the two.
//!
//! ```text
//! payload: for each library: 245 | its code as a string
//!          version u16 | CRC-64 of all before u64, both little-endian
//! string:  length | bytes, or: 0xc3 | compressed length | length | bytes in LZF
//! length:  00 and 6 bits, 01 and 14 bits, 0x80 | u32, or 0x81 | u64, all big-endian
//! ```

use bytes::{Buf, BufMut, Bytes};
use crc::{CRC_64_REDIS, Crc};

use crate::refusal::Refusal;

const LIBRARY: u8 = 245;
/// That of Redis 7.0, which has introduced functions. Later versions have not changed their form.
const VERSION: u16 = 10;
const LENGTH_32: u8 = 0x80;
const LENGTH_64: u8 = 0x81;
const COMPRESSED: u8 = 0xc3;
static CHECKSUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

pub(crate) fn write_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut out = Vec::new();
    for code in codes {
        out.put_slice(&[LIBRARY, LENGTH_32]);
        out.put_u32(code.len() as u32);
        out.put_slice(code);
    }
    out.put_u16_le(VERSION);
    out.put_u64_le(CHECKSUM.checksum(&out));
    out.into()
}

/// Returns the code of each library. Fails if they have more than `bytes_max`.
pub(crate) fn read_libraries(payload: &Bytes, bytes_max: usize) -> Result<Vec<Bytes>, Refusal> {
    let too_large = || Refusal::limit(format_args!("the functions have more than {bytes_max} bytes"));
    let unreadable = || Refusal::new("ERR Failed loading library payload");
    let checked = payload.split_last_chunk().filter(|(rest, sum)| CHECKSUM.checksum(rest) == u64::from_le_bytes(**sum));
    let Some((mut rest, [_, _])) = checked.and_then(|(rest, _)| rest.split_last_chunk()) else {
        return Err(Refusal::new("ERR DUMP payload version or checksum are wrong"));
    };
    let (mut codes, mut room) = (Vec::new(), bytes_max);
    while let Some(&kind) = rest.split_off_first() {
        if kind != LIBRARY {
            return Err(Refusal::new("ERR given type is not a function"));
        }
        let is_compressed = rest.first() == Some(&COMPRESSED);
        rest.advance(is_compressed.into());
        let stored_len = take_length(&mut rest).ok_or_else(unreadable)?;
        let len = if is_compressed { take_length(&mut rest).ok_or_else(unreadable)? } else { stored_len };
        let stored = rest.split_off(..stored_len).ok_or_else(unreadable)?;
        room = room.checked_sub(len.saturating_add(size_of::<Bytes>())).ok_or_else(too_large)?;
        codes.push(match is_compressed {
            true => decompress(stored, len).ok_or_else(unreadable)?.into(),
            false => payload.slice_ref(stored),
        });
    }
    Ok(codes)
}

fn take_length(input: &mut &[u8]) -> Option<usize> {
    match input.try_get_u8().ok()? {
        short @ ..0x40 => Some(short.into()),
        high @ ..LENGTH_32 => Some(u16::from_be_bytes([high - 0x40, input.try_get_u8().ok()?]).into()),
        LENGTH_32 => input.try_get_u32().ok()?.try_into().ok(),
        LENGTH_64 => input.try_get_u64().ok()?.try_into().ok(),
        _ => None,
    }
}

/// LZF has runs of up to 32 literal bytes, and references to the last 8 KiB of the output. Its only crate is
/// deprecated.
fn decompress(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len);
    while let Some(&control) = input.split_off_first().filter(|_| out.len() <= len) {
        let mut next = || input.try_get_u8().ok().map(usize::from);
        let (count, low_bits) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if count == 0 {
            out.extend_from_slice(input.split_off(..=low_bits)?);
            continue;
        }
        let count = 2 + if count == 7 { count + next()? } else { count };
        let first = out.len().checked_sub((low_bits << 8 | next()?) + 1)?;
        // A reference may reach into its own output.
        (first..first + count).for_each(|at| out.push(out[at]));
    }
    (out.len() == len).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(body: &[u8]) -> Bytes {
        let rest = [body, &[11, 0]].concat();
        [&rest[..], &CHECKSUM.checksum(&rest).to_le_bytes()].concat().into()
    }

    #[test]
    fn libraries_are_read_in_each_form_of_a_string() {
        let written = write_libraries([&b"one"[..], &[7; 70_000]].into_iter());
        assert_eq!(read_libraries(&written, 80_000).unwrap(), [&b"one"[..], &[7; 70_000]]);
        let forms = sealed(b"\xf5\x01a\xf5\x40\x01b\xf5\xc3\x06\x0c\x01ab\xe0\x01\x01");
        assert_eq!(read_libraries(&forms, 1_000).unwrap(), ["a", "b", "abababababab"]);
    }

    #[test]
    fn a_wrong_payload_is_refused() {
        let refusal = |payload: Bytes| read_libraries(&payload, 1_000).unwrap_err().to_string();
        assert!(refusal(sealed(b"\xf5\x01a").slice(1..)).contains("checksum"));
        assert!(refusal(sealed(b"\x00\x01a")).contains("not a function"));
        assert!(refusal(sealed(b"\xf5\xc3\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff")).contains("more than 1000"));
        // It ends early, refers to before the start, and is longer than it says.
        for body in [&b"\xf5\x02a"[..], b"\xf5\xc3\x02\x03\x20\x00", b"\xf5\xc3\x04\x02\x00a\x20\x00"] {
            assert!(refusal(sealed(body)).contains("Failed loading"), "{body:?}");
        }
    }
}
