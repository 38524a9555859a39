//! Errors that prevent a run. Failed operations within a run are not errors: its summary counts
//! them.

use std::io;
use std::path::PathBuf;

use crate::grpc::CallError;

/// The reason why a run or a comparison failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options contradict each other.
    #[error("{0}")]
    Usage(String),
    /// An endpoint did not accept a connection.
    #[error("cannot connect to {endpoint}: {source}")]
    Connect {
        /// The endpoint as it was given.
        endpoint: String,
        /// What the system said.
        source: io::Error,
    },
    /// An endpoint did not answer a call that prepares the run.
    #[error("{endpoint} does not answer {what}: {source}")]
    Call {
        /// The endpoint as it was given.
        endpoint: String,
        /// The call.
        what: &'static str,
        /// The answer.
        source: CallError,
    },
    /// No endpoint knows a leader of the bucket, so the load cannot be sent to it.
    #[error("no endpoint knows a leader of {0}; wait for an election, or use `--to all`")]
    NoLeader(String),
    /// Some keys could not be written before the run.
    #[error("{failed} of {keys} keys could not be put before the run: {errors}")]
    Preload {
        /// Puts that failed.
        failed: u64,
        /// Keys asked for.
        keys: u64,
        /// Names and counts of the errors.
        errors: String,
    },
    /// An operating system call failed.
    #[error("{what}: {source}")]
    Io {
        /// The attempted operation.
        what: String,
        /// What the system said.
        source: io::Error,
    },
    /// The directory is in memory, where a sync costs nothing.
    #[error("{directory:?} is on {file_system}, where a sync costs nothing; give a directory on a disk")]
    InMemory {
        /// The directory.
        directory: PathBuf,
        /// The file system's name.
        file_system: String,
    },
    /// The caller interrupted the comparison.
    #[error("interrupted; the nodes have been ended and their data removed")]
    Interrupted,
    /// A cluster did not become ready in time.
    #[error("the {system} cluster is not ready after {seconds} s: {reason}\n{log}")]
    NotReady {
        /// The system's name.
        system: &'static str,
        /// The timeout.
        seconds: u64,
        /// The state of the first node that is not ready.
        reason: String,
        /// The end of each node's log.
        log: String,
    },
}

impl Error {
    /// Returns an I/O error that names the attempted operation.
    pub fn io(what: impl Into<String>, source: io::Error) -> Self {
        Self::Io { what: what.into(), source }
    }
}
