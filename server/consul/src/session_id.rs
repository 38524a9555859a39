//! The id of a session is a UUID: the id of its lease, and a checksum. So no id from a real Consul names a lease.

use std::hash::{BuildHasher, RandomState};

pub(crate) use drey_service::keyspace::consul::session_uuid as format;

use crate::response::{Failure, Served};

/// Stands for any id that drey has not made. It is that of no session.
pub(crate) const FOREIGN: u64 = u64::MAX;

/// Returns the id for the lease of a new session.
pub(crate) fn random() -> u64 {
    (RandomState::new().hash_one(()) >> 1).max(1)
}

/// Returns the lease of a UUID, or [`FOREIGN`].
pub(crate) fn parse(text: &[u8]) -> Served<u64> {
    let digits: String = text.iter().take(36).filter(|byte| **byte != b'-').map(|byte| char::from(*byte)).collect();
    if text.len() != 36 || digits.len() != 32 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Failure::internal("failed session lookup: index error: UUID must be 36 characters"));
    }
    let lease = u64::from_str_radix(&digits[..16], 16).ok();
    Ok(lease.filter(|lease| format(*lease).as_bytes().eq_ignore_ascii_case(text)).unwrap_or(FOREIGN))
}
