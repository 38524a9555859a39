//! Generates example files and the reference from the table of settings.

use std::fmt::Write;

use clap::ValueEnum;

use super::Table;
use super::table::Setting;

/// The maximum length of a line in an example file.
const COLUMNS: usize = 100;

/// The heading of the options that other commands also have.
const COMMON: &str = "Common options";

const INTRODUCTION: &str = "\
# Configuration of a drey node. Start it with: drey start --config FILE
#
# Each setting has its default here, or an example if there is none. To change one, remove the #
# in front of it. Options of the command line and variables override this file.
#
# drey config check FILE    finds mistakes in a file
# drey config show          prints all values, and where they come from
# drey config reload        has the node read its file again
";

/// The language of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// TOML, for a file with the name *.toml
    Toml,
    /// YAML, for a file with the name *.yaml or *.yml
    Yaml,
}

/// The settings with the same heading.
struct Section<'a> {
    title: &'a str,
    settings: Vec<Setting<'a>>,
}

impl Section<'_> {
    fn is_live(&self) -> bool {
        self.settings.iter().all(Setting::is_live)
    }
}

fn sections(table: &Table) -> Vec<Section<'_>> {
    let mut sections: Vec<Section<'_>> = Vec::new();
    for setting in table.settings() {
        let title = setting.heading().filter(|heading| *heading != COMMON).unwrap_or("Node");
        match sections.iter_mut().find(|section| section.title == title) {
            Some(section) => section.settings.push(setting),
            None => sections.push(Section { title, settings: vec![setting] }),
        }
    }
    sections
}

/// Returns a file with all settings, each in a comment.
pub fn file(table: &Table, language: Language) -> String {
    let mut file = INTRODUCTION.to_owned();
    for section in sections(table) {
        let reload = if section.is_live() { " (a running node takes over changes)" } else { "" };
        let _ = write!(file, "\n\n## {}{reload}\n", section.title);
        for setting in &section.settings {
            let equals = if language == Language::Toml { " =" } else { ":" };
            let _ = write!(file, "\n{}#{}{equals} {}\n", comment(setting), setting.key(), example(setting));
        }
    }
    file
}

/// Returns the meaning of a setting as lines of comment.
fn comment(setting: &Setting<'_>) -> String {
    let values = setting.possible_values();
    let values = if values.is_empty() { String::new() } else { format!(": {}", values.join(", ")) };
    let default = setting.default();
    // The line below shows any other default.
    let default = if default.contains(' ') { format!(" (default: {default})") } else { String::new() };
    let mut text = format!("{}{values}{default}", without_dashes(&setting.help(), ""));
    if let Some(details) = setting.details() {
        text = format!("{text}. {}", without_dashes(&details, ""));
    }
    let mut lines = vec!["#".to_owned()];
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS => *line += &format!(" {word}"),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// Replaces the names of options with names of settings, between two `quote`s.
fn without_dashes(text: &str, quote: &str) -> String {
    let words = text.split(' ').map(|word| match word.strip_prefix("--") {
        Some(name) => {
            let end = name.find(|c: char| !c.is_ascii_alphanumeric() && c != '-').unwrap_or(name.len());
            format!("{quote}{}{quote}{}", &name[..end], &name[end..])
        }
        None => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns an example of the value in a syntax that is valid in TOML and YAML: the default, if
/// there is one.
fn example(setting: &Setting<'_>) -> String {
    let default = setting.default();
    let name = setting.value_name();
    let file = format!("/etc/drey/{}", setting.key().trim_end_matches("-file"));
    // A default in words may begin with a number.
    let number = default.split(',').next().filter(|number| number.parse::<u64>().is_ok());
    let values = match name.as_str() {
        _ if !default.is_empty() && !default.contains(' ') => vec![default.as_str()],
        _ if number.is_some() => number.into_iter().collect(),
        "ADDR" | "ADDR[,ADDR]" => vec!["10.0.0.1:9000"],
        "NAME=ADDR,.." => vec!["n1=10.0.0.1:9000", "n2=10.0.0.2:9000", "n3=10.0.0.3:9000"],
        "NAME" => vec!["n1"],
        "DIR" => vec!["/var/lib/drey"],
        "FILE" => vec![file.as_str()],
        "ORIGIN" => vec!["https://example.com"],
        "N" => vec!["4"],
        "PORT" => vec![if setting.key().starts_with("sentinel") { "26379" } else { "7000" }],
        "BYTES" => vec!["2GiB"],
        "TIME" => vec!["15m"],
        "BUCKETS[,BUCKETS]" => vec!["config,app-*"],
        other => vec![other],
    };
    let quoted = values.iter().map(|value| match value.parse::<u64>().is_ok() || setting.is_switch() {
        true => (*value).to_owned(),
        false => format!("{value:?}"),
    });
    let quoted = quoted.collect::<Vec<_>>().join(", ");
    if setting.is_list() { format!("[{quoted}]") } else { quoted }
}

/// Returns the reference in Markdown.
pub fn reference(table: &Table) -> String {
    let mut page = include_str!("reference.md").to_owned();
    for section in sections(table) {
        let _ = write!(page, "\n### {}\n\n", section.title);
        page += "| setting | default | meaning |\n| --- | --- | --- |\n";
        for setting in &section.settings {
            let default = match setting.default() {
                default if default.is_empty() || default.contains(' ') => default,
                default => format!("`{default}`"),
            };
            let mut meaning = without_dashes(&setting.help(), "`");
            let values = setting.possible_values();
            if !values.is_empty() {
                let values: Vec<_> = values.iter().map(|value| format!("`{value}`")).collect();
                meaning = format!("{meaning}: {}", values.join(", "));
            }
            if let Some(details) = setting.details() {
                meaning = format!("{meaning}. {}", without_dashes(&details.replace('\n', " "), "`"));
            }
            let live = if setting.is_live() { " ↻" } else { "" };
            let meaning = meaning.trim_end_matches('.').replace('|', "\\|");
            let _ = writeln!(page, "| `{}`{live} | {default} | {meaning} |", setting.key());
        }
    }
    page
}
