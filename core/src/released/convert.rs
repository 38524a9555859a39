//! Converts between a released type and the engine's, also inside lists and results.

use crate::error::Error;
use crate::types::{LogIndex, Ticket};

/// Like `Into`, but it also reaches into containers.
pub(super) trait Convert<T> {
    fn convert(self) -> T;
}

impl<A: Convert<B>, B> Convert<Option<B>> for Option<A> {
    fn convert(self) -> Option<B> {
        self.map(A::convert)
    }
}

impl<A: Convert<B>, B> Convert<Vec<B>> for Vec<A> {
    fn convert(self) -> Vec<B> {
        self.into_iter().map(A::convert).collect()
    }
}

impl<A: Convert<B>, B> Convert<Result<B, Error>> for Result<A, Error> {
    fn convert(self) -> Result<B, Error> {
        self.map(A::convert)
    }
}

impl<A: Convert<B>, B> Convert<(Ticket, B)> for (Ticket, A) {
    fn convert(self) -> (Ticket, B) {
        (self.0, self.1.convert())
    }
}

impl<A: Convert<B>, B> Convert<(LogIndex, B)> for (LogIndex, A) {
    fn convert(self) -> (LogIndex, B) {
        (self.0, self.1.convert())
    }
}

/// Implements [`Convert`] in both directions for a type that has `From`.
macro_rules! convertible {
    ($name:ident) => {
        impl $crate::released::convert::Convert<$crate::internal::$name> for $name {
            fn convert(self) -> $crate::internal::$name {
                self.into()
            }
        }

        impl $crate::released::convert::Convert<$name> for $crate::internal::$name {
            fn convert(self) -> $name {
                self.into()
            }
        }
    };
}

/// Implements `From` and [`Convert`] in both directions, between a released type and the one of the same
/// name in `internal`. The list has the fields or variants that both have, and marks each field whose
/// type differs with `.convert()`.
///
/// In an enum:
/// - A field after `;` exists only in the internal type, and gets its default.
/// - The function after `adopt` returns the internal value that a released one carries, if there is one.
/// - The arms after `accept` convert the released variants that the list lacks.
/// - The arms after `release` convert the internal variants that the list lacks.
macro_rules! mirror {
    (struct $name:ident { $($field:ident $(.$call:ident())?),* $(,)? }) => {
        $crate::released::convert::convertible!($name);

        impl From<$name> for $crate::internal::$name {
            fn from($name { $($field),* }: $name) -> Self {
                Self { $($field: $field $(.$call())?),* }
            }
        }

        impl From<$crate::internal::$name> for $name {
            fn from($crate::internal::$name { $($field),* }: $crate::internal::$name) -> Self {
                Self { $($field: $field $(.$call())?),* }
            }
        }
    };
    (
        enum $name:ident {
            $($variant:ident $({ $($field:ident $(.$call:ident())?),* $(; $($own:ident),+)? })? $(($($part:ident $(.$part_call:ident())?),*))?),* $(,)?
        }
        $(adopt $adopt:expr;)?
        $(accept { $($accept:tt)* })?
        $(release { $($release:tt)* })?
    ) => {
        $crate::released::convert::convertible!($name);

        impl From<$name> for $crate::internal::$name {
            fn from(released: $name) -> Self {
                $(if let Some(carried) = $adopt(&released) {
                    return carried;
                })?
                match released {
                    $($name::$variant $({ $($field),* })? $(($($part),*))? => {
                        Self::$variant
                            $({ $($field: $field $(.$call())?),* $($(, $own: Default::default())+)? })?
                            $(($($part $(.$part_call())?),*))?
                    })*
                    $($($accept)*)?
                }
            }
        }

        impl From<$crate::internal::$name> for $name {
            fn from(typed: $crate::internal::$name) -> Self {
                match typed {
                    $($crate::internal::$name::$variant $({ $($field),* $($(, $own: _)+)? })? $(($($part),*))? => {
                        Self::$variant $({ $($field: $field $(.$call())?),* })? $(($($part $(.$part_call())?),*))?
                    })*
                    $($($release)*)?
                }
            }
        }
    };
}

pub(super) use {convertible, mirror};
