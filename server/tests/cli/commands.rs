//! Tests the `drey` command from the view of a script: its output, errors and exit codes.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::process::Stdio;

use crate::support::command_line::{Home, command, drey, finish};
use crate::support::fake::{Cluster, Fault};

#[test]
fn keys_are_set_read_and_deleted() {
    let cluster = Cluster::of(1);
    assert_eq!(drey(&cluster, "set k v").done().text(), "{\"bucket\":\"default\",\"key\":\"k\",\"version\":1}\n");
    assert_eq!(drey(&cluster, "get k").done().text(), "v");
    assert_eq!(drey(&cluster, "get default k --local").done().text(), "v");
    assert_eq!(drey(&cluster, "get k --output json").done().text(), "{\"key\":\"k\",\"value\":\"v\",\"version\":1}\n");
    assert_eq!(
        drey(&cluster, "delete k").done().text(),
        "{\"bucket\":\"default\",\"key\":\"k\",\"deleted\":true,\"version\":2}\n"
    );
    drey(&cluster, "get k").failed(1, &["key `k` does not exist", "`default`", "drey ls default"]);
    drey(&cluster, "delete k").failed(1, &["key `k` does not exist"]);

    drey(&cluster, "create users").done();
    assert_eq!(
        drey(&cluster, "set users alice -5 --output text").done().text(),
        "wrote `alice` to bucket `users` (version 2)\n"
    );
    assert_eq!(drey(&cluster, "get users alice").done().text(), "-5");
    drey(&cluster, "get alice").failed(1, &["`default`"]);
    assert_eq!(drey(&cluster, "delete users alice --output text").done().text(), "deleted `alice`\n");
}

#[test]
fn binary_keys_and_values_are_preserved() {
    let cluster = Cluster::of(1);
    let value = b"\x00\xff\n\xfe";
    let mut child = command(&cluster.servers(), ["set", "raw", "-"]).stdin(Stdio::piped()).spawn().expect("it starts");
    child.stdin.take().expect("piped").write_all(value).expect("it reads");
    finish(child).done();
    assert_eq!(drey(&cluster, "get raw").done().out, value);
    assert_eq!(drey(&cluster, "get raw --output json").done().json()["value"]["base64"], "AP8K/g==");

    let key = OsString::from_vec(vec![0xc3, 0x28]);
    let words = [OsString::from("set"), key.clone(), OsString::from("v")];
    let set = finish(command(&cluster.servers(), &words).spawn().expect("it starts")).done();
    assert_eq!(set.json()["key"]["base64"], "wyg=");
    let words = [OsString::from("get"), key];
    assert_eq!(finish(command(&cluster.servers(), &words).spawn().expect("it starts")).done().text(), "v");
    let scanned = drey(&cluster, "scan --output text --keys-only").done();
    assert!(scanned.text().contains("\\xc3("), "{scanned:?}");
}

#[test]
fn times_to_live_are_set_changed_and_shown() {
    let cluster = Cluster::of(1);
    drey(&cluster, "set k v --ttl 5m").done();
    // Some of the time has passed.
    let is_left = |line: &str, most_ms: u64| {
        let left_ms = drey(&cluster, line).done().json()["ttl_ms"].as_u64().expect("a number");
        assert!((most_ms / 2..=most_ms).contains(&left_ms), "{line}: {left_ms} ms");
    };
    is_left("get k --output json", 300_000);
    is_left("scan", 300_000);
    let answer = "{\"bucket\":\"default\",\"key\":\"k\",\"ttl_ms\":700000,\"version\":2}\n";
    assert_eq!(drey(&cluster, "expire k 700").done().text(), answer);
    is_left("get k --output json", 700_000);
    assert_eq!(drey(&cluster, "expire default k never --output text").done().text(), "changed `k` (version 3)\n");
    assert_eq!(drey(&cluster, "get k --output json").done().json()["ttl_ms"], serde_json::Value::Null);
    drey(&cluster, "expire nobody 5s").failed(1, &["key `nobody` does not exist"]);
    drey(&cluster, "expire k 5m --if-version 2").failed(3, &["was not changed"]);
    // A listing shows only the days and hours of this time, which stay the same for 30 minutes.
    drey(&cluster, "expire k 3630m --if-version 3").done();
    let listed = drey(&cluster, "ls default --output text").done();
    assert!(listed.text().contains("2d 12h"), "{listed:?}");
    drey(&cluster, "expire k soon").failed(2, &["invalid time to live `soon`", "or never"]);
    drey(&cluster, "expire k 36501d").failed(2, &["the longest time to live is 36500d"]);

    assert_eq!(drey(&cluster, "create short --ttl 90500ms").done().json()["default_ttl_ms"], 90_500);
    drey(&cluster, "set short k v").done();
    is_left("get short k --output json", 90_500);
    assert!(drey(&cluster, "ls --output text").done().text().lines().any(|line| line.contains("1m 30s")));
    for bad in ["set k v --ttl 0", "set k v --ttl 5x", "create b --ttl never", "set k v --ttl 5s5m"] {
        let finished = drey(&cluster, bad);
        assert_eq!((finished.code, finished.text()), (Some(2), ""), "{bad}: {finished:?}");
        assert!(finished.err.contains("--ttl") && finished.err.contains("\n  try: drey "), "{finished:?}");
    }
    for (ttl, why) in [
        ("never", "omit --ttl"),
        ("-5s", "a time cannot be negative"),
        ("1.5s", "write 1500ms"),
        ("0", "greater than zero"),
        ("", "the time is empty"),
    ] {
        let set = ["set", "k", "v", "--ttl", ttl];
        let finished = finish(command(&cluster.servers(), set).spawn().expect("it starts"));
        assert_eq!(finished.code, Some(2), "{ttl:?}: {finished:?}");
        assert!(
            finished.err.contains(why) && finished.err.contains("\n  try: drey set --help\n"),
            "{ttl:?}: {finished:?}"
        );
    }
}

