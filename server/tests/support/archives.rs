//! Packs and unpacks the files in `tests/compat/`.

use std::path::Path;
use std::process::Command;

/// Runs `tar` with an option such as `-xzf` on a whole directory.
pub(crate) fn tar(option: &str, archive: &Path, directory: &Path) {
    let mut tar = Command::new("tar");
    tar.arg(option).arg(archive).arg("-C").arg(directory).arg(".");
    assert!(tar.status().unwrap().success());
}
