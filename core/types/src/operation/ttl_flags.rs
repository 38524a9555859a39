//! The flags in the highest bits of a time to live, which say where it comes from.

use crate::limits::TTL_MS_MAX;
use crate::operation::BatchOp;

/// A flag in the time to live of an operation: it comes from another key, so it may be the bucket's default.
pub const CARRIED_TTL: u64 = 1 << 62;

/// The flags of a time to live that may be the default of another bucket.
pub const COPIED_DEFAULT_TTL: u64 = CARRIED_TTL | 1 << 61;

pub fn carries_ttl(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Put { ttl_ms, .. } | BatchOp::Expire { ttl_ms, .. } if without_flag(*ttl_ms) != *ttl_ms)
}

pub fn without_flag(ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.map(|all| match all & !COPIED_DEFAULT_TTL {
        ttl_ms @ 1..=TTL_MS_MAX if all & CARRIED_TTL != 0 => ttl_ms,
        _ => all,
    })
}

/// Marks the times to live in a branch of a [`Write::Txn`] as copies of a default, so that their keys are not evicted.
pub fn mark_default_ttls(ops: &mut [BatchOp]) {
    for op in ops {
        if let BatchOp::Put { ttl_ms: Some(ttl_ms), .. } | BatchOp::Expire { ttl_ms: Some(ttl_ms), .. } = op
            && (1..=TTL_MS_MAX).contains(ttl_ms)
        {
            *ttl_ms |= COPIED_DEFAULT_TTL;
        }
    }
}

pub fn copies_default_ttl(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Put { ttl_ms, .. } | BatchOp::Expire { ttl_ms, .. } if *ttl_ms > Some(COPIED_DEFAULT_TTL))
}
