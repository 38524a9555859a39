//! Creates files and directories that only their owner can use, whatever the umask of the process.
//! A file that is replaced keeps the permissions of its owner and its group, and a link to it stays a link.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
const GROUP_BITS: u32 = 0o070;
const OTHERS_BITS: u32 = 0o007;
/// The most links that lead to a file, as on Linux.
const LINKS_MAX: usize = 40;

/// Returns options with which a new file gets the mode 600.
pub fn options() -> OpenOptions {
    let mut options = File::options();
    options.mode(FILE_MODE);
    options
}

/// Creates a new file for writing. A file or a link that a killed process left there is removed,
/// because others may have access to it.
pub fn create_anew(path: &Path) -> io::Result<File> {
    let create = || options().write(true).create_new(true).open(path);
    match create() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(path).and_then(|()| create()),
        created => created,
    }
}

/// Creates a directory and its missing parents, each with the mode 700. They survive a power cut.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let is_missing = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)?;
    for created in missing {
        match File::open(created.join("..")) {
            // A user may have the right to create something in a directory, but not to read it.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            parent => parent?.sync_all()?,
        }
    }
    Ok(())
}

/// Creates a directory for the files of a storage engine, which chooses no modes for them.
///
/// The umask belongs to the program around an embedded node. So the directory gets a default ACL,
/// which takes the place of the umask for everything below it. On a file system without ACLs, only
/// the mode of the directory protects the files.
pub(crate) fn create_dir_for_engine(path: &Path) -> io::Result<()> {
    create_dir_all(path)?;
    #[cfg(target_os = "linux")]
    {
        // See linux/posix_acl_xattr.h: the version, then `tag u16 | permissions u16 | id u32`.
        const ACL: [&[u8]; 4] = [
            &[2, 0, 0, 0],
            &[0x01, 0, 7, 0, 0xff, 0xff, 0xff, 0xff], // The owner.
            &[0x04, 0, 0, 0, 0xff, 0xff, 0xff, 0xff], // The group.
            &[0x20, 0, 0, 0, 0xff, 0xff, 0xff, 0xff], // Others.
        ];
        let _ = rustix::fs::setxattr(path, "system.posix_acl_default", &ACL.concat(), rustix::fs::XattrFlags::empty());
    }
    Ok(())
}

/// Returns the path of the file that a write to `path` reaches. The file need not exist.
pub fn follow_links(path: &Path) -> io::Result<PathBuf> {
    // The system may forbid this user to follow a link, as in /tmp. Reading the link would not tell.
    match fs::metadata(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        if !path.is_symlink() {
            return Ok(path);
        }
        path = path.parent().unwrap_or(Path::new("")).join(fs::read_link(&path)?);
    }
    Err(rustix::io::Errno::LOOP.into())
}

/// Gives `draft` the owner, the group and the mode of the file that it is to replace, if there is
/// one. Other users get no access. Whatever the system refuses, nobody gains any.
pub fn keep_permissions(draft: &File, replaced: &Path) {
    let Ok(former) = fs::metadata(replaced) else { return };
    let Ok(own) = draft.metadata() else { return };
    let has_group = own.gid() == former.gid() || fchown(draft, None, Some(former.gid())).is_ok();
    let mode = former.mode() & 0o777 & !OTHERS_BITS & if has_group { !0 } else { !GROUP_BITS };
    if own.mode() & 0o777 != mode {
        // Some file systems have no modes.
        let _ = draft.set_permissions(Permissions::from_mode(mode));
    }
    if own.uid() != former.uid() {
        // Only root can give a file away.
        let _ = fchown(draft, Some(former.uid()), None);
    }
}

/// Makes an existing file private if users outside its group have access to it. Such a mode comes from a umask, as
/// when a shell creates the file, so the rights of the group were not chosen either. Pipes and devices keep theirs.
pub fn make_private(file: impl AsFd) {
    let Ok(file) = file.as_fd().try_clone_to_owned().map(File::from) else { return };
    if let Ok(metadata) = file.metadata()
        && metadata.is_file()
        && metadata.mode() & OTHERS_BITS != 0
    {
        // Only the owner may change a mode, and some file systems have none.
        let _ = file.set_permissions(Permissions::from_mode(metadata.mode() & DIRECTORY_MODE));
    }
}

/// Writes and syncs `content` under the name `draft`, and then renames it to `path`. So after a
/// crash, the file has its old content or the new one. `path` must not be a link: see
/// [`follow_links`].
pub fn replace(path: &Path, draft: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = create_anew(draft)?;
    file.write_all(content)?;
    keep_permissions(&file, path);
    file.sync_all()?;
    fs::rename(draft, path)
}

/// Returns the mode of a directory if users outside its group can read it.
///
/// The root of a volume often belongs to another user, so that this one cannot change its mode.
/// Such a directory only counts if something in it is open, too.
pub(crate) fn mode_if_exposed(directory: &Path) -> Option<u32> {
    let is_open = |metadata: &fs::Metadata| metadata.mode() & 0o005 != 0;
    let metadata = fs::metadata(directory).ok().filter(is_open)?;
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    let is_exposed = is_own || entries.any(|entry| fs::metadata(entry.path()).is_ok_and(|entry| is_open(&entry)));
    is_exposed.then_some(metadata.mode() & 0o7777)
}
