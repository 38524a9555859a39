//! Parses and formats the moments of a history: `42`, `10m ago`, `2026-12-24T18:30:00Z`, `now`.

use std::time::{Duration, UNIX_EPOCH};

use drey_core::Version;
use drey_core::limits::{HISTORY_FOREVER_MS, HISTORY_MS_MAX, HISTORY_MS_MIN};
use drey_core::operation::Moment;

use super::duration;

const FORMS: &str = "write a version, `now`, a time such as `10m ago`, or one with its zone, such as \
                     2026-12-24T18:30:00Z or 2026-12-24T19:30:00+01:00";

/// The end of the year 9999, after which humantime formats nothing.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// Parses a version or a time.
pub fn parse(text: &str) -> Result<Moment, String> {
    let text = text.trim();
    if text == "now" {
        return Ok(Moment::Now);
    }
    if let Ok(version) = text.parse() {
        return Ok(Moment::Version(Version(version)));
    }
    let ago = humantime::parse_duration(text.strip_suffix("ago").unwrap_or(text).trim_end()).ok();
    let ago = ago.and_then(|ago| u64::try_from(ago.as_millis()).ok()).map(Moment::AgoMs);
    ago.or_else(|| parse_time_ms(text).map(Moment::TimeMs)).ok_or_else(|| FORMS.to_owned())
}

/// Parses a time of RFC 3339. It needs its zone: a wrong guess would revert to another hour.
fn parse_time_ms(text: &str) -> Option<u64> {
    let (local, ahead_minutes) = match text.strip_suffix('Z') {
        Some(local) => (local, 0),
        None => {
            let (local, zone) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
            // In a URL, a plus sign becomes a space.
            let (sign, zone) =
                zone.strip_prefix(['+', ' ']).map(|zone| (1, zone)).or(Some(-1).zip(zone.strip_prefix('-')))?;
            let below = |max: u8, text: &str| text.parse().ok().filter(|number: &u8| *number < max).map(i64::from);
            let (hours, minutes) = zone.split_once(':')?;
            (local, sign * (below(24, hours)? * 60 + below(60, minutes)?))
        }
    };
    let seconds = if local.matches(':').count() == 1 { ":00" } else { "" };
    let since_1970 =
        humantime::parse_rfc3339_weak(&(local.replace(',', ".") + seconds)).ok()?.duration_since(UNIX_EPOCH).ok()?;
    u64::try_from(since_1970.as_millis()).ok()?.checked_sub_signed(ahead_minutes * 60_000)
}

/// Formats milliseconds since 1970, so that [`parse`] reads them.
pub fn format_time(time_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(TIME_MS_MAX))).to_string()
}

const UNTIL_COMPACTED: &str = "until-compacted";

/// Parses how long a history is kept, and returns milliseconds: a duration, `forever` or `until-compacted`.
pub fn parse_keep_ms(text: &str) -> Result<u64, String> {
    match text {
        "forever" => return Ok(HISTORY_FOREVER_MS),
        UNTIL_COMPACTED => return Ok(HISTORY_MS_MAX),
        _ => {}
    }
    let keep = duration::parse(text).map_err(|why| format!("{why}, forever or {UNTIL_COMPACTED}"))?;
    match u64::try_from(keep.as_millis()) {
        Ok(keep_ms @ HISTORY_MS_MIN..=HISTORY_MS_MAX) => Ok(keep_ms.min(HISTORY_FOREVER_MS)),
        _ => Err("a history is kept for at least 1s, and at most `forever`".to_owned()),
    }
}

/// Formats how long a history is kept.
pub fn format_keep(keep_ms: u64) -> String {
    match keep_ms {
        HISTORY_MS_MAX.. => UNTIL_COMPACTED.to_owned(),
        HISTORY_FOREVER_MS => "forever".to_owned(),
        _ => duration::format(keep_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_version_or_a_time() {
        assert_eq!(["42", "now"].map(parse), [Ok(Moment::Version(Version(42))), Ok(Moment::Now)]);
        for ago in ["90m", "90m ago", "1h 30m ago", "90 minutes ago"] {
            assert_eq!(parse(ago), Ok(Moment::AgoMs(5_400_000)), "{ago}");
        }
        for time in [
            "1970-01-02T00:00:00.5Z",
            "1970-01-02 01:30:00.500+01:30",
            "1970-01-02T01:00:00,5 01:00",
            "1970-01-01T22:00:00.5-02:00",
        ] {
            assert_eq!(parse(time), Ok(Moment::TimeMs(86_400_500)), "{time}");
        }
        assert_eq!(parse("1970-01-01T00:01Z"), Ok(Moment::TimeMs(60_000)));
        assert_eq!(parse(&format_time(1_234_567)), Ok(Moment::TimeMs(1_234_567)));
        for bad in ["", "ago", "-1", "5 ago", "2026-12-24T18:30:00", "2026-12-24", "2026-12-24T18:30:00+25:00", "äää-"]
        {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
