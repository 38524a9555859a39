//! Decides when a link goes through a third member.
//!
//! A firewall or a route can fail between two members, and only in one direction, while both still reach the others.
//! Then one of those *relays* the link: it connects to the peer, and copies bytes in both directions. The handshake and
//! TLS are between the two ends, so all features work over such a link, and the peer need not know of the relay.

use drey_types::NodeId;
use drey_types::mutation::{Mutation, is_on};

use crate::config::Timing;

/// How long a peer must be out of reach before a relay is tried, and the time between two tries.
pub const RELAY_AFTER_MS: u64 = 500;
/// How long a relayed link is used before the direct one is tried again: at first, and at most.
const HOLD_MS_MIN: u64 = 2_000;
const HOLD_MS_MAX: u64 = 120_000;
/// A direct link that breaks sooner has a route that connects but does not deliver, or that keeps failing.
const STEADY_MS_MIN: u64 = 30_000;

/// Returns the time between two checks of a link. A link is dead after about two and a half election timeouts.
pub fn check_every_ms(timing: &Timing) -> u64 {
    timing.election_ms() * 2 / 5
}

/// The choice of a relay for one peer.
#[derive(Clone, Debug, Default)]
pub struct Route {
    last_relay: Option<NodeId>,
    hold_ms: u64,
}

impl Route {
    /// Returns the member to try next. `linked` are those to which this node has a direct link, in ascending order.
    pub fn next_relay(&mut self, linked: &[NodeId]) -> Option<NodeId> {
        if is_on(Mutation::LinksNotRelayed) {
            return None;
        }
        self.last_relay = linked.iter().find(|relay| Some(**relay) > self.last_relay).or(linked.first()).copied();
        self.last_relay
    }

    /// Notes that a direct link broke after this time.
    pub fn direct_link_broke(&mut self, stood_ms: u64) {
        if stood_ms >= STEADY_MS_MIN {
            self.hold_ms = 0;
        }
    }

    /// Notes that a relayed link is up, and returns how long to use it before the direct one is tried again. Each
    /// change of the link loses messages, so the time doubles until a direct link has been steady.
    pub fn relayed(&mut self) -> u64 {
        self.hold_ms = (2 * self.hold_ms).clamp(HOLD_MS_MIN, HOLD_MS_MAX);
        self.hold_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_linked_member_is_tried_in_turn() {
        let mut route = Route::default();
        assert_eq!(route.next_relay(&[]), None);
        let tried = [(); 3].map(|()| route.next_relay(&[NodeId(2), NodeId(5)]).map(|relay| relay.0));
        assert_eq!(tried, [Some(2), Some(5), Some(2)]);
    }

    #[test]
    fn a_direct_link_that_keeps_breaking_is_tried_less_often() {
        let mut route = Route::default();
        let mut hold_after = |stood_ms| {
            route.direct_link_broke(stood_ms);
            route.relayed()
        };
        assert_eq!([60_000, 3_000, 3_000, 60_000].map(&mut hold_after), [2_000, 4_000, 8_000, 2_000]);
    }
}
