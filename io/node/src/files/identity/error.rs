//! Why a node has no usable identity.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::files::io_errors;

/// Why a node has no usable identity.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The directory or a file in it cannot be used.
    #[error("cannot {operation} {}: {}", .path.display(), io_errors::explain(.source))]
    Io {
        /// The operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The content of a file is wrong.
    #[error("{} is damaged ({reason}): restore it from a backup, or remove this member and join again", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The log is not in its directory, or belongs to another node.
    #[error("{0}")]
    Log(String),
    /// A part of the node's files is lost.
    #[error("{0}")]
    Lost(String),
    /// An option contradicts the data directory.
    #[error("{0}")]
    Contradiction(String),
    /// The node has left its cluster.
    #[error(
        "{} belongs to {name} (id {node}), which left cluster {cluster}, and cannot be used again: to join again, \
         start with an empty directory", .directory.display()
    )]
    Left {
        /// The data directory.
        directory: PathBuf,
        /// The node's name.
        name: String,
        /// The node's id.
        node: u64,
        /// The cluster's id.
        cluster: String,
    },
    /// The settings do not describe a cluster.
    #[error("{0}")]
    Invalid(String),
}
