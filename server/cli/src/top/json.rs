//! Indents JSON for the screen. Only the white space changes: a parser would sort the fields, drop
//! repeated ones, and round large numbers, and the user would see a value that is not stored.

use serde::de::IgnoredAny;

/// The deepest indentation. Without a limit, the size of the result could be quadratic.
const DEPTH_MAX: usize = 16;

/// Returns the value with one field or element per line, if it is valid JSON.
pub(super) fn indented(value: &[u8]) -> Option<String> {
    let mut rest = std::str::from_utf8(value).ok()?.trim_ascii();
    serde_json::from_str::<IgnoredAny>(rest).ok()?;
    let (mut text, mut depth, mut last) = (String::new(), 0, "");
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        rest = rest.trim_ascii_start();
        let (has_opened, closes) = (matches!(last, "{" | "["), matches!(token, "}" | "]"));
        depth = depth + usize::from(has_opened) - usize::from(closes);
        // An empty object or array stays on one line.
        if last == "," || has_opened != closes {
            text.push('\n');
            text.extend(std::iter::repeat_n("  ", depth.min(DEPTH_MAX)));
        } else if last == ":" {
            text.push(' ');
        }
        text.push_str(token);
        last = token;
    }
    Some(text)
}

/// Returns the length of the first token of valid JSON. Numbers and words are split into their
/// characters.
fn token_length(json: &str) -> usize {
    if !json.starts_with('"') {
        return 1;
    }
    let mut strings = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    strings.next();
    strings.byte_offset().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_white_space_changes() {
        let value = r#" {"z":12345678901234567890123, "a" : [1.10,{},[ ]],"a":"{é, \"x\":\\"} "#;
        let shown = r#"{
  "z": 12345678901234567890123,
  "a": [
    1.10,
    {},
    []
  ],
  "a": "{é, \"x\":\\"
}"#;
        assert_eq!(indented(value.as_bytes()).as_deref(), Some(shown));
        for invalid in ["", "{", "[1 2]", "]", "{} {}"] {
            assert_eq!(indented(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn deep_values_stay_small() {
        let value = "[".repeat(10_000) + &"]".repeat(10_000);
        assert!(indented(value.as_bytes()).is_some_and(|text| text.len() < 40 * value.len()));
    }
}
