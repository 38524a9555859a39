//! `positions.json`: the positions of this node's groups, saved outside of the store. With this
//! file and the log, the node can remain a member if its store is damaged: see
//! [`drey_core::recovery::lost_store`].
//!
//! Older versions of drey do not update the file. So it names the start of the node that wrote it,
//! and is ignored if there was another start since.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use drey_core::recovery::lost_store::Positions;
use drey_core::storage_jobs::SnapshotMeta;
use drey_core::system::Members;
use drey_core::{GroupId, LogIndex, Term};
use serde::{Deserialize, Serialize};

use super::damaged_store::DamagedStore;
use super::identity::{IdentityError, json_file};

const FILE: &str = "positions.json";

#[derive(Debug, Serialize, Deserialize)]
struct SavedPositions {
    /// The epoch of the log, which each start raises.
    epoch: u32,
    groups: BTreeMap<u32, Position>,
    members: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Position {
    index: u64,
    term: u64,
    configuration: String,
}

/// The file, which the storage threads of all shards update.
#[derive(Debug)]
pub(crate) struct PositionsFile {
    path: PathBuf,
    epoch: u32,
    positions: Mutex<Positions>,
    damaged: Option<DamagedStore>,
}

impl PositionsFile {
    /// Reads the file when the node starts.
    pub(crate) fn open(data_dir: &Path, epoch: u32, groups: u32) -> PositionsFile {
        let positions = load(data_dir, epoch).unwrap_or_default();
        let damaged = DamagedStore::find(data_dir, groups);
        PositionsFile { path: data_dir.join(FILE), epoch, positions: Mutex::new(positions), damaged }
    }

    /// Takes the positions that a shard starts with. [`Self::confirm`] saves them.
    pub(crate) fn start_with(&self, found: Positions) {
        self.positions.lock().unwrap_or_else(PoisonError::into_inner).update(found);
    }

    /// Marks the file as written by this start, which has succeeded.
    pub(crate) fn confirm(&self) -> Result<(), IdentityError> {
        self.save(&self.positions.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Saves the latest positions of a shard. They are on disk when this returns.
    pub(crate) fn update(&self, latest: Positions) -> Result<(), IdentityError> {
        let mut positions = self.positions.lock().unwrap_or_else(PoisonError::into_inner);
        if positions.update(latest) { self.save(&positions) } else { Ok(()) }
    }

    /// Records the data that a shard's store has on disk: see [`DamagedStore::persisted`].
    pub(crate) fn persisted(&self, applied: &[(GroupId, LogIndex)]) {
        self.damaged.iter().for_each(|damaged| damaged.persisted(applied));
    }

    fn save(&self, positions: &Positions) -> Result<(), IdentityError> {
        let position = |(group, position): (&GroupId, &SnapshotMeta)| {
            let configuration = BASE64_STANDARD.encode(&position.configuration);
            (group.0, Position { index: position.index.0, term: position.term.0, configuration })
        };
        let members = positions.members.as_ref().map(|members| BASE64_STANDARD.encode(members.encode()));
        let groups = positions.groups.iter().map(position).collect();
        json_file::save(&self.path, &SavedPositions { epoch: self.epoch, groups, members })
    }
}

/// Reads the positions that the last run of a node saved. `epoch` is the epoch of its next start.
pub(crate) fn load(data_dir: &Path, epoch: u32) -> Option<Positions> {
    // The file is optional: without it, the node can still be replaced.
    let note: SavedPositions = json_file::load(&data_dir.join(FILE)).ok().flatten()?;
    if note.epoch.checked_add(1) != Some(epoch) {
        return None;
    }
    let position = |(group, position): (u32, Position)| {
        let configuration = BASE64_STANDARD.decode(position.configuration).ok()?.into();
        let (index, term) = (LogIndex(position.index), Term(position.term));
        Some((GroupId(group), SnapshotMeta { index, term, configuration }))
    };
    let groups = note.groups.into_iter().map(position).collect::<Option<_>>()?;
    let members = match note.members {
        Some(members) => Some(Members::decode(BASE64_STANDARD.decode(members).ok()?.into()).ok()?.into()),
        None => None,
    };
    Some(Positions { groups, members })
}
