//! Tells damaged files from a failed disk in the errors of fjall.

use std::io::{self, ErrorKind};

use drey_core::store::StoreError;

/// Converts an error of fjall, of its tree, or of the system.
pub(super) fn failed(error: impl Into<fjall::Error>) -> StoreError {
    use fjall::Error;
    let error = error.into();
    // An error of the system is judged by its kind. All other errors are about the data.
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    let system = cause.filter_map(|cause| cause.downcast_ref::<io::Error>()).last();
    let is_damage = match (&error, system) {
        (Error::Io(system), _) | (_, Some(system)) => is_of_content(system.kind()),
        (Error::Poisoned | Error::KeyspaceDeleted | Error::Locked, None) => false,
        (_, None) => true,
    };
    if is_damage { StoreError::Damaged(error.to_string()) } else { StoreError::Failed(error.to_string()) }
}

/// Returns whether an error is about the content of the store: files are missing, unexpected, too
/// short or invalid. Otherwise, the disk is full or does not respond.
fn is_of_content(kind: ErrorKind) -> bool {
    use ErrorKind::{AlreadyExists, InvalidData, InvalidInput, IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    matches!(kind, NotFound | AlreadyExists | UnexpectedEof | InvalidData | InvalidInput | IsADirectory | NotADirectory)
}
