//! Why a node does not start, and why it ends.

use std::net::SocketAddr;

use drey_core::RecoverError;
use drey_core::log::Damage;
use thiserror::Error;

use crate::files::directories::DirectoryError;
use crate::files::identity::IdentityError;
use crate::files::io_errors;
use crate::files::lock::LockError;
use crate::files::log_files::LogFileError;
use crate::net::listener::BindError;
use crate::net::open_files;
use crate::runtime;

/// Why a node did not start. Each message says what to do.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum StartError {
    #[error(transparent)]
    IoUring(#[from] runtime::ProbeError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(
        "without a cluster secret, anyone who can connect to {address} could act as a member of this cluster. Create \
         a secret with `drey secret > FILE`, and start each member with --cluster-secret-file FILE; or start with \
         --insecure if nobody else can connect to this address"
    )]
    Insecure { address: SocketAddr },
    #[error(transparent)]
    Secret(#[from] drey_tls::TlsError),
    #[error(transparent)]
    Locked(#[from] LockError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    LogFile(#[from] LogFileError),
    #[error("{0}")]
    Damaged(Damage),
    #[error(transparent)]
    Recover(#[from] RecoverError),
    #[error(
        "{name} keeps its data in memory (--engine memory), and its log does not contain all of it{}: the data was \
         lost when the node stopped. Remove {name}, and join again with an empty directory; with the default engine, \
         lsm, a node keeps its data ({source})",
        if *.joined { ", as it joined later" } else { "" }
    )]
    MemoryOnly { name: String, joined: bool, source: RecoverError },
    #[error("the store in {path} cannot be opened: {reason}")]
    Store { path: String, reason: String },
    #[error("the store in {path} is damaged ({reason}): remove this member and join again")]
    DamagedStore { path: String, reason: String },
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    OpenFiles(#[from] open_files::LimitTooLow),
    #[error(transparent)]
    Executors(#[from] runtime::StartError),
    #[error("the node cannot become the only member of its cluster: {0}")]
    QuorumLoss(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotJoined(String),
    #[error("cannot {operation}: {}", io_errors::explain(.source))]
    Io { operation: String, source: std::io::Error },
}

impl StartError {
    /// Returns whether files are damaged or incomplete. The node must not continue with these, but
    /// can join its cluster again.
    pub fn is_damage(&self) -> bool {
        match self {
            StartError::Damaged(_)
            | StartError::Recover(RecoverError::Damaged(_))
            | StartError::DamagedStore { .. }
            | StartError::Identity(IdentityError::Damaged { .. } | IdentityError::Lost(_)) => true,
            StartError::IoUring(_)
            | StartError::Bind(_)
            | StartError::Insecure { .. }
            | StartError::Secret(_)
            | StartError::Locked(_)
            | StartError::Identity(_)
            | StartError::LogFile(_)
            | StartError::Store { .. }
            // A newer version can still read the files.
            | StartError::Recover(RecoverError::TooOld(_))
            | StartError::Recover(RecoverError::Failed(_))
            // This is how the engine memory works.
            | StartError::MemoryOnly { .. }
            | StartError::Directory(_)
            | StartError::OpenFiles(_)
            | StartError::Executors(_)
            // The other members are lost, so none could repair this node.
            | StartError::QuorumLoss(_)
            | StartError::Invalid(_)
            | StartError::NotJoined(_)
            | StartError::Io { .. } => false,
        }
    }

    /// Returns what the operator can do if the cause lies around the node's files: their owner, a
    /// read-only or full file system, or the limit of open files.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            StartError::Identity(IdentityError::Io { source, .. })
            | StartError::Locked(LockError::Io { source, .. })
            | StartError::LogFile(LogFileError { source, .. })
            | StartError::Directory(DirectoryError::Unusable { source, .. })
            | StartError::Io { source, .. } => io_errors::remedy(source),
            _ => None,
        }
    }

    /// Returns whether the store may be damaged. See [`NodeFiles::renew_store`].
    ///
    /// [`NodeFiles::renew_store`]: crate::NodeFiles::renew_store
    pub fn is_store_damage(&self) -> bool {
        matches!(self, StartError::DamagedStore { .. } | StartError::Recover(RecoverError::Damaged(_)))
    }

    /// Returns whether a full disk may be the cause, so that the node may start once there is free
    /// space. False for errors that free space does not resolve.
    pub fn may_be_disk_full(&self) -> bool {
        match self {
            StartError::Directory(error) => error.is_disk_full(),
            StartError::Locked(LockError::Io { .. })
            | StartError::Identity(IdentityError::Io { .. } | IdentityError::Damaged { .. } | IdentityError::Lost(_))
            | StartError::LogFile(_)
            | StartError::Damaged(_)
            | StartError::Recover(_)
            | StartError::Store { .. }
            | StartError::DamagedStore { .. }
            | StartError::QuorumLoss(_)
            | StartError::Io { .. } => true,
            StartError::IoUring(_)
            | StartError::Bind(_)
            | StartError::Insecure { .. }
            | StartError::Secret(_)
            | StartError::Locked(LockError::Held { .. })
            | StartError::Identity(_)
            | StartError::MemoryOnly { .. }
            | StartError::OpenFiles(_)
            | StartError::Executors(_)
            | StartError::Invalid(_)
            | StartError::NotJoined(_) => false,
        }
    }
}

/// Why a node ended by itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EndError {
    /// It was a standalone node without data, and accepted an invitation to a cluster.
    /// `AcceptedInvitation::run` (feature `join`) continues.
    #[error("the node is joining another cluster")]
    Invited,
    /// It could not continue. It may be started again.
    #[error("{0}")]
    Failed(String),
    /// Its files are damaged or incomplete. It must not continue with these, but can join its
    /// cluster again.
    #[error("{0}")]
    Damaged(String),
    /// Its cluster lost its majority, and continued without it. It can join again.
    #[error("another member refused this node: {0}")]
    LeftBehind(String),
}