#[test]
fn unmet_conditions_have_their_exit_code() {
    let cluster = Cluster::of(1);
    drey(&cluster, "set k 1 --if-absent").done();
    drey(&cluster, "set k 2 --if-absent").failed(3, &["was not written", "version 1", "drey get k --output json"]);
    drey(&cluster, "set k 2 --if-version 7").failed(3, &["version 1"]);
    drey(&cluster, "set k 2 --if-version 1").done();
    drey(&cluster, "delete k --if-version 1").failed(3, &["was not deleted", "version 2"]);
    assert_eq!(drey(&cluster, "get k").done().text(), "2");
    drey(&cluster, "delete k --if-version 2").done();
    drey(&cluster, "delete k --if-version 2").failed(3, &["was not deleted"]);
}

#[test]
fn buckets_are_created_listed_and_dropped() {
    let cluster = Cluster::of(1);
    let created = drey(&cluster, "create users").done().json();
    assert_eq!((&created["name"], &created["created"]), (&"users".into(), &true.into()));
    drey(&cluster, "create users").failed(5, &["cannot create bucket `users`", "bucket_exists", "drey ls users"]);
    assert_eq!(drey(&cluster, "create users --if-not-exists").done().json()["created"], false);
    drey(&cluster, "set users alice blue").done();
    let listed = drey(&cluster, "ls").done();
    let names: Vec<serde_json::Value> =
        listed.text().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(names.iter().map(|bucket| &bucket["name"]).collect::<Vec<_>>(), ["default", "users"]);
    assert_eq!((&names[1]["keys_estimate"], &names[1]["bytes_estimate"]), (&1.into(), &9.into()));
    let table = drey(&cluster, "ls --output text").done();
    let lines: Vec<Vec<&str>> = table.text().lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["BUCKET", "KEYS", "SIZE", "MAX", "SIZE", "TTL", "GROUP"]);
    assert_eq!((lines[2][0], lines[2][1], lines[2][2]), ("users", "~1", "~9"));

    assert_eq!(drey(&cluster, "drop users").done().text(), "{\"name\":\"users\",\"dropped\":true}\n");
    drey(&cluster, "drop users").failed(1, &["bucket `users` does not exist", "drey ls"]);
    drey(&cluster, "create a/b").failed(5, &["invalid_argument"]);
}

