//! Measures the round trips to peers: the time from a leader's heartbeat to the follower's
//! response. It includes the network and both executors, but no disk.
//!
//! Only one heartbeat for each peer is timed at a time, so the cost does not grow with the number
//! of groups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::internal::{Body, Envelope};
use drey_core::raft::MessageKind;
use drey_core::{GroupId, NodeId};

use super::{ExecutorMetrics, Histogram};

/// The time after which a heartbeat without a response is ignored: its group may have another
/// leader.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

/// The heartbeats of one executor that are being timed.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    peers: RefCell<BTreeMap<NodeId, PeerTimer>>,
}

#[derive(Debug)]
struct PeerTimer {
    heartbeat: Option<(GroupId, Instant)>,
    durations: Arc<Histogram>,
}

impl RoundTrips {
    /// Starts to time a message to a peer, if it is a heartbeat.
    pub(crate) fn sent(&self, to: NodeId, envelope: &Envelope, metrics: &ExecutorMetrics) {
        if !is(envelope, MessageKind::Heartbeat) {
            return;
        }
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(to).or_insert_with(|| PeerTimer { heartbeat: None, durations: metrics.add_peer(to) });
        if peer.heartbeat.is_none_or(|(_, sent)| sent.elapsed() >= GIVEN_UP_AFTER) {
            peer.heartbeat = Some((envelope.group, Instant::now()));
        }
    }

    /// Records the round trip, if a message from a peer is the response to the timed heartbeat.
    pub(crate) fn received(&self, from: NodeId, envelope: &Envelope) {
        if is(envelope, MessageKind::HeartbeatResponse)
            && let Some(peer) = self.peers.borrow_mut().get_mut(&from)
            && let Some((_, sent)) = peer.heartbeat.take_if(|(group, _)| *group == envelope.group)
        {
            peer.durations.record(sent.elapsed());
        }
    }

    /// Ignores the timed heartbeat, because the link to the peer was lost.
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

fn is(envelope: &Envelope, kind: MessageKind) -> bool {
    matches!(&envelope.body, Body::Raft(message) if message.kind() == kind)
}
