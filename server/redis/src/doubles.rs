//! Numbers with fractions as text.

/// Formats a number as Redis does in arguments and replies: with the fewest digits that are exact.
pub(crate) fn redis_text(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    let shortest = format!("{number:e}");
    let Some((digits, exponent)) = split(&shortest) else { return special(number) };
    // The exponent of the last digit.
    let last = exponent + 1 - digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    match (-6..8).contains(&last) || exponent.abs() < 4 {
        true => number.to_string(),
        false => format!("{digits}e{exponent:+}"),
    }
}

pub(crate) fn split(scientific: &str) -> Option<(&str, i32)> {
    scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse().ok()?)))
}

pub(crate) fn special(number: f64) -> String {
    format!("{}{}", if number.is_sign_negative() { "-" } else { "" }, if number.is_nan() { "nan" } else { "inf" })
}