#[test]
fn entries_are_listed_in_order() {
    let cluster = Cluster::of(1);
    for key in ["a", "b1", "b2", "b3", "c"] {
        drey(&cluster, &format!("set {key} value-{key}")).done();
    }
    let keys = |line: &str| {
        let listed = drey(&cluster, line).done();
        let key = |line: &str| serde_json::from_str::<serde_json::Value>(line).expect("JSON")["key"].clone();
        listed.text().lines().map(|line| key(line).as_str().expect("UTF-8").to_owned()).collect::<Vec<_>>().join(" ")
    };
    for all in ["scan", "scan default", "ls -d", "ls default", "ls -d default", "scan --limit 0"] {
        assert_eq!(keys(all), "a b1 b2 b3 c", "{all}");
    }
    assert_eq!(keys("scan --prefix b"), "b1 b2 b3");
    assert_eq!(keys("scan --start b2 --end c"), "b2 b3");
    assert_eq!(keys("scan --reverse --limit 2"), "c b3");
    assert_eq!(drey(&cluster, "scan --keys-only --limit 1").done().text(), "{\"key\":\"a\",\"version\":1}\n");

    let table = drey(&cluster, "scan --limit 3 --output text").done();
    let expected = "KEY     VERSION       TTL  VALUE\na             1         -  value-a\n\
                    b1            2         -  value-b1\nb2            3         -  value-b2\n\
                    There are more keys: use a higher --limit.\n";
    assert_eq!(table.text(), expected);
    drey(&cluster, "create empty").done();
    assert_eq!(drey(&cluster, "ls empty").done().text(), "");
    assert_eq!(drey(&cluster, "ls empty --output text").done().text(), "no keys\n");
    drey(&cluster, "scan nowhere").failed(1, &["bucket `nowhere` does not exist", "try: drey ls\n"]);
}

#[test]
fn ranges_are_deleted() {
    let cluster = Cluster::of(1);
    cluster.put_all((0..4_000).map(|number| (format!("log/{number:05}"), "v".to_owned())));
    for key in ["a", "b1", "b2", "c"] {
        drey(&cluster, &format!("set {key} v")).done();
    }
    let left = || drey(&cluster, "scan --limit 9 --keys-only").done().text().lines().count();
    let deleted = drey(&cluster, "delete --prefix b --return-keys").done().json();
    assert_eq!((&deleted["deleted"], &deleted["keys"]), (&2.into(), &serde_json::json!(["b1", "b2"])));
    assert_eq!(drey(&cluster, "delete default --start a --end b").done().json()["deleted"], 1);
    assert_eq!(
        drey(&cluster, "delete --prefix nobody --output text").done().text(),
        "deleted 0 keys of bucket `default`\n"
    );
    let steps = drey(&cluster, "delete --prefix log/ --in-steps --output text").done();
    assert_eq!((steps.text(), left()), ("deleted 4,000 keys of bucket `default`\n", 1));
    // An unset shell variable must not empty a bucket.
    let empty = command(&cluster.servers(), ["delete", "--prefix", ""]).spawn().expect("it starts");
    finish(empty).failed(2, &["whole bucket", "drey delete default --all"]);
    drey(&cluster, "delete default c --prefix a").failed(2, &["a key or a range, not both"]);
    drey(&cluster, "delete c --in-steps").failed(2, &["--in-steps is for a range"]);
    drey(&cluster, "delete nowhere --all").failed(1, &["bucket `nowhere` does not exist"]);
    assert_eq!(left(), 1);
    assert_eq!(drey(&cluster, "delete --all").done().json()["deleted"], serde_json::Value::Null);
    assert_eq!(left(), 0);
}

#[test]
fn transactions_are_given_as_json() {
    let cluster = Cluster::of(1);
    drey(&cluster, "set a 1").done();
    let txn = |json: &str| {
        let mut child = command(&cluster.servers(), ["txn"]).stdin(Stdio::piped()).spawn().expect("it starts");
        child.stdin.take().expect("piped").write_all(json.as_bytes()).expect("it reads");
        finish(child)
    };
    let swap = r#"{"compare": [{"key": "a", "condition": {"version_is": 1}}],
        "success": [{"put": {"key": "b", "value": {"base64": "/w=="}, "ttl_ms": 5000}}, {"increment": {"key": "a", "by": 2}},
                    {"delete_range": {"range": {"prefix": "b"}, "return_keys": true}}],
        "failure": [{"get": "a"}]}"#;
    let expected = serde_json::json!({"succeeded": true, "version": 2, "results": [
        {"affected": 1}, {"affected": 1, "entry": {"key": "a", "value": "3", "version": 2}}, {"affected": 1, "keys": ["b"]}]});
    assert_eq!(txn(swap).done().json(), expected);
    let again = txn(swap);
    assert_eq!((again.code, again.err.as_str(), &again.json()["succeeded"]), (Some(3), "", &false.into()));
    assert_eq!(again.json()["results"][0]["entry"]["value"], "3");
    txn(r#"{"compare": [{"key": "a", "conditoin": {}}]}"#).failed(2, &["did you mean `condition`?", "line 1"]);
    txn("").failed(2, &["invalid transaction", "drey txn --help"]);
}

