//! Tests that nothing disappears that a release offered: commands, options, JSON fields, routes,
//! protobuf fields, Redis commands, metrics and errors.
//!
//! The surface of a program is one line for each such thing. `tests/compat` has that of the last
//! release, and its README says how to save the next one.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::node::TIMEOUT;
use crate::support::processes::Cluster;

type Surface = BTreeSet<String>;

const SAVED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat");
const SUFFIX: &str = ".surface.txt";

/// Commands that print JSON, in an order that makes them succeed. Each has the name under which its
/// fields are listed.
const ON_A_RUNNING_NODE: &[(&str, &str)] = &[
    ("create", "create fruits --ttl 1h --max-bytes 1MiB"),
    ("set", "set fruits red/apple sweet"),
    ("set", "set fruits banana yellow"),
    ("get", "get fruits banana"),
    ("expire", "expire fruits banana 2h"),
    ("scan", "scan fruits"),
    ("scan", "scan fruits --show-version"),
    ("ls", "ls"),
    ("ls", "ls fruits"),
    ("txn", "txn fruits"),
    ("watch", "watch fruits --from VERSION --count 3 --previous"),
    ("export", "export fruits rows.jsonl"),
    ("import", "import fruits rows.jsonl"),
    ("backup save", "backup save saved.drey fruits"),
    ("backup verify", "backup verify saved.drey"),
    ("backup restore", "backup restore saved.drey fruits=copy"),
    ("backup key", "backup key backup.key"),
    // The backup ends the only finding.
    ("node", "node"),
    ("cluster", "cluster"),
    ("backup to", "backup to continuous"),
    ("backup status", "backup status"),
    ("backup to", "backup to none"),
    ("protect", "protect fruits --off"),
    ("snapshot create", "snapshot create first"),
    ("snapshot ls", "snapshot ls"),
    ("snapshot restore", "snapshot restore first fruits=other"),
    ("snapshot rm", "snapshot rm first"),
    ("delete", "delete copy banana"),
    ("delete", "delete copy --prefix red --return-keys"),
    ("history", "history copy --keep 1h"),
    ("set", "set copy plum blue"),
    ("history", "history copy plum"),
    ("revert", "revert copy --to now --dry-run"),
    ("copy", "copy fruits copy"),
    ("compact", "compact copy --to now"),
    ("drop", "drop copy"),
    ("node", "node"),
    ("cluster", "cluster"),
    ("transfer", "transfer n1"),
    ("join", "join n2 SECOND"),
    ("remove", "remove n2"),
    ("bench", "bench --operations 50 --clients 2 --puts 50 --key-count 10"),
    ("stat", "stat --count 1"),
    ("latency", "latency --duration 100ms"),
    ("tail", "tail --no-follow"),
    ("config show", "config show --name n1"),
    ("config check", "config check drey.toml"),
    ("cert ca", "cert ca"),
    ("token create", "token create root --admin"),
    ("token create", "token create reader --grant *:read --expires 1h"),
    ("tenant create", "tenant create shop --max-bytes 1MiB"),
    ("admit", "admit n9"),
    ("promote", "promote --all"),
    ("version", "version"),
    ("token ls", "token ls"),
    ("token revoke", "token revoke reader"),
];

const ON_A_STOPPED_NODE: &[(&str, &str)] = &[
    ("check", "check --data-dir DATA"),
    ("recover", "recover --data-dir DATA"),
    ("recover plan", "recover plan --data-dir DATA"),
    ("log dump", "log dump --data-dir DATA"),
];

/// The input of every command.
const TRANSACTION: &str = r#"{"success": [{"get": "banana"}, {"delete": {"key": "none"}}]}"#;

#[test]
fn everything_that_a_release_offered_is_still_there() {
    let present = surface();
    if let Ok(release) = std::env::var("SAVE_SURFACE") {
        let mut file = fs::File::create_new(format!("{SAVED}/{release}{SUFFIX}")).expect("a release is saved once");
        present.iter().for_each(|line| writeln!(file, "{line}").unwrap());
    }
    let files = fs::read_dir(SAVED).unwrap().map(|file| file.unwrap().path());
    let releases: Vec<_> = files.filter(|path| path.to_string_lossy().ends_with(SUFFIX)).collect();
    let mut missing = Vec::new();
    for release in &releases {
        let saved = fs::read_to_string(release).unwrap();
        let name = release.file_name().unwrap().display();
        missing.extend(saved.lines().filter(|line| !present.contains(*line)).map(|line| format!("{name}: {line}")));
    }
    assert!(missing.is_empty(), "programs of earlier releases need these:\n{}", missing.join("\n"));
    assert!(!releases.is_empty(), "{releases:?}");
}

