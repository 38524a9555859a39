//! Tests grants on prefixes, and changes of identities and buckets while clients use them.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::command_line::{CommandResult, Home};
use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(30);
const NO_KEY: &str = "-NOPERM No permissions to access a key";

struct Site {
    cluster: Cluster,
    home: Home,
    root: String,
}

impl Site {
    fn start(options: &[&str]) -> Site {
        let cluster = Cluster::start_single_with(options);
        let root = cluster.command(0, &["token", "create", "root", "--admin"])["token"].as_str().unwrap().to_owned();
        let home = Home::new();
        home.write("root", &root);
        Site { cluster, home, root }
    }

    fn run(&self, line: &str) -> CommandResult {
        self.home
            .drey(&format!("--server {} --timeout 30s --output json --token-file root {line}", self.cluster.address(0)))
    }

    fn token(&self, line: &str) -> String {
        self.run(&format!("token {line}")).done().json()["token"].as_str().unwrap().to_owned()
    }

    fn redis(&self, login: &str) -> Redis {
        let stream = TcpStream::connect(self.cluster.address(0)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut redis = Redis(BufReader::new(stream));
        assert_eq!(redis.request(&format!("AUTH {login}")), "+OK");
        redis
    }

    fn http(&self) -> Client {
        Client::connect_to(self.cluster.address(0).parse().unwrap())
    }
}

#[track_caller]
fn until(mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_changed_role_reaches_open_connections() {
    let site = Site::start(&[]);
    site.run("role create team --grant default/a*:write").done();
    let token = site.token("create app --role team");
    let [mut client, mut blocked, mut subscriber] = [&token; 3].map(|token| site.redis(token));
    assert_eq!(
        [client.request("SET a 1"), client.request("MSET a 2 b 2"), client.request("GET a")],
        ["+OK", NO_KEY, "1"]
    );
    assert!(client.request("EVAL \"redis.pcall('KEYS', '*') return 1\" 0").starts_with("-NOPERM"));
    assert_eq!(subscriber.request("SUBSCRIBE a"), "subscribe a :1");
    assert_eq!(blocked.request("PING\r\nBLPOP a-jobs 0"), "+PONG");

    site.run("role update team --remove-grant default/a*:write --grant default/b*:write").done();
    assert_eq!([client.request("GET a"), client.request("SET b 1"), blocked.reply()], [NO_KEY, "+OK", NO_KEY]);
    assert_eq!(subscriber.0.read_line(&mut String::new()).unwrap(), 0);
}

#[test]
fn both_secrets_work_until_a_rotation_is_finished() {
    let site = Site::start(&[]);
    let mut old = site.redis(&site.token("create app --grant default:read"));
    let mut new = site.redis(&site.token("rotate app"));
    assert_eq!([old.request("GET k"), new.request("GET k")], ["$-1"; 2]);
    let listed: serde_json::Value = site.run("token ls").done().text().lines().next().unwrap().parse().unwrap();
    assert!((0..2).all(|at| listed["secrets"][at]["last_used_ms"].is_u64()), "{listed}");
    site.run("token rotate app --finish").done();
    assert!(crate::support::site::is_closed(&mut old));
    assert_eq!(new.request("GET k"), "$-1");
}

#[test]
fn the_last_administrator_cannot_be_locked_out() {
    let site = Site::start(&[]);
    for change in ["--no-admin", "--disable", "--expires 1h"] {
        assert!(site.run(&format!("token update root {change}")).err.contains("administrator"), "{change}");
    }
    let mut root = site.redis(&site.root);
    for change in ["DELUSER root", "SETUSER root off", "SETUSER root resetpass", "SETUSER root -get"] {
        assert!(root.request(&format!("ACL {change}")).contains("administrator"), "{change}");
    }
}

#[test]
fn users_and_limits_survive_a_restart_and_a_backup() {
    let mut site = Site::start(&[]);
    assert_eq!(site.redis(&site.root).request("ACL SETUSER app on >pass ~a* +get"), "+OK");
    for line in [
        "role create team --grant default/b:read",
        "token update app --role team",
        "update default --max-bytes 1MiB --evict",
        "backup save all.drey",
    ] {
        site.run(line).done();
    }
    site.cluster.kill(0);
    site.cluster.start_node(0);
    let restored = Site::start(&[]);
    restored.run(&format!("backup restore {} --identities", site.home.path("all.drey").display())).done();
    for site in [site, restored] {
        let bucket = site.run("ls").done().json();
        assert_eq!([&bucket["max_bytes"], &bucket["evicts"]], [&json!(1 << 20), &json!(true)]);
        let mut app = site.redis("app pass");
        assert_eq!(["a", "b", "c"].map(|key| app.request(&format!("GET {key}"))), ["$-1", "$-1", NO_KEY]);
        assert_eq!(app.request("DEL a"), "-NOPERM User app has no permissions to run the 'del' command");
        // This is app:pass.
        site.http()
            .request("DELETE /kv/a", "authorization: Basic YXBwOnBhc3M=\r\n", "")
            .error(403, "permission_denied");
    }
}

#[test]
fn a_login_token_expires() {
    let site = Site::start(&["--login-ttl", "3s"]);
    let login = json!({"name": "root", "password": site.root}).to_string();
    let token = site.http().request("POST /v3/auth/authenticate", "", login).json(200)["token"].clone();
    let header = format!("authorization: {}\r\n", token.as_str().unwrap());
    let status = || site.http().request("POST /v3/auth/user/list", &header, "{}").status;
    assert_eq!(status(), 200);
    until(|| status() == 401);
}

#[test]
fn the_audit_log_has_logins_exports_and_written_keys() {
    let site = Site::start(&["--audit-writes", "default"]);
    let mut app = site.redis(&site.token("create app --grant default:write"));
    for line in ["SET plain hidden", "LPUSH queue hidden", "EVAL \"redis.call('SET', 'undeclared', 'hidden')\" 0"] {
        assert!(!app.request(line).starts_with('-'));
    }
    site.run("export default all.jsonl").done();
    for words in
        [["logged in", "app"], ["wrote", "plain"], ["wrote", "queue"], ["wrote", "undeclared"], ["exported", "root"]]
    {
        until(|| site.cluster.log(0).lines().any(|line| words.iter().all(|word| line.contains(word))));
    }
    assert!(!site.cluster.log(0).contains("hidden"));
}

#[test]
fn a_further_grant_does_not_move_a_client_to_another_keyspace() {
    let site = Site::start(&[]);
    site.run("role create team --grant first:write").done();
    let header = format!("authorization: {}\r\n", site.token("create app --role team"));
    site.http().request("POST /v3/kv/put", &header, r#"{"key": "YQ=="}"#).json(200);
    site.run("token update app --grant second:read").done();
    assert_eq!(site.http().request("POST /v3/kv/range", &header, r#"{"key": "YQ=="}"#).json(200)["count"], "1");
}

#[test]
fn a_user_without_a_password_cannot_become_an_administrator() {
    let site = Site::start(&[]);
    assert_eq!(site.redis(&site.root).request("ACL SETUSER guest on nopass"), "+OK");
    assert!(site.run("token update guest --admin").err.contains("any password"));
}

#[test]
fn a_key_with_the_default_ttl_is_never_evicted() {
    let site = Site::start(&[]);
    site.run("update default --ttl 1h").done();
    let mut client = site.redis(&site.root);
    let script = "EVAL \"redis.call('COPY', 'b', 'c') return redis.call('INCR', 'c')\" 0";
    for line in ["SET a 1", "RENAME a b", script, "RPUSH d job", "COPY d e", "SET page 1 EX 9999"] {
        assert!(!client.request(line).starts_with('-'), "{line}");
    }
    assert!((3_000..=3_600).contains(&client.request("TTL c")[1..].parse::<u64>().unwrap()));
    site.run("update default --max-bytes 1 --evict").done();
    until(|| client.request("EXISTS page") == ":0");
    assert_eq!(client.request("KEYS *"), "b c d e");
    until(|| client.request("SET b 1").starts_with("-OOM"));
}

#[test]
fn a_copied_or_reverted_default_ttl_does_not_make_a_key_evictable() {
    let site = Site::start(&[]);
    site.run("update default --ttl 1h").done();
    let mut client = site.redis(&site.root);
    for line in ["MSET a 1 b 1 c 1", "RPUSH d job", "MOVE a 1", "COPY b b DB 2"] {
        assert!(!client.request(line).starts_with('-'), "{line}");
    }
    for line in ["create values", "copy default values c", "create lists", "copy default lists d"] {
        site.run(line).done();
    }
    site.run("create past --ttl 1h --history 1h").done();
    let version = site.run("put past e 1").done().json()["version"].clone();
    for line in ["del past e", "update past --ttl none", &format!("revert past --to {version} --yes")] {
        site.run(line).done();
    }
    for (bucket, key) in [("db1", "a"), ("db2", "b"), ("values", "c"), ("lists", "d"), ("past", "e")] {
        assert_eq!([client.request(&format!("SELECT {bucket}")), client.request("SET page 1 EX 9999")], ["+OK"; 2]);
        site.run(&format!("update {bucket} --max-bytes 1 --evict")).done();
        until(|| client.request("EXISTS page") == ":0");
        let ttl_s: i64 = client.request(&format!("TTL {key}"))[1..].parse().unwrap();
        assert!((3_000..=3_600).contains(&ttl_s), "{bucket}: {ttl_s}");
    }
}

#[tokio::test]
async fn a_member_joins_after_the_default_bucket_has_got_a_limit() {
    let mut cluster = Cluster::start_single();
    cluster.command(0, &["update", "default", "--max-bytes", "1MiB"]);
    cluster.command(0, &["role", "create", "team"]);
    let joined = cluster.join("n2");
    cluster.wait_until_settled(joined, 2, TIMEOUT).await;
}
