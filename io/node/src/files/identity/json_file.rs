//! Small state files of a node, such as its identity. A file has JSON, followed by a line with a
//! checksum. It is always replaced as a whole, and synced.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::IdentityError;
use crate::files::private_files;

/// The start of the last line, before the checksum.
const CHECKSUM: &str = "#xxh3 ";

/// Reads a file. Returns `None` if it does not exist.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, IdentityError> {
    let Some(json) = read_checked(path)? else { return Ok(None) };
    serde_json::from_slice(&json).map(Some).map_err(|error| damaged(path, error.to_string()))
}

/// Returns the JSON of a file, after a check of its checksum.
fn read_checked(path: &Path) -> Result<Option<Vec<u8>>, IdentityError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        // If the directory is missing, the code that needs it reports the error.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(source) => return Err(IdentityError::Io { operation: "read", path: path.to_owned(), source }),
    };
    let json = checked(&bytes).ok_or_else(|| damaged(path, "its checksum does not match".to_owned()))?;
    Ok(Some(json.to_vec()))
}

fn damaged(path: &Path, reason: String) -> IdentityError {
    IdentityError::Damaged { path: path.to_owned(), reason }
}

/// Writes a file. After a crash, it has either the old content or the new one.
pub(crate) fn save(path: &Path, content: &impl Serialize) -> Result<(), IdentityError> {
    let json = serde_json::to_vec_pretty(content).map_err(|error| damaged(path, error.to_string()))?;
    write_with_checksum(path, json)
}

fn write_with_checksum(path: &Path, mut text: Vec<u8>) -> Result<(), IdentityError> {
    let failed = |operation| move |source| IdentityError::Io { operation, path: path.to_owned(), source };
    text.push(b'\n');
    let line = format!("{CHECKSUM}{:016x}\n", xxh3_64(&text));
    text.extend_from_slice(line.as_bytes());
    let path = private_files::follow_links(path).map_err(failed("create"))?;
    private_files::replace(&path, &path.with_extension("new"), &text).map_err(failed("write"))?;
    sync_parent(&path)
}

/// Deletes a file if it exists. It remains deleted after a crash.
pub(crate) fn remove(path: &Path) -> Result<(), IdentityError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(IdentityError::Io { operation: "remove", path: path.to_owned(), source: error })
        }
        // The file may have been deleted before a crash, without a sync.
        _ if path.parent().is_some_and(|parent| !parent.as_os_str().is_empty() && !parent.exists()) => Ok(()),
        _ => sync_parent(path),
    }
}

/// Syncs the parent directory of a path, and with it the name of the path.
pub(crate) fn sync_parent(path: &Path) -> Result<(), IdentityError> {
    // A relative path with one component has an empty parent.
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(|source| IdentityError::Io {
        operation: "sync the directory of",
        path: path.to_owned(),
        source,
    })
}

/// Returns the part before the checksum, if the checksum matches.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (json, line) = text.split_at(text.rfind(CHECKSUM)?);
    let line = line.strip_prefix(CHECKSUM)?.strip_suffix('\n')?;
    (line == format!("{:016x}", xxh3_64(json.as_bytes()))).then_some(json.as_bytes())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn any_change_of_a_file_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file.json");
        assert_eq!(load::<Vec<u64>>(&path).unwrap(), None);
        save(&path, &[1u64, 20, 300]).unwrap();
        assert_eq!(load::<Vec<u64>>(&path).unwrap(), Some(vec![1, 20, 300]));
        let whole = fs::read(&path).unwrap();
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut damaged = whole.clone();
                damaged[at] ^= 1 << bit;
                fs::write(&path, &damaged).unwrap();
                assert!(load::<Vec<u64>>(&path).is_err(), "bit {bit} of byte {at}");
            }
            fs::write(&path, &whole[..at]).unwrap();
            assert!(load::<Vec<u64>>(&path).is_err(), "cut at {at}");
        }
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert_eq!(load::<Vec<u64>>(&path).unwrap(), None);
    }
}
