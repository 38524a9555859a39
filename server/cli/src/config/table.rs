//! The table of settings, with their properties as clap knows them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::num::{IntErrorKind, ParseIntError};

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Args, Command, Error};
use drey_service::Settings;

use super::variables;
use crate::LiveArgs;

/// The options that a configuration file cannot have, because they only make sense on the command
/// line.
const NOT_IN_FILES: [&str; 5] = ["config", "help", "recover", "version", "yes"];

/// All settings, in the order of the help.
pub struct Table {
    /// `drey start` without environment variables, which must not affect whether a value is valid.
    start: Command,
}

/// One setting.
#[derive(Clone, Copy)]
pub struct Setting<'a> {
    arg: &'a Arg,
    start: &'a Command,
}

impl Table {
    /// Creates the table from the options in the help of `drey start`. `drey` is the whole command
    /// line.
    pub fn new(mut drey: Command) -> Table {
        // This adds the global options to each command.
        drey.build();
        let start = drey.find_subcommand("start").cloned().unwrap_or_default();
        let without_variables = |arg: Arg| arg.env(None::<&'static str>);
        Table { start: start.mut_args(without_variables) }
    }

    /// Returns the definition of `drey start`, which reads no variables.
    pub(super) fn start_command(&self) -> Command {
        self.start.clone()
    }

    /// Returns all settings.
    pub fn settings(&self) -> impl Iterator<Item = Setting<'_>> {
        let start = &self.start;
        let is_setting = |arg: &&Arg| {
            arg.get_long().is_some() && !arg.is_hide_set() && !NOT_IN_FILES.contains(&arg.get_id().as_str())
        };
        start.get_arguments().filter(is_setting).map(move |arg| Setting { arg, start })
    }

    /// Returns the setting with this key.
    pub fn find(&self, key: &str) -> Option<Setting<'_>> {
        self.settings().find(|setting| setting.key() == key)
    }

    /// Returns the pairs of these settings that exclude each other.
    pub fn conflicts<'a>(&'a self, keys: &[&str]) -> impl Iterator<Item = (&'a str, &'a str)> {
        let pairs = self.settings().filter(|setting| keys.contains(&setting.key())).flat_map(|setting| {
            let others = self.start.get_arg_conflicts_with(setting.arg).into_iter().filter_map(Arg::get_long);
            let others = others.filter(|other| keys.contains(other));
            others.map(move |other| (setting.key().min(other), setting.key().max(other))).collect::<Vec<_>>()
        });
        // Both may name the other.
        pairs.collect::<BTreeSet<_>>().into_iter()
    }

    /// Returns the key that is most similar to an unknown one, which may be in a group.
    pub fn nearest(&self, unknown: &str) -> &str {
        // The nearest key of this former one is `log-level`.
        let unknown = if unknown == "log-lines" { "log-lines-per-minute" } else { unknown };
        let similarity = |key: &str| {
            let tails = unknown.match_indices('-').map(|(at, _)| &unknown[at + 1..]);
            let alike = std::iter::once(unknown).chain(tails).map(|name| strsim::normalized_levenshtein(name, key));
            (alike.fold(0.0, f64::max) * 1_000.0) as u32
        };
        self.settings().map(|setting| setting.key()).max_by_key(|key| similarity(key)).unwrap_or_default()
    }
}

