//! Trouble around the files of a node that is no damage of them, and its remedies.

use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD};
use rustix::io::Errno;

/// Returns what the operator can do about an error of the system, if its cause is outside the file.
pub(crate) fn remedy(error: &io::Error) -> Option<&'static str> {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<PathError>()).map_or(error, |at| &at.source);
    if matches!(Errno::from_io_error(cause), Some(Errno::MFILE | Errno::NFILE)) {
        return Some("raise the limit of open files (`ulimit -n`, or LimitNOFILE of systemd)");
    }
    match error.kind() {
        ErrorKind::PermissionDenied => {
            Some("give the node's files to the user who runs drey (`chown -R`), with access (`chmod -R u+rwX`)")
        }
        ErrorKind::ReadOnlyFilesystem => Some("mount the file system for writing"),
        _ if is_disk_full(error) => Some("free disk space, or enlarge the file system"),
        _ => None,
    }
}

/// Returns the text of an error, and its remedy if there is one.
pub(crate) fn explain(error: &io::Error) -> String {
    remedy(error).map_or_else(|| error.to_string(), |remedy| format!("{error}: {remedy}"))
}

pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Checks that this process may create and delete files in a directory. Needs no disk space.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    let access = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    match rustix::fs::accessat(CWD, directory, access, AtFlags::EACCESS) {
        // Some sandboxes forbid the call itself. A later write then tells.
        Err(Errno::NOSYS | Errno::PERM) => Ok(()),
        checked => Ok(checked?),
    }
}

/// Adds a path to the text of an error, and keeps its kind.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |source| io::Error::new(source.kind(), PathError { path: path.into(), source })
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", .path.display())]
struct PathError {
    path: Box<Path>,
    source: io::Error,
}

/// Returns what the operator can do if the text of an error names an error of the system that is no damage. The
/// released errors of a store have only a text. fjall writes its causes in Rust's form for debugging.
pub fn remedy_in(text: &str) -> Option<&'static str> {
    remedy(&system_error_in(text)?)
}

/// Returns whether the text of an error says that a disk was full.
pub fn names_full_disk(text: &str) -> bool {
    system_error_in(text).is_some_and(|error| is_disk_full(&error))
}

fn system_error_in(text: &str) -> Option<io::Error> {
    let (_, rest) = text.split_once("(os error ").or_else(|| text.split_once("Os { code: "))?;
    let number = rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()?;
    Some(io::Error::from_raw_os_error(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_trouble_has_its_remedy_and_damage_has_none() {
        let told = |errno: Errno| explain(&at(Path::new("store/x"))(errno.into()));
        for (errno, word) in
            [(Errno::ACCESS, "chown"), (Errno::ROFS, "mount"), (Errno::MFILE, "ulimit"), (Errno::NOSPC, "enlarge")]
        {
            assert!(told(errno).starts_with("store/x: ") && told(errno).contains(word), "{}", told(errno));
        }
        assert_eq!(remedy(&Errno::NOENT.into()), None);
    }
}
