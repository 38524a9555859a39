//! Tests tokens: calls without one are refused in every protocol, and those with one are limited to
//! its grants.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use drey_client::proto::CreateTokenRequest;
use drey_client::{Client, Code, Scan};

use crate::support::processes::Cluster;

/// A token that the operator has chosen.
const CHOSEN: &str = "0123456789-0123456789-0123456789-0123456789";
const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

fn client(cluster: &Cluster, token: Option<&str>) -> Client {
    let builder = Client::builder(cluster.addresses()).timeout(TIMEOUT);
    match token {
        Some(token) => builder.token(token).unwrap().connect().unwrap(),
        None => builder.connect().unwrap(),
    }
}

fn token(name: &str, grants: &[&str]) -> CreateTokenRequest {
    let grants: Vec<String> = grants.iter().map(|grant| (*grant).to_owned()).collect();
    CreateTokenRequest { name: name.to_owned(), admin: grants.is_empty(), grants, ..CreateTokenRequest::default() }
}

/// Sends an HTTP request, and returns the status and the body.
fn http(address: &str, request: &str, token: Option<&str>) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let token = token.map(|token| format!("Authorization: bearer {token}\r\n")).unwrap_or_default();
    write!(stream, "{request} HTTP/1.1\r\nHost: n1\r\n{token}Connection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
    assert_eq!(status == 401, answer.to_lowercase().contains("www-authenticate: bearer"), "{answer}");
    (status, answer)
}

/// A connection for the Redis protocol.
struct Redis(BufReader<TcpStream>);

impl Redis {
    fn connect(address: &str) -> Redis {
        Redis(BufReader::new(TcpStream::connect(address).unwrap()))
    }

    /// Sends a line, and returns the first line of the reply.
    fn request(&mut self, line: &str) -> String {
        write!(self.0.get_mut(), "{line}\r\n").unwrap();
        let mut reply = String::new();
        self.0.read_line(&mut reply).unwrap();
        if reply.starts_with('$') && reply != "$-1\r\n" {
            reply.clear();
            self.0.read_line(&mut reply).unwrap();
        }
        reply.trim_end().to_owned()
    }
}