#[test]
fn keys_are_listed_like_files() {
    let cluster = Cluster::of(1);
    let photos = (0..3_000).map(|number| format!("photos/{:02}/{number:05}", number % 3));
    let keys = photos.chain(["a", "photos", "photos/x", "z/z"].map(str::to_owned));
    cluster.put_all(keys.map(|key| (key, "v".to_owned())));
    let list = |line: &str| {
        let listed = drey(&cluster, line).done();
        let name = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
            line["prefix"].as_str().or(line["key"].as_str()).expect("one of them").to_owned()
        };
        listed.text().lines().map(name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(list("ls default"), "a photos photos/ z/");
    assert_eq!(list("ls -d default photos/"), "photos/00/ photos/01/ photos/02/ photos/x");
    assert_eq!(list("ls -d default p --delimiter ot"), "phot");
    assert_eq!(cluster.nodes[0].count("Scan"), 8, "a folder is skipped after its first key");
    assert_eq!(list("ls default photos/01/").split(' ').count(), 1_000);
    let table = drey(&cluster, "ls default --output text").done();
    assert!(table.text().contains("\nphotos/\n"), "{table:?}");
}

#[test]
fn node_and_cluster_show_the_status() {
    let cluster = Cluster::of(3);
    let node = drey(&cluster, "node").done().json();
    assert_eq!((&node["name"], &node["state"], &node["leader_count"]), (&"n1".into(), &"serving".into(), &5.into()));
    assert_eq!(node["address"], cluster.nodes[0].address.as_str());
    assert_eq!((&node["metadata"]["engine"], &node["metadata"]["shards"]), (&"memory".into(), &2.into()));
    let text = drey(&cluster, "node --output text").done();
    for line in [
        "node            n1 (id 1)",
        "state           serving",
        "leads           5 of 5 groups",
        "uptime          2m 5s",
        "disk used       12.3 MiB",
        "disk free       5.0 GiB, with a reserve of 256.0 MiB",
    ] {
        assert!(text.text().lines().any(|found| found == line), "no {line:?} in {text:?}");
    }

    let view = drey(&cluster, "cluster").done().json();
    assert_eq!((&view["cluster"], &view["seen_by"]), (&"fake".into(), &"n1".into()));
    let members = view["members"].as_array().expect("members");
    let leads: Vec<_> = members.iter().map(|member| (&member["role"], member["leader_count"].as_u64())).collect();
    let voter = serde_json::Value::from("voter");
    assert_eq!(leads, [(&voter, Some(5)), (&voter, Some(0)), (&voter, Some(0))]);
    assert_eq!(view["groups"].as_array().map(Vec::len), Some(5));
    assert_eq!(view["groups"][4]["leader"], "n1");
    let text = drey(&cluster, "cluster --output text").done();
    assert!(text.text().contains(" leader\ncluster fake, seen from n1\ndata format 8\n\n"), "{text:?}");
    let words: Vec<Vec<&str>> = text.text().lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(words[3], ["ID", "NAME", "ADDRESS", "ROLE", "LEADS", "REACHABLE", "VERSION"]);
    assert_eq!(words[4], ["1", "n1", &cluster.nodes[0].address, "voter", "5", "yes", "0.1.0"]);
    assert_eq!(words.len(), 7, "no group needs attention");

    cluster.cluster_state(|cluster_state| cluster_state.old = Some(3));
    let view = drey(&cluster, "cluster").done().json();
    assert_eq!((&view["format"], &view["next_format"]), (&2.into(), &8.into()));
    assert_eq!((&view["format_held_back_by"][0], &view["members"][2]["format"]), (&"n3".into(), &5.into()));
    let text = drey(&cluster, "cluster --output text").done();
    assert_eq!(text.text().lines().nth(2), Some("data format 2, not 8 yet (older version: n3)"));

    cluster.cluster_state(|cluster_state| cluster_state.leader = 0);
    assert_eq!(drey(&cluster, "node").done().json()["state"], "no_leader");
    assert_eq!(drey(&cluster, "cluster").done().json()["groups"][1]["leader"], serde_json::Value::Null);
}

#[test]
fn failures_have_their_exit_codes() {
    let mut cluster = Cluster::of(1);
    drey(&cluster, "get nowhere k").failed(1, &["bucket `nowhere` does not exist", "try: drey ls\n"]);
    let empty_key = finish(command(&cluster.servers(), ["set", "", "v"]).spawn().expect("it starts"));
    empty_key.failed(5, &["invalid_argument", &cluster.nodes[0].address]);

    for _ in 0..100 {
        cluster.nodes[0].fail_next(Fault::Refuse(tonic::Code::Unavailable, "no_leader"));
    }
    drey(&cluster, "set k v --timeout 1s").failed(4, &["no_leader", "drey cluster"]);
    cluster.restart(0);

    let cluster = Cluster::of(1);
    cluster.nodes[0].fail_next(Fault::Hang);
    drey(&cluster, "set k v --timeout 1s").failed(4, &["deadline_exceeded", "drey get k (it may or may not"]);
    cluster.nodes[0].fail_next(Fault::Refuse(tonic::Code::Aborted, "outcome_unknown"));
    drey(&cluster, "delete k").failed(4, &["outcome_unknown", "drey get k (it may or may not"]);
    cluster.nodes[0].fail_next(Fault::Refuse(tonic::Code::ResourceExhausted, "quota_exceeded"));
    drey(&cluster, "set k v").failed(5, &["quota_exceeded"]);
}

#[test]
fn a_command_without_a_reachable_node_fails_soon() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].kill();
    let begun = std::time::Instant::now();
    let refused = drey(&cluster, "get k --timeout 1h").failed(4, &["unreachable", "Connection refused", "drey start"]);
    assert!(refused.err.contains(&cluster.nodes[0].address), "{refused:?}");
    assert!(begun.elapsed() < std::time::Duration::from_secs(30));
}

