//! Recognizes a data directory whose files were copied. A file in it names the directory by its time of creation, or
//! by its inode. Both stay when it is renamed, or its volume moves to another machine.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::directory::Directory;
use crate::store::Store;

const FILE: &str = "backup-origin";

fn fingerprint(data: &Path) -> io::Result<String> {
    let directory = data.metadata()?;
    // Some file systems number their inodes anew with each mount.
    Ok(match directory.created().ok().and_then(|created| created.duration_since(UNIX_EPOCH).ok()) {
        Some(created) if !created.is_zero() => format!("created {}\n", created.as_nanos()),
        _ => format!("inode {}\n", directory.ino()),
    })
}

/// Returns whether another directory has shipped with these files.
pub(super) fn is_copy(data: &Path) -> bool {
    matches!((fs::read_to_string(data.join(FILE)), fingerprint(data)), (Ok(marked), Ok(own)) if marked != own)
}

/// Notes that this directory ships.
pub(super) fn mark(data: &Path) -> io::Result<()> {
    let own = fingerprint(data)?;
    if fs::read_to_string(data.join(FILE)).is_ok_and(|marked| marked == own) {
        return Ok(());
    }
    Directory::new(data.to_owned()).put(FILE, own.into()).map_err(io::Error::other)
}
