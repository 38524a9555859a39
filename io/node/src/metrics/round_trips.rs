//! Measures the round trips to peers: the time from a leader's heartbeat to the follower's
//! response. It includes the network and both executors, but no disk.
//!
//! Only one heartbeat for each peer is timed at a time, so the cost does not grow with the number
//! of groups. It has a mark, because a slow link still has the responses to earlier ones on their way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::NodeId;
use drey_core::raft::MessageKind;
use drey_core::raft::marks::{mark_heartbeat, take_heartbeat_mark};
use drey_core::wire::{Body, Envelope};

use super::{ExecutorMetrics, Histogram};

/// The time after which a heartbeat without a response is ignored: its group may have another
/// leader.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

/// The heartbeats of one executor that are being timed.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    peers: RefCell<BTreeMap<NodeId, PeerTimer>>,
    last_mark: Cell<u32>,
}

#[derive(Debug)]
struct PeerTimer {
    heartbeat: Option<(u32, Instant)>,
    durations: Arc<Histogram>,
}

impl RoundTrips {
    /// Starts to time a message that is about to be sent to a peer, if it is a heartbeat.
    pub(crate) fn start(&self, to: NodeId, envelope: &mut Envelope, metrics: &ExecutorMetrics) {
        let Body::Raft(message) = &mut envelope.body else { return };
        if message.kind() != MessageKind::Heartbeat {
            return;
        }
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(to).or_insert_with(|| PeerTimer { heartbeat: None, durations: metrics.add_peer(to) });
        if peer.heartbeat.is_none_or(|(_, sent)| sent.elapsed() >= GIVEN_UP_AFTER) {
            self.last_mark.set(self.last_mark.get().wrapping_add(1));
            mark_heartbeat(message, self.last_mark.get());
            peer.heartbeat = Some((self.last_mark.get(), Instant::now()));
        }
    }

    /// Records the round trip, if a message from a peer is the response to the timed heartbeat.
    pub(crate) fn received(&self, from: NodeId, envelope: &mut Envelope) {
        if let Body::Raft(message) = &mut envelope.body
            && let Some(mark) = take_heartbeat_mark(message)
            && let Some(peer) = self.peers.borrow_mut().get_mut(&from)
            && let Some((_, sent)) = peer.heartbeat.take_if(|(timed, _)| *timed == mark)
        {
            peer.durations.record(sent.elapsed());
        }
    }

    /// Ignores the timed heartbeat, because it was not sent, or the link to the peer was lost.
    pub(crate) fn lost(&self, peer: NodeId) {
        if let Some(peer) = self.peers.borrow_mut().get_mut(&peer) {
            peer.heartbeat = None;
        }
    }

    /// Forgets a peer that is no longer a member.
    pub(crate) fn forget(&self, peer: NodeId, metrics: &ExecutorMetrics) {
        self.peers.borrow_mut().remove(&peer);
        metrics.remove_peer(peer);
    }
}
