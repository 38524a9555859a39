//! Opens what `restore` and `verify` read: an archive in a file or in S3, which may be encrypted, or a continuous
//! backup.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use drey_backup::{Choice, ENCRYPTED_START, ObjectError, Place, PrivateKeys, Source};
use drey_client::proto::StatusResponse;

use super::refused;
use super::scratch::Scratch;
use crate::output::shell_word;
use crate::{Exit, Failure};

/// The size of the parts in which a file is read and sent.
const PART_BYTES: usize = 256 << 10;

/// A backup to read.
pub(super) struct InputArgs {
    pub file: PathBuf,
    pub options: InputOptions,
}

/// How to read a backup.
#[derive(Debug, Args)]
pub(super) struct InputOptions {
    /// Fork of a continuous backup that several copies of a cluster have written
    #[arg(long, value_name = "NUMBER")]
    fork: Option<u32>,
    /// File with the private key of an encrypted backup; repeat it for several
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,
    /// Directory in which a continuous backup is replayed [default: $TMPDIR, or /var/tmp]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

pub(super) enum Input {
    Archive(Box<dyn BufRead + Send>),
    Continuous(Box<Source>),
}

/// Returns the place of an argument that is a URL.
pub(super) fn place_of_url(path: &Path) -> Result<Option<Place>, Failure> {
    let url = path.to_str().filter(|text| Place::is_url(text));
    url.map(Place::parse).transpose().map_err(|why| Failure::usage("invalid URL", &why, "drey backup --help"))
}

impl InputArgs {
    /// Returns the name for messages, once [`InputArgs::open`] has accepted it.
    pub(super) fn name(&self) -> std::path::Display<'_> {
        self.file.display()
    }

    /// Returns the place, if it can have a continuous backup.
    pub(super) fn folder(&self) -> Result<Option<Place>, Failure> {
        Ok(match place_of_url(&self.file)? {
            Some(Place::Directory(path)) if !path.is_dir() => None,
            None if self.file.as_os_str() != "-" && self.file.is_dir() => {
                std::path::absolute(&self.file).ok().map(Place::Directory)
            }
            place => place,
        })
    }

    /// Of several clusters that back up to the place, this takes only the one with this status.
    pub(super) fn open(&self, preferred: Option<&StatusResponse>) -> Result<Input, Failure> {
        let choice = Choice {
            cluster: preferred.map(StatusResponse::cluster_id),
            own_fork: preferred.and_then(|status| Some(status.backup.as_ref()?.fork)),
            fork: self.options.fork,
        };
        let mut keys = PrivateKeys::default();
        let added = self.options.key_file.iter().try_for_each(|file| keys.add_file(file));
        added.map_err(|why| Failure::usage("invalid --key-file", &why, "drey backup key --help"))?;
        let folder = self.folder()?;
        let what = format!("cannot read {}", self.name());
        let archive = match folder {
            Some(place) => match Source::find(&place, choice, &keys).map_err(|error| refused(&what, error))? {
                Some(source) => return Ok(Input::Continuous(Box::new(source))),
                None => download(&place).map_err(|error| match error {
                    ObjectError::Missing(_) => no_backup(&what, &place),
                    error => refused(&what, error),
                })?,
            },
            None => self.open_file()?,
        };
        decrypted(archive, &keys).map(Input::Archive).map_err(|why| refused(&what, why))
    }

    fn open_file(&self) -> Result<Box<dyn Read + Send>, Failure> {
        let path = match place_of_url(&self.file)? {
            Some(Place::Directory(path)) => path,
            _ => self.file.clone(),
        };
        if path.as_os_str() == "-" {
            if io::stdin().is_terminal() {
                return Err(Failure::usage("there is no archive", "stdin is a terminal", "drey backup --help"));
            }
            return Ok(Box::new(io::stdin()));
        }
        let file = File::open(&path).map_err(|error| {
            let path = shell_word(path.as_os_str().as_encoded_bytes(), "FILE");
            Failure::local(&format!("cannot read {path}"), &error)
        })?;
        Ok(Box::new(file))
    }

    pub(super) fn scratch(&self) -> Result<Scratch, Failure> {
        Scratch::create(self.options.scratch.clone())
    }
}

fn download(place: &Place) -> Result<Box<dyn Read + Send>, ObjectError> {
    match place.split() {
        Some((folder @ Place::S3 { .. }, name)) => folder.open()?.download(name),
        _ => Err(ObjectError::Missing(place.to_string())),
    }
}

fn no_backup(what: &str, place: &Place) -> Failure {
    let names = place.open().and_then(|store| store.children("")).unwrap_or_default();
    let why = match names.iter().filter(|name| name.ends_with(".drey")).max() {
        Some(name) => format!("it has no continuous backup, but archives such as {}", place.join(name)),
        None => "there is neither an archive nor a continuous backup".to_owned(),
    };
    Failure::new(Exit::NotFound, what, why, "drey backup status, which shows a cluster's destination")
}

/// Returns an archive, whether it is encrypted or not.
fn decrypted(mut input: Box<dyn Read + Send>, keys: &PrivateKeys) -> Result<Box<dyn BufRead + Send>, String> {
    let mut start = Vec::new();
    input.by_ref().take(ENCRYPTED_START.len() as u64).read_to_end(&mut start).map_err(|error| error.to_string())?;
    let is_encrypted = start == ENCRYPTED_START;
    let whole = BufReader::with_capacity(PART_BYTES, Cursor::new(start).chain(input));
    Ok(if is_encrypted {
        Box::new(BufReader::with_capacity(PART_BYTES, keys.decrypt(whole)?))
    } else {
        Box::new(whole)
    })
}
