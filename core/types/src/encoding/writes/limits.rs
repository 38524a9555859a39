//! The limits that several writes check.

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{COMMAND_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use crate::limits::{HISTORY_MS_MAX, HISTORY_MS_MIN};
use crate::operation::{Command, Write};

pub fn check_ttl(ttl_ms: Option<u64>) -> Result<(), Error> {
    match ttl_ms {
        Some(ttl_ms) if !(1..=TTL_MS_MAX).contains(&ttl_ms) => {
            Err(Error::invalid(format!("the time to live is {ttl_ms} ms; it must be 1 to {TTL_MS_MAX} ms")))
        }
        _ => Ok(()),
    }
}

pub fn check_value(value: &Bytes) -> Result<(), Error> {
    check_value_within(value, VALUE_BYTES_MAX)
}

pub fn check_value_within(value: &Bytes, max: usize) -> Result<(), Error> {
    match value.len() {
        bytes if bytes > max => Err(Error::invalid(format!("the value has {bytes} bytes; the maximum is {max}"))),
        _ => Ok(()),
    }
}

pub fn check_size(command: &Command) -> Result<(), Error> {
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

pub fn check_keep(keep_ms: u64) -> Result<(), Error> {
    if (HISTORY_MS_MIN..=HISTORY_MS_MAX).contains(&keep_ms) {
        return Ok(());
    }
    Err(Error::invalid(format!("history cannot be kept for {keep_ms} ms: the limits are one second and 100 years")))
}
