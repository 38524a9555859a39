//! Tests the settings of a real node: their sources, and how they change at run time.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::node::{Node, TIMEOUT};

/// Runs `drey config` with only these environment variables.
fn config(line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drey"));
    command.env_clear().envs(variables.iter().copied()).arg("config").args(line.split_whitespace());
    command.output().unwrap()
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

fn rows(output: &Output) -> Vec<Value> {
    assert!(output.status.success(), "{}", printed(output));
    output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(json).collect()
}

fn json(line: &[u8]) -> Value {
    serde_json::from_slice(line).unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(line)))
}

#[test]
fn options_override_variables_which_override_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("drey.yaml");
    std::fs::write(&file, "max-calls: 2\nlisten: :2\n").unwrap();
    let (file, secret) = (file.to_str().unwrap(), ("DREY_CLUSTER_SECRET", "hunter2"));
    let max_calls = |line: &str, variables: &[(&str, &str)]| {
        let output = config(line, variables);
        assert!(!printed(&output).contains("hunter2"));
        let row = rows(&output).into_iter().find(|row| row["setting"] == "max-calls").unwrap();
        format!("{} {} {}", row["value"], row["source"], row["name"]).replace('"', "")
    };
    assert_eq!(max_calls("show", &[]), "16384 default null");
    let from_file = [("DREY_CONFIG", file), secret];
    assert_eq!(max_calls("show", &from_file), format!("2 file {file}"));
    let variables = [("DREY_CONFIG", file), ("DREY_MAX_CALLS", "3")];
    assert_eq!(max_calls("show", &variables), "3 variable DREY_MAX_CALLS");
    assert_eq!(max_calls("show --max-calls 4", &variables), "4 option --max-calls");
    let empty = [("DREY_CONFIG", file), ("DREY_MAX_CALLS", ""), ("DREY_RUNTIME", "")];
    assert_eq!(max_calls("show", &empty), format!("2 file {file}"), "an empty variable is unset");
}

#[test]
fn an_invalid_value_is_reported_with_its_source() {
    let refused = |line: &str, variables: &[(&str, &str)], parts: &[&str]| {
        let output = config(line, variables);
        let printed = printed(&output);
        assert_eq!(output.status.code(), Some(2), "{printed}");
        assert!(parts.iter().all(|part| printed.contains(part)), "{parts:?}: {printed}");
    };
    refused("show", &[("DREY_RUNTIME", "fast")], &["DREY_RUNTIME", "`fast`", "auto, io_uring or epoll"]);
    refused("show --runtime fast", &[("DREY_RUNTIME", "fast")], &["--runtime"]);
    refused("show --config none.toml", &[], &["none.toml", "No such file"]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("drey.toml");
    std::fs::write(&file, "join = [':1']\nmax-cals = 5\n").unwrap();
    let line = format!("check {}", file.display());
    refused(&line, &[], &["drey.toml", "`max-cals`", "did you mean `max-calls`?"]);
    std::fs::write(&file, "join = [':1']\n").unwrap();
    assert!(config(&line, &[]).status.success());
    let line = format!("show --config {} --groups 4", file.display());
    refused(&line, &[], &["groups and join exclude each other"]);
}

/// Returns the lines of a JSON log that have this setting.
fn logged(log: &Path, setting: &str) -> Vec<Value> {
    let lines = std::fs::read(log).unwrap();
    let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(json);
    let lines = lines.inspect(|line| {
        let has = |name: &str| line[name].is_string();
        assert!(has("timestamp") && has("level") && has("message"), "{line}");
    });
    lines.filter(|line| line["setting"] == setting).collect()
}

#[test]
fn a_running_node_applies_new_limits_and_reports_what_needs_a_restart() {
    // The tests may run under `nohup`. With a handler here, the node starts with the default.
    signal_hook::flag::register(signal_hook::consts::SIGHUP, std::sync::Arc::default()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (file, log) = (directory.path().join("drey.toml"), directory.path().join("log"));
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    write("log-format = 'json'\nmax-calls = 1000\nshards = 1\n");
    let stderr = Stdio::from(std::fs::File::create(&log).unwrap());
    let node = Node::start(":", &[("DREY_CONFIG", file.to_str().unwrap())], stderr);
    assert_eq!(node.limit("calls").1, 1_000);

    // The change must not disturb clients.
    let load = Command::new(env!("CARGO_BIN_EXE_drey"))
        .args(["--server", &node.address, "bench", "--clients", "8", "--duration", "5s", "--output", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    node.until("node", |output| super::node::limit(&output.stdout, "client_calls").0 > 0);
    write(
        "log-format = 'json'\nmax-calls = 500\nshards = 2\nlog.lines-per-minute = 7\nmax-request-memory = '8MiB'\nmin-free-disk = 12345\n",
    );
    let changes = rows(&node.drey("config reload"));
    let change = |setting: &str| {
        let change = changes.iter().find(|change| change["setting"] == setting).unwrap();
        format!("{} {} {}", change["from"], change["to"], change["needs_restart"]).replace('"', "")
    };
    assert_eq!(change("max-calls"), "1000 500 false");
    assert_eq!(change("shards"), "1 2 true");
    assert_eq!(changes.len(), 5, "{changes:?}");
    assert_eq!(node.limit("calls").1, 500);
    assert_eq!(node.limit("log_lines").1, 7);
    assert_eq!(node.limit("request_bytes").1, 8 << 20);
    node.until("node", |output| printed(output).contains("\"reserve_bytes\":12345"));
    let load = load.wait_with_output().unwrap();
    assert!(load.status.success(), "{}", printed(&load));

    // A change that needs a restart is reported again, because the node still uses the old value.
    assert_eq!(rows(&node.drey("config reload")).len(), 1);

    // An invalid file changes nothing.
    write("max-calls = 400\nmax-cals = 5\n");
    let refused = node.drey("config reload");
    assert_eq!(refused.status.code(), Some(5), "{}", printed(&refused));
    assert!(printed(&refused).contains("did you mean `max-calls`?"), "{}", printed(&refused));
    assert_eq!(node.limit("calls").1, 500);

    // SIGHUP has the same effect, and the log contains the changes.
    write("log-format = 'json'\nmax-calls = 300\nshards = 1\n");
    kill_process(Pid::from_child(&node.process), Signal::HUP).unwrap();
    node.until("node", |output| super::node::limit(&output.stdout, "calls").1 == 300);
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !logged(&log, "max-calls").iter().any(|line| line["to"] == "300" && line["level"] == "INFO") {
        assert!(std::time::Instant::now() < deadline, "{}", std::fs::read_to_string(&log).unwrap());
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert!(logged(&log, "shards").iter().all(|line| line["level"] == "WARN"));
    assert!(node.stop().success());
}

#[test]
fn reloading_needs_a_configuration_file() {
    let node = Node::start(":", &[], Stdio::null());
    kill_process(Pid::from_child(&node.process), Signal::HUP).unwrap();
    let refused = node.drey("config reload");
    assert!(printed(&refused).contains("--config FILE"), "{}", printed(&refused));
    assert!(node.stop().success());
}
