//! Saves the progress of an import or export in a small file next to the data file, for `--resume`.
//!
//! The file exists while the command runs, and remains if the command is interrupted or killed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use drey_node::private_files;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Failure;

/// The maximum size of a progress file, which has a key at most.
const BYTES_MAX: usize = 1 << 20;

/// Returns the path of the progress file: `FILE.progress`.
pub(crate) fn path_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".progress");
    name.into()
}

/// Loads the progress of an interrupted command. Returns none if there is no progress file.
pub(crate) fn load<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, Failure> {
    let path = path_of(file);
    let failed = |why: &str| {
        let what = format!("cannot continue from {}", path.display());
        Failure::usage(&what, why, "the same command without --resume")
    };
    match drey_text::read_file(&path, BYTES_MAX) {
        Ok(json) => serde_json::from_str(&json).map(Some).map_err(|error| failed(&error.to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(&error.to_string())),
    }
}

/// Saves the progress. It replaces the file atomically, since the command may be killed at any
/// time.
pub(crate) fn save<T: Serialize>(file: &Path, state: &T) -> Result<(), Failure> {
    let path = path_of(file);
    let replaced = private_files::follow_links(&path)
        .and_then(|path| private_files::replace(&path, &path.with_added_extension("new"), &serde_json::to_vec(state)?));
    replaced.map_err(|error| Failure::local(&format!("cannot write {}", path.display()), &error))
}

/// Removes the progress file when the command is complete.
pub(crate) fn remove(file: &Path) -> Result<(), Failure> {
    let path = path_of(file);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Failure::local(&format!("cannot remove {}", path.display()), &error))
        }
        _ => Ok(()),
    }
}
