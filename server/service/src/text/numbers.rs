//! Formats counts and sizes for people.

/// Formats a number: `1,234,567`.
pub fn format_count(number: u64) -> String {
    let digits = number.to_string();
    let mut formatted = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

/// Formats a number with its unit: `1 row`, `2,000 rows`.
pub fn format_quantity(number: u64, thing: &str) -> String {
    format!("{} {thing}{}", format_count(number), if number == 1 { "" } else { "s" })
}

/// Formats a number of bytes: `12.3 MiB`.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut scaled = bytes as f64 / 1_024.0;
    let mut unit = 0;
    while scaled >= 1_023.95 && unit + 1 < UNITS.len() {
        scaled /= 1_024.0;
        unit += 1;
    }
    format!("{scaled:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_the_largest_unit() {
        let formatted = [0, 1_023, 1_024, 12_897_484, 1_048_575, u64::MAX].map(format_bytes);
        assert_eq!(formatted, ["0 B", "1023 B", "1.0 KiB", "12.3 MiB", "1.0 MiB", "16384.0 PiB"]);
        assert_eq!([0, 999, 1_000, 1_234_567].map(format_count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([1, 2_000].map(|number| format_quantity(number, "row")), ["1 row", "2,000 rows"]);
    }
}
