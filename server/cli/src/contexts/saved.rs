//! The file of the saved contexts. It has paths, and never a secret or a token itself.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use drey_node::private_files;
use serde::{Deserialize, Serialize};

use crate::Failure;

const BYTES_MAX: usize = 4 << 20;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Connection>,
}

/// How to reach a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connection {
    pub server: Vec<String>,
    /// By the names of their options.
    pub files: BTreeMap<String, PathBuf>,
}

fn path() -> Option<PathBuf> {
    let set = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?.join("drey/contexts.json"))
}

impl Saved {
    pub(super) fn read() -> Result<Saved, Failure> {
        // A service may have a home that it cannot enter.
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Saved::default()) };
        let read = drey_text::read_file(&path, BYTES_MAX).and_then(|text| Ok(serde_json::from_str(&text)?));
        let what = format!("cannot read the contexts in {}", path.display());
        read.map_err(|error| Failure::usage(&what, &error.to_string(), "mend that file, or delete it"))
    }

    /// Changes the file. Other processes wait meanwhile.
    pub(super) fn change(change: impl FnOnce(&mut Saved) -> Result<(), Failure>) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::local("cannot save the contexts", &error);
        let path = path().ok_or_else(|| failed(io::Error::new(ErrorKind::NotFound, "the variable HOME is not set")))?;
        let directory = path.with_file_name("");
        let lock =
            private_files::create_dir_all(&directory).and_then(|()| std::fs::File::open(&directory)).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut saved = Saved::read()?;
        change(&mut saved)?;
        let replace = |path: PathBuf| {
            private_files::replace(&path, &path.with_added_extension("new"), &serde_json::to_vec_pretty(&saved)?)
        };
        private_files::follow_links(&path).and_then(replace).map_err(failed)
    }

    pub(super) fn find(&self, name: &str) -> Result<&Connection, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let names = self.contexts.keys().cloned().collect::<Vec<_>>().join(", ");
            let why =
                if names.is_empty() { "none is saved".to_owned() } else { format!("the saved ones are: {names}") };
            Failure::usage(&format!("there is no context `{name}`"), &why, "drey context save NAME --server HOST:PORT")
        })
    }
}
