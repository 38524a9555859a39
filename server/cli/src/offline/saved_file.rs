//! A new file that `drey recover` writes while it reads. An error ends the writing, but not the
//! reading.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use drey_node::private_files;

use crate::{Exit, Failure};

pub(super) struct SavedFile {
    pub path: PathBuf,
    file: io::Result<BufWriter<File>>,
}

impl SavedFile {
    pub(super) fn create(path: PathBuf) -> SavedFile {
        SavedFile { file: private_files::options().write(true).create_new(true).open(&path).map(BufWriter::new), path }
    }

    pub(super) fn write(&mut self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) {
        if let Ok(Err(error)) = self.file.as_mut().map(write) {
            self.file = Err(error);
        }
    }

    /// Makes the file durable, or returns its first error.
    pub(super) fn sync(&mut self) -> Result<(), Failure> {
        self.write(|file| file.flush().and_then(|()| file.get_ref().sync_all()));
        self.file.as_ref().map(drop).map_err(|error| {
            let what = format!("cannot write {}", self.path.display());
            Failure::new(Exit::Refused, what, error.to_string(), "drey recover --save FILE with a new file")
        })
    }
}
