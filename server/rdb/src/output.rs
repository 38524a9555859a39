//! Writes lengths and strings, as [`crate::input`] describes them.

use bytes::BufMut;

use crate::format::{LENGTH_32, LENGTH_64};

pub(crate) fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..0x40 => out.put_u8(length as u8),
        0x40..0x4000 => out.put_u16(0x4000 | length as u16),
        0x4000..=0xffff_ffff => {
            out.put_u8(LENGTH_32);
            out.put_u32(length as u32);
        }
        _ => {
            out.put_u8(LENGTH_64);
            out.put_u64(length);
        }
    }
}

pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.put_slice(string);
}
