//! The numbers of `INCRBYFLOAT` and `HINCRBYFLOAT`.
//!
//! Redis computes them as C's `long double`, which has 64 significant bits on x86-64. drey does so in software, so
//! that its results have the same digits on every machine.

use bytes::Bytes;
use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round, Status};

use crate::refusal::Refusal;

/// Redis reads no longer text.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
const DECIMAL_PLACES: usize = 17;
const SIGNIFICAND_BITS: i32 = 64;

/// A number that is not NaN.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LongDouble(X87DoubleExtended);

impl LongDouble {
    /// Reads a number as C's `strtold` does. One that is out of range is invalid.
    pub(super) fn parse(text: &[u8]) -> Option<LongDouble> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let mut text = str::from_utf8(text).ok()?.to_ascii_lowercase();
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
        if matches!(unsigned, "inf" | "infinity") {
            return Some(LongDouble(X87DoubleExtended::INFINITY));
        }
        if !unsigned.starts_with("0x") {
            text.parse::<f64>().ok().filter(|number| !number.is_nan())?;
        } else if !unsigned.contains('p') {
            text.push_str("p0");
        }
        let parsed = X87DoubleExtended::from_str_r(&text, Round::NearestTiesToEven).ok()?;
        let has_vanished = parsed.status.contains(Status::UNDERFLOW) && parsed.value.is_zero();
        (parsed.value.is_finite() && !has_vanished).then_some(LongDouble(parsed.value))
    }

    pub(super) fn is_finite(self) -> bool {
        self.0.is_finite()
    }

    /// Returns the sum as Redis stores it: with up to 17 decimal places, and without an exponent.
    pub(super) fn sum_text(self, other: LongDouble) -> Result<Bytes, Refusal> {
        let sum = (self.0 + other.0).value;
        if !sum.is_finite() {
            return Err(Refusal::new("ERR increment would produce NaN or Infinity"));
        }
        let digits = digits_of(sum.abs());
        let sign = if sum.is_negative() && digits != "0" { "-" } else { "" };
        Ok(format!("{sign}{digits}").into())
    }
}

fn digits_of(number: X87DoubleExtended) -> String {
    // Such a number is below half of the last decimal place.
    if number.is_zero() || number.ilogb() < -SIGNIFICAND_BITS {
        return "0".to_owned();
    }
    let Ok(fraction_bits @ 1..) = u32::try_from(SIGNIFICAND_BITS - 1 - number.ilogb()) else {
        // An integer. With this precision and this many zeros at most, all of its digits are printed.
        return format!("{number:TEXT_BYTES_MAX$.TEXT_BYTES_MAX$}");
    };
    let significand = u128::from(number.to_bits() as u64);
    let scale = 10_u128.pow(DECIMAL_PLACES as u32);
    let scaled = significand * scale;
    let mut places = scaled >> fraction_bits;
    let rest = scaled - (places << fraction_bits);
    let half = 1 << (fraction_bits - 1);
    places += u128::from(rest > half || (rest == half && places % 2 == 1));
    let text = format!("{}.{:0DECIMAL_PLACES$}", places / scale, places % scale);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those of Valkey 9.1 on x86-64.
    #[test]
    fn sums_have_the_digits_of_valkey() {
        let sums = [
            ("0.1", "0.2", "0.3"),
            ("10.5", "0.1", "10.6"),
            ("5.0e3", "200", "5200"),
            ("-0", "0", "0"),
            ("1e21", "0", "1000000000000000000000"),
            ("1e45", "1", "1000000000000000000010386253980881820456058880"),
            ("9007199254740993", "2", "9007199254740995"),
            ("1234567890123456", "0.5", "1234567890123456.5"),
            ("0.1234567890123456", "0", "0.1234567890123456"),
            ("1000.1", "0.1", "1000.19999999999999996"),
            ("18446744073709551615", "0", "18446744073709551615"),
            ("0x10", "-16.25", "-0.25"),
            ("-1e-18", "0", "0"),
            ("6e-18", "0", "0.00000000000000001"),
            ("0.999999999999999999", "0", "1"),
        ];
        for (first, second, sum) in sums {
            let [first, second] =
                [first, second].map(|text: &str| LongDouble::parse(text.as_bytes()).expect("a number"));
            assert_eq!(first.sum_text(second), Ok(Bytes::from(sum)));
        }
    }

    #[test]
    fn what_valkey_refuses_is_no_number() {
        for text in ["", " 1", "1 ", "nan", "-NaN", "1e5000", "1e-5000", "0x", "1_0", ".", "--1", "0x1p", "1e"] {
            assert!(LongDouble::parse(text.as_bytes()).is_none(), "{text:?}");
        }
    }
}
