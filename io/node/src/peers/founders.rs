//! Keeps a founder without data out of its cluster until all other founders have accepted it.
//!
//! A node that may have lost its disk cannot tell whether its cluster is new. If it formed a
//! majority with others like it, they would serve an empty store while the last member has the data.
//! A founder refuses a node whose earlier data directory it has met. So the cluster is new only if
//! every founder accepts the handshake.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_core::NodeId;

use crate::files::identity::Identity;

/// Which founders a node without data needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoundingQuorum {
    Majority,
    #[cfg_attr(not(feature = "join"), expect(dead_code, reason = "only a node that replaces a member needs all"))]
    All,
}

/// The founders that have yet to accept this node. It has no links until there are none.
#[derive(Debug, Default)]
pub(crate) struct AwaitedFounders(Mutex<BTreeSet<NodeId>>);

impl AwaitedFounders {
    pub(crate) fn new(identity: &Identity, quorum: FoundingQuorum) -> AwaitedFounders {
        let others: Vec<_> = identity.members.iter().filter(|member| member.id != identity.node).collect();
        if quorum == FoundingQuorum::Majority || others.is_empty() {
            return AwaitedFounders::default();
        }
        let founders = others.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(",");
        tracing::warn!(founders, "the node has no data: with --replace-lost, it serves once all founders are new too");
        AwaitedFounders(Mutex::new(others.iter().map(|member| NodeId(member.id)).collect()))
    }

    /// Records that a founder has accepted a handshake that this node began.
    pub(crate) fn accepted_by(&self, founder: NodeId) {
        let mut awaited = self.awaited();
        if awaited.remove(&founder) && awaited.is_empty() {
            tracing::info!("all founders have accepted this node: the cluster is new");
        }
    }

    /// Returns whether the node may have links.
    pub(crate) fn have_all_accepted(&self) -> bool {
        self.awaited().is_empty()
    }

    fn awaited(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
