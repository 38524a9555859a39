//! The unique id of a cluster that several members found together.
//!
//! Founders start in any order, and each one needs an id for its log and its handshakes at once. So
//! they compute the *founding id* from the list of initial members, and two clusters with the same
//! list have the same one. As soon as the system group has a leader, that leader draws a unique
//! id. People and clients see that one. The other members learn it from handshakes.
//!
//! The leader shows and saves its id only when it has told a majority. If it failed earlier, the next
//! leader would draw another one, and clients that had seen the first would refuse all nodes.
//!
//! A cluster keeps its founding id if a single node founded it, which draws that id at random, or
//! if an older version took part.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drey_core::placement::SYSTEM_GROUP;
use drey_core::wire::handshake::AnnouncedId;
use drey_core::{ClusterId, NodeId};
use xxhash_rust::xxh3::xxh3_128;

use super::dial;
use crate::files::identity::{Identity, IdentityError};
use crate::runtime;
use crate::shard::handle::ShardHandle;
use crate::status::NodeStatus;

/// How often a founder without an id looks for a leader.
const PAUSE: Duration = Duration::from_millis(20);
/// The longest pause between two rounds of questions to the other founders.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What a node knows about the id of its cluster.
pub(crate) struct ClusterIdAgreement {
    founding: ClusterId,
    data_dir: Option<PathBuf>,
    state: Mutex<State>,
}

struct State {
    /// `None` until the founders have agreed.
    id: Option<ClusterId>,
    /// Whether this node has drawn the id, and has yet to tell a majority.
    is_hidden: bool,
    /// What each peer said in its latest handshake.
    peers: BTreeMap<NodeId, AnnouncedId>,
}

impl ClusterIdAgreement {
    pub(crate) fn new(identity: &Identity, data_dir: Option<PathBuf>) -> ClusterIdAgreement {
        let state = Mutex::new(State { id: identity.agreed_cluster(), is_hidden: false, peers: BTreeMap::new() });
        ClusterIdAgreement { founding: identity.cluster(), data_dir, state }
    }

    /// Returns the id, unless the founders have not agreed yet.
    pub(crate) fn agreed(&self) -> Option<ClusterId> {
        let state = self.state();
        state.id.filter(|_| !state.is_hidden)
    }

    /// Returns the id to show: until the founders have agreed, the founding id.
    pub(crate) fn shown(&self) -> ClusterId {
        self.agreed().unwrap_or(self.founding)
    }

    /// Returns what this node says in a handshake.
    pub(crate) fn announced(&self) -> AnnouncedId {
        self.state().id.map_or(AnnouncedId::Pending, AnnouncedId::Agreed)
    }

    /// Returns whether a peer runs a version that knows only the founding id.
    #[cfg(feature = "join")]
    pub(crate) fn is_unknown_to(&self, peer: NodeId) -> bool {
        self.state().peers.get(&peer) == Some(&AnnouncedId::Unsupported)
    }

    /// Records the id that a member announced in an accepted handshake.
    pub(crate) fn record_announced(&self, peer: NodeId, announced: AnnouncedId, members: usize) {
        let mut state = self.state();
        state.peers.insert(peer, announced);
        let AnnouncedId::Agreed(id) = announced else { return };
        // Founders get different ids only if a leader fails right after it has drawn one, and the
        // next leader reaches no founder that knows it. The majority is right then.
        let has_majority = 2 * state.peers.values().filter(|other| **other == announced).count() > members;
        // A hidden id gives way, because clients may have seen that of the peer.
        let gives_way = state.is_hidden || state.id.is_none_or(|own| own == self.founding);
        if id != self.founding && state.id != Some(id) && (gives_way || has_majority) {
            self.adopt(&mut state, id);
        }
    }

    /// Takes an id, unless a peer has told one. `may_draw` means that this node leads, and that a
    /// majority has just answered.
    fn decide(&self, may_draw: bool, random: ClusterId) {
        let mut state = self.state();
        if state.id.is_some() {
            return;
        }
        if state.peers.values().any(|announced| *announced != AnnouncedId::Pending) {
            // Clients may know the cluster by its founding id.
            self.adopt(&mut state, self.founding);
        } else if may_draw {
            (state.id, state.is_hidden) = (Some(random), true);
        }
    }

    /// Shows the id that this node has drawn, unless it has taken another one since.
    fn show_drawn(&self) {
        let mut state = self.state();
        if let Some(id) = state.id.filter(|_| state.is_hidden) {
            self.adopt(&mut state, id);
        }
    }

