//! The source of the value of each setting, and the differences between two configurations.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

pub use drey_service::Change;

use super::{ConfigFile, Table};

/// The values of all settings, and how to read them again.
#[derive(Clone, Debug, Default)]
pub struct Origins {
    /// The arguments of the command line.
    pub words: Vec<OsString>,
    /// The configuration file, if there is one.
    pub file: Option<PathBuf>,
    /// The values, in the order of the table.
    pub values: Vec<Value>,
}

/// The value of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The setting.
    pub key: String,
    /// Its value as it was written, with commas in a list.
    pub text: String,
    /// The source of the value.
    pub origin: Origin,
    /// Whether a running node applies a new value.
    pub is_live: bool,
}

/// The source of a value. If several sources have one, the first in this order counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// An option of the command line.
    Flag,
    /// This environment variable.
    Variable(String),
    /// The configuration file.
    File,
    /// The default, because the setting is not set.
    Default,
}

impl Origins {
    /// Creates the settings as `drey start` has read them. `matches` are those of the command.
    pub fn new(words: &[OsString], table: &Table, matches: &ArgMatches, file: Option<&ConfigFile>) -> Origins {
        let in_file = |key: &str| file.is_some_and(|file| file.values.iter().any(|(other, _)| other == key));
        let values = table.settings().map(|setting| {
            let id = setting.id();
            let raw = matches.try_get_raw(id).ok().flatten();
            let texts: Vec<_> = raw.into_iter().flatten().map(OsStr::to_string_lossy).collect();
            let origin = match matches.value_source(id) {
                Some(ValueSource::CommandLine) => Origin::Flag,
                Some(ValueSource::EnvVariable) => Origin::Variable(setting.variable().unwrap_or_default()),
                _ if in_file(setting.key()) => Origin::File,
                _ => Origin::Default,
            };
            let text = if texts.is_empty() { setting.default() } else { texts.join(",") };
            Value { key: setting.key().to_owned(), text, origin, is_live: setting.is_live() }
        });
        Origins { words: words.to_vec(), file: file.map(|file| file.path.clone()), values: values.collect() }
    }

    /// Returns two settings that exclude each other, if there are any, wherever they are set.
    pub fn conflict<'a>(&self, table: &'a Table) -> Option<(&'a str, &'a str)> {
        let set = self.values.iter().filter(|value| value.origin != Origin::Default);
        table.conflicts(&set.map(|value| value.key.as_str()).collect::<Vec<_>>()).next()
    }

    /// Returns the settings that have another value in a later configuration.
    pub fn changes(&self, later: &Origins) -> Vec<Change> {
        let pairs = self.values.iter().zip(&later.values).filter(|(own, later)| own.text != later.text);
        let change = |(own, later): (&Value, &Value)| Change {
            key: own.key.clone(),
            from: own.text.clone(),
            to: later.text.clone(),
            needs_restart: !own.is_live,
        };
        pairs.map(change).collect()
    }

    /// Adopts the values of a later configuration that a running node has applied.
    pub fn adopt(&mut self, later: Origins) {
        let pairs = self.values.iter_mut().zip(later.values);
        pairs.filter(|(own, _)| own.is_live).for_each(|(own, later)| *own = later);
    }
}
