//! A directory as a store of objects. Only the user of the process can read what it writes.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use drey_core::shipping::ObjectError;
use tempfile::NamedTempFile;

use crate::store::{OBJECT_BYTES_MAX, Store, Upload, too_large};

/// How deep a list goes. The objects of a group are two levels below its folder.
const DEPTH_MAX: usize = 2;

pub(crate) struct Directory {
    root: PathBuf,
    /// A file system, and the space that objects leave free on it.
    reserve: Option<(u64, u64)>,
}

struct Draft {
    file: NamedTempFile,
    path: PathBuf,
    root: PathBuf,
}

impl Directory {
    pub(crate) fn new(root: PathBuf) -> Directory {
        Directory { root, reserve: None }
    }

    /// Leaves space for a node, if its data is on the same file system.
    pub(crate) fn sparing(self, data: &Path, reserve_bytes: u64) -> Directory {
        Directory { reserve: data.metadata().ok().map(|data| (data.dev(), reserve_bytes)), ..self }
    }

    fn draft(&self, name: &str) -> io::Result<Draft> {
        let device = self.root.metadata()?.dev();
        if let Some((_, reserve_bytes)) = self.reserve.filter(|(spared, _)| *spared == device) {
            let space = rustix::fs::statvfs(&self.root)?;
            if space.f_bavail.saturating_mul(space.f_frsize) < reserve_bytes {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        let mut folder = self.root.clone();
        for part in Path::new(name).parent().into_iter().flatten() {
            let parent = folder.clone();
            folder.push(part);
            match DirBuilder::new().mode(0o700).create(&folder) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => created.and_then(|()| File::open(parent)?.sync_all())?,
            }
        }
        Ok(Draft { file: NamedTempFile::new_in(folder)?, path: self.root.join(name), root: self.root.clone() })
    }

    fn open(&self, name: &str) -> Result<File, ObjectError> {
        File::open(self.root.join(name)).map_err(|error| match error.kind() {
            ErrorKind::NotFound if self.root.is_dir() => ObjectError::Missing(name.to_owned()),
            _ => failed(&self.root, &error),
        })
    }

    /// Returns the names in a folder, and whether each is a folder itself.
    fn entries(&self, folder: &str) -> Result<Vec<(String, bool)>, ObjectError> {
        let read = || {
            let mut entries = Vec::new();
            for entry in fs::read_dir(self.root.join(folder))? {
                let entry = entry?;
                let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                entries.extend(entry.file_name().into_string().ok().map(|name| (name, is_folder)));
            }
            io::Result::Ok(entries)
        };
        match read() {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) && self.root.is_dir() =>
            {
                Ok(Vec::new())
            }
            entries => entries.map_err(|error| failed(&self.root, &error)),
        }
    }

    fn list_into(&self, folder: &str, depth: usize, names: &mut Vec<String>) -> Result<(), ObjectError> {
        for (name, is_folder) in self.entries(folder)? {
            let name = format!("{folder}/{name}");
            if !is_folder {
                names.push(name);
            } else if depth < DEPTH_MAX {
                self.list_into(&name, depth + 1, names)?;
            }
        }
        Ok(())
    }
}

impl Store for Directory {
    fn create(&self) -> Result<(), ObjectError> {
        drey_node::private_files::create_dir_all(&self.root)
            .map_err(|error| ObjectError::Failed(format!("cannot create {}: {error}", self.root.display())))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let mut upload = self.upload(name)?;
        upload.write_all(&content).map_err(|error| failed(&self.root, &error))?;
        upload.complete()
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        let write = || {
            let Draft { mut file, path, root } = self.draft(name)?;
            file.as_file_mut().write_all(&content)?;
            file.as_file().sync_all()?;
            match file.persist_noclobber(&path) {
                Ok(_) => {}
                Err(refusal) if refusal.error.kind() == ErrorKind::AlreadyExists || path.exists() => return Ok(false),
                // Some shared file systems have neither links nor renames that keep their target.
                Err(refusal) => _ = refusal.file.persist(&path)?,
            }
            File::open(path.parent().unwrap_or(&root))?.sync_all().map(|()| true)
        };
        write().map_err(|error| failed(&self.root, &error))
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let mut file = self.open(name)?;
        if file.metadata().is_ok_and(|file| file.len() > OBJECT_BYTES_MAX) {
            return Err(too_large(name));
        }
        let mut content = Vec::new();
        file.read_to_end(&mut content).map_err(|error| failed(&self.root, &error))?;
        Ok(content.into())
    }

    fn modified_ms(&self, name: &str) -> Result<u64, ObjectError> {
        let modified = self.open(name)?.metadata().and_then(|file| file.modified());
        let modified = modified.map_err(|error| failed(&self.root, &error))?;
        Ok(modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
    }

    fn list(&self, folder: &str, _first: &str) -> Result<Vec<String>, ObjectError> {
        let mut names = Vec::new();
        self.list_into(folder, 1, &mut names).map(|()| names)
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        Ok(self.entries(folder)?.into_iter().map(|(name, _)| name).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        for name in names {
            let path = self.root.join(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&self.root, &error)),
                // This only succeeds after the last object of a timeline.
                _ => drop(path.parent().filter(|folder| *folder != self.root).map(fs::remove_dir)),
            }
        }
        Ok(())
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, ObjectError> {
        Ok(Box::new(self.draft(name).map_err(|error| failed(&self.root, &error))?))
    }

    fn download(&self, name: &str) -> Result<Box<dyn Read + Send>, ObjectError> {
        Ok(Box::new(self.open(name)?))
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for Draft {
    fn complete(self: Box<Self>) -> Result<(), ObjectError> {
        let Draft { file, path, root } = *self;
        let rename = || {
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(path.parent().unwrap_or(&root))?.sync_all()
        };
        rename().map_err(|error| failed(&root, &error))
    }
}

fn failed(root: &Path, error: &io::Error) -> ObjectError {
    let shown = root.display();
    ObjectError::Failed(match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            format!("the backup destination is full: free some space for {shown}, or shorten the retention")
        }
        ErrorKind::NotFound if !root.exists() => format!("the directory {shown} does not exist, or is not mounted"),
        _ => format!("cannot use {shown}: {error}"),
    })
}
