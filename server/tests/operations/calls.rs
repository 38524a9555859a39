//! Tests the records of calls through all nodes of a cluster, and that a token sees only its own buckets.

use std::io::BufReader;
use std::net::TcpStream;

use super::node::TIMEOUT;
use crate::support::command_line::Home;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// It takes more than 10 ms on any machine.
const SLOW_SCRIPT: &str = "EVAL \"for i = 1, 3e7 do end\" 1 slow-key secret-argument";

/// Three nodes, and the identities `root`, `shop` and `mail`. Each has a file with its token, and the last two a bucket.
struct Tenants {
    home: Home,
    cluster: Cluster,
}

impl Tenants {
    fn start() -> Tenants {
        let tenants = Tenants { home: Home::new(), cluster: Cluster::start_with(&["--max-script-time", "1m"]) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(tenants.cluster.wait_until_founded(TIMEOUT));
        let server = tenants.cluster.address(0);
        let created = tenants.home.drey(&format!("--server {server} token create root --admin --output text"));
        tenants.home.write("root", created.out);
        for name in ["shop", "mail"] {
            tenants.drey("root", &format!("create {name}"));
            tenants
                .home
                .write(name, tenants.drey("root", &format!("token create {name} --grant {name}:write --output text")));
        }
        tenants
    }

    fn drey(&self, identity: &str, line: &str) -> String {
        let result = self
            .home
            .drey(&format!("--server {} --timeout 20s --token-file {identity} {line}", self.cluster.address(0)));
        assert_eq!(result.code, Some(0), "{result:?}");
        result.text().to_owned()
    }

    fn token(&self, identity: &str) -> String {
        std::fs::read_to_string(self.home.path(identity)).unwrap().trim().to_owned()
    }

    fn redis(&self, node: usize, identity: &str) -> Redis {
        let stream = TcpStream::connect(self.cluster.address(node)).unwrap();
        stream.set_read_timeout(Some(2 * TIMEOUT)).unwrap();
        let mut redis = Redis(BufReader::new(stream));
        assert_eq!(redis.request(&format!("AUTH {}", self.token(identity))), "+OK");
        if identity != "root" {
            assert_eq!(redis.request(&format!("SELECT {identity}")), "+OK");
        }
        redis
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn the_calls_and_clients_of_all_nodes_are_seen_by_their_tenant_alone() {
    let tenants = Tenants::start();
    let (mut shop, mut mail, mut root) = (tenants.redis(0, "shop"), tenants.redis(0, "mail"), tenants.redis(0, "root"));
    let mut monitor = tenants.redis(2, "shop");
    assert_eq!(monitor.request("MONITOR"), "+OK");
    let mut worker = tenants.redis(1, "shop");
    worker.request("CLIENT SETNAME report");
    mail.request("GET letter");
    worker.request("SET pin secret-value");
    assert_eq!(worker.request(SLOW_SCRIPT), "$-1");
    (0..200).for_each(|_| drop(worker.request("EXISTS hot")));

    let mut monitored = String::new();
    while !monitored.contains("\"EXISTS\" \"hot\"") {
        monitored += &monitor.reply();
    }
    assert!(monitored.contains("\"SET\" \"pin\" \"(12 bytes)\"") && !monitored.contains("letter"), "{monitored}");

    let slow_log = shop.request("SLOWLOG GET -1");
    assert!(
        slow_log.contains("EVAL (21 bytes) (1 byte) slow-key (15 bytes) 127.") && slow_log.contains(" report"),
        "{slow_log}"
    );
    let calls: serde_json::Value = serde_json::from_str(&tenants.drey("shop", "calls --limit 128")).unwrap();
    let slow = calls["slowest"].as_array().unwrap().iter().find(|call| call["command"] == "EVAL").unwrap();
    assert_eq!(
        ["member", "key", "client_name", "identity"].map(|field| &slow[field]),
        ["n2", "slow-key", "report", "shop"]
    );
    assert!(slow["cluster_us"].as_u64().unwrap() >= 10_000, "{slow}");
    assert_eq!([&calls["keys"][0]["key"], &calls["clients"][0]["name"]], ["hot", "report"], "{calls}");
    let everything = [tenants.drey("root", "calls --limit 128"), root.request("SLOWLOG GET -1"), monitored].concat();
    assert!(!everything.contains("secret") && !everything.contains(&tenants.token("shop")), "{everything}");
    let of_mail = tenants.drey("mail", "calls --limit 128")
        + &tenants.drey("mail", "calls --bucket *")
        + &mail.request("SLOWLOG GET -1");
    assert!(!of_mail.contains("shop") && !of_mail.contains("slow-key"), "{of_mail}");

    assert_eq!(shop.request("SLOWLOG RESET"), "+OK");
    assert!(shop.request("SLOWLOG GET -1").contains("slow-key"), "only an administrator of the bucket removes them");
    root.request("SLOWLOG RESET");
    assert!(!shop.request("SLOWLOG GET -1").contains("slow-key"));

    let listed = shop.request("CLIENT LIST");
    assert!(listed.contains("name=report ") && listed.lines().all(|line| line.contains(" user=shop ")), "{listed}");
    let id = worker.request("CLIENT ID")[1..].to_owned();
    assert_eq!(mail.request(&format!("CLIENT KILL ID {id}")), ":0");
    assert_eq!(shop.request(&format!("CLIENT KILL ID {id}")), ":1");
    assert_eq!(root.request("CLIENT KILL USER mail"), ":1");
}

#[test]
fn a_name_that_no_bucket_can_have_is_refused() {
    let cluster = Cluster::start_single();
    for name in ["shop/cart", "sh*p", "shop**"] {
        let (code, error) = cluster.refused(0, &["calls", "--bucket", name]);
        assert!(code == Some(2) && error.contains("invalid bucket name"), "{code:?} {error}");
    }
    assert!(cluster.command(0, &["calls", "--bucket", "sh*"])["slowest"].is_array());
}

#[test]
fn the_largest_keys_have_their_types_and_sizes() {
    let (home, cluster) = (Home::new(), Cluster::start_single());
    let drey = |line: &str| home.drey(&format!("--server {} --timeout 20s {line}", cluster.address(0)));
    drey("set small 1").done();
    drey(&format!("set text {}", "v".repeat(500))).done();
    let mut redis = Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap()));
    assert_eq!(redis.request(&format!("RPUSH jobs{}", " element".repeat(200))), ":200");
    let found = drey("largest --limit 2").done();
    let row = |line| {
        let key: serde_json::Value = serde_json::from_str(line).unwrap();
        format!("{} {} {}", key["key"], key["type"], key["elements"]).replace('"', "")
    };
    assert_eq!(found.text().lines().map(row).collect::<Vec<_>>(), ["jobs list 200", "text string 0"]);
    drey("largest nothing").failed(1, &["nothing"]);
}

#[test]
fn monitor_quotes_keys_as_redis_does() {
    let cluster = Cluster::start_single();
    let [mut monitor, mut client] =
        [(); 2].map(|()| Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap())));
    assert_eq!(monitor.request("MONITOR"), "+OK");
    for key in [r#""a\\""#, r#""\\\" 'b' \a\b\t\r\n\x00\x1b\xc3\xa9\xff""#] {
        assert_eq!(client.request(&format!("GET {key}")), "$-1");
        let line = std::iter::repeat_with(|| monitor.reply()).find(|line| line.contains("\"GET\"")).unwrap();
        assert!(line.ends_with(&format!("\"GET\" {key}")), "{line}");
    }
}
