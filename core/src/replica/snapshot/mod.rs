//! Snapshots: how a replica sends its group's state to a peer, and how it receives and installs
//! one.
//!
//! 1. The sender opens a view of its store and offers it to Raft. When Raft announces the snapshot,
//!    the sender reads the view in chunks and sends them ([`transfer`]), at a rate that leaves room
//!    for writes ([`pacing`]). Raft's announcement follows after the last chunk.
//! 2. The receiver stages the chunks beside its own state, which still answers reads. Once Raft has
//!    accepted the announcement, the new state replaces the old one in one step ([`install`]).
//! 3. The receiver gets the entries after the snapshot ([`catch_up`]). Those that the sender's log
//!    has dropped meanwhile wait on its disk ([`spool`]).
//!
//! The other voters keep the same view and entries, so that the next leader can continue ([`standby`]).
//! [`state`] has what both sides remember during a transfer, and [`progress`] reports it. A replica
//! whose state is wrong or lost asks its leader for a snapshot ([`replacement`]).

mod catch_up;
mod install;
pub(crate) mod pacing;
mod progress;
pub(super) mod replacement;
mod spool;
mod standby;
mod state;
mod transfer;

use drey_types::LogIndex;

use crate::replica::Replica;
use crate::replica::snapshot::catch_up::CatchUp;
use crate::replica::snapshot::install::Install;
use crate::replica::snapshot::standby::Standby;
use crate::replica::snapshot::state::{Receiving, Sending};
use crate::storage_jobs::{SnapshotMeta, Staged};

/// The snapshots that a replica sends, receives and installs.
#[derive(Default)]
pub(super) struct Snapshots {
    sending: Sending,
    catch_up: CatchUp,
    standby: Standby,
    receiving: Receiving,
    install: Option<Install>,
    pace_checked_ms: u64,
}

impl Snapshots {
    /// Continues with the chunks that the store had staged before a restart.
    pub(super) fn recovered(staged: Option<Staged>, now_ms: u64) -> Snapshots {
        let receiving = staged.map(|staged| Receiving::resumed(staged, now_ms)).unwrap_or_default();
        Snapshots { receiving, ..Snapshots::default() }
    }

    /// Returns whether all chunks of this snapshot are staged.
    pub(super) fn has_received(&self, meta: &SnapshotMeta) -> bool {
        self.receiving.has(meta)
    }

    /// Returns whether the installation of a snapshot has begun, and is not complete.
    pub(super) fn is_install_running(&self) -> bool {
        self.install.is_some()
    }

    /// Returns whether no snapshot is wanted, sent or received.
    pub(super) fn is_quiet(&self) -> bool {
        !self.sending.is_wanted() && self.sending.is_idle() && self.receiving.is_idle()
    }

    /// Each kind of work, and whether there is none of it.
    pub(super) fn idle_parts(&self) -> [(&'static str, bool); 5] {
        [
            ("a snapshot to a peer", self.sending.is_idle()),
            ("entries for a peer", self.catch_up.is_idle()),
            ("a copy of another leader", self.standby.is_idle()),
            ("a snapshot from a peer", self.receiving.is_idle()),
            ("an installation", self.install.is_none()),
        ]
    }
}

impl Replica {
    /// Returns whether Raft has a snapshot that the store does not have yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.snapshots.is_install_running() || self.raft.has_new_snapshot()
    }

    /// Returns whether the log in memory can be written to disk again. During an installation, it
    /// is ahead of the one on disk, except in the long search for divergent data.
    pub(crate) fn has_complete_log(&self) -> bool {
        self.snapshots.install.as_ref().is_none_or(|install| !install.has_intent())
    }

    /// As a leader: the index after which other members still need the log, because they are
    /// catching up.
    pub(crate) fn held_for_others(&self) -> Option<LogIndex> {
        // The spool takes all further entries of a snapshot that the log has overtaken.
        let snapshots = self.snapshots.sending.indexes().filter(|index| *index >= self.raft.truncated().0);
        snapshots.chain(self.raft.matched_by_others()).min()
    }
}
