//! Tests the table of settings, and the files that are read and generated with it. The tests cover
//! every setting, so that a new one needs no further test.

use std::ffi::OsString;
use std::path::PathBuf;

use drey_cli::config::example::{self, Language};
use drey_cli::config::table::Setting;
use drey_cli::config::{ConfigFile, Origin, Origins, Table, variables};
use drey_cli::{Cli, Command, StartArgs, command, parse};

fn table() -> Table {
    Table::new(command())
}

fn start(options: &[String]) -> Cli {
    let words = ["drey", "start"].into_iter().map(OsString::from).chain(options.iter().map(OsString::from));
    parse(words.collect()).unwrap()
}

fn origins(cli: Cli) -> Origins {
    let Command::Start(args) = cli.command else { panic!("it is drey start") };
    args.origins
}

/// Returns the resulting arguments of the node, without their sources.
fn outcome(options: &[String]) -> String {
    let Cli { common, command, .. } = start(options);
    let Command::Start(args) = command else { panic!("it is drey start") };
    format!("{common:?} {:?}", StartArgs { config: None, origins: Origins::default(), ..*args })
}

/// Writes a file in the test's directory.
fn file(directory: &tempfile::TempDir, name: &str, text: &str) -> PathBuf {
    let path = directory.path().join(name);
    std::fs::write(&path, text).unwrap();
    path
}

fn errors(name: &str, text: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    ConfigFile::read(&file(&directory, name, text), &table()).unwrap_err().0
}

/// Returns a valid value that is not the default.
fn other_value(setting: &Setting<'_>) -> String {
    let many = ["true", "7", "7s", "7MiB", "7GiB", "warn", "10.0.0.7:7", "n7=10.0.0.7:7", "https://example.com", "1.3"];
    let values = setting.possible_values().into_iter().chain(many.map(str::to_owned));
    let mut fitting =
        values.filter(|value| *value != setting.default() && setting.check(std::slice::from_ref(value)).is_ok());
    fitting.next().unwrap_or_else(|| panic!("no value for {}: add one here", setting.key()))
}

#[test]
fn a_setting_in_a_file_equals_its_option() {
    let (directory, table) = (tempfile::tempdir().unwrap(), table());
    let settings: Vec<_> = table.settings().collect();
    assert!(settings.len() > 30, "{} settings", settings.len());
    let without = outcome(&[]);
    for setting in settings {
        let (key, value) = (setting.key(), other_value(&setting));
        let option = if setting.is_switch() { format!("--{key}") } else { format!("--{key}={value}") };
        let expected = outcome(&[option]);
        assert_ne!(expected, without, "{key} = {value} changes nothing");
        let toml = file(&directory, "drey.toml", &format!("{key} = {value:?}"));
        let yaml = file(&directory, "drey.yaml", &format!("{}: {value}", key.replace('-', "_")));
        for path in [toml, yaml] {
            let config = ["--config".to_owned(), path.display().to_string()];
            assert_eq!(outcome(&config), expected, "{key} = {value} in {}", path.display());
            let values = origins(start(&config)).values;
            let read = values.iter().find(|read| read.key == key).unwrap();
            assert_eq!((read.text.as_str(), &read.origin), (value.as_str(), &Origin::File), "{key}");
            assert!(values.iter().all(|other| other.key == key || other.origin == Origin::Default), "{values:?}");
        }
    }
}

#[test]
fn every_setting_has_a_variable() {
    let drey = command();
    let start = drey.find_subcommand("start").unwrap();
    // One-time actions are not settings.
    for option in start.get_arguments().filter(|option| !option.is_hide_set()) {
        if ["recover", "yes"].contains(&option.get_id().as_str()) {
            continue;
        }
        let variable = option.get_env().map(|name| name.to_string_lossy().into_owned());
        assert_eq!(variable, option.get_long().map(variables::name));
    }
}

