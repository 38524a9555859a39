//! The time limit of a call, from the header `grpc-timeout` or the default.

use drey_service::TIMEOUT_DEFAULT_MS;
use http::{HeaderMap, HeaderValue};

use crate::refusal::Refusal;

/// How long before the client's timeout a call ends, or a fifth of the timeout if that is less. So
/// the client still receives the error. This is longer than a tick of a shard, which is the
/// precision of deadlines.
const ANSWER_EARLY_MS_MAX: u64 = 200;

/// The name of the header.
const GRPC_TIMEOUT: &str = "grpc-timeout";

/// The maximum number of digits in the header.
const DIGITS_MAX: usize = 8;

/// Returns the time limit of a call: a little less than the client's timeout.
pub(crate) fn of_call(client_timeout_ms: Option<u64>) -> u64 {
    let answered_in = |client_timeout_ms: u64| client_timeout_ms - (client_timeout_ms / 5).min(ANSWER_EARLY_MS_MAX);
    client_timeout_ms.map_or(TIMEOUT_DEFAULT_MS, answered_in)
}

/// Returns the client's timeout in milliseconds, if the header is set.
pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    headers.get(GRPC_TIMEOUT).map(parse).transpose()
}

fn parse(value: &HeaderValue) -> Result<u64, Refusal> {
    let bad = || {
        let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
        Refusal::invalid(format!("grpc-timeout is {text:?}: at most {DIGITS_MAX} digits and H, M, S, m, u or n"))
    };
    let (unit, digits) = value.as_bytes().split_last().ok_or_else(bad)?;
    if digits.is_empty() || digits.len() > DIGITS_MAX || !digits.iter().all(u8::is_ascii_digit) {
        return Err(bad());
    }
    let number = digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
    // Rounded up, so that a call with very little time has a millisecond instead of none.
    match unit {
        b'H' => Ok(number * 3_600_000),
        b'M' => Ok(number * 60_000),
        b'S' => Ok(number * 1_000),
        b'm' => Ok(number),
        b'u' => Ok(number.div_ceil(1_000)),
        b'n' => Ok(number.div_ceil(1_000_000)),
        _ => Err(bad()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout(text: &'static str) -> Option<u64> {
        let headers = HeaderMap::from_iter([(GRPC_TIMEOUT.parse().unwrap(), HeaderValue::from_static(text))]);
        from_headers(&headers).ok().map(of_call)
    }

    #[test]
    fn all_units_are_known_and_long_timeouts_stay() {
        let known = [("2S", 1_800), ("150m", 120), ("1500u", 2), ("1n", 1), ("1M", 59_800), ("0m", 0)];
        for (text, milliseconds) in known {
            assert_eq!(timeout(text), Some(milliseconds), "{text}");
        }
        assert_eq!([timeout("1H"), timeout("99999999H")], [Some(3_599_800), Some(99_999_999 * 3_600_000 - 200)]);
        assert_eq!(from_headers(&HeaderMap::new()).ok().map(of_call), Some(TIMEOUT_DEFAULT_MS));
    }

    #[test]
    fn invalid_timeouts_are_refused() {
        for text in ["", "S", "1", "1s", "-1S", "+1S", "1.5S", "123456789S", "1 S"] {
            assert_eq!(timeout(text), None, "{text:?}");
        }
    }
}
