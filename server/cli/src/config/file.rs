//! A configuration file, in TOML or YAML.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Command;

use super::Table;
use super::syntax::{Group, Value, parse};
use crate::options::paths;

/// The maximum number of settings.
const SETTINGS_MAX: usize = 1_000;

/// The maximum length of a setting's name, with its groups. Each setting of a group repeats the
/// group's name.
const NAME_BYTES_MAX: usize = 256;

/// The settings in a configuration file.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The keys that have a value, with their values as an option would have them.
    pub values: BTreeMap<String, Vec<String>>,
}

/// All errors in a file.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct FileError(pub Vec<String>);

impl ConfigFile {
    /// Reads a file, and checks each value.
    pub fn read(path: &Path, table: &Table) -> Result<ConfigFile, FileError> {
        let mut settings = Vec::new();
        parse(path).and_then(|content| flatten("", content, &mut settings)).map_err(|why| FileError(vec![why]))?;
        settings.sort_by(|(one, _), (other, _)| one.cmp(other));
        let (mut values, mut errors) = (BTreeMap::new(), Vec::new());
        for (name, value) in settings {
            let Some(setting) = table.find(&name.replace(['.', '_'], "-")) else {
                let nearest = table.nearest(&name.replace(['.', '_'], "-"));
                errors.push(format!("there is no setting `{name}`: did you mean `{nearest}`?"));
                continue;
            };
            let texts = match texts(value, ["NAME", "DIR", "FILE"].contains(&&*setting.value_name())) {
                // An empty value counts as unset, as in a variable.
                Ok(texts) if texts.iter().all(String::is_empty) => continue,
                Ok(texts) => texts,
                Err(()) => {
                    errors.push(format!("{name}: write a value, or a list of values"));
                    continue;
                }
            };
            if let Err(why) = setting.check(&texts) {
                errors.push(format!("{name}: `{}` is not valid: {why}", texts.join(",")));
            } else if values.insert(setting.key().to_owned(), texts).is_some() {
                errors.push(format!("{} is set twice", setting.key()));
            }
        }
        let keys: Vec<&str> = values.keys().map(String::as_str).collect();
        errors.extend(table.conflicts(&keys).map(|(one, other)| format!("{one} and {other} exclude each other")));
        if errors.is_empty() { Ok(ConfigFile { path: path.to_owned(), values }) } else { Err(FileError(errors)) }
    }

    /// Returns an error for each file that a setting names, and that cannot be read.
    pub(crate) fn unreadable_files(&self, table: &Table) -> Vec<String> {
        let files = self.values.iter().filter(|(key, _)| table.find(key).is_some_and(|it| it.value_name() == "FILE"));
        let error = |(key, texts): (&String, &Vec<String>)| {
            let path = paths::expand(texts.concat().into());
            let why = match path.metadata() {
                Ok(metadata) if metadata.is_dir() => "it is a directory".to_owned(),
                // Opening a pipe would wait.
                Ok(metadata) if !metadata.is_file() => return None,
                _ => std::fs::File::open(&path).err()?.to_string(),
            };
            Some(format!("{key}: cannot read {}: {why}", std::path::absolute(&path).unwrap_or(path).display()))
        };
        files.filter_map(error).collect()
    }

    /// Replaces the defaults of a command with the settings in the file.
    pub fn apply(&self, command: Command) -> Command {
        command.mut_args(|arg| match arg.get_long().and_then(|key| self.values.get(key)) {
            Some(values) => arg.default_values(values.clone()),
            None => arg,
        })
    }
}

/// Collects the values in all groups with their paths: `tls.cert` is `cert` in the group `tls`.
fn flatten(group: &str, content: Group, settings: &mut Vec<(String, Value)>) -> Result<(), String> {
    for (key, value) in content {
        let path = if group.is_empty() { key } else { format!("{group}.{key}") };
        if path.len() > NAME_BYTES_MAX {
            return Err(format!("the name of a setting has more than {NAME_BYTES_MAX} bytes"));
        }
        match value {
            Value::Group(content) => flatten(&path, content, settings)?,
            _ if settings.len() == SETTINGS_MAX => {
                return Err(format!("the file has more than {SETTINGS_MAX} settings"));
            }
            value => settings.push((path, value)),
        }
    }
    Ok(())
}

/// Converts a value to the texts that an option would have. A list has several.
fn texts(value: Value, is_name: bool) -> Result<Vec<String>, ()> {
    Ok(match value {
        Value::Scalar { meaning, typed } => vec![if is_name { typed } else { meaning }],
        Value::List(values) => {
            values.into_iter().map(|value| texts(value, is_name)).collect::<Result<Vec<_>, _>>()?.concat()
        }
        Value::Group(_) => return Err(()),
    })
}
