//! Follows the system calls of a process, as strace reports them, and knows what a power cut can leave of its files.
//!
//! It assumes only what POSIX promises. Data is durable after a sync of its file, and a name after a sync of its
//! directory. Any subset of the other changes of names may survive.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A successful system call.
pub(super) struct Call {
    pub name: String,
    /// Its paths and its data.
    pub strings: Vec<Vec<u8>>,
    /// The rest of its line.
    flags: String,
}

/// Runs a command, and returns the calls that can change files, in the order in which they ended.
pub(super) fn trace(command: &Command) -> Vec<Call> {
    let log = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new("strace")
        .args(["-f", "-qq", "-z", "-y", "-xx", "-s", "1000000", "-e", "signal=none", "--seccomp-bpf"])
        .args(["-e", "trace=/^open|write|sync$|^rename|link|truncate|fallocate", "-o"])
        .arg(log.path())
        .arg(command.get_program())
        .args(command.get_args())
        .envs(command.get_envs().map(|(name, value)| (name, value.unwrap())))
        .output()
        .expect("strace is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    fs::read_to_string(log.path()).unwrap().lines().filter_map(Call::parse).collect()
}

impl Call {
    fn parse(line: &str) -> Option<Call> {
        let (start, arguments) = line.split_once('(')?;
        let (strings, flags): (Vec<_>, Vec<_>) = arguments.split(['"', '<', '>']).partition(|it| it.starts_with('\\'));
        let byte = |text: &str, at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        let bytes = |text: &str| (2..text.len()).step_by(4).map(|at| byte(text, at)).collect();
        Some(Call {
            name: start.split(' ').next_back()?.to_owned(),
            strings: strings.into_iter().map(bytes).collect(),
            flags: flags.concat(),
        })
    }
}

#[derive(Default)]
struct File {
    data: Vec<u8>,
    synced: usize,
}

/// The names of one directory that change together, each with the number of its new file.
type NameChange = Vec<(PathBuf, Option<usize>)>;
type Names = BTreeMap<PathBuf, Option<usize>>;

/// The files below one directory.
#[derive(Default)]
pub(super) struct TracedDisk {
    root: PathBuf,
    files: Vec<File>,
    names: Names,
    durable_names: Names,
    unsynced_names: Vec<NameChange>,
}

impl TracedDisk {
    /// Takes the present files as durable.
    pub(super) fn of(root: &Path) -> TracedDisk {
        let mut disk = TracedDisk { root: root.to_owned(), ..TracedDisk::default() };
        for (name, data) in super::crashes::files(root) {
            disk.names.insert(name, Some(disk.files.len()));
            disk.files.push(File { synced: data.len(), data });
        }
        disk.durable_names = disk.names.clone();
        disk
    }

    /// Returns whether the call has changed anything.
    pub(super) fn apply(&mut self, call: &Call) -> bool {
        let relative =
            |path: &Vec<u8>| Some(Path::new(str::from_utf8(path).ok()?).strip_prefix(&self.root).ok()?.into());
        let paths: Vec<PathBuf> = call.strings.iter().filter_map(relative).collect();
        let Some(path) = paths.first().cloned() else { return false };
        match (call.name.as_str(), self.names.get(&path).copied().flatten()) {
            ("open" | "openat", None) if call.flags.contains("O_CREAT") => {
                self.files.push(File::default());
                self.change_names(vec![(path, Some(self.files.len() - 1))]);
            }
            ("open" | "openat", _) if !call.flags.contains("O_TRUNC") => return false,
            ("write", Some(file)) => self.files[file].data.extend(&call.strings[1]),
            ("fsync" | "fdatasync", Some(file)) => self.files[file].synced = self.files[file].data.len(),
            ("fsync", None) => {
                let synced = self.unsynced_names.extract_if(.., |change| change[0].0.parent() == Some(&path));
                self.durable_names.extend(synced.flatten());
            }
            ("rename" | "renameat" | "renameat2", file) => {
                self.change_names(vec![(path, None), (paths[1].clone(), file)])
            }
            ("unlink" | "unlinkat", _) => self.change_names(vec![(path, None)]),
            (name, _) => panic!("the model does not know {name}({}) of {path:?}", call.flags),
        }
        true
    }

    fn change_names(&mut self, change: NameChange) {
        self.names.extend(change.clone());
        self.unsynced_names.push(change);
    }

    /// Returns the files as the process sees them.
    pub(super) fn present(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.names.iter().filter_map(|(name, file)| Some((name.clone(), self.files[(*file)?].data.clone()))).collect()
    }

    /// Writes one possible result of a power cut into a directory. `below` returns a random number below a bound.
    pub(super) fn cut_power(&self, directory: &Path, mut below: impl FnMut(usize) -> usize) {
        let mut names = self.durable_names.clone();
        for change in &self.unsynced_names {
            if below(2) == 0 {
                names.extend(change.clone());
            }
        }
        for (name, file) in names {
            let Some(File { data, synced }) = file.map(|file| &self.files[file]) else { continue };
            let mut left = data[..synced + below(data.len() - synced + 1)].to_vec();
            if below(2) == 0 {
                left.resize(data.len(), 0);
            }
            let path = directory.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, left).unwrap();
        }
    }
}
