//! Marks on heartbeats, by which a caller finds the response to one of them.
//!
//! A follower returns the context of a heartbeat unchanged. A mark is added to it when the message has left core, and
//! is removed before the response enters core.

use super::{Message, MessageKind};

const MARK_BYTES: usize = size_of::<u32>();
/// A heartbeat's own context is empty, or that of a read index.
const READ_CONTEXT_BYTES: usize = size_of::<u128>();

/// Adds a mark to a heartbeat.
pub fn mark_heartbeat(heartbeat: &mut Message, mark: u32) {
    debug_assert!(heartbeat.kind() == MessageKind::Heartbeat);
    heartbeat.0.context = [&heartbeat.0.context[..], &mark.to_le_bytes()].concat().into();
}

/// Removes and returns the mark of a message, if it is the response to a marked heartbeat.
pub fn take_heartbeat_mark(message: &mut Message) -> Option<u32> {
    if message.kind() != MessageKind::HeartbeatResponse || message.0.context.len() % READ_CONTEXT_BYTES != MARK_BYTES {
        return None;
    }
    let context = &mut message.0.context;
    Some(u32::from_le_bytes(context.split_off(context.len() - MARK_BYTES)[..].try_into().ok()?))
}
