//! The options of `SCAN`, `KEYS` and the scans of collections, and the keys that they select.

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::TaskView;
use drey_core::limits::{KEY_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::Entry;
use drey_service::pattern::{Matcher, Pattern};
use drey_service::{Overlay, TimeSlice};

use super::{integer, is, type_of};
use crate::refusal::Refusal;
use crate::value::Value;

/// The default number of keys that `SCAN` examines.
pub(crate) const SCAN_COUNT_DEFAULT: u64 = 10;

/// The maximum length of a pattern. Each byte of the longest key can have a set or an escape.
const PATTERN_BYTES_MAX: usize = 16 * KEY_BYTES_MAX;

/// The keys to return.
pub(crate) struct Filter {
    /// The beginning of all matches, and their pattern.
    pattern: Option<(Bytes, Matcher)>,
    pattern_bytes: usize,
    /// The name of their type.
    kind: Option<Bytes>,
}

pub(crate) fn checked_pattern(pattern: &Bytes) -> Result<Pattern, Refusal> {
    match pattern.len() {
        0..=PATTERN_BYTES_MAX => Ok(Pattern::new(pattern.clone())),
        bytes => Err(Refusal::limit(format_args!("the pattern has {bytes} bytes; the maximum is {PATTERN_BYTES_MAX}"))),
    }
}

/// Returns the steps of work that it takes to match a text. Each of its bytes passes through a word
/// for every 64 bytes of the pattern.
pub(crate) fn matching_steps(pattern_bytes: usize, text_bytes: usize) -> u64 {
    const WORDS_PER_STEP: usize = 64;
    (text_bytes * (pattern_bytes.min(text_bytes) / 64 + 1) / WORDS_PER_STEP) as u64
}

pub(crate) fn parse_cursor(text: &[u8]) -> Result<u64, Refusal> {
    str::from_utf8(text).ok().and_then(|cursor| cursor.parse().ok()).ok_or(Refusal::new("ERR invalid cursor"))
}

pub(crate) fn parse_count(text: &[u8]) -> Result<u64, Refusal> {
    u64::try_from(integer(text)?).ok().filter(|count| *count > 0).ok_or(Refusal::SYNTAX)
}

impl Filter {
    pub(crate) fn new(pattern: Option<&Bytes>, kind: Option<Bytes>) -> Result<Filter, Refusal> {
        let pattern = pattern.filter(|pattern| *pattern != "*").map(checked_pattern).transpose()?;
        let pattern_bytes = pattern.as_ref().map_or(0, |pattern| pattern.as_bytes().len());
        let pattern = pattern.map(|pattern| (pattern.prefix(), pattern.matcher(KEY_BYTES_MAX)));
        Ok(Filter { pattern, pattern_bytes, kind })
    }

    fn matches(&self, entry: &Entry) -> bool {
        self.kind.as_ref().is_none_or(|kind| is(kind, type_of(entry)))
            && self.pattern.as_ref().is_none_or(|(_, matcher)| matcher.matches(&entry.key))
    }

    /// Like [`Filter::select`], on a thread that has no other clients.
    pub(crate) fn select_at_once(&self, entries: Vec<Entry>, view: &Overlay) -> Result<Vec<Value>, Error> {
        let mut keys = Vec::new();
        for entry in entries {
            view.spend(matching_steps(self.pattern_bytes, entry.key.len()))?;
            if self.matches(&entry) {
                keys.push(Value::Bytes(entry.key));
            }
        }
        Ok(keys)
    }

    /// Returns the keys of a page that match.
    pub(crate) async fn select(&self, entries: Vec<Entry>) -> Vec<Value> {
        let (mut keys, mut slice) = (Vec::new(), TimeSlice::begin());
        for entry in entries {
            if self.matches(&entry) {
                keys.push(Value::Bytes(entry.key));
            }
            slice.yield_if_used().await;
        }
        keys
    }

    /// Returns the range of keys that may match, after this key.
    pub(crate) fn range(&self, last_key: Option<Bytes>) -> Result<KeyRange, Error> {
        let mut range = match &self.pattern {
            Some((prefix, _)) => KeyRange::prefix(prefix.clone())?,
            None => KeyRange::default(),
        };
        if let Some(last_key) = last_key {
            let next = Bytes::from([&last_key[..], &[0]].concat());
            // If the cursor belongs to another pattern, the range may be empty.
            range.end = range.end.map(|end| end.max(next.clone()));
            range.start = range.start.max(Some(next));
        }
        Ok(range)
    }
}

/// A step of `SCAN`.
pub(crate) struct Step {
    pub filter: Filter,
    pub cursor: u64,
    pub limit: u64,
}

pub(crate) fn parse_step(arguments: &[Bytes]) -> Result<Step, Refusal> {
    let (cursor, mut pattern, mut kind) = (parse_cursor(&arguments[0])?, None, None);
    let mut count = SCAN_COUNT_DEFAULT;
    let (options, []) = arguments[1..].as_chunks() else { return Err(Refusal::SYNTAX) };
    for [option, value] in options {
        if is(option, "MATCH") {
            pattern = Some(value);
        } else if is(option, "COUNT") {
            count = parse_count(value)?;
        } else if is(option, "TYPE") {
            kind = Some(value.clone());
        } else {
            return Err(Refusal::SYNTAX);
        }
    }
    Ok(Step { filter: Filter::new(pattern, kind)?, cursor, limit: count.min(SCAN_PAGE_ENTRIES_MAX as u64) })
}

pub(crate) fn scanned(cursor: u64, keys: Vec<Value>) -> Value {
    Value::Array(vec![Value::text(cursor.to_string()), Value::Array(keys)])
}