impl<'a> Setting<'a> {
    /// Returns the name in a file, which is also the name of the option.
    pub fn key(&self) -> &'a str {
        self.arg.get_long().unwrap_or_default()
    }

    /// Returns clap's id of the setting.
    pub fn id(&self) -> &'a str {
        self.arg.get_id().as_str()
    }

    /// Returns the environment variable that sets it now.
    pub fn variable(&self) -> Option<String> {
        variables::find_set(self.arg)
    }

    /// Returns the heading of the setting in the help.
    pub fn heading(&self) -> Option<&'a str> {
        self.arg.get_help_heading()
    }

    /// Returns the meaning of the setting in one line.
    pub fn help(&self) -> String {
        let help = self.arg.get_help().map(StyledStr::to_string).unwrap_or_default();
        help.split(" [default: ").next().unwrap_or_default().to_owned()
    }

    /// Returns the explanation after that line, if there is one.
    pub fn details(&self) -> Option<String> {
        let long = self.arg.get_long_help()?.to_string();
        long.split_once("\n\n").map(|(_, details)| details.to_owned())
    }

    /// Returns the default, as a value or in words. It is empty if there is none.
    pub fn default(&self) -> String {
        let values: Vec<_> = self.arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !values.is_empty() {
            return values.join(",");
        }
        let help = self.arg.get_help().map(StyledStr::to_string).unwrap_or_default();
        let described = help.split_once(" [default: ").and_then(|(_, rest)| rest.strip_suffix(']'));
        described.unwrap_or(if self.is_switch() { "false" } else { "" }).to_owned()
    }

    /// Returns the placeholder for the value in the help.
    pub fn value_name(&self) -> String {
        self.arg.get_value_names().and_then(|names| names.first()).map(|name| name.to_string()).unwrap_or_default()
    }

    /// Returns all possible values, if there are only a few.
    pub fn possible_values(&self) -> Vec<String> {
        let values = self.arg.get_possible_values();
        values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name().to_owned()).collect()
    }

    /// Returns whether the value is true or false.
    pub fn is_switch(&self) -> bool {
        !self.arg.get_action().takes_values()
    }

    /// Returns whether the setting can have several values.
    pub fn is_list(&self) -> bool {
        matches!(self.arg.get_action(), ArgAction::Append)
    }

    /// Returns whether a running node applies a new value.
    pub fn is_live(&self) -> bool {
        let live = [LiveArgs::group_id(), Settings::group_id()];
        let groups = self.start.get_groups().filter(|group| live.iter().flatten().any(|id| id == group.get_id()));
        groups.flat_map(|group| group.get_args()).any(|id| id == self.arg.get_id())
    }

    /// Checks whether the setting can have these values. The error says what would be valid.
    pub fn check(&self, values: &[String]) -> Result<(), String> {
        let is_truth = |values: &[String]| matches!(values, [value] if value == "true" || value == "false");
        if self.is_switch() {
            return if is_truth(values) { Ok(()) } else { Err("write true or false".to_owned()) };
        }
        if values.len() > 1 && !self.is_list() {
            return Err("write one value, not a list".to_owned());
        }
        let options = values.iter().map(|value| OsString::from(format!("--{}={value}", self.key())));
        let line = std::iter::once(OsString::from("start")).chain(options);
        match self.start.clone().try_get_matches_from(line) {
            Ok(_) => Ok(()),
            Err(error) => Err(valid_values(&error)),
        }
    }
}

/// Returns what clap's error says about valid values, without the name of the option.
pub(super) fn valid_values(error: &Error) -> String {
    if let Some(ContextValue::Strings(valid)) = error.get(ContextKind::ValidValue)
        && let Some((last, others)) = valid.split_last()
    {
        return if others.is_empty() {
            format!("write {last}")
        } else {
            format!("write {} or {last}", others.join(", "))
        };
    }
    let Some(source) = std::error::Error::source(error) else { return error.kind().to_string() };
    match source.downcast_ref::<ParseIntError>().map(ParseIntError::kind) {
        Some(IntErrorKind::Zero) => "it must be at least 1".to_owned(),
        Some(IntErrorKind::PosOverflow) => "the number is too large".to_owned(),
        Some(_) => "write a whole number".to_owned(),
        None => source.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_present_name_of_a_former_setting_is_suggested() {
        let table = Table::new(crate::command());
        let suggested = ["place-timeout", "scrub-every", "log-lines"].map(|former| table.nearest(former));
        assert_eq!(suggested, ["join-timeout", "scrub-interval", "log-lines-per-minute"]);
    }
}
