//! Commands that are typed as for etcdctl, `consul kv` or redis-cli say on stderr what drey has understood.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::support::command_line::{CommandResult, Home, command, finish};
use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// The key `/app/db` with the value `postgres`, as `etcdctl get --write-out json` prints it.
const ETCD_EXPORT: &str = r#"{"header":{"cluster_id":1,"member_id":1,"revision":2,"raft_term":2},
    "kvs":[{"key":"L2FwcC9kYg==","create_revision":2,"mod_revision":2,"version":1,"value":"cG9zdGdyZXM="}],"count":1}"#;

struct Site {
    cluster: Cluster,
    home: Home,
}

impl Site {
    fn start() -> Site {
        let site = Site { cluster: Cluster::start_single(), home: Home::new() };
        site.cluster.wait_until_listening(0);
        site
    }

    /// Starts a node to which a client of each other store has written.
    fn with_keys() -> Site {
        let site = Site::start();
        site.http().request("POST /v3/kv/put", "", r#"{"key":"L2FwcC9kYg==","value":"cG9zdGdyZXM="}"#).json(200);
        site.http().request("PUT /v1/kv/config/color", "", "blue").json(200);
        let mut redis = Redis(BufReader::new(TcpStream::connect(site.cluster.address(0)).unwrap()));
        redis.request("SELECT 3");
        redis.request("SET session 42");
        site
    }

    fn http(&self) -> Client {
        Client::connect_to(self.cluster.address(0).parse().unwrap())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(self.cluster.address(0), line.split_whitespace());
        command.env("DREY_TIMEOUT", "60s").current_dir(self.home.path(""));
        command
    }

    fn run(&self, line: &str) -> CommandResult {
        finish(self.command(line).spawn().unwrap())
    }

    /// Runs a command behind a pipe that already has the input.
    fn pipe(&self, input: &str, line: &str) -> CommandResult {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(input.as_bytes()).unwrap();
        drop(writer);
        finish(self.command(line).stdin(reader).spawn().unwrap())
    }
}

#[test]
fn a_command_that_finds_nothing_names_the_bucket_with_the_keys() {
    let site = Site::with_keys();
    for (line, next) in [
        ("get /app/db", "drey get etcd /app/db\n"),
        ("get config/color", "drey get consul config/color\n"),
        ("get /config/color", "drey get consul config/color\n"),
        ("get session", "drey get db3 session\n"),
        ("del /app/db", "drey delete etcd /app/db\n"),
        ("expire session 5", "drey expire db3 session TIME\n"),
    ] {
        site.run(line).failed(1, &[next]);
    }
    for (line, printed, next) in [
        ("scan --prefix /app/", "", "drey scan etcd --prefix /app/\n"),
        ("scan --match *color --count", "0\n", "drey scan consul --match '*color'\n"),
        ("ls default ses --output text", "no keys\n", "drey scan db3 --prefix ses\n"),
        ("delete --prefix /app/ --output text", "deleted 0 keys of bucket `default`\n", "drey delete etcd --prefix"),
        ("export default -", "", "drey export etcd FILE\n"),
    ] {
        assert_eq!(site.run(line).noted(&[next]).text(), printed, "{line}");
    }
    site.run("export -").failed(5, &["the export would be empty", "drey export consul FILE\n"]);
    site.run("export config").failed(5, &["the export would be empty", "drey scan consul --prefix config/"]);
    assert_eq!(site.run("get etcd /app/db").done().text(), "postgres");
    assert!(!site.run("get nowhere").failed(1, &[]).err.contains("clients"));
    for quiet in ["scan --prefix nowhere", "scan consul --prefix /app/", "delete --prefix nowhere", "delete --all"] {
        site.run(quiet).done();
    }
}

#[test]
fn a_watch_says_when_its_key_appears_in_another_bucket() {
    let site = Site::start();
    let mut watch = site.command("watch default color --count 1 --output text").spawn().unwrap();
    let mut printed = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut notes = BufReader::new(watch.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(printed.next().unwrap().contains("VERSION"));
    site.http().request("PUT /v1/kv/color", "", "blue").json(200);
    assert!(notes.next().unwrap().contains("bucket `consul`"));
    assert_eq!(notes.next().unwrap(), "  try: drey watch consul color");
    site.run("set color red").done();
    assert!(printed.next().unwrap().ends_with("color  red"));
    assert!(watch.wait().unwrap().success());
}

#[test]
fn a_search_stays_within_the_grants_of_its_caller() {
    let site = Site::with_keys();
    let token_of = |result: CommandResult| result.done().text().trim().to_owned();
    let admin = token_of(site.run("token create root --admin"));
    let run = |token: &str, line: &str| finish(site.command(line).env("DREY_TOKEN", token).spawn().unwrap());
    let reader = token_of(run(&admin, "token create reader --grant default:read --grant consul:read"));
    run(&reader, "get config/color").failed(1, &["drey get consul config/color"]);
    assert!(!run(&reader, "get /app/db").failed(1, &[]).err.contains("etcd"));
    run(&reader, "scan --prefix /app/").done();
    assert!(!site.cluster.log(0).contains("audit: denied"), "{}", site.cluster.log(0));

    let of_etcd = token_of(run(&admin, "token create kube --grant etcd:write"));
    run(&of_etcd, "get /app/db").failed(5, &["permission_denied", "drey get etcd /app/db"]);

    let refused = finish(site.command("get k").env("CONSUL_HTTP_TOKEN", &admin).spawn().unwrap());
    assert!(refused.err.contains("drey does not read CONSUL_HTTP_TOKEN (use DREY_TOKEN)"), "{refused:?}");
    assert!(!refused.err.contains(&admin), "{refused:?}");
}

#[test]
fn an_import_says_if_the_clients_of_its_store_do_not_see_it() {
    let site = Site::start();
    site.home.write("etcd.json", ETCD_EXPORT);
    let imported = site.run("import etcd.json").noted(&["etcd's clients do not see", "drey import etcd etcd.json"]);
    assert_eq!((&imported.json()["bucket"], &imported.json()["notes"]), (&json!("default"), &json!([])));
    site.pipe(ETCD_EXPORT, "import -").noted(&["drey import etcd -"]);
    site.run("import etcd.json --dry-run").noted(&["etcd's clients do not see"]);
    site.run("compare etcd.json").noted(&["drey compare etcd etcd.json"]);
    site.pipe(r#"[{"key":"a","flags":0,"value":""}]"#, "import -").noted(&["drey import consul -"]);

    site.run("import etcd etcd.json").done();
    let found = site.http().request("POST /v3/kv/range", "", r#"{"key":"L2FwcC9kYg=="}"#).json(200);
    assert_eq!(found["kvs"][0]["value"], "cG9zdGdyZXM=");

    site.run("drop etcd").done();
    site.run("set etcd k v").failed(1, &["drey create etcd --history until-compacted"]);
    site.run("create etcd").noted(&["drey history etcd --keep until-compacted"]);
    site.run("import etcd etcd.json").noted(&["do not see these keys yet"]);
}

#[test]
fn a_write_that_another_program_reads_differently_succeeds_with_a_note() {
    let site = Site::with_keys();
    site.run("create users").done();
    site.home.write("license", "text");
    for (line, note, read, value) in [
        ("put k v", "etcd's clients read bucket `etcd`", "get k", "v"),
        ("set k @license", "drey set k - < license", "get k", "@license"),
        ("set k -", "the value is empty", "get k", ""),
        ("set users alice NX", "`NX` is the value", "get users alice", "NX"),
        ("set /app/db mysql", "drey set etcd /app/db VALUE", "get /app/db", "mysql"),
        ("set consul /a v", "drops the slash", "get consul /a", "v"),
        ("set {key:a,version:1} v", "jq -r .key", "get {key:a,version:1}", "v"),
    ] {
        site.run(line).noted(&[note]);
        assert_eq!(site.run(read).done().text(), value, "{line}");
    }
    site.pipe("blue", "set users bob").noted(&["stdin was not read", "drey set users bob -"]);
    assert_eq!(site.run("get users").done().text(), "bob");
    site.run("scan --prefix k*").noted(&["drey scan default --match 'k*'"]);

    for quiet in ["set k @alice", "set put v", "set users 5", "put users alice v", "set /app/other v", "set k NX"] {
        site.run(quiet).done();
    }
    for quiet in ["set k -", "set k v", "set users bob -"] {
        site.pipe("blue\n", quiet).done();
    }
}

#[test]
fn arguments_of_other_programs_are_refused_with_the_command_of_drey() {
    let site = Site::start();
    for (line, code, next) in [
        ("put k", 2, "drey set k -"),
        ("set k v NX EX 300", 2, "drey set k v --if-absent --ttl 300s"),
        ("get a c", 1, "drey scan --start a --end c"),
        ("del /a /c", 5, "drey scan --start /a --end /c"),
        ("del a b c", 2, "xargs -n 1 drey delete"),
        ("del user:*", 1, "drey scan default --match 'user:*'"),
        ("scan app/", 5, "drey scan --prefix app/"),
        ("watch /app/db", 5, "drey watch default /app/db"),
        ("watch --prefix a -- ./changed.sh", 5, "drey watch --prefix a --exec COMMAND"),
        ("get --prefix app/", 2, "drey scan --prefix app/"),
        ("get etcd /a --prefix --keys-only --endpoints a:1", 2, "drey scan etcd --prefix /a --keys-only --server a:1"),
        ("get k --rev=7", 2, "drey get k --at 7"),
        ("del app --prefix", 2, "drey delete --prefix app"),
        ("delete logs --prefix", 2, "drey delete --help"),
        ("kv get -recurse app/", 2, "drey scan --prefix app/"),
        ("kv put k v", 2, "drey set k v"),
        ("put -cas -modify-index=7 k v", 2, "drey set k v --if-version 7"),
        ("-x set k", 2, "drey set k -"),
        ("-n 3 get k", 2, "drey get db3 k"),
        ("-a hunter2 get k", 2, "drey get k --token-file FILE"),
        ("--scan --pattern a*", 2, "drey scan --keys-only --match 'a*'"),
        ("--pipe", 2, "drey shell"),
        ("snapshot save etcd.db", 2, "drey backup save etcd.db"),
    ] {
        let refused = site.run(line);
        assert_eq!((refused.code, refused.text()), (Some(code), ""), "{line}: {refused:?}");
        let first_try = refused.err.lines().find_map(|line| line.strip_prefix("  try: "));
        assert_eq!(first_try, Some(next), "{line}: {refused:?}");
    }
    site.pipe("value(\"k\") = \"v\"\n\nput a b\n\n", "txn").failed(2, &["the text that etcdctl reads"]);
    site.run("-h db.example get k").noted(&["no command has run", "--server db.example:PORT"]);
    site.run("-h get").done();
}

#[test]
fn an_address_in_the_variable_of_another_program_gets_a_note() {
    let home = Home::new();
    home.write("rows", "a=b\n");
    // A dry run resolves the options of a connection, and opens none.
    let run = |variables: &[(&str, &str)], options: &[&str]| {
        let mut command = command("", ["import", "-", "--dry-run"]);
        command.stdin(Stdio::from(std::fs::File::open(home.path("rows")).unwrap()));
        finish(command.args(options).envs(variables.iter().copied()).spawn().unwrap())
    };
    let of_etcd = ("ETCDCTL_ENDPOINTS", "https://root:hunter2@a:2379,b:2379");
    run(&[of_etcd], &[]).noted(&["does not read ETCDCTL_ENDPOINTS", "DREY_SERVER=a:2379,b:2379,"]);
    run(&[("CONSUL_HTTP_ADDR", "a:8500")], &[]).noted(&["does not read CONSUL_HTTP_ADDR"]);
    run(&[("CONSUL_HTTP_ADDR", "http://localhost:9000")], &[]).done();
    run(&[of_etcd, ("DREY_SERVER", "c:1")], &[]).done();
    run(&[of_etcd], &["--server", "c:1"]).done();
}
