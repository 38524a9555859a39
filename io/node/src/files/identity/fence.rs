//! The files about a node's region: its name, and the fence that a forced promotion has put on the node.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{IdentityError, json_file};

pub(super) const FENCE_FILE: &str = "fenced.json";
/// This file outlasts the node's identity, so that a node that joins again stays in its region.
const REGION_FILE: &str = "region.json";

/// A forced promotion that has replaced a node. The node never serves from its present files again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced {
    /// The region that was promoted.
    pub region: String,
    /// The epoch that the promotion began.
    pub epoch: u64,
    /// The address of the member that has told of it.
    pub address: String,
    /// If the node belongs to that region, and rejoins by itself: the members that rejoin before it.
    pub rejoins_after: Option<Vec<String>>,
    /// Whether the node has joined with `--non-voting`, which its later starts need not repeat.
    #[serde(default)]
    pub never_votes: bool,
}

impl Fenced {
    /// Returns the fence of a data directory, if it has one.
    pub fn of(data_dir: &Path) -> Result<Option<Fenced>, IdentityError> {
        json_file::load(&data_dir.join(FENCE_FILE))
    }

    /// Saves the fence, durably.
    pub(crate) fn save(&self, data_dir: &Path) -> Result<(), IdentityError> {
        json_file::save(&data_dir.join(FENCE_FILE), self)
    }

    /// Fails if a data directory has a fence.
    pub(crate) fn check_absent(data_dir: &Path) -> Result<(), IdentityError> {
        Fenced::of(data_dir)?.map_or(Ok(()), |fenced| Err(IdentityError::Contradiction(fenced.explain())))
    }

    /// Says why the node does not serve.
    pub fn explain(&self) -> String {
        let consequence = match self.rejoins_after {
            Some(_) => "It is a member of that region, and waits to copy its data",
            None => "It may have acknowledged writes that the cluster lacks",
        };
        format!("region {} was promoted by force, so this node is fenced. {consequence}", self.region)
    }
}

/// Returns the region of the node in a data directory. `wanted` replaces the one of earlier starts.
pub fn remember_region(data_dir: &Path, wanted: Option<&str>) -> Result<Option<String>, IdentityError> {
    let path = data_dir.join(REGION_FILE);
    let saved: Option<String> = json_file::load(&path)?;
    match wanted {
        Some(wanted) if saved.as_deref() != Some(wanted) => {
            json_file::save(&path, &wanted).map(|()| Some(wanted.to_owned()))
        }
        _ => Ok(saved),
    }
}
