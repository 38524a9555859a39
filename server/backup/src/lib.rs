//! Continuous backups on real machines. `drey_core`'s `shipping` decides what is written and read.
//!
//! - [`place`] names a [`directory`] or a bucket of `s3`, and opens it as a [`store`].
//! - [`envelope`] compresses, checks and encrypts each object, with the [`keys`] of age.
//! - [`probe`] checks that all members reach the same place.
//! - [`shipping`] has the threads of a node, and [`status`] says how far they are.
//! - [`source`] finds a cluster's backup, [`restore`] turns it into an archive, and [`verify`] reads all of it.
//! - [`replay`] brings one group to a moment in a [`scratch_store`], and [`downloads`] lets a restore resume.
//!
//! All calls wait for the store. Only drey's own crates use this one, so it may change in any release.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod directory;
mod downloads;
mod envelope;
mod keys;
mod place;
mod probe;
mod replay;
mod restore;
#[cfg(feature = "s3")]
mod s3;
mod scratch_store;
mod shipping;
mod source;
mod status;
mod store;
mod verify;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

pub use downloads::Downloads;
pub use drey_core::shipping::{ObjectError, Span};
pub use keys::{ENCRYPTED_START, EncryptedWriter, PrivateKeys, PublicKeys, new_key};
pub use place::Place;
pub use probe::Probe;
pub use restore::{At, Output, Request, Restored};
pub use shipping::{Shipping, flush, flush_before_stop};
pub use source::{Choice, Source};
pub use status::Status;
pub use store::{Store, Upload, wait_out_outages};
pub use verify::Report;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now_ms() -> u64 {
    drey_node::runtime::now().wall_ms
}

/// Formats a time so that `--at` reads it.
fn format_time(time_ms: u64) -> String {
    /// The end of the year 9999, after which humantime formats nothing.
    const TIME_MS_MAX: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(TIME_MS_MAX))).to_string()
}
