//! The limits of a bucket, and what it does when it is full.

use std::fmt;

use bytes::Bytes;

use crate::codec::{Codec, codec};

/// New settings of a bucket. None keeps a setting, and `Some(None)` removes a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LimitsChange {
    /// The time to live of keys that are written without one. Existing keys keep theirs.
    pub default_ttl_ms: Option<Option<u64>>,
    /// The maximum size. It can be below the present size.
    pub max_bytes: Option<Option<u64>>,
    /// See [`Policy::evicts`].
    pub evicts: Option<bool>,
    /// Sets [`Policy::had_default_ttl`], for a restore.
    pub had_default_ttl: bool,
}

/// The record that a bucket gets with the first change of its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Policy {
    /// Whether the bucket makes room at its maximum size, by evicting the keys that expire soonest.
    pub evicts: bool,
    /// Whether any key may have got its time to live from the bucket.
    pub had_default_ttl: bool,
    /// The number of keys that were evicted.
    pub evicted_keys: u64,
    /// Counts the evictions and the changes of settings. An eviction is valid only for one such number.
    pub step: u64,
    /// The entry of the expiry index at which the next eviction continues a long search.
    pub resume_ms: u64,
    pub resume_key: Bytes,
}

codec! { struct LimitsChange { default_ttl_ms, max_bytes, evicts, had_default_ttl } }

codec! { struct Policy { evicts, had_default_ttl, evicted_keys, step, resume_ms, resume_key } }

impl Policy {
    /// Reads the value of an entry in the reply to [`ReadOp::Policies`](crate::operation::ReadOp::Policies).
    pub fn decode(value: Bytes) -> Option<Policy> {
        Policy::from_bytes(value).ok()
    }

    /// Returns the policy without the key at which an eviction continues, which not every reader may see.
    pub fn shown(&self) -> Policy {
        Policy { resume_key: Bytes::new(), ..*self }
    }

    /// Returns the change that gives a restored bucket this policy and these limits.
    pub fn with_limits(&self, default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> LimitsChange {
        LimitsChange {
            default_ttl_ms: Some(default_ttl_ms),
            max_bytes: Some(max_bytes),
            evicts: Some(self.evicts),
            had_default_ttl: self.had_default_ttl,
        }
    }
}

impl LimitsChange {
    /// Takes the numbers as the APIs have them: 0 removes a limit.
    pub fn new(default_ttl_ms: Option<u64>, max_bytes: Option<u64>, evicts: Option<bool>) -> LimitsChange {
        let limit = |number: u64| (number > 0).then_some(number);
        LimitsChange {
            default_ttl_ms: default_ttl_ms.map(limit),
            max_bytes: max_bytes.map(limit),
            evicts,
            had_default_ttl: false,
        }
    }
}

impl fmt::Display for LimitsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, change) in [("default_ttl_ms", self.default_ttl_ms), ("max_bytes", self.max_bytes)] {
            match change {
                Some(Some(number)) => write!(f, " {name}={number}")?,
                Some(None) => write!(f, " {name}=none")?,
                None => {}
            }
        }
        self.evicts.map_or(Ok(()), |evicts| write!(f, " evicts={evicts}"))
    }
}
