//! Protobuf's JSON form of fields: bytes in base64, numbers of 64 bits as strings, enums by name.

use std::fmt;
use std::marker::PhantomData;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const BASE64_FOR_URLS: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// A value of JSON that is no list, object or null.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Scalar {
    Bool(bool),
    Number(i128),
    Text(String),
}

/// The form of the fields of a type.
pub(crate) trait Form<T> {
    const EXPECTED: &str;

    fn read(scalar: Scalar) -> Option<T>;
    fn write(value: &T) -> Scalar;
}

/// The form of all types but enums.
pub(crate) struct Plain;

macro_rules! forms {
    ($($form:ty, $type:ty, $expected:expr, { $($case:pat => $read:expr),* }, |$value:ident| $write:expr;)*) => {
        $(impl Form<$type> for $form {
            const EXPECTED: &str = $expected;

            fn read(scalar: Scalar) -> Option<$type> {
                match scalar {
                    $($case => $read,)*
                    _ => None,
                }
            }

            fn write($value: &$type) -> Scalar {
                $write
            }
        })*
    };
}

use Scalar::{Bool, Number, Text};

forms! {
    Plain, bool, "true or false", { Bool(it) => Some(it) }, |value| Bool(*value);
    Plain, String, "a string", { Text(it) => Some(it) }, |value| Text(value.clone());
    Plain, u32, "a number", { Number(it) => it.try_into().ok() }, |value| Number((*value).into());
    Plain, i64, "a whole number", { Number(it) => it.try_into().ok(), Text(it) => it.parse().ok() },
        |value| Text(value.to_string());
    Plain, u64, "a whole number", { Number(it) => it.try_into().ok(), Text(it) => it.parse().ok() },
        |value| Text(value.to_string());
    Plain, Bytes, "base64", { Text(it) => from_base64(it) }, |value| Text(BASE64.encode(value));
}

macro_rules! enums {
    ($($name:ident),*) => {
        forms! {$(
            crate::$name, i32, concat!("a ", stringify!($name)),
            { Number(it) => it.try_into().ok(), Text(it) => Self::from_str_name(&it).map(Into::into) },
            |value| Self::try_from(*value).map_or(Number((*value).into()), |it| Text(it.as_str_name().to_owned()));
        )*}
    };
}

enums!(
    AlarmAction,
    AlarmType,
    CompareResult,
    CompareTarget,
    EventType,
    FilterType,
    PermissionType,
    SortOrder,
    SortTarget
);

fn from_base64(text: String) -> Option<Bytes> {
    let in_other_form = |_| {
        let line = text.replace(['\r', '\n'], "");
        BASE64.decode(&line).or_else(|_| BASE64_FOR_URLS.decode(&line))
    };
    BASE64.decode(&text).or_else(in_other_form).ok().map(Into::into)
}

/// A field in the form `F`.
pub(crate) struct One<F>(PhantomData<F>);

/// A repeated field in the form `F`.
pub(crate) struct Many<F>(PhantomData<F>);

impl<F> One<F> {
    pub(crate) fn serialize<T, S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error>
    where
        F: Form<T>,
    {
        F::write(value).serialize(out)
    }

    pub(crate) fn deserialize<'de, T: Default, D: Deserializer<'de>>(input: D) -> Result<T, D::Error>
    where
        F: Form<T>,
    {
        Option::deserialize(input)?.map_or(Ok(T::default()), read::<F, T, _>)
    }
}

impl<F> Many<F> {
    pub(crate) fn serialize<T, S: Serializer>(values: &[T], out: S) -> Result<S::Ok, S::Error>
    where
        F: Form<T>,
    {
        out.collect_seq(values.iter().map(F::write))
    }

    pub(crate) fn deserialize<'de, T, D: Deserializer<'de>>(input: D) -> Result<Vec<T>, D::Error>
    where
        F: Form<T>,
    {
        or_default::<Vec<Scalar>, D>(input)?.into_iter().map(read::<F, T, _>).collect()
    }
}

fn read<F: Form<T>, T, E: Error>(scalar: Scalar) -> Result<T, E> {
    F::read(scalar).ok_or_else(|| E::custom(format_args!("expected {}", F::EXPECTED)))
}

/// Reads a field that may be null.
pub(crate) fn or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Scalar, D::Error> {
        input.deserialize_any(Plain)
    }
}

impl Visitor<'_> for Plain {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, true or false")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Scalar, E> {
        Ok(Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Scalar, E> {
        Ok(Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Scalar, E> {
        Ok(Number(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Scalar, E> {
        let is_exact = value.fract() == 0.0 && value.abs() <= (1u64 << f64::MANTISSA_DIGITS) as f64;
        if is_exact { Ok(Number(value as i128)) } else { Err(E::custom("expected a whole number")) }
    }

    fn visit_str<E>(self, value: &str) -> Result<Scalar, E> {
        Ok(Text(value.to_owned()))
    }
}
