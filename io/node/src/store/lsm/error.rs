//! Tells damaged files from a failed disk or a wrong environment.

use std::io::{self, ErrorKind};
use std::path::Path;

use drey_core::store::StoreError;

use crate::files::io_errors;

/// Converts an error of fjall, of its tree, or of the system.
pub(super) fn failed(error: impl Into<fjall::Error>) -> StoreError {
    use fjall::Error;
    let error = error.into();
    // An error of the system is judged by its kind. All other errors are about the data.
    let system = match &error {
        Error::Io(system) | Error::Storage(lsm_tree::Error::Io(system)) => Some(system),
        _ => None,
    };
    match (&error, system) {
        (_, Some(system)) if is_of_content(system.kind()) => StoreError::Damaged(system.to_string()),
        (_, Some(system)) => StoreError::Failed(io_errors::explain(system)),
        (Error::Poisoned | Error::KeyspaceDeleted | Error::Locked, None) => StoreError::Failed(error.to_string()),
        (_, None) => StoreError::Damaged(error.to_string()),
    }
}

/// Like [`failed`], for an error of the system about one file.
pub(super) fn failed_at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |error| failed(error).at(path.display())
}

/// Returns the error for a damaged file.
pub(super) fn damaged(path: &Path, why: &str) -> StoreError {
    StoreError::Damaged(why.to_owned()).at(path.display())
}

/// Returns whether an error says that the disk has too little space.
pub(super) fn is_lack_of_space(error: &lsm_tree::Error) -> bool {
    matches!(error, lsm_tree::Error::Io(error) if io_errors::is_disk_full(error))
}

/// Returns whether an error is about the content of the store: files are missing, unexpected, too
/// short or invalid. Otherwise, the disk is full or does not respond, or access is denied.
fn is_of_content(kind: ErrorKind) -> bool {
    use ErrorKind::{AlreadyExists, InvalidData, InvalidInput, IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    matches!(kind, NotFound | AlreadyExists | UnexpectedEof | InvalidData | InvalidInput | IsADirectory | NotADirectory)
}
