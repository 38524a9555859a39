//! A configuration file, in TOML or YAML.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Command;
use figment::providers::{Format, Toml};
use figment::value::{Dict, Num, Value};
use figment::{Figment, Provider};
use serde::de::DeserializeOwned;

use super::Table;
use crate::limited_input;

/// The maximum size of a file. All settings with their explanations take a tenth of this.
const BYTES_MAX: usize = 1 << 20;

/// The maximum number of settings, and of values after YAML's aliases are expanded.
const SETTINGS_MAX: usize = 1_000;
const YAML_NODES_MAX: usize = 10_000;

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
        let (mut values, mut errors) = (BTreeMap::new(), Vec::new());
        for (name, value) in settings {
            let Some(setting) = table.find(&name.replace(['.', '_'], "-")) else {
                let nearest = table.nearest(&name.replace(['.', '_'], "-"));
                errors.push(format!("there is no setting `{name}`: did you mean `{nearest}`?"));
                continue;
            };
            let texts = match texts(value) {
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

    /// Replaces the defaults of a command with the settings in the file.
    pub fn apply(&self, command: Command) -> Command {
        command.mut_args(|arg| match arg.get_long().and_then(|key| self.values.get(key)) {
            Some(values) => arg.default_values(values.clone()),
            None => arg,
        })
    }
}

/// Parses a file. The error does not quote any line, because it might be a secret.
///
/// figment only parses. Merging all sources with it would need a second list of names and types,
/// and would not support paths that are not UTF-8.
fn parse(path: &Path) -> Result<Dict, String> {
    let text = limited_input::read_text(path, BYTES_MAX).map_err(|error| error.to_string())?;
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("toml") => extract(Toml::string(&text)),
        Some("yaml" | "yml") => extract(Yaml::string(&text)),
        _ => Err("the name of the file must end in .toml, .yaml or .yml".to_owned()),
    }
}

fn extract(content: impl Provider) -> Result<Dict, String> {
    Figment::from(content).extract().map_err(|error: figment::Error| {
        let message = error.kind.to_string();
        // The message of the TOML parser shows the line after a bar.
        let parts: Vec<_> = message.lines().filter(|line| !line.contains('|')).map(str::trim).collect();
        // Without a space after the colon, YAML reads a text.
        parts.join(", ").replace("expected mapping start", "expected `setting: value`")
    })
}

/// YAML 1.2, where `off` and `no` are texts.
struct Yaml;

impl Format for Yaml {
    type Error = serde_saphyr::Error;

    const NAME: &'static str = "YAML";

    fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
        let options = serde_saphyr::options! {
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            with_snippet: false,
            budget: serde_saphyr::budget! {
                max_nodes: YAML_NODES_MAX,
                max_total_scalar_bytes: 2 * BYTES_MAX,
                max_recorded_anchor_bytes: 2 * BYTES_MAX,
            },
        };
        serde_saphyr::from_str_with_options(text, options)
    }
}

/// Collects the values in all groups with their paths: `tls.cert` is `cert` in the group `tls`.
fn flatten(group: &str, content: Dict, settings: &mut Vec<(String, Value)>) -> Result<(), String> {
    for (key, value) in content {
        let path = if group.is_empty() { key } else { format!("{group}.{key}") };
        if path.len() > NAME_BYTES_MAX {
            return Err(format!("the name of a setting has more than {NAME_BYTES_MAX} bytes"));
        }
        match value {
            Value::Dict(_, content) => flatten(&path, content, settings)?,
            _ if settings.len() == SETTINGS_MAX => {
                return Err(format!("the file has more than {SETTINGS_MAX} settings"));
            }
            value => settings.push((path, value)),
        }
    }
    Ok(())
}

/// Converts a value to the texts that an option would have. A list has several.
fn texts(value: Value) -> Result<Vec<String>, ()> {
    Ok(match value {
        Value::String(_, text) => vec![text],
        Value::Char(_, c) => vec![c.to_string()],
        Value::Bool(_, truth) => vec![truth.to_string()],
        Value::Num(_, Num::F32(number)) => vec![number.to_string()],
        Value::Num(_, Num::F64(number)) => vec![number.to_string()],
        Value::Num(_, number) => {
            vec![
                number
                    .to_i128()
                    .map(|number| number.to_string())
                    .or(number.to_u128().map(|n| n.to_string()))
                    .ok_or(())?,
            ]
        }
        Value::Empty(..) => Vec::new(),
        Value::Array(_, values) => {
            let texts: Result<Vec<_>, ()> = values.into_iter().map(texts).collect();
            texts?.into_iter().flatten().collect()
        }
        Value::Dict(..) => return Err(()),
    })
}
