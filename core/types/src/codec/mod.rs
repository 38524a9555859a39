//! Reads bytes from a disk or a peer, and gives structs and enums their bytes. It depends on no other
//! module.
//!
//! ```text
//! number  little-endian
//! bytes   length u32 | bytes; a text has those of UTF-8
//! option  present u8: 0 or 1 | [value]
//! list    count u32 | values
//! struct  its fields, in the order in which `codec!` lists them
//! enum    the number that `codec!` gives the variant, u8 | its fields
//! ```

mod cursor;
mod macros;
pub mod protobuf;

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

pub use crate::{define_codec as codec, define_tagged as tagged, define_variants as variants};
pub use cursor::DecodeError;
pub use cursor::{Cursor, TRUNCATED, known_flags};

/// The longest list. A byte of input can take a hundred bytes of memory.
pub const ITEMS_MAX: usize = 1 << 20;
/// The most lists inside each other. It protects the stack.
const DEPTH_MAX: usize = 32;

/// An encoder makes sure of this much room after a value, and would double a buffer without it.
pub const SPARE_BYTES: usize = 256;

/// Takes the next part of a value: its length, and a function that appends it.
pub type Parts<'a> = &'a mut dyn FnMut(usize, &dyn Fn(&mut Vec<u8>));

pub trait Codec: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// Offers the same bytes in parts, so that the caller can encode a long list in several passes.
    fn put_parts(&self, parts: Parts<'_>) {
        parts(self.encoded_len(), &|out| self.put(out));
    }

    /// `depth` is the number of lists around the value.
    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError>;

    /// Returns how many bytes [`Codec::put`] appends.
    fn encoded_len(&self) -> usize;

    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::with_capacity(128);
        self.put(&mut out);
        out.into()
    }

    /// The buffer must hold nothing else.
    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Cursor::new(bytes);
        let value = Self::take(&mut input, 0)?;
        input.finish().map(|()| value)
    }
}

/// An enum of which only some variants have a number and bytes of this kind.
pub trait Tagged: Sized {
    /// Appends the number and the fields of such a variant, and nothing for another one.
    fn put_tagged(&self, out: &mut Vec<u8>);

    /// See [`Codec::put_parts`].
    fn put_tagged_parts(&self, parts: Parts<'_>);

    /// Reads such a variant.
    fn take_tagged(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError>;

    /// Returns how many bytes [`Tagged::put_tagged`] appends.
    fn tagged_len(&self) -> usize;

    fn to_tagged(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.tagged_len());
        self.put_tagged(&mut out);
        out.into()
    }

    /// The buffer must hold nothing else.
    fn from_tagged(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Cursor::new(bytes);
        let value = Self::take_tagged(&mut input, 0)?;
        input.finish().map(|()| value)
    }
}

/// The variants of an enum that can grow, so that the simulator can report those that it never saw.
pub trait Variants {
    /// Their names.
    const NAMES: &'static [&'static str];

    /// Returns the name of this one.
    fn variant_name(&self) -> &'static str;
}

/// Implements [`Codec`] for types with a fixed number of bytes.
macro_rules! fixed {
    ($($name:ty: $len:literal, |$value:ident, $out:ident| $put:expr, |$input:ident| $take:expr;)*) => {
        $(impl Codec for $name {
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = *self;
                $put;
            }

            fn take($input: &mut Cursor, _: usize) -> Result<Self, DecodeError> {
                $take
            }

            fn encoded_len(&self) -> usize {
                $len
            }
        })*
    };
}

fixed! {
    bool: 1, |value, out| out.put_u8(value.into()), |input| input.bool();
    u32: 4, |value, out| out.put_u32_le(value), |input| input.u32();
    u64: 8, |value, out| out.put_u64_le(value), |input| input.u64();
    i64: 8, |value, out| out.put_i64_le(value), |input| input.u64().map(u64::cast_signed);
    usize: 8, |value, out| out.put_u64_le(value as u64), |input| input.u64().map(|number| number as usize);
    [u8; 32]: 32, |value, out| out.put_slice(&value), |input| input.take(32).map(|it| std::array::from_fn(|at| it[at]));
}

impl Codec for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        // Otherwise, the small fields after a large value would double the buffer.
        out.reserve(self.len() + self.len().min(SPARE_BYTES));
        out.put_u32_le(self.len() as u32);
        out.put_slice(self);
    }

    fn take(input: &mut Cursor, _: usize) -> Result<Self, DecodeError> {
        input.u32().and_then(|len| input.take(len as usize))
    }

    fn encoded_len(&self) -> usize {
        4 + self.len()
    }
}

impl Codec for String {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32_le(self.len() as u32);
        out.put_slice(self.as_bytes());
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        String::from_utf8(Bytes::take(input, depth)?.into())
            .map_err(|_| DecodeError::Malformed("a text that is not UTF-8"))
    }

    fn encoded_len(&self) -> usize {
        size_of::<u32>() + self.len()
    }
}

impl<T: Codec> Codec for RangeInclusive<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.start().put(out);
        self.end().put(out);
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        Ok(T::take(input, depth)?..=T::take(input, depth)?)
    }

    fn encoded_len(&self) -> usize {
        self.start().encoded_len() + self.end().encoded_len()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn put_parts(&self, parts: Parts<'_>) {
        T::put_parts(self, parts);
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        T::take(input, depth).map(Box::new)
    }

    fn encoded_len(&self) -> usize {
        T::encoded_len(self)
    }
}

impl<T: Codec> Codec for Arc<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        T::take(input, depth).map(Arc::new)
    }

    fn encoded_len(&self) -> usize {
        T::encoded_len(self)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        input.bool()?.then(|| T::take(input, depth)).transpose()
    }

    fn encoded_len(&self) -> usize {
        1 + self.as_ref().map_or(0, T::encoded_len)
    }
}

/// The last field of a record, which a later format has added. Without a value, it has no bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Trailing<T>(pub Option<T>);

impl<T: Codec> Codec for Trailing<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        (input.remaining() > 0).then(|| T::take(input, depth)).transpose().map(Trailing)
    }

    fn encoded_len(&self) -> usize {
        self.0.as_ref().map_or(0, T::encoded_len)
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32_le(self.len() as u32);
        self.iter().for_each(|value| value.put(out));
    }

    fn put_parts(&self, parts: Parts<'_>) {
        (self.len() as u32).put_parts(parts);
        self.iter().for_each(|value| parts(value.encoded_len(), &|out| value.put(out)));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        let (count, mut items) = (input.u32()? as usize, Vec::new());
        if count > ITEMS_MAX || depth >= DEPTH_MAX {
            return Err(DecodeError::Malformed("a list is too long, or nested too deeply"));
        }
        for _ in 0..count {
            items.push(T::take(input, depth + 1)?);
        }
        Ok(items)
    }

    fn encoded_len(&self) -> usize {
        4 + self.iter().map(T::encoded_len).sum::<usize>()
    }
}
