//! The list of members as this node knows it: at first from its identity, later from the system
//! group.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use drey_core::NodeId;
use drey_core::system::Members;
use drey_core::system::PeerStatus;

/// The list of members. The shard of the system group updates it, and all shards read it.
pub(crate) struct Roster {
    known: Mutex<MemberList>,
    /// The version of the list in `known`. Calls read it without taking the lock.
    changes: AtomicU64,
    is_alone: AtomicBool,
    is_current: AtomicBool,
}

struct MemberList {
    members: Arc<Members>,
    /// Whether the list is from the system group. If so, an id that is not in it belongs to a
    /// removed member.
    certain: bool,
}

impl Roster {
    /// Creates the list with which the node was founded or joined.
    pub(crate) fn new(members: Members) -> Roster {
        let changes = AtomicU64::new(members.changes());
        let is_alone = AtomicBool::new(members.iter().count() == 1);
        let known = Mutex::new(MemberList { members: Arc::new(members), certain: false });
        Roster { known, changes, is_alone, is_current: AtomicBool::new(false) }
    }

    /// Replaces the list by that of the system group.
    pub(crate) fn learn(&self, members: Arc<Members>) {
        self.changes.store(members.changes(), Ordering::Relaxed);
        self.is_alone.store(members.iter().count() == 1, Ordering::Relaxed);
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = MemberList { members, certain: true };
    }

    /// Returns whether the list has everything that the system group had decided before this node
    /// started, and has followed the group since then while it could reach a quorum.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub(crate) fn set_current(&self, is_current: bool) {
        self.is_current.store(is_current, Ordering::Release);
    }

    /// Returns all members.
    pub(crate) fn members(&self) -> Arc<Members> {
        Arc::clone(&self.known.lock().unwrap_or_else(PoisonError::into_inner).members)
    }

    /// Returns all members, and whether the list is from the system group.
    pub(crate) fn certain_members(&self) -> (Arc<Members>, bool) {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        (Arc::clone(&known.members), known.certain)
    }

    /// Returns the version of the list, which grows with each change.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Returns whether this node is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.is_alone.load(Ordering::Relaxed)
    }

    /// Returns whether a node is a member, was removed, or is unknown.
    pub(crate) fn peer_status(&self, id: NodeId) -> PeerStatus {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        match known.members.peer_status(id) {
            PeerStatus::Removed if !known.certain => PeerStatus::Unknown,
            peer_status => peer_status,
        }
    }
}
