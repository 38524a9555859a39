//! Formats rates, latencies and times for the live commands.

/// Formats a rate per second. From ten on, it is a whole number.
pub(crate) fn rate(per_second: f64) -> String {
    match per_second {
        0.0 => "0".to_owned(),
        ..0.05 => "<0.1".to_owned(),
        ..9.95 => format!("{per_second:.1}"),
        _ => drey_service::text::numbers::format_count(per_second.round() as u64),
    }
}

/// Formats a latency with about three digits. 0 means that nothing was measured, and becomes a
/// dash.
pub(crate) fn latency(us: u64) -> String {
    let ms = us as f64 / 1_000.0;
    match us {
        0 => "–".to_owned(),
        1..10_000 => format!("{ms:.2} ms"),
        10_000..100_000 => format!("{ms:.1} ms"),
        100_000..1_000_000 => format!("{ms:.0} ms"),
        _ => format!("{:.2} s", ms / 1_000.0),
    }
}

/// Formats the use of CPU time: 100 % is one core.
pub(crate) fn cpu(cores: f64) -> String {
    format!("{:.0} %", cores * 100.0)
}

/// Formats the time of day in UTC, like the nodes' logs.
pub(crate) fn clock(at_ms: u64) -> String {
    let seconds = at_ms / 1_000;
    format!("{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_few_digits() {
        assert_eq!([0.0, 0.01, 3.21, 9.99, 12_345.6].map(rate), ["0", "<0.1", "3.2", "10", "12,346"]);
        let latencies = [0, 350, 9_999, 12_340, 123_400, 2_500_000].map(latency);
        assert_eq!(latencies, ["–", "0.35 ms", "10.00 ms", "12.3 ms", "123 ms", "2.50 s"]);
        assert_eq!(clock(86_400_000 + 3_723_004), "01:02:03");
    }
}
