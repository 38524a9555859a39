//! Derives the bytes of structs and enums from lists of their fields. Each list is a part of the data
//! format.

/// Implements [`Codec`](super::Codec) for a struct, a number with a name, or an enum. An enum also gets
/// [`Variants`](super::Variants).
#[macro_export]
macro_rules! define_codec {
    (struct $name:ident { $($field:tt),* $(,)? }) => {
        impl $crate::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Codec::put(&self.$field, out);)*
            }

            fn put_parts(&self, parts: $crate::codec::Parts<'_>) {
                $($crate::codec::Codec::put_parts(&self.$field, parts);)*
            }

            fn take(
                input: &mut $crate::codec::Cursor,
                depth: usize,
            ) -> std::result::Result<Self, $crate::codec::DecodeError> {
                Ok($name { $($field: $crate::codec::Codec::take(input, depth)?),* })
            }

            fn encoded_len(&self) -> usize {
                [$($crate::codec::Codec::encoded_len(&self.$field)),*].iter().sum()
            }
        }
    };
    (enum $name:ident { $($tag:tt: $variant:ident $({ $($field:ident),* })? $(($inner:ident))?),* $(,)? }) => {
        $crate::codec::variants! { $name { $($variant),* } }
        $crate::codec::tagged! { $name { $($tag: $variant $({ $($field),* })? $(($inner))?),* } }

        impl $crate::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $crate::codec::Tagged::put_tagged(self, out);
            }

            fn put_parts(&self, parts: $crate::codec::Parts<'_>) {
                $crate::codec::Tagged::put_tagged_parts(self, parts);
            }

            fn take(
                input: &mut $crate::codec::Cursor,
                depth: usize,
            ) -> std::result::Result<Self, $crate::codec::DecodeError> {
                $crate::codec::Tagged::take_tagged(input, depth)
            }

            fn encoded_len(&self) -> usize {
                $crate::codec::Tagged::tagged_len(self)
            }
        }
    };
}

/// Implements [`Tagged`](super::Tagged) for these variants of an enum.
#[macro_export]
macro_rules! define_tagged {
    ($name:ident { $($tag:tt: $variant:ident $({ $($field:ident),* })? $(($inner:ident))?),* $(,)? }) => {
        #[allow(unreachable_patterns, reason = "the list can have all variants")]
        impl $crate::codec::Tagged for $name {
            fn put_tagged(&self, out: &mut Vec<u8>) {
                match self {
                    $($name::$variant $({ $($field),* })? $(($inner))? => {
                        out.push($tag);
                        $($($crate::codec::Codec::put($field, out);)*)?
                        $($crate::codec::Codec::put($inner, out);)?
                    })*
                    _ => {}
                }
            }

            fn put_tagged_parts(&self, parts: $crate::codec::Parts<'_>) {
                match self {
                    $($name::$variant $({ $($field),* })? $(($inner))? => {
                        parts(1, &|out| out.push($tag));
                        $($($crate::codec::Codec::put_parts($field, parts);)*)?
                        $($crate::codec::Codec::put_parts($inner, parts);)?
                    })*
                    _ => {}
                }
            }

            fn take_tagged(
                input: &mut $crate::codec::Cursor,
                _depth: usize,
            ) -> std::result::Result<Self, $crate::codec::DecodeError> {
                match input.u8()? {
                    $($tag => {
                        $($(let $field = $crate::codec::Codec::take(input, _depth)?;)*)?
                        $(let $inner = $crate::codec::Codec::take(input, _depth)?;)?
                        Ok($name::$variant $({ $($field),* })? $(($inner))?)
                    })*
                    _ => Err($crate::codec::DecodeError::Malformed(concat!("unknown kind of ", stringify!($name)))),
                }
            }

            fn tagged_len(&self) -> usize {
                match self {
                    $($name::$variant $({ $($field),* })? $(($inner))? => {
                        1 $($(+ $crate::codec::Codec::encoded_len($field))*)?
                            $(+ $crate::codec::Codec::encoded_len($inner))?
                    })*
                    _ => 0,
                }
            }
        }
    };
}

/// Implements [`Variants`](super::Variants) for an enum. The list must have all its variants.
#[macro_export]
macro_rules! define_variants {
    ($name:ident { $($variant:ident),* $(,)? }) => {
        impl $crate::codec::Variants for $name {
            const NAMES: &'static [&'static str] = &[$(stringify!($variant)),*];

            fn variant_name(&self) -> &'static str {
                match self { $($name::$variant { .. } => stringify!($variant),)* }
            }
        }
    };
}
