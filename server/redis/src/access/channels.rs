//! The channels of a restricted user. Without rules for them, its grants cover channels as if they were keys.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::system::access::BucketRights;
use drey_service::pattern::Pattern;

use crate::hub::{CHANNEL_BYTES_MAX, SENTINEL_CHANNELS};

fn matches_any(patterns: &[Bytes], channel: &[u8]) -> bool {
    let matches = |pattern: &Bytes| {
        // Most patterns differ in their literal beginning, which is much quicker to compare.
        let mut beginning = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte)).zip(channel);
        beginning.all(|(one, other)| one == other)
            && channel.len() <= 2 * CHANNEL_BYTES_MAX
            && Pattern::new(pattern.clone()).matches(channel)
    };
    patterns.iter().any(|pattern| pattern == "*" || matches(pattern))
}

pub(crate) fn may_publish(rights: &BucketRights, channel: &[u8]) -> bool {
    rights.channels.as_ref().map_or_else(|| rights.write.contains(channel), |patterns| matches_any(patterns, channel))
}

/// Returns whether the user may get what clients publish on a channel.
pub(crate) fn may_receive(rights: &BucketRights, channel: &[u8]) -> bool {
    rights.channels.as_ref().map_or_else(|| rights.read.contains(channel), |patterns| matches_any(patterns, channel))
}

pub(crate) fn may_subscribe(rights: &BucketRights, name: &Bytes, is_pattern: bool) -> bool {
    match &rights.channels {
        _ if SENTINEL_CHANNELS.iter().any(|own| own == name) => true,
        // As in Redis, a pattern must be allowed literally.
        Some(patterns) if is_pattern => patterns.iter().any(|pattern| pattern == "*" || pattern == name),
        // Notifications and invalidations are filtered by their keys.
        None if name.starts_with(b"__key") || name == "__redis__:invalidate" => true,
        None if is_pattern => {
            KeyRange::prefix(Pattern::new(name.clone()).prefix()).is_ok_and(|it| rights.read.covers(&it))
        }
        _ => may_receive(rights, name),
    }
}