#[test]
fn every_protocol_requires_tokens_and_enforces_their_grants() {
    run(async {
        let cluster = Cluster::start_single();
        let address = cluster.address(0).to_owned();
        let anonymous = client(&cluster, None);
        for bucket in ["app-1", "app-2", "other"] {
            anonymous.create_bucket(bucket).await.unwrap();
            anonymous.bucket(bucket).put("k", "v").await.unwrap();
        }
        // The first token must belong to an administrator, because no one else could create further
        // ones.
        let refused = anonymous.create_token(token("app", &["*:read"])).await.unwrap_err();
        assert!(refused.code == Code::Refused && refused.message.contains("administrator"), "{refused}");
        let refused = anonymous.create_token(token("app", &["/registry/*:write"])).await.unwrap_err();
        assert!(refused.message.contains("matches no bucket"), "{refused}");
        let root = anonymous.create_token(token("root", &[])).await.unwrap().unwrap();

        // From now on, every call needs a token, also on open connections.
        assert_eq!(anonymous.bucket("other").get("k").await.unwrap_err().code, Code::Unauthenticated);
        assert_eq!(anonymous.status().await.unwrap_err().code, Code::Unauthenticated);
        assert_eq!(http(&address, "GET /kv/k", None).0, 401);
        assert_eq!(http(&address, "GET /metrics", Some("wrong")).0, 401);
        let mut redis = Redis::connect(&address);
        assert!(redis.request("GET k").starts_with("-NOAUTH"));
        assert!(redis.request("PING").starts_with("-NOAUTH"));
        assert!(redis.request("AUTH wrong").starts_with("-WRONGPASS"));
        // Probes need no credentials.
        for probe in ["/livez", "/readyz", "/health"] {
            assert_eq!(http(&address, &format!("GET {probe}"), None).0, 200, "{probe}");
        }

        let admin = client(&cluster, Some(&root));
        let app = admin.create_token(token("app", &["app-*:read", "app-1:write"])).await.unwrap().unwrap();
        let limited = client(&cluster, Some(&app));
        limited.bucket("app-1").put("k", "w").await.unwrap();
        assert!(limited.bucket("app-2").get("k").await.unwrap().is_some());
        assert_eq!(limited.bucket("app-2").scan(Scan::all()).await.unwrap().collect().await.unwrap().len(), 1);
        let names =
            |buckets: Vec<drey_client::proto::Bucket>| buckets.into_iter().map(|it| it.name).collect::<Vec<_>>();
        assert_eq!(names(limited.list_buckets("").await.unwrap()), ["app-1", "app-2"]);
        assert_eq!(names(admin.list_buckets("").await.unwrap()), ["app-1", "app-2", "default", "other"]);
        let metrics = http(&address, "GET /metrics", Some(&app)).1;
        assert!(metrics.contains(r#"bucket="app-1""#) && !metrics.contains(r#"bucket="other""#), "{metrics}");
        let denied = [
            limited.bucket("app-2").put("k", "w").await.unwrap_err(),
            limited.bucket("other").get("k").await.unwrap_err(),
            limited.create_bucket("app-3").await.unwrap_err(),
            limited.drop_bucket("app-1").await.unwrap_err(),
            limited.list_tokens().await.unwrap_err(),
        ];
        for error in denied {
            assert_eq!(error.code, Code::PermissionDenied, "{error}");
        }
        assert_eq!(http(&address, "GET /v1/buckets/app-2/keys/k", Some(&app)).0, 200);
        let (status, answer) = http(&address, "DELETE /v1/buckets/app-2/keys/k", Some(&app));
        assert!(status == 403 && answer.contains("app-2:write"), "{answer}");
        assert_eq!(redis.request(&format!("AUTH app {app}")), "+OK");
        assert_eq!((redis.request("SELECT app-1"), redis.request("GET k")), ("+OK".to_owned(), "w".to_owned()));
        assert_eq!(redis.request("SELECT other"), "+OK");
        assert!(redis.request("GET k").starts_with("-NOPERM"));
        let mut subscriber = Redis::connect(&address);
        assert_eq!(subscriber.request(&format!("AUTH app {app}")), "+OK");
        for channel in ["__keyspace@other__:k", "__keyspace@app-1__:k __keyspace@other__:k", "__keyevent@0__:set"] {
            assert!(subscriber.request(&format!("SUBSCRIBE {channel}")).starts_with("-NOPERM"), "{channel}");
        }
        assert_eq!(subscriber.request("SUBSCRIBE __keyspace@app-1__:k"), "*3");

        // Revoking a token closes its open connections.
        assert!(admin.revoke_token("app").await.unwrap());
        assert_eq!(redis.request("GET k"), "");
        admin.bucket("app-1").put("k", "secret").await.unwrap();
        let mut rest = String::new();
        subscriber.0.read_to_string(&mut rest).unwrap();
        assert!(rest.contains("subscribe") && !rest.contains("message"), "{rest}");
        assert_eq!(limited.bucket("app-1").get("k").await.unwrap_err().code, Code::Unauthenticated);
        let last = admin.create_token(token("other", &["*:read"])).await.unwrap();
        assert!(last.is_some());
        assert_eq!(
            admin.revoke_token("root").await.unwrap_err().code,
            Code::Refused,
            "the last administrator cannot be removed"
        );

        let log = cluster.log(0);
        for line in ["audit: denied", "identity=\"app\"", "create identity app", "revoke identity app"] {
            assert!(log.contains(line), "{line}: {log}");
        }
        assert!(!log.contains(&app) && !log.contains(&root), "a token is in the log");
    });
}

#[test]
fn a_revoked_token_is_refused_by_all_nodes_and_after_restarts() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("admin");
        std::fs::write(&file, format!("{CHOSEN}\n")).unwrap();
        let mut cluster = Cluster::start_with(&["--admin-token-file", file.to_str().unwrap()]);
        let admin = client(&cluster, Some(CHOSEN));
        // The first administrator exists once all members have started.
        let deadline = Instant::now() + TIMEOUT;
        let app = loop {
            match admin.create_token(token("app", &["default:write"])).await {
                Ok(token) => break token.unwrap(),
                Err(error) => assert!(Instant::now() < deadline, "{error}\n{}", cluster.logs()),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        let on_node = |cluster: &Cluster, node: usize, token: &str| {
            let builder = Client::builder([cluster.address(node).to_owned()]).timeout(TIMEOUT).discover(false);
            builder.token(token).unwrap().connect().unwrap()
        };
        // The other nodes learn of the token slightly later.
        let becomes = async |cluster: &Cluster, node: usize, token: &str, wanted: Option<Code>| {
            let deadline = Instant::now() + TIMEOUT;
            loop {
                let found = on_node(cluster, node, token).bucket("default").put("k", "v").await.err();
                if found.as_ref().map(|error| error.code) == wanted {
                    return;
                }
                assert!(Instant::now() < deadline, "node {node}: {found:?}\n{}", cluster.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        for node in 0..3 {
            becomes(&cluster, node, &app, None).await;
        }
        assert!(admin.revoke_token("app").await.unwrap());
        for node in 0..3 {
            becomes(&cluster, node, &app, Some(Code::Unauthenticated)).await;
        }
        // A node that was down refuses a token that was revoked meanwhile, from the first call on.
        let gone = admin.create_token(token("gone", &[])).await.unwrap().unwrap();
        becomes(&cluster, 2, &gone, None).await;
        cluster.kill(2);
        assert!(admin.revoke_token("gone").await.unwrap());
        cluster.start_node(2);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let client = on_node(&cluster, 2, &gone).with_timeout(Duration::from_millis(500));
            let error =
                client.create_token(token("again", &[])).await.expect_err("the token is no longer an administrator's");
            assert!(client.bucket("default").put("k", "v").await.is_err(), "the token is revoked");
            if error.code == Code::Unauthenticated {
                break;
            }
            assert!(Instant::now() < deadline, "{error}");
        }

        for node in 0..3 {
            cluster.kill(node);
        }
        for node in 0..3 {
            cluster.start_node(node);
        }
        for node in 0..3 {
            becomes(&cluster, node, &app, Some(Code::Unauthenticated)).await;
            becomes(&cluster, node, CHOSEN, None).await;
        }
    });
}

#[test]
fn a_new_cluster_is_ready_only_when_its_first_administrator_can_log_in() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("admin");
    std::fs::write(&file, CHOSEN).unwrap();
    let mut cluster = Cluster::start_some(1, &["--admin-token-file", file.to_str().unwrap()]);
    let log_in = |cluster: &Cluster| Redis::connect(cluster.address(0)).request(&format!("AUTH {CHOSEN}"));
    let early = log_in(&cluster);
    assert!(early.starts_with("-CLUSTERDOWN"), "{early}");

    cluster.start_node(1);
    cluster.start_node(2);
    let probe = || crate::support::http::Client::connect_to(cluster.address(0).parse().unwrap());
    let deadline = Instant::now() + TIMEOUT;
    while probe().request("GET /readyz", "", "").status != 200 {
        assert!(Instant::now() < deadline, "{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(log_in(&cluster), "+OK");
}
