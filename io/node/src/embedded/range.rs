//! Converts Rust's ranges to core's, which include their start and exclude their end.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::KeyRange;

/// Returns the keys of a range. A bound can be one byte longer than a key: the next string ends
/// with a zero byte.
pub(super) fn key_range<K: AsRef<[u8]>>(range: &impl RangeBounds<K>) -> Result<KeyRange, Error> {
    let exactly = |key: &K| Some(Bytes::copy_from_slice(key.as_ref()));
    let right_behind = |key: &K| Some([key.as_ref(), &[0]].concat().into());
    let start = match range.start_bound() {
        Bound::Included(key) => exactly(key),
        Bound::Excluded(key) => right_behind(key),
        Bound::Unbounded => None,
    };
    let end = match range.end_bound() {
        Bound::Included(key) => right_behind(key),
        Bound::Excluded(key) => exactly(key),
        Bound::Unbounded => None,
    };
    KeyRange::new(start, end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_included_or_not_as_written() {
        let range = |start: Option<&'static str>, end: Option<&'static str>| KeyRange {
            start: start.map(Bytes::from),
            end: end.map(Bytes::from),
        };
        assert_eq!(key_range(&("a".."c")), Ok(range(Some("a"), Some("c"))));
        assert_eq!(key_range(&("a"..="c")), Ok(range(Some("a"), Some("c\0"))));
        assert_eq!(key_range::<&str>(&(Bound::Excluded("a"), Bound::Unbounded)), Ok(range(Some("a\0"), None)));
        assert_eq!(key_range::<&str>(&..), Ok(KeyRange::default()));
        let longest = "k".repeat(drey_core::limits::KEY_BYTES_MAX);
        assert!(key_range(&(longest.as_str()..=longest.as_str())).is_ok());
        assert!(matches!(key_range(&("b".."a")), Err(Error::InvalidArgument(_))));
    }
}
