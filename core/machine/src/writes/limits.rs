//! The limits of fields that several writes have.

use bytes::Bytes;
use drey_types::encoding::writes::limits::check_value_within;
use drey_types::error::Error;
use drey_types::limits::VALUE_BYTES_MAX;
use drey_types::small_limits;

use crate::applier::Applier;

impl Applier<'_> {
    /// Checks a value that no leader has checked, by the rules of its entry.
    pub(super) fn check_value(&self, value: &Bytes) -> Result<(), Error> {
        check_value_within(value, if self.has_bounds() { VALUE_BYTES_MAX } else { small_limits::VALUE_BYTES_MAX })
    }
}
