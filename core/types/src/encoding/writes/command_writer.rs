//! The parts of a command's bytes that several writes have.

use std::ops::Range;

use bytes::Bytes;

use crate::encoding::fields::put_count;
use crate::name::Key;

/// The command has an id.
pub const HAS_ID: u8 = 1;
pub const HAS_TTL: u8 = 1 << 1;
pub const HAS_CONDITION: u8 = 1 << 3;
pub const RETURN_PREVIOUS: u8 = 1 << 4;
/// The id is an idempotency key. Without this flag, the same number is that of a session.
pub const HAS_KEYED_ID: u8 = 1 << 7;

/// The flags of a command that is read.
#[derive(Clone, Copy)]
pub struct Flags(pub u8);

impl Flags {
    pub fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }
}

/// An item of a list, at which the next portion of a command can continue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bookmark {
    /// The offsets of the list's first item, and of this one.
    list: usize,
    item: usize,
    position: usize,
}

/// Appends a command's bytes to a buffer, or only counts them. Numbers are little-endian.
pub struct CommandWriter<'a> {
    out: Option<&'a mut Vec<u8>>,
    /// The buffer gets the parts that begin at these offsets.
    portion: Range<usize>,
    len: usize,
    flags: u8,
    pub bookmark: Bookmark,
}

impl<'a> CommandWriter<'a> {
    /// Without a buffer, the bytes are only counted.
    pub fn new(out: Option<&'a mut Vec<u8>>) -> CommandWriter<'a> {
        CommandWriter { out, portion: 0..usize::MAX, len: 0, flags: 0, bookmark: Bookmark::default() }
    }

    pub fn of_portion(out: &'a mut Vec<u8>, portion: Range<usize>, bookmark: Bookmark) -> CommandWriter<'a> {
        CommandWriter { out: Some(out), portion, len: 0, flags: 0, bookmark }
    }

    /// Returns whether it leaves out some of the bytes.
    pub fn is_of_portion(&self) -> bool {
        self.portion != (0..usize::MAX)
    }

    /// Returns how many bytes were written.
    #[expect(clippy::len_without_is_empty, reason = "it is a size in bytes")]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the flags that were set.
    pub fn flags(&self) -> u8 {
        self.flags
    }

    /// Sets a flag of the command.
    pub fn flag(&mut self, flag: u8, is_set: bool) {
        if is_set {
            self.flags |= flag;
        }
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.encoded(bytes.len(), |out| out.extend_from_slice(bytes));
    }

    pub fn u8(&mut self, number: u8) {
        self.bytes(&[number]);
    }

    pub fn u64(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    /// Writes a number if there is one, and sets its flag.
    pub fn optional(&mut self, flag: u8, number: Option<u64>) {
        if let Some(number) = number {
            self.flag(flag, true);
            self.u64(number);
        }
    }

    pub fn count(&mut self, count: usize) {
        put_count(count, |bytes| self.bytes(bytes));
    }

    /// Writes a list with its length. Only the first portion, which has the flags, passes through all items.
    pub fn list<T>(&mut self, items: &[T], write: impl Fn(&T, &mut Self)) {
        self.count(items.len());
        let (list, mut first) = (self.len, 0);
        if self.bookmark.list == list {
            (self.len, first) = (self.bookmark.item, self.bookmark.position);
        }
        for (position, item) in items.iter().enumerate().skip(first) {
            if self.len > self.portion.end && self.portion.start > 0 {
                return;
            }
            if self.len <= self.portion.end && list >= self.bookmark.list {
                self.bookmark = Bookmark { list, item: self.len, position };
            }
            write(item, self);
        }
    }

    pub fn key(&mut self, key: &Key) {
        self.bytes(&(key.as_bytes().len() as u16).to_le_bytes());
        self.bytes(key.as_bytes());
    }

    pub fn value(&mut self, value: &Bytes) {
        let len = u32::try_from(value.len()).expect("validated: the value is small enough");
        self.bytes(&len.to_le_bytes());
        self.bytes(value);
    }

    /// Writes bytes of a type that encodes itself.
    pub fn encoded(&mut self, len: usize, encode: impl FnOnce(&mut Vec<u8>)) {
        if let Some(out) = &mut self.out
            && self.portion.contains(&self.len)
        {
            encode(out);
        }
        self.len += len;
    }
}
