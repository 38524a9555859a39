//! Recognizes the files of etcd, Redis and Valkey. A new node must not start next to them: it would
//! serve an empty store, and the clients of the former server would take that for their data.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// How many levels of folders are searched. Packages of etcd have its log in `default/member/wal`.
const DEPTH_MAX: usize = 3;
/// The most entries that are examined, upper levels first.
const ENTRIES_MAX: usize = 10_000;

/// A file of another server.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForeignData {
    #[error(
        "it has data of etcd ({}), which a node cannot serve. Start drey with a new directory, and copy the keys with \
         `drey import DIRECTORY`, or with `drey import etcd://HOST:2379` while etcd runs", .0.display()
    )]
    Etcd(PathBuf),
    #[error(
        "it has data of Redis or Valkey ({}), which a node cannot serve. Start drey with a new directory, and copy \
         the keys with `drey import FILE.rdb`, or with `drey import redis://HOST:6379` while that server runs", .0.display()
    )]
    Redis(PathBuf),
}

/// Returns a file of another server in or below a directory. Of a folder that it cannot read, only
/// the name counts: etcd's belong to another user, who alone may read them.
pub(super) fn find(directory: &Path) -> Option<ForeignData> {
    let mut level = vec![directory.to_owned()];
    let mut entries_left = ENTRIES_MAX;
    for _ in 0..=DEPTH_MAX {
        let entries = level.iter().flat_map(fs::read_dir).flatten().flatten();
        let paths: Vec<PathBuf> = entries.take(entries_left).map(|entry| entry.path()).collect();
        entries_left -= paths.len();
        if let Some(found) = paths.iter().find_map(|path| recognize(path)) {
            return Some(found);
        }
        level = paths.into_iter().filter(|path| path.is_dir()).collect();
    }
    None
}

fn recognize(path: &Path) -> Option<ForeignData> {
    let name = path.file_name()?.to_str()?;
    if path.ends_with("member/snap") || path.ends_with("member/wal") || path.ends_with("snap/db") || is_etcd_log(name) {
        return Some(ForeignData::Etcd(path.to_owned()));
    }
    let is_closed = || fs::read_dir(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    match name {
        "member" if is_closed() => return Some(ForeignData::Etcd(path.to_owned())),
        "appendonlydir" if is_closed() => return Some(ForeignData::Redis(path.to_owned())),
        _ => {}
    }
    let has_redis_name = [".rdb", ".aof", ".aof.manifest"].iter().any(|ending| name.ends_with(ending));
    let is_redis = path.is_file() && (has_redis_name || begins_like_rdb(path));
    is_redis.then(|| ForeignData::Redis(path.to_owned()))
}

/// etcd names a segment of its log after two numbers of 16 hexadecimal digits.
fn is_etcd_log(name: &str) -> bool {
    let is_number = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let numbers = name.strip_suffix(".wal").and_then(|stem| stem.split_once('-'));
    numbers.is_some_and(|(sequence, index)| is_number(sequence) && is_number(index))
}

/// A snapshot of Redis can have any name. It begins with the server's name and a version.
fn begins_like_rdb(path: &Path) -> bool {
    let mut start = [0; 9];
    let is_read = File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok();
    let version = start.strip_prefix(b"REDIS").or_else(|| start.strip_prefix(b"VALKEY"));
    is_read && version.is_some_and(|digits| digits.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustix::process::{Uid, geteuid};

    use super::*;

    /// Searches a directory that has only a folder of this name, which the user cannot read.
    fn find_beside_closed(name: &str) -> Option<ForeignData> {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join(name);
        fs::create_dir(&folder).unwrap();
        let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        set_mode(directory.path(), 0o755);
        set_mode(&folder, 0);
        let search = || {
            // Root reads any folder. This changes the user of one thread.
            if geteuid().is_root() {
                rustix::thread::set_thread_uid(Uid::from_raw(65_534)).unwrap();
            }
            find(directory.path())
        };
        let found = std::thread::scope(|scope| scope.spawn(search).join().unwrap());
        set_mode(&folder, 0o755);
        found
    }

    #[test]
    fn the_name_of_a_closed_folder_decides() {
        assert!(matches!(find_beside_closed("member"), Some(ForeignData::Etcd(_))));
        assert!(matches!(find_beside_closed("appendonlydir"), Some(ForeignData::Redis(_))));
        assert!(find_beside_closed("lost+found").is_none());
    }
}
