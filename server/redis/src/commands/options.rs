//! The arguments that many commands have in common: numbers, values and times to live.

use bytes::Bytes;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};

use crate::refusal::Refusal;

/// Parses a decimal number. It must have its shortest form, as in Redis and in core.
pub(crate) fn integer(text: &[u8]) -> Result<i64, Refusal> {
    let parsed = std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok());
    let number = parsed.ok_or(Refusal::NOT_AN_INTEGER)?;
    let is_shortest = itoa::Buffer::new().format(number).as_bytes() == text;
    if is_shortest { Ok(number) } else { Err(Refusal::NOT_AN_INTEGER) }
}

/// Returns whether an argument is this word, which is case-insensitive.
pub(crate) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Returns a value. Fails if it is too large.
pub(super) fn value(value: &Bytes) -> Result<Bytes, Refusal> {
    match value.len() {
        0..=VALUE_BYTES_MAX => Ok(value.clone()),
        bytes => Err(Refusal::limit(format_args!("the value has {bytes} bytes; the maximum is {VALUE_BYTES_MAX}"))),
    }
}

/// The time at which a key expires, as the client requests it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// After this many milliseconds.
    In(u64),
    /// It has expired already.
    Past,
}

/// The unit of a time, and its starting point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    milliseconds: i64,
    /// Whether the time counts from the Unix epoch, instead of from now on.
    pub is_absolute: bool,
}

impl Unit {
    pub(super) const SECONDS: Unit = Unit { milliseconds: 1_000, is_absolute: false };
    pub(super) const MILLISECONDS: Unit = Unit { milliseconds: 1, is_absolute: false };
    pub(super) const UNIX_SECONDS: Unit = Unit { milliseconds: 1_000, is_absolute: true };
    pub(super) const UNIX_MILLISECONDS: Unit = Unit { milliseconds: 1, is_absolute: true };

    /// Returns the unit that an option names.
    pub(super) fn of_option(option: &[u8]) -> Option<Unit> {
        let units = [
            ("EX", Unit::SECONDS),
            ("PX", Unit::MILLISECONDS),
            ("EXAT", Unit::UNIX_SECONDS),
            ("PXAT", Unit::UNIX_MILLISECONDS),
        ];
        units.into_iter().find(|(name, _)| is(option, name)).map(|(_, unit)| unit)
    }

    /// Converts a time in this unit. Only an absolute one needs `unix_ms`, the present time.
    pub(super) fn expiry(self, time: &[u8], command: &str, unix_ms: u64) -> Result<Expiry, Refusal> {
        let invalid = || Refusal::error(format_args!("invalid expire time in '{}' command", command.to_lowercase()));
        let time_ms = integer(time)?.checked_mul(self.milliseconds).ok_or_else(invalid)?;
        let now_ms = if self.is_absolute { unix_ms as i64 } else { 0 };
        match u64::try_from(time_ms.checked_sub(now_ms).ok_or_else(invalid)?) {
            Ok(ttl_ms @ 1..=TTL_MS_MAX) => Ok(Expiry::In(ttl_ms)),
            Ok(0) | Err(_) => Ok(Expiry::Past),
            Ok(_) => Err(Refusal::limit(format_args!(
                "invalid expire time in '{}' command: the maximum is 100 years",
                command.to_lowercase()
            ))),
        }
    }

    /// Returns the remaining time to live of a key, or the time at which it expires, rounded as in
    /// Redis.
    pub(super) fn of_ttl(self, ttl_ms: u64, unix_ms: u64) -> i64 {
        let now_ms = if self.is_absolute { unix_ms } else { 0 };
        let time_ms = (now_ms + ttl_ms) as i64;
        (time_ms + self.milliseconds / 2) / self.milliseconds
    }

    /// Converts a time as [`Self::expiry`] does, but refuses times that are not positive.
    pub(super) fn positive_expiry(self, time: &[u8], command: &str, unix_ms: u64) -> Result<Expiry, Refusal> {
        if integer(time)? <= 0 {
            let command = command.to_lowercase();
            return Err(Refusal::error(format_args!("invalid expire time in '{command}' command")));
        }
        self.expiry(time, command, unix_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_form_of_a_number_counts() {
        for (text, number) in [("0", 0), ("-1", -1), ("9223372036854775807", i64::MAX)] {
            assert_eq!(integer(text.as_bytes()), Ok(number));
        }
        for text in ["", "+1", "01", " 1", "1 ", "-0", "1.0", "9223372036854775808", "\u{ff11}"] {
            assert_eq!(integer(text.as_bytes()), Err(Refusal::NOT_AN_INTEGER), "{text:?}");
        }
    }

    #[test]
    fn times_are_counted_from_now_on() {
        assert_eq!(Unit::SECONDS.expiry(b"2", "EXPIRE", 7_000), Ok(Expiry::In(2_000)));
        assert_eq!(Unit::SECONDS.expiry(b"-2", "EXPIRE", 7_000), Ok(Expiry::Past));
        assert_eq!(Unit::UNIX_SECONDS.expiry(b"7", "EXPIREAT", 7_000), Ok(Expiry::Past));
        assert_eq!(Unit::UNIX_SECONDS.expiry(b"8", "EXPIREAT", 7_000), Ok(Expiry::In(1_000)));
        for time in ["9223372036854775807", "-9223372036854775808", "10000000000"] {
            let refused = Unit::SECONDS.expiry(time.as_bytes(), "EXPIRE", 7_000).unwrap_err().to_string();
            assert!(refused.starts_with("ERR invalid expire time in 'expire' command"), "{refused}");
        }
    }
}