fn surface() -> Surface {
    let mut surface = Surface::new();
    add_commands(&mut surface, "drey", &<drey_cli::Cli as clap::CommandFactory>::command());
    add_protobuf(&mut surface, include_str!("../../proto/drey.proto"));
    add_metrics(&mut surface);
    surface.extend(drey_client::Code::ALL.map(|code| format!("error {code}")));

    let mut cluster = Cluster::start_single();
    let second = cluster.add_single("n2");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    [0, second].into_iter().for_each(|node| runtime.block_on(cluster.wait_until_reachable(node, TIMEOUT)));
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !cluster.command(0, &["node"])["findings"].to_string().contains("no_backup") {
        assert!(std::time::Instant::now() < deadline, "a node without a backup has a finding");
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    add_routes(&mut surface, cluster.address(0));
    add_redis_commands(&mut surface, cluster.address(0));

    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("input"), TRANSACTION).unwrap();
    fs::write(directory.path().join("drey.toml"), "name = \"n1\"\n").unwrap();
    let mut words =
        vec![("SECOND", cluster.address(second).to_owned()), ("DATA", cluster.data_dir(0).display().to_string())];
    add_outputs(&mut surface, ON_A_RUNNING_NODE, cluster.address(0), directory.path(), &mut words);
    cluster.stop(0);
    add_outputs(&mut surface, ON_A_STOPPED_NODE, cluster.address(0), directory.path(), &mut words);
    surface
}

/// Adds a command with its options, their values and variables, and its subcommands. A former name
/// counts like the present one.
fn add_commands(surface: &mut Surface, path: &str, command: &clap::Command) {
    surface.insert(format!("command {path}"));
    for option in command.get_arguments() {
        let aliases = option.get_all_aliases().unwrap_or_default();
        let longs = option.get_long().into_iter().chain(aliases.iter().copied()).map(|long| format!("--{long}"));
        for name in longs.chain(option.get_short().map(|short| format!("-{short}"))) {
            surface.insert(format!("option {path} {name}"));
            let values = option.get_possible_values().into_iter().filter(|_| option.get_action().takes_values());
            for value in values {
                surface.extend(value.get_name_and_aliases().map(|value| format!("option {path} {name} {value}")));
            }
        }
        if let Some(variable) = option.get_env() {
            surface.insert(format!("variable {path} {}", variable.display()));
            let former = aliases.iter().map(|alias| alias.replace('-', "_").to_uppercase());
            surface.extend(former.map(|name| format!("variable {path} DREY_{name}")));
        }
    }
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            add_commands(surface, &format!("{path} {name}"), subcommand);
        }
    }
}

/// Runs commands, and adds the fields of what they print. `words` replace their placeholders.
fn add_outputs(
    surface: &mut Surface,
    commands: &[(&str, &str)],
    address: &str,
    directory: &Path,
    words: &mut Vec<(&str, String)>,
) {
    for (name, line) in commands {
        let known =
            |placeholder: &str| words.iter().find(|(known, _)| *known == placeholder).map(|(_, word)| word.as_str());
        let output = Command::new(env!("CARGO_BIN_EXE_drey"))
            .args(["--server", address, "--output", "json", "--timeout", "30s"])
            .args(line.split(' ').map(|word| known(word).unwrap_or(word)))
            .env("DREY_TOKEN", known("TOKEN").unwrap_or_default())
            .current_dir(directory)
            .stdin(fs::File::open(directory.join("input")).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success() && !output.stdout.is_empty(), "drey {line}: {output:?}");
        for printed in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
            let printed = printed.unwrap_or_else(|error| panic!("drey {line}: {error}: {output:?}"));
            add_fields(surface, &format!("json drey {name} "), &printed);
            // Later commands use the first of each.
            words.extend(printed["version"].as_u64().map(|version| ("VERSION", version.to_string())));
            words.extend(printed["token"].as_str().map(|token| ("TOKEN", token.to_owned())));
        }
    }
}

