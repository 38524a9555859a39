//! The choice of a storage engine.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The storage engine of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// An LSM tree on disk.
    #[default]
    Lsm,
    /// A B-tree in one file: its reads are cheaper, and its writes more expensive.
    Btree,
    /// In memory. After a restart, the data comes from the log, as far as the log reaches back.
    Memory,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Engine::Lsm => "lsm",
            Engine::Btree => "btree",
            Engine::Memory => "memory",
        })
    }
}
