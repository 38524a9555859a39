//! The keys by which the members of a cluster without a secret recognize each other.
//!
//! Each node has a key pair of its own, and *pins* the public key of each other member. A node
//! enforces its pins once all members support them, and the cluster has a token or an admitted
//! certificate. Before that, a pin follows the latest link. A node learns a missing pin from
//! another member, or from the program that answers at the member's address.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_core::NodeId;
use drey_core::format::FORMAT_WITH_MEMBER_KEYS;
use drey_core::limits::MEMBERS_MAX;
use drey_core::system::PeerStatus;
use drey_tls::{MemberKey, PublicKey, random_bytes};
use serde::{Deserialize, Serialize};

use super::{IdentityError, json_file};
use crate::node::roster::Roster;

pub(super) const MEMBER_KEYS_FILE: &str = "member-keys.json";
/// A node also keeps the pins of members that have joined without its knowledge.
pub(crate) const PINS_MAX: usize = 2 * MEMBERS_MAX;

/// Public keys, by the ids of their members.
pub type Pins = BTreeMap<u64, PublicKey>;

/// The key pair of a node, and its pins.
pub(crate) struct MemberKeys {
    pub own: MemberKey,
    /// `None` if the node has no files.
    path: Option<PathBuf>,
    state: Mutex<State>,
}

/// What a node requires of a peer that claims to be a certain member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// The pins are not enforced.
    Nothing,
    /// The member has no pin, so only the program at its address is believed.
    AnyKey,
    Key(PublicKey),
}

struct State {
    file: KeyFile,
    is_saved: bool,
}

#[derive(Serialize, Deserialize)]
struct KeyFile {
    seed: [u8; 32],
    pins: Pins,
    /// A starting node has links before it has read the list of members.
    is_enforced: bool,
}

impl MemberKeys {
    /// Reads the keys of the node `id`, or generates its key pair. A node that has just joined passes the pins that
    /// its cluster enforces.
    pub(crate) fn load(data_dir: Option<&Path>, id: NodeId, joined: Pins) -> Result<MemberKeys, IdentityError> {
        let path = data_dir.map(|data_dir| data_dir.join(MEMBER_KEYS_FILE));
        let saved = path.as_deref().map(json_file::load::<KeyFile>).transpose()?.flatten();
        let is_saved = saved.is_some();
        let mut file = match saved {
            Some(file) => file,
            None => {
                let seed = random_bytes().map_err(|error| IdentityError::Invalid(error.to_string()))?;
                KeyFile { seed, is_enforced: !joined.is_empty(), pins: joined }
            }
        };
        let own = MemberKey::from_seed(&file.seed);
        file.pins.insert(id.0, own.public());
        Ok(MemberKeys { own, path, state: Mutex::new(State { file, is_saved }) })
    }

    pub(crate) fn expected(&self, member: NodeId, roster: &Roster) -> Expected {
        let state = self.follow(roster);
        match state.file.pins.get(&member.0) {
            _ if !state.file.is_enforced => Expected::Nothing,
            Some(key) => Expected::Key(*key),
            None => Expected::AnyKey,
        }
    }

    /// Returns all pins, including this node's own key.
    pub(crate) fn pins(&self) -> Pins {
        self.state().file.pins.clone()
    }

    /// Returns all pins if they are enforced, and otherwise none.
    pub(crate) fn enforced_pins(&self, roster: &Roster) -> Pins {
        let state = self.follow(roster);
        if state.file.is_enforced { state.file.pins.clone() } else { Pins::new() }
    }

    /// Pins the key of a member whose link was accepted, and adopts those of its pins that this node lacks.
    pub(crate) fn pin(&self, member: NodeId, key: PublicKey, its_pins: &Pins, roster: &Roster) {
        let mut state = self.follow(roster);
        let mut pins = state.file.pins.clone();
        pins.insert(member.0, key);
        for (id, key) in its_pins {
            if pins.len() < PINS_MAX && roster.peer_status(NodeId(*id)) != PeerStatus::Removed {
                pins.entry(*id).or_insert(*key);
            }
        }
        state.is_saved &= pins == state.file.pins;
        state.file.pins = pins;
    }

    /// Saves what has changed. After a failure, the next call tries again.
    pub(crate) fn save(&self, roster: &Roster) -> Result<(), IdentityError> {
        let mut state = self.follow(roster);
        if let Some(path) = &self.path
            && !state.is_saved
        {
            json_file::save(path, &state.file)?;
            state.is_saved = true;
        }
        Ok(())
    }

    /// Brings the state up to date with the list of members, and returns it.
    fn follow(&self, roster: &Roster) -> MutexGuard<'_, State> {
        let (members, is_certain) = roster.certain_members();
        let mut state = self.state();
        let identities = members.identities();
        let restricts_access = !identities.is_empty() || identities.admitted_nodes().next().is_some();
        // A node that replays its log passes through earlier lists, so the pins never stop being enforced.
        if is_certain && members.format() >= FORMAT_WITH_MEMBER_KEYS && restricts_access {
            state.is_saved &= state.file.is_enforced;
            state.file.is_enforced = true;
        }
        let former_count = state.file.pins.len();
        state.file.pins.retain(|id, _| roster.peer_status(NodeId(*id)) != PeerStatus::Removed);
        state.is_saved &= state.file.pins.len() == former_count;
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forgets the pins of a node that continues alone, because its cluster may give their ids to other nodes.
pub(super) fn forget_pins(data_dir: &Path) -> Result<(), IdentityError> {
    let path = data_dir.join(MEMBER_KEYS_FILE);
    let Some(file) = json_file::load::<KeyFile>(&path)? else { return Ok(()) };
    json_file::save(&path, &KeyFile { pins: Pins::new(), ..file })
}