    fn adopt(&self, state: &mut State, id: ClusterId) {
        (state.id, state.is_hidden) = (Some(id), false);
        let save = |data_dir: &PathBuf| Identity::save_agreed_cluster(data_dir, id);
        if let Err::<(), IdentityError>(error) = self.data_dir.as_ref().map_or(Ok(()), save) {
            tracing::warn!(%error, "cannot save the id of the cluster: after a restart, the peers tell it again");
        }
        tracing::info!(cluster = %id, "the members have agreed on the id of their cluster");
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Agrees with the other founders on the id, unless this node has one.
///
/// The id cannot be a write to the system group: with a founder of an older version, the cluster
/// keeps a format that has no such write.
pub(crate) async fn agree(handle: &ShardHandle) {
    let shared = &handle.node.shared;
    // Both numbers are random. The id is public, so it must not reveal them.
    let random = ClusterId(xxh3_128(&(shared.process ^ shared.identity.incarnation).to_le_bytes()));
    let mut pause = PAUSE;
    while shared.cluster_id.state().id.is_none() {
        runtime::sleep(pause).await;
        let Some((leader, status)) = system_leader(handle).await else { continue };
        // A new handshake tells what a peer knows now.
        let mut answers = 1;
        for peer in status.members.iter().filter(|member| status.reachable.contains(&member.id)) {
            if shared.cluster_id.agreed().is_none()
                && (leader == status.node || leader == peer.id || pause == PAUSE_MAX)
            {
                answers += usize::from(dial::exchange_handshakes(handle, peer).await);
            }
        }
        let leads = |leader| leader == status.node;
        let still_leads = leads(leader) && system_leader(handle).await.is_some_and(|(leader, _)| leads(leader));
        shared.cluster_id.decide(still_leads && 2 * answers > status.members.len(), random);
        pause = PAUSE_MAX.min(2 * pause);
    }
    while shared.cluster_id.agreed().is_none() {
        if tell_majority(handle).await {
            shared.cluster_id.show_drawn();
        } else {
            runtime::sleep(PAUSE_MAX).await;
        }
    }
}

/// Exchanges handshakes with all reachable members. Returns whether they are a majority with this node.
async fn tell_majority(handle: &ShardHandle) -> bool {
    let Ok(status) = handle.status().await else { return false };
    let mut told = 1;
    for peer in status.members.iter().filter(|member| status.reachable.contains(&member.id)) {
        told += usize::from(dial::exchange_handshakes(handle, peer).await);
    }
    2 * told > status.members.len()
}

/// Returns the leader of the system group, if there is one, and the status of this node.
async fn system_leader(handle: &ShardHandle) -> Option<(NodeId, NodeStatus)> {
    let status = handle.status().await.ok()?;
    let leader = status.groups.iter().find(|(_, group)| group.group == SYSTEM_GROUP)?.1.leader?;
    Some((leader, status))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tempfile::TempDir;

    use super::*;
    use crate::files::identity::FoundingMember;
    use crate::store::Engine;

    const DRAWN: ClusterId = ClusterId(7);
    const OF_PEERS: ClusterId = ClusterId(8);

    fn start(data_dir: &Path) -> ClusterIdAgreement {
        ClusterIdAgreement::new(&Identity::of(data_dir).unwrap().unwrap(), Some(data_dir.to_owned()))
    }

    /// One of three founders, which has drawn an id and has told nobody.
    fn leader() -> (ClusterIdAgreement, TempDir) {
        let data_dir = TempDir::new().unwrap();
        let founders =
            ["a", "b", "c"].map(|name| FoundingMember { name: name.into(), address: format!("{name}:9000") });
        Identity::found(founders.into(), 0, 1, Engine::Lsm).unwrap().save(data_dir.path()).unwrap();
        let leader = start(data_dir.path());
        leader.decide(true, DRAWN);
        (leader, data_dir)
    }

    #[test]
    fn a_restart_keeps_a_drawn_id_only_if_it_was_shown() {
        let (leader, data_dir) = leader();
        assert_eq!((leader.announced(), leader.agreed()), (AnnouncedId::Agreed(DRAWN), None));
        assert_eq!(start(data_dir.path()).agreed(), None);
        leader.show_drawn();
        assert_eq!((leader.agreed(), start(data_dir.path()).agreed()), (Some(DRAWN), Some(DRAWN)));
    }

    #[test]
    fn a_hidden_id_gives_way_to_that_of_one_peer() {
        let (leader, data_dir) = leader();
        leader.record_announced(NodeId(2), AnnouncedId::Agreed(OF_PEERS), 3);
        leader.show_drawn();
        assert_eq!((leader.agreed(), start(data_dir.path()).agreed()), (Some(OF_PEERS), Some(OF_PEERS)));
    }

    #[test]
    fn a_shown_id_gives_way_only_to_that_of_a_majority() {
        let (leader, _data_dir) = leader();
        leader.show_drawn();
        leader.record_announced(NodeId(2), AnnouncedId::Agreed(OF_PEERS), 3);
        assert_eq!(leader.agreed(), Some(DRAWN));
        leader.record_announced(NodeId(3), AnnouncedId::Agreed(OF_PEERS), 3);
        assert_eq!(leader.agreed(), Some(OF_PEERS));
    }
}
