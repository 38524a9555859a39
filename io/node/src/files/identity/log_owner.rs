//! The mark in a log's directory that names its node. A log that was lost, or that is looked for in
//! the wrong directory, must not pass for a new log.

use std::fs;
use std::path::Path;

use drey_core::log::SegmentId;
use serde::{Deserialize, Serialize};

use super::{IDENTITY_FILE, Identity, IdentityError, json_file};
use crate::files::private_files;

/// The file of the mark, in the log's directory.
pub(super) const LOG_OWNER_FILE: &str = "owner.json";

/// The node that a log belongs to.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogOwner {
    pub cluster: String,
    pub node: u64,
    pub incarnation: u64,
}

impl Identity {
    /// Checks that the log in a directory belongs to this node.
    pub(crate) fn check_log_owner(&self, log_dir: &Path) -> Result<(), IdentityError> {
        let path = log_dir.join(LOG_OWNER_FILE);
        let Some(owner) = json_file::load::<LogOwner>(&path)? else {
            return Err(IdentityError::Lost(format!(
                "the log of this node is not in {}: set --log-dir to its directory. Without its log, the node has \
                 lost data and cannot start",
                log_dir.display()
            )));
        };
        if owner != self.log_owner() {
            let log_dir = log_dir.display();
            return Err(IdentityError::Log(format!("the log in {log_dir} belongs to another node or data directory")));
        }
        Ok(())
    }

    /// Marks the directory of a new log as that of this node, and creates it if necessary.
    pub(crate) fn mark_log(&self, log_dir: &Path, data_dir: &Path) -> Result<(), IdentityError> {
        private_files::create_dir_all(log_dir).map_err(|source| IdentityError::Io {
            operation: "create the log's directory",
            path: log_dir.to_owned(),
            source,
        })?;
        let mut entries = fs::read_dir(log_dir).map_err(|source| IdentityError::Io {
            operation: "list",
            path: log_dir.to_owned(),
            source,
        })?;
        if entries
            .any(|entry| entry.is_ok_and(|entry| SegmentId::parse(&entry.file_name().to_string_lossy()).is_some()))
        {
            return Err(IdentityError::Lost(format!(
                "{} contains a log, but {} is missing: restore it from a backup, or start a new node with empty \
                 directories",
                log_dir.display(),
                data_dir.join(IDENTITY_FILE).display()
            )));
        }
        json_file::save(&log_dir.join(LOG_OWNER_FILE), &self.log_owner())?;
        // After a crash, the log's directory must exist if the identity does.
        json_file::sync_parent(log_dir)
    }

    fn log_owner(&self) -> LogOwner {
        LogOwner { cluster: self.cluster.clone(), node: self.node, incarnation: self.incarnation }
    }
}