#[test]
fn settings_with_a_common_prefix_may_be_grouped() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("flat.toml", "log-level = 'warn'\nlog_format = 'json'\njoin = ['a:1', 'b:2']"),
        ("groups.toml", "join = 'a:1,b:2'\n[log]\nlevel = 'warn'\nformat = 'json'"),
        ("groups.yml", "log:\n  level: warn\n  format: json\njoin:\n- a:1\n- b:2\nname:\nadvertise: ''\n"),
    ] {
        let read = ConfigFile::read(&file(&directory, name, text), &table()).unwrap().values;
        let read: Vec<_> = read.into_iter().map(|(key, values)| format!("{key}={}", values.join(","))).collect();
        assert_eq!(read, ["join=a:1,b:2", "log-format=json", "log-level=warn"], "{name}");
    }
}

#[test]
fn all_errors_in_a_file_are_reported_together() {
    let found =
        errors("drey.yaml", "lisen: :9000\nlimits: {max-calls: 5}\nshards: many\nengine: [lsm, btree]\ngroups: 0\n");
    assert_eq!(
        found,
        [
            "engine: `lsm,btree` is not valid: write one value, not a list",
            "groups: `0` is not valid: it must be at least 1",
            "there is no setting `limits.max-calls`: did you mean `max-calls`?",
            "there is no setting `lisen`: did you mean `listen`?",
            "shards: `many` is not valid: write a whole number",
        ]
    );
    assert_eq!(errors("drey.toml", "engine = 'oak'"), ["engine: `oak` is not valid: write lsm, btree or memory"]);
    assert_eq!(errors("drey.yaml", "insecure: yes"), ["insecure: `yes` is not valid: write true or false"]);
    assert_eq!(errors("drey.toml", "join = ':1'\ngroups = 4"), ["groups and join exclude each other"]);
    assert_eq!(errors("drey.toml", "log.level = 'warn'\nlog-level = 'info'"), ["log-level is set twice"]);
    assert!(errors("drey.conf", "")[0].contains("must end in .toml"));
    assert!(errors("drey.yaml", "shards: 1\nshards: 2\n")[0].contains("duplicate"));
    assert!(errors("drey.yaml", "shards:1")[0].contains("expected `setting: value`"));
}

#[test]
fn parse_errors_do_not_reveal_the_content_of_a_file() {
    for (name, text) in
        [("drey.toml", "a = 1\nhunter2"), ("drey.yaml", "a: 1\n hunter2: [\n"), ("drey.yaml", "hunter2")]
    {
        let found = errors(name, text);
        assert!(!found[0].contains("hunter2"), "{found:?}");
    }
    assert!(errors("drey.toml", "a = 1\nhunter2")[0].contains("line 2"));
}

#[test]
fn each_line_of_the_examples_is_valid() {
    let (directory, table) = (tempfile::tempdir().unwrap(), table());
    for (name, language) in [("drey.toml", Language::Toml), ("drey.yaml", Language::Yaml)] {
        let text = example::file(&table, language);
        assert!(text.lines().all(|line| line.chars().count() <= 100));
        assert!(ConfigFile::read(&file(&directory, name, &text), &table).unwrap().values.is_empty());
        let is_setting = |line: &&str| line.starts_with('#') && !line.starts_with("# ") && !line.starts_with("##");
        let settings: Vec<_> = text.lines().filter(is_setting).filter_map(|line| line.strip_prefix('#')).collect();
        for line in settings.iter().filter(|line| !line.is_empty()) {
            let read = ConfigFile::read(&file(&directory, name, line), &table);
            let read = read.unwrap_or_else(|error| panic!("{line}: {error}: add an example of such values"));
            assert_eq!(read.values.len(), 1, "{line}");
        }
        assert!(settings.len() > table.settings().count());
    }
}

#[test]
fn the_generated_files_are_up_to_date() {
    let table = table();
    for (path, command, text) in [
        ("deploy/config/drey.toml", "example toml", example::file(&table, Language::Toml)),
        ("deploy/config/drey.yaml", "example yaml", example::file(&table, Language::Yaml)),
        ("docs/configuration.md", "reference", example::reference(&table)),
    ] {
        let present = std::fs::read_to_string(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..").join(path));
        let next = format!("{path} is outdated. Run: cargo run -- config {command} > {path}");
        assert!(present.is_ok_and(|present| present == text), "{next}");
    }
}