#[test]
fn a_command_uses_any_live_node() {
    let mut cluster = Cluster::of(3);
    cluster.nodes[0].kill();
    drey(&cluster, "set k v").done();
    cluster.nodes[1].kill();
    assert_eq!(drey(&cluster, "get k").done().text(), "v");
}

#[test]
fn suggestions_reach_the_same_cluster() {
    let cluster = Cluster::of(1);
    let server = cluster.servers();
    let mut command = command("", ["get", "k", "--server", &server]);
    let missing = finish(command.env_remove("DREY_SERVER").spawn().expect("it starts"));
    missing.failed(1, &[&format!("drey ls default --server {server}\n")]);
}

#[test]
fn three_arguments_without_a_bucket_may_mean_a_time_to_live() {
    let cluster = Cluster::of(1);
    for (arguments, tries) in [
        (["mykey", "Hello World", "300"], &["drey create mykey", "drey set mykey 'Hello World' --ttl 300"][..]),
        (["fruits", "apple", "red"], &["drey create fruits"]),
        // These names are invalid for buckets.
        (["user:1", "it's", "5m"], &[r"drey set user:1 'it'\''s' --ttl 5m"]),
        (["user:1", "John", "Doe"], &["drey set user:1 'John Doe'"]),
    ] {
        let set = command(&cluster.servers(), ["set"].into_iter().chain(arguments)).spawn().expect("it starts");
        let code = if arguments[0] == "user:1" { 2 } else { 1 };
        let failed = finish(set).failed(code, &["bucket", arguments[0], "BUCKET KEY VALUE"]);
        let tried: Vec<&str> = failed.err.lines().filter_map(|line| line.strip_prefix("  try: ")).collect();
        assert_eq!(tried, tries);
    }
    let suggested = ["set", "mykey", "Hello World", "--ttl", "300"];
    finish(command(&cluster.servers(), suggested).spawn().expect("it starts")).done();
    // Some of the time has passed.
    let left_ms = drey(&cluster, "get mykey --output json").done().json()["ttl_ms"].as_u64().expect("a number");
    assert!((150_000..=300_000).contains(&left_ms), "{left_ms} ms");
}

#[test]
fn a_port_is_a_valid_address() {
    let cluster = Cluster::of(1);
    let (_, port) = cluster.nodes[0].address.rsplit_once(':').expect("a port");
    drey(&cluster, &format!("set k v --server :{port}")).done();
    assert_eq!(drey(&cluster, &format!("get k -grpc-address=:{port}")).done().text(), "v");
    drey(&cluster, "leave n1").failed(2, &["takes no name", "drey remove n1"]);
}

