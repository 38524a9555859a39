//! Measures a reply while it is built.
//!
//! Most replies only refer to what their task has read, and are measured before they are encoded. This
//! is for those that copy it, or that describe a few stored bytes with many values.

use drey_core::limits::TASK_REPLY_BYTES_MAX;

use crate::refusal::Refusal;
use crate::value::Value;

/// The bytes that a reply may still get.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room(usize);

impl Room {
    pub(crate) const WHOLE: Room = Room(TASK_REPLY_BYTES_MAX);

    /// Takes room for a string, before it is made.
    pub(crate) fn take_string(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.take(Value::FRAME_BYTES + bytes)
    }

    pub(crate) fn take_value(&mut self, value: &Value) -> Result<(), Refusal> {
        self.take(value.size(Value::FRAME_BYTES))
    }

    fn take(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| {
            let max = TASK_REPLY_BYTES_MAX >> 20;
            Refusal::limit(format_args!("the reply is too large: the maximum is {max} MiB. Ask for less at a time"))
        })?;
        Ok(())
    }
}
