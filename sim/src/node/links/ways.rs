//! Whether a link is direct, relayed or blocked. Core's [`Route`] chooses the relay and the time of the return, and
//! core's outbox notices a link that delivers nothing.
//!
//! A relayed link takes the datagrams of the direct one. It delivers for as long as both of its hops would.

use drey_core::NodeId;
use drey_core::format::FORMAT_WITH_RELAYS;
use drey_core::wire::route::{RELAY_AFTER_MS, Route};

use super::Links;
use crate::world::shared::Shared;

/// The way of the link to one peer.
#[derive(Default)]
pub(super) struct Way {
    route: Route,
    /// The host of the relay, and until when the link stays with it.
    relay: Option<(usize, u64)>,
    /// When a relay is tried next, while the peer cannot be dialed.
    relay_due_ms: Option<u64>,
    is_blocked: bool,
    /// Whether the link drops its frames.
    pub(super) swallows: bool,
    /// Whether its bandwidth is limited.
    pub(super) is_slow: bool,
}

impl Way {
    /// Returns whether a new link can come up.
    pub(super) fn connects(&self) -> bool {
        !self.is_blocked || self.relay.is_some()
    }

    pub(super) fn link_broke(&mut self, stood_ms: u64) {
        if self.relay.take().is_none() {
            self.route.direct_link_broke(stood_ms);
        }
    }
}

impl Links {
    /// Lets the links of the node on `own` follow the network. Returns the peers whose links were closed for a direct one.
    pub(crate) fn follow_network(&mut self, own: usize, shared: &Shared) -> Vec<NodeId> {
        let (network, now_ms) = (&shared.network, shared.now_ms);
        let is_relay = |host: usize| {
            shared.exchange.refuses(host) == Some(false)
                && shared.formats.get(&host).is_some_and(|(format, _)| *format >= FORMAT_WITH_RELAYS)
        };
        let mut replaced = Vec::new();
        let mut blocked = Vec::new();
        for (&id, peer) in &mut self.peers {
            let way = &mut peer.way;
            way.is_blocked = !network.connects(own, peer.host);
            way.is_slow = network.is_slow();
            way.swallows = match way.relay {
                Some((relay, _)) => {
                    !is_relay(relay) || network.swallows(own, relay) || network.swallows(relay, peer.host)
                }
                None => network.swallows(own, peer.host),
            };
            if peer.up || way.connects() {
                way.relay_due_ms = None;
            } else if now_ms >= *way.relay_due_ms.get_or_insert(now_ms + RELAY_AFTER_MS) {
                blocked.push(id);
            }
            if !way.is_blocked && way.relay.is_some_and(|(_, until_ms)| now_ms >= until_ms) && peer.up {
                peer.disconnect(now_ms);
                replaced.push(id);
            }
        }
        for id in blocked.into_iter().filter(|_| self.own.format >= FORMAT_WITH_RELAYS) {
            let direct = self.peers.iter().filter(|(_, peer)| peer.up && peer.way.relay.is_none());
            let direct: Vec<NodeId> = direct.map(|(id, _)| *id).collect();
            let relay = self.peers.get_mut(&id).and_then(|peer| peer.way.route.next_relay(&direct));
            let relay = relay.map(|relay| self.peers[&relay].host);
            let peer = self.peers.get_mut(&id).expect("it was just found");
            let connects = |relay: &usize| {
                is_relay(*relay)
                    && network.connects(own, *relay)
                    && network.connects(*relay, peer.host)
                    && !network.is_cut(own, peer.host)
            };
            peer.way.relay_due_ms = None;
            peer.way.relay = relay.filter(connects).map(|relay| (relay, now_ms + peer.way.route.relayed()));
        }
        replaced
    }

    /// Returns how often a link has shown a sign of heavy load.
    pub(crate) fn signs_of_load(&self) -> u64 {
        self.peers.values().map(|peer| peer.signs_of_load).sum()
    }

    /// Closes the links whose frames have not been acknowledged for some checks. Returns their peers.
    pub(crate) fn close_dead(&mut self, now_ms: u64, check_every_ms: u64) -> Vec<NodeId> {
        let mut dead = Vec::new();
        if now_ms >= self.checked_ms + check_every_ms {
            self.checked_ms = now_ms;
            for (&id, peer) in &mut self.peers {
                peer.signs_of_load += peer.out.iter_mut().map(|it| u64::from(it.take_sign_of_load())).sum::<u64>();
                if peer.out.iter_mut().any(|outbox| !outbox.check()) {
                    peer.disconnect(now_ms);
                    dead.push(id);
                }
            }
        }
        dead
    }
}