#[test]
fn help_has_no_terms_of_other_systems() {
    let cluster = Cluster::of(1);
    for line in ["--help", "start --help", "get --help", "leave --help"] {
        let help = drey(&cluster, line).done();
        for word in ["--bind", "--grpc-address", "--bootstrap", "--id", "leveldb", "bolt", "[NAME]", " put "] {
            assert!(!help.text().contains(word), "{word} in {line}");
        }
        assert_eq!(help.text().contains("--server <"), !line.starts_with("start"), "{line}");
        let long = help.text().lines().find(|line| line.chars().count() > 100);
        assert_eq!(long, None, "{line}");
    }
}

#[test]
fn an_invalid_command_line_is_a_usage_error() {
    let cluster = Cluster::of(1);
    for line in [
        "",
        "sett k v",
        "set k",
        "set a b c d",
        "get",
        "get a b c",
        "set k v --if-absent --if-version 1",
        "set k v --if-version x",
        "scan --prefix a --start b",
        "get k --timeout soon",
        "get k --output yaml",
        "node --server nonsense",
    ] {
        let finished = drey(&cluster, line);
        assert_eq!((finished.code, finished.text()), (Some(2), ""), "{line}: {finished:?}");
        // An empty command line prints the help.
        assert!(finished.err.contains("\n  try: drey ") || line.is_empty(), "{line}: {finished:?}");
    }
    let help = drey(&cluster, "--help").done();
    for name in ["start", "demo", "create", "drop", "ls", "set", "get", "delete", "expire", "scan", "node", "cluster"] {
        assert!(help.text().lines().any(|line| line.starts_with(&format!("  {name} "))), "no {name} in the help");
    }
}

#[test]
fn a_closed_pipe_is_not_a_failure() {
    let cluster = Cluster::of(1);
    let value = "v".repeat(1_000);
    cluster.put_all((0..300).map(|number| (format!("key-{number:03}"), value.clone())));
    let mut child = command(&cluster.servers(), ["scan"]).spawn().expect("it starts");
    let mut reader = BufReader::new(child.stdout.take().expect("piped"));
    let mut line = String::new();
    reader.read_line(&mut line).expect("a line");
    assert!(line.starts_with("{\"key\":\"key-000\""), "{line}");
    drop(reader);
    finish(child).done();
}

#[test]
fn output_to_a_terminal_is_text() {
    let cluster = Cluster::of(1);
    drey(&cluster, "set k v").done();
    assert_eq!(on_terminal(&cluster, "get k"), "v\r\n", "a newline keeps the prompt on its own line");
    assert_eq!(on_terminal(&cluster, "set k w"), "wrote `k` to bucket `default` (version 2)\r\n");
    drey(&cluster, "set title \x1b]0;x\x07").done();
    assert_eq!(on_terminal(&cluster, "get title"), "\\u{1b}]0;x\\u{7}\r\n");
    drey(&cluster, "delete title").done();
    assert!(on_terminal(&cluster, "ls").starts_with("BUCKET"));
    assert!(on_terminal(&cluster, "node --output json").starts_with("{\"id\":1"));
}

/// Returns the output of a command whose stdout is a terminal.
fn on_terminal(cluster: &Cluster, line: &str) -> String {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a pseudo-terminal");
    grantpt(&ours).and_then(|()| unlockpt(&ours)).expect("it can be opened");
    let name = ptsname(&ours, Vec::new()).expect("it has a name").into_string().expect("a path");
    let theirs = std::fs::OpenOptions::new().read(true).write(true).open(name).expect("its other end");
    let mut command = command(&cluster.servers(), line.split_whitespace());
    let mut child = command.stdout(theirs).spawn().expect("it starts");
    // Closes this process's copy of the other end. Otherwise, reading would never end.
    drop(command);
    let mut written = Vec::new();
    // When the other end is closed, Linux reports EIO after all output has been read.
    drop(std::fs::File::from(ours).read_to_end(&mut written));
    assert!(child.wait().expect("it ends").success(), "{}", String::from_utf8_lossy(&written));
    String::from_utf8(written).expect("UTF-8")
}

#[test]
fn the_version_names_the_data_format() {
    let home = Home::new();
    let format = drey_core::format::FORMAT;
    let line = home.drey("--version").done().text().trim().to_owned();
    assert!(line.starts_with(&format!("drey {} (", env!("CARGO_PKG_VERSION"))), "{line}");
    assert!(line.ends_with(&format!("data format {format})")), "{line}");
    assert_eq!(home.drey("version --output text").done().text().trim(), line);
    let shown = home.drey("version").done().json();
    assert_eq!((&shown["version"], &shown["format"]), (&env!("CARGO_PKG_VERSION").into(), &format.into()));
}
