//! The containers that Redis stores as one string. An item is a string or a number, and is read as text.
//!
//! ```text
//! listpack: bytes u32 | count u16 | for each: form | content | size of both, in 1 to 5 bytes | 0xff
//! ziplist:  bytes u32 | offset of the last u32 | count u16 | for each: size of the one before | form | content | 0xff
//! intset:   bytes of a number u32 | count u32 | numbers
//! ```

use bytes::{Buf, BufMut, Bytes};

use crate::input::{Room, text};
use crate::{Error, Result};

const END: u8 = 0xff;
const LISTPACK_HEAD_BYTES: usize = 6;
const ZIPLIST_HEAD_BYTES: usize = 10;

#[derive(Clone, Copy)]
pub(crate) enum Pack {
    Listpack,
    Ziplist,
    Intset,
}

impl Pack {
    pub(crate) fn items(self, mut pack: Bytes, room: &mut Room) -> Result<Vec<Bytes>> {
        let damaged = || Error::Damaged("a packed collection is invalid");
        let mut items = Vec::new();
        let width = self.open(&mut pack).ok_or_else(damaged)?;
        while !pack.is_empty() {
            room.take_string(0)?;
            let item = match self {
                Pack::Listpack => listpack_item(&mut pack),
                Pack::Ziplist => ziplist_item(&mut pack),
                Pack::Intset => number(&mut pack, width),
            };
            items.push(item.ok_or_else(damaged)?);
        }
        Ok(items)
    }

    /// Removes all but the items. Returns the first number of the head.
    fn open(self, pack: &mut Bytes) -> Option<usize> {
        let len = pack.len();
        let first = (&pack[..]).try_get_u32_le().ok()? as usize;
        let (start, end, is_valid) = match self {
            Pack::Listpack => (LISTPACK_HEAD_BYTES, len - 1, first == len && pack[len - 1] == END),
            Pack::Ziplist => (ZIPLIST_HEAD_BYTES, len - 1, first == len && pack[len - 1] == END),
            Pack::Intset => (8, len, matches!(first, 2 | 4 | 8)),
        };
        *pack = (is_valid && start <= end).then(|| pack.slice(start..end))?;
        Some(first)
    }
}

fn string(pack: &mut Bytes, len: usize) -> Option<Bytes> {
    (len <= pack.len()).then(|| pack.split_to(len))
}

fn number(pack: &mut Bytes, bytes: usize) -> Option<Bytes> {
    let unused_bits = 64 - 8 * bytes;
    Some(text(pack.try_get_uint_le(bytes).ok()?.cast_signed() << unused_bits >> unused_bits))
}

fn listpack_item(pack: &mut Bytes) -> Option<Bytes> {
    let before = pack.len();
    let item = match pack.try_get_u8().ok()? {
        small @ ..0x80 => text(small),
        form @ 0x80..0xc0 => string(pack, usize::from(form & 0x3f))?,
        form @ 0xc0..0xe0 => text(i16::from_be_bytes([form, pack.try_get_u8().ok()?]) << 3 >> 3),
        form @ 0xe0..0xf0 => {
            let len = u16::from_be_bytes([form & 0x0f, pack.try_get_u8().ok()?]);
            string(pack, len.into())?
        }
        0xf0 => pack.try_get_u32_le().ok().and_then(|len| string(pack, len as usize))?,
        form @ 0xf1..=0xf3 => number(pack, usize::from(form - 0xf1) + 2)?,
        0xf4 => number(pack, 8)?,
        _ => return None,
    };
    let size = before - pack.len();
    // See `Listpack::has_former_sizes`.
    let size_bytes = size_bytes(size) + usize::from(pack.first() == Some(&0));
    string(pack, size_bytes).map(|_| item)
}

/// Returns how many groups of 7 bits a size has.
fn size_bytes(size: usize) -> usize {
    size.ilog2() as usize / 7 + 1
}

fn ziplist_item(pack: &mut Bytes) -> Option<Bytes> {
    if pack.try_get_u8().ok()? == 0xfe {
        pack.try_get_u32().ok()?;
    }
    match pack.try_get_u8().ok()? {
        len @ ..0x40 => string(pack, len.into()),
        high @ 0x40..0x80 => {
            let len = u16::from_be_bytes([high & 0x3f, pack.try_get_u8().ok()?]);
            string(pack, len.into())
        }
        0x80 => pack.try_get_u32().ok().and_then(|len| string(pack, len as usize)),
        0xfe => number(pack, 1),
        0xc0 => number(pack, 2),
        0xf0 => number(pack, 3),
        0xd0 => number(pack, 4),
        0xe0 => number(pack, 8),
        form @ 0xf1..=0xfd => Some(text(form - 0xf1)),
        _ => None,
    }
}

/// The items of a listpack that is being written.
pub(crate) struct Listpack {
    pub items: Vec<u8>,
    count: usize,
    /// For the last size that fits into two or three bytes, Redis 6 and 7 take one more byte, which is 0. Redis 8.8
    /// and Valkey 9.1 do not, and each refuses the other form.
    has_former_sizes: bool,
}

impl Listpack {
    pub(crate) fn new(has_former_sizes: bool) -> Listpack {
        Listpack { items: Vec::new(), count: 0, has_former_sizes }
    }

    pub(crate) fn put_number(&mut self, number: i64) {
        match number {
            0..0x80 => self.put(&[number as u8], &[]),
            -0x8000..0x8000 => self.put(&[0xf1], &(number as i16).to_le_bytes()),
            _ => self.put(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(crate) fn put_string(&mut self, string: &[u8]) {
        let [low, high, third, fourth] = (string.len() as u32).to_le_bytes();
        match string.len() {
            ..0x40 => self.put(&[0x80 | low], string),
            0x40..0x1000 => self.put(&[0xe0 | high, low], string),
            _ => self.put(&[0xf0, low, high, third, fourth], string),
        }
    }

    fn put(&mut self, form: &[u8], content: &[u8]) {
        self.items.put_slice(form);
        self.items.put_slice(content);
        let size = form.len() + content.len();
        let last = size_bytes(size + usize::from(self.has_former_sizes && size > 0x7f)) - 1;
        for group in (0..=last).rev() {
            self.items.put_u8((size >> (7 * group)) as u8 & 0x7f | if group == last { 0 } else { 0x80 });
        }
        self.count += 1;
    }

    /// Returns the listpack with its own items, and then those of another one.
    pub(crate) fn finish(self, rest: Listpack) -> Vec<u8> {
        let len = LISTPACK_HEAD_BYTES + self.items.len() + rest.items.len() + 1;
        let count = u16::try_from(self.count + rest.count).unwrap_or(u16::MAX);
        [&(len as u32).to_le_bytes()[..], &count.to_le_bytes(), &self.items, &rest.items, &[END]].concat()
    }
}
