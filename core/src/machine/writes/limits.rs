//! The limits of fields that several writes have.

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{COMMAND_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use crate::machine::applier::Applier;
use crate::operation::{Command, Write};
use crate::small_limits;

pub(super) fn check_ttl(ttl_ms: Option<u64>) -> Result<(), Error> {
    match ttl_ms {
        Some(ttl_ms) if !(1..=TTL_MS_MAX).contains(&ttl_ms) => {
            Err(Error::invalid(format!("the time to live is {ttl_ms} ms; it must be 1 to {TTL_MS_MAX} ms")))
        }
        _ => Ok(()),
    }
}

pub(in crate::machine) fn check_value(value: &Bytes) -> Result<(), Error> {
    check_value_within(value, VALUE_BYTES_MAX)
}

fn check_value_within(value: &Bytes, max: usize) -> Result<(), Error> {
    match value.len() {
        bytes if bytes > max => Err(Error::invalid(format!("the value has {bytes} bytes; the maximum is {max}"))),
        _ => Ok(()),
    }
}

pub(super) fn check_size(command: &Command) -> Result<(), Error> {
    // Their own limits keep these smaller.
    if matches!(command.write, Write::Put { .. } | Write::Delete { .. } | Write::Batch { .. }) {
        return Ok(());
    }
    match command.encoded_len() {
        0..=COMMAND_BYTES_MAX => Ok(()),
        bytes => Err(Error::invalid(format!(
            "the write has {bytes} bytes with its headers and comparisons; the maximum is {COMMAND_BYTES_MAX}"
        ))),
    }
}

impl Applier<'_> {
    /// Checks a value that no leader has checked, by the rules of its entry.
    pub(super) fn check_value(&self, value: &Bytes) -> Result<(), Error> {
        check_value_within(value, if self.has_bounds() { VALUE_BYTES_MAX } else { small_limits::VALUE_BYTES_MAX })
    }
}
