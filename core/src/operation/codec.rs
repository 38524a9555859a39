//! The bytes of extended operations and of the records of a history.
//!
//! ```text
//! number  little-endian
//! bytes   length u32 | bytes
//! option  present u8: 0 or 1 | [value]
//! list    count u32 | values
//! struct  its fields, in the order in which `codec!` lists them
//! enum    the number that `codec!` gives the variant, u8 | its fields
//! ```

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes};

use crate::machine::{Cursor, DecodeError, put_key, take_bucket, take_key};
use crate::name::{BucketName, Key, KeyRange};
use crate::operation::{ChangesRead, Entry, OpResult};
use crate::types::{Term, Version};

/// The longest list. A byte of input can take a hundred bytes of memory.
pub(crate) const ITEMS_MAX: usize = 1 << 16;
/// The most lists inside each other. It protects the stack.
const DEPTH_MAX: usize = 32;

pub(crate) trait Codec: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// `depth` is the number of lists around the value.
    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError>;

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

/// The variants of an enum that can grow, so that the simulator can report those that it never saw.
pub trait Variants {
    /// Their names.
    const NAMES: &'static [&'static str];

    /// Returns the name of this one.
    fn variant_name(&self) -> &'static str;
}

/// Implements [`Codec`] for a struct or an enum, and [`Variants`] for an enum. The list is a part of the data format.
macro_rules! codec {
    (struct $name:ident { $($field:ident),* $(,)? }) => {
        impl $crate::operation::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::operation::codec::Codec::put(&self.$field, out);)*
            }

            fn take(
                input: &mut $crate::machine::Cursor,
                depth: usize,
            ) -> std::result::Result<Self, $crate::machine::DecodeError> {
                Ok($name { $($field: $crate::operation::codec::Codec::take(input, depth)?),* })
            }
        }
    };
    (enum $name:ident { $($tag:tt: $variant:ident $({ $($field:ident),* })? $(($inner:ident))?),* $(,)? }) => {
        impl $crate::operation::codec::Variants for $name {
            const NAMES: &'static [&'static str] = &[$(stringify!($variant)),*];

            fn variant_name(&self) -> &'static str {
                match self { $($name::$variant { .. } => stringify!($variant),)* }
            }
        }

        impl $crate::operation::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $($name::$variant $({ $($field),* })? $(($inner))? => {
                        out.push($tag);
                        $($($crate::operation::codec::Codec::put($field, out);)*)?
                        $($crate::operation::codec::Codec::put($inner, out);)?
                    })*
                }
            }

            fn take(
                input: &mut $crate::machine::Cursor,
                _depth: usize,
            ) -> std::result::Result<Self, $crate::machine::DecodeError> {
                match input.u8()? {
                    $($tag => {
                        $($(let $field = $crate::operation::codec::Codec::take(input, _depth)?;)*)?
                        $(let $inner = $crate::operation::codec::Codec::take(input, _depth)?;)?
                        Ok($name::$variant $({ $($field),* })? $(($inner))?)
                    })*
                    _ => Err($crate::machine::DecodeError(concat!("unknown kind of ", stringify!($name)))),
                }
            }
        }
    };
}
pub(crate) use codec;

macro_rules! simple {
    ($($name:ty: |$value:ident, $out:ident| $put:expr, |$input:ident| $take:expr;)*) => {
        $(impl Codec for $name {
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $put;
            }

            fn take($input: &mut Cursor, _: usize) -> Result<Self, DecodeError> {
                $take
            }
        })*
    };
}

simple! {
    bool: |value, out| out.put_u8((*value).into()), |input| input.bool();
    u32: |value, out| out.put_u32_le(*value), |input| input.u32();
    u64: |value, out| out.put_u64_le(*value), |input| input.u64();
    i64: |value, out| out.put_i64_le(*value), |input| input.u64().map(u64::cast_signed);
    usize: |value, out| out.put_u64_le(*value as u64), |input| input.u64().map(|number| number as usize);
    Version: |value, out| out.put_u64_le(value.0), |input| input.u64().map(Version);
    Term: |value, out| out.put_u64_le(value.0), |input| input.u64().map(Term);
    RangeInclusive<Version>: |range, out| {
        range.start().put(out);
        range.end().put(out);
    }, |input| Ok(Version(input.u64()?)..=Version(input.u64()?));
    Key: |key, out| put_key(key, out), |input| take_key(input);
    BucketName: |name, out| {
        out.put_u8(name.as_bytes().len() as u8);
        out.put_slice(name.as_bytes());
    }, |input| take_bucket(input);
    Bytes: |bytes, out| {
        // Otherwise, the small fields after a large value would double the buffer.
        out.reserve(bytes.len() + bytes.len().min(256));
        out.put_u32_le(bytes.len() as u32);
        out.put_slice(bytes);
    }, |input| input.u32().and_then(|len| input.take(len as usize));
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        input.bool()?.then(|| T::take(input, depth)).transpose()
    }
}

/// The last field of a record, which a later format has added. Without a value, it has no bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trailing<T>(pub Option<T>);

impl<T: Codec> Codec for Trailing<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        (input.remaining() > 0).then(|| T::take(input, depth)).transpose().map(Trailing)
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32_le(self.len() as u32);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Self, DecodeError> {
        let (count, mut items) = (input.u32()? as usize, Vec::new());
        if count > ITEMS_MAX || depth >= DEPTH_MAX {
            return Err(DecodeError("a list is too long, or nested too deeply"));
        }
        for _ in 0..count {
            items.push(T::take(input, depth + 1)?);
        }
        Ok(items)
    }
}

codec! { struct KeyRange { start, end } }
codec! { struct Entry { key, value, version, ttl_ms } }
codec! { struct OpResult { affected, entry, keys } }
codec! { struct ChangesRead { bucket, range, from, waits, with_previous, bytes_max } }
