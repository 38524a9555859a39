//! Bucket names, keys and ranges. They are checked when they are created, so that the rest of the
//! code can rely on them.

use std::fmt;

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{BUCKET_NAME_BYTES_MAX, KEY_BOUND_BYTES_MAX, KEY_BYTES_MAX};

/// The name of a bucket: 1 to 128 characters of `A-Z a-z 0-9 . _ -`, without a leading dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName(Bytes);

impl BucketName {
    /// The bucket that always exists. An empty name stands for it, too.
    pub const DEFAULT: BucketName = BucketName(Bytes::from_static(b"default"));

    /// Checks a name. The empty name becomes [`Self::DEFAULT`].
    pub fn new(name: impl Into<Bytes>) -> Result<BucketName, Error> {
        let name = name.into();
        if name.is_empty() {
            return Ok(BucketName::DEFAULT);
        }
        let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if name.len() > BUCKET_NAME_BYTES_MAX || name.first() == Some(&b'.') || !name.iter().all(allowed) {
            return Err(Error::invalid(format!(
                "invalid bucket name {:?}: use 1 to {BUCKET_NAME_BYTES_MAX} of A-Z a-z 0-9 . _ - without a leading \
                 dot",
                String::from_utf8_lossy(&name[..name.len().min(BUCKET_NAME_BYTES_MAX)])
            )));
        }
        Ok(BucketName(name))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("checked to be ASCII")
    }

    /// The name as shared bytes.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns a copy that does not keep a larger buffer in memory.
    pub fn unshared(&self) -> BucketName {
        BucketName(Bytes::copy_from_slice(&self.0))
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A key: 1 to 4096 bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// Checks a key's length.
    pub fn new(key: impl Into<Bytes>) -> Result<Key, Error> {
        let key = key.into();
        match key.len() {
            0 => Err(Error::invalid("the key is empty")),
            1..=KEY_BYTES_MAX => Ok(Key(key)),
            len => Err(Error::invalid(format!("the key has {len} bytes; the maximum is {KEY_BYTES_MAX}"))),
        }
    }

    /// Only for the parts of an extended operation.
    pub fn unchecked(bytes: Bytes) -> Key {
        Key(bytes)
    }

    /// The key's bytes.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

/// The keys from `start` (included) to `end` (excluded). `None` means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// The first key of the range.
    pub start: Option<Bytes>,
    /// The first key after the range.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// Checks the bounds' lengths and order.
    pub fn new(start: Option<Bytes>, end: Option<Bytes>) -> Result<KeyRange, Error> {
        let range = KeyRange { start, end };
        range.check()?;
        Ok(range)
    }

    /// Checks the bounds again, because the fields are public.
    pub fn check(&self) -> Result<(), Error> {
        for bound in [&self.start, &self.end].into_iter().flatten() {
            if bound.len() > KEY_BOUND_BYTES_MAX {
                return Err(Error::invalid(format!(
                    "a bound has {} bytes; the maximum is {KEY_BOUND_BYTES_MAX}",
                    bound.len()
                )));
            }
        }
        match (&self.start, &self.end) {
            (Some(start), Some(end)) if start > end => Err(Error::invalid("the range ends before it starts")),
            _ => Ok(()),
        }
    }

    /// Returns whether the range has all keys.
    pub fn is_everything(&self) -> bool {
        self.start.as_ref().is_none_or(|start| start.is_empty()) && self.end.is_none()
    }

    /// Returns the range of one key.
    pub fn of_key(key: Bytes) -> KeyRange {
        KeyRange { end: Some([&key[..], &[0]].concat().into()), start: Some(key) }
    }

    /// Returns the key of a range that has room for only one.
    pub fn only_key(&self) -> Option<&Bytes> {
        self.start.as_ref().filter(|start| self.end.as_ref().and_then(|end| end.strip_suffix(&[0])) == Some(&start[..]))
    }

    /// Returns whether a key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref().is_none_or(|start| key >= start) && self.end.as_ref().is_none_or(|end| key < end)
    }

    /// The range of all keys that start with `prefix`.
    pub fn prefix(prefix: Bytes) -> Result<KeyRange, Error> {
        let end = after_prefix(&prefix);
        KeyRange::new(Some(prefix), end)
    }
}

/// Returns the first string after all strings that start with `prefix`. There is none if the prefix
/// is empty or has only `ff` bytes.
pub fn after_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end.into())
}
