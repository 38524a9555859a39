//! The limits of a write of functions.

use bytes::Bytes;

use crate::error::Error;
use crate::small_limits::VALUE_BYTES_MAX;

pub fn validate(functions: &Bytes) -> Result<(), Error> {
    match functions.len() {
        0..=VALUE_BYTES_MAX => Ok(()),
        bytes => Err(Error::invalid(format!(
            "the functions of the bucket would have {bytes} bytes; the maximum is {VALUE_BYTES_MAX}"
        ))),
    }
}