fn add_fields(surface: &mut Surface, path: &str, json: &Value) {
    match json {
        Value::Array(elements) => {
            elements.iter().for_each(|element| add_fields(surface, &format!("{path}[]"), element))
        }
        // The fields of log lines are text for people, which may change.
        Value::Object(_) if path.ends_with(".fields") => {}
        Value::Object(fields) => {
            for (name, value) in fields {
                surface.insert(format!("{path}.{name}"));
                add_fields(surface, &format!("{path}.{name}"), value);
            }
        }
        // Scripts select a limit by its name.
        Value::String(name) if path.ends_with(".limits[].name") => drop(surface.insert(format!("{path} {name}"))),
        _ => {}
    }
}

/// Sends a request on a connection of its own, and returns all that the node answers.
fn exchange(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Adds each route with its parameters, and with the fields of its request and its replies.
fn add_routes(surface: &mut Surface, address: &str) {
    let answer = exchange(address, "GET /openapi.json HTTP/1.1\r\nhost: drey\r\nconnection: close\r\n\r\n");
    let description: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let mut add = |path: &str, body: &Value| {
        for content in body["content"].as_object().into_iter().flat_map(|types| types.values()) {
            for schema in [&content["schema"], &content["x-event"]] {
                add_schema(surface, path, schema, &description);
            }
        }
    };
    let mut lines = Vec::new();
    for (path, calls) in description["paths"].as_object().unwrap() {
        for (method, call) in calls.as_object().unwrap() {
            let route = format!("route {} {path}", method.to_uppercase());
            for parameter in call["parameters"].as_array().unwrap() {
                let [place, name] = ["in", "name"].map(|field| parameter[field].as_str().unwrap());
                lines.push(format!("{route} {place} {name}"));
            }
            add(&format!("{route} request "), &call["requestBody"]);
            for (status, reply) in call["responses"].as_object().unwrap() {
                // All routes have the same errors.
                add(
                    &if status.starts_with('2') { format!("{route} reply ") } else { "route error ".to_owned() },
                    reply,
                );
            }
            lines.push(route);
        }
    }
    surface.extend(lines);
}

fn add_schema(surface: &mut Surface, path: &str, schema: &Value, description: &Value) {
    if let Some(reference) = schema["$ref"].as_str() {
        add_schema(surface, path, description.pointer(&reference[1..]).unwrap(), description);
    }
    for choice in ["anyOf", "oneOf", "allOf"].iter().filter_map(|list| schema[list].as_array()).flatten() {
        add_schema(surface, path, choice, description);
    }
    if schema["items"].is_object() {
        add_schema(surface, &format!("{path}[]"), &schema["items"], description);
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        surface.insert(format!("{path}.{name}"));
        add_schema(surface, &format!("{path}.{name}"), field, description);
    }
}

fn add_redis_commands(surface: &mut Surface, address: &str) {
    let answer = exchange(address, "COMMAND LIST\r\nQUIT\r\n");
    let names = answer.lines().filter(|line| !line.starts_with(['*', '$', '+']));
    surface.extend(names.map(|name| format!("redis {}", name.to_uppercase())));
}

/// Adds each metric with its type, and each of its labels.
fn add_metrics(surface: &mut Surface) {
    for row in drey_server::reference::Page::Metrics.text().lines().filter(|row| row.starts_with("| `")) {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim().replace('`', "")).collect();
        surface.insert(format!("metric {} {}", cells[1], cells[2]));
        let labels = cells[3].split(", ").filter(|label| !label.is_empty());
        surface.extend(labels.map(|label| format!("metric {} label {label}", cells[1])));
    }
}

/// Adds each call, field and value of an enum, with the names of the blocks around it.
fn add_protobuf(surface: &mut Surface, source: &str) {
    let code: String = source.lines().flat_map(|line| [line.split("//").next().unwrap_or_default(), " "]).collect();
    let mut blocks: Vec<String> = Vec::new();
    for part in code.split_inclusive([';', '{', '}']).filter(|part| !part.trim().is_empty()) {
        let (text, end) = part.split_at(part.len() - 1);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        match end {
            "{" => blocks.push(text.rsplit(' ').next().unwrap().to_owned()),
            "}" => drop(blocks.pop()),
            _ if text.starts_with("reserved") => {}
            _ => drop(surface.insert(format!("protobuf {}: {text}", blocks.join(".")))),
        }
    }
}
