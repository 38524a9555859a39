//! Keeps a node's members, identities and format current while its replica of the system group does not
//! advance, for example because its disk is full.
//!
//! The node then reads them from the group's leader, several times a second. So it refuses a revoked
//! token like any other node, and still serves the valid ones.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use drey_core::operation::{ReadOp, Reply};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::replica::lag::Lag;
use drey_core::replica::readiness::ReplicaReadiness;
use drey_core::replica::report::ReplicaReport;
use drey_core::system::Members;
use drey_core::{Error, NodeId};
use futures_lite::FutureExt;

use super::handle::ShardHandle;
use crate::threads::mailbox;

/// The time between the starts of two reads.
const READ_EVERY_MS: u64 = 300;
/// A read may have to wait for an election.
const READ_TIMEOUT_MS: u64 = 4_000;

/// The two sources of the members.
#[derive(Default)]
pub(crate) struct CurrentMembers {
    /// The members from this node's replica.
    own: Option<Arc<Members>>,
    /// The members from the leader, while they are newer.
    read: Option<Arc<Members>>,
    reading: Option<mailbox::Reply<Result<Reply, Error>>>,
    read_at_ms: u64,
    /// Whether the last read has failed, and the replica still needs one.
    has_failed: bool,
    /// Whether either source was current at some time since the start.
    has_caught_up: bool,
}

impl CurrentMembers {
    /// Takes the members from this node's replica. Returns them unless newer ones are known.
    pub(crate) fn take_own(&mut self, own: Arc<Members>) -> Option<Arc<Members>> {
        self.read.take_if(|read| read.changes() <= own.changes());
        self.own = Some(Arc::clone(&own));
        self.read.is_none().then_some(own)
    }

    /// Continues to read the members if the replica is behind. Returns them if they have changed.
    pub(crate) fn follow(
        &mut self,
        replica: &ReplicaReadiness,
        handle: &ShardHandle,
        now_ms: u64,
    ) -> Option<Arc<Members>> {
        self.has_caught_up |= replica.is_served;
        let mut news = None;
        // This needs no waker, because the next report of the shard looks again.
        if let Some(reading) = &mut self.reading
            && let Poll::Ready(answer) = reading.poll(&mut Context::from_waker(Waker::noop()))
        {
            self.reading = None;
            self.has_failed = true;
            if let Ok(Ok(Reply::Members { members, .. })) = answer {
                self.has_failed = false;
                self.has_caught_up = true;
                news = self.take_read(members, handle.node.node_id());
            }
        }
        if replica.report.lag == Lag::None && self.read.is_none() {
            self.has_failed = false;
        } else if self.reading.is_none() && now_ms >= self.read_at_ms {
            self.read_at_ms = now_ms + READ_EVERY_MS;
            self.reading = Some(handle.read_for_node(SYSTEM_GROUP, ReadOp::Members, READ_TIMEOUT_MS));
        }
        news
    }

    fn take_read(&mut self, read: Arc<Members>, node: NodeId) -> Option<Arc<Members>> {
        // A node learns of its own removal from the refusal of a link, and then stops.
        read.get(node)?;
        let newer = self.own.as_ref().is_none_or(|own| own.changes() < read.changes()).then_some(read);
        let former = std::mem::replace(&mut self.read, newer);
        if former == self.read { None } else { self.read.clone().or_else(|| self.own.clone()) }
    }

    /// Returns whether the node can rely on its members. One that has lost its quorum does, because it
    /// serves only local reads.
    pub(crate) fn are_current(&self, replica: &ReplicaReport) -> bool {
        let are_in_doubt = replica.lag == Lag::Stalled && self.has_failed && replica.has_leader && !replica.is_cut_off;
        self.has_caught_up && !are_in_doubt
    }
}
