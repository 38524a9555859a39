//! What tables and JSON have in common: the names of columns, times to live, and base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;

use crate::error::quoted;
use crate::{Notes, Options};

pub(crate) const NAME_COLUMNS: &str = "--key-column NAME --value-column NAME";

/// The meaning of a column or a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Key,
    Value,
    Ttl,
    /// A time to live in another unit, probably. Without it, keys that should expire would stay.
    OtherTtl,
    /// `drey scan` prints it. An import creates new versions.
    Version,
    Other,
}

impl Role {
    pub(crate) fn of(name: &str, options: &Options) -> Role {
        let are_named = options.key_column.is_some() || options.value_column.is_some();
        if is_same(name, options.key_column.as_deref().unwrap_or("key")) {
            Role::Key
        } else if is_same(name, options.value_column.as_deref().unwrap_or("value")) {
            Role::Value
        } else if is_same(name, "ttl_ms") {
            Role::Ttl
        } else if is_same(name, "version") {
            Role::Version
        } else if letters(name).take(3).eq("ttl".chars()) && !are_named {
            Role::OtherTtl
        } else {
            Role::Other
        }
    }
}

/// Returns whether a column or a field that is not imported seems to say when its key expires.
pub(crate) fn is_expiry(name: &str) -> bool {
    let name: String = letters(name).collect();
    ["ttl", "pttl", "timetolive", "expir", "pexpir"].iter().any(|start| name.starts_with(start))
        || ["exp", "lifetime", "maxage", "timeout", "validuntil"].contains(&&name[..])
}

/// Notes that a row loses its expiry, unless the cell or the field is empty.
pub(crate) fn lose_expiry(name: &str, text: &[u8], notes: &mut Notes) {
    if !is_missing(text.trim_ascii()) {
        notes.lose(&format!("rows whose {} is ignored, because only `ttl_ms` makes a key expire", quoted(name)), 1);
    }
}

/// Returns whether this is how JSON or a database writes that there is no value.
fn is_missing(text: &[u8]) -> bool {
    [&b""[..], b"null", b"\\N"].iter().any(|none| text.eq_ignore_ascii_case(none))
}

/// Compares names, except for their letter case and the signs between their words.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one == other || letters(one).eq(letters(other))
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    let is_sign = |c: &char| c.is_whitespace() || matches!(c, '_' | '-' | '(' | ')' | '\u{feff}' | '\u{200b}');
    name.chars().filter(move |c| !is_sign(c)).flat_map(char::to_lowercase)
}

/// Returns the cause and the advice for a column with the role [`Role::OtherTtl`].
pub(crate) fn other_ttl(name: &str) -> (String, &'static str) {
    let why = format!("{} seems to be a time to live: did you mean `ttl_ms`, in milliseconds?", quoted(name));
    (why, "--key-column key --value-column value --accept-losses, to import the rows without it")
}

/// Parses a time to live. Spreadsheets and data frames add `.0` to whole numbers.
/// `60.000` and `60,000` have two meanings, so they are refused.
pub(crate) fn ttl_ms(text: &[u8]) -> Result<Option<u64>, String> {
    let text = String::from_utf8_lossy(text);
    let text = text.trim();
    if is_missing(text.as_bytes()) {
        return Ok(None);
    }
    let whole = [".0", ".00", ",0", ",00"].iter().find_map(|zeros| text.strip_suffix(zeros)).unwrap_or(text);
    let grouped = || {
        let sign = whole.chars().find(|c| ".,'’".contains(*c) || c.is_whitespace())?;
        let groups: Vec<&str> = whole.split(sign).collect();
        let is_clear = groups[1..].iter().all(|group| group.len() == 3) && (groups.len() > 2 || !".,".contains(sign));
        groups.concat().parse().ok().filter(|_| is_clear)
    };
    let with_exponent = || {
        let number = text.replace(',', ".").parse::<f64>().ok()?;
        (text.contains(['e', 'E']) && number >= 0.0 && number.fract() == 0.0).then_some(number as u64)
    };
    let invalid = || format!("ttl_ms must be empty or a number of milliseconds in plain digits, not {}", quoted(text));
    whole.parse().ok().or_else(grouped).or_else(with_exponent).map(Some).ok_or_else(invalid)
}

pub(crate) fn from_base64(text: &[u8]) -> Result<Bytes, String> {
    STANDARD.decode(text).map(Bytes::from).map_err(|_| format!("{} is invalid base64", quoted(text)))
}

/// Returns the bytes of `{"base64": "…"}`, or `None` for any other JSON.
pub(crate) fn from_base64_object(json: &[u8]) -> Option<Result<Bytes, String>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Object {
        base64: String,
    }
    let object: Object = json.starts_with(b"{").then(|| serde_json::from_slice(json).ok())??;
    Some(from_base64(object.base64.as_bytes()))
}
