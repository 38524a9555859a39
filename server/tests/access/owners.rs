//! Tests that no caller reaches what another identity has made: sessions, idempotency keys, scripts,
//! cursors and connections.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use drey_client::proto::{CreateTokenRequest, PutRequest, RequestId};
use drey_client::{Client, Code};

use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A node with the buckets `hidden` and `app` in one group, and these tokens.
struct Setup {
    cluster: Cluster,
    /// A session from before the first token.
    unowned_session: u64,
    root: String,
    other_root: String,
    app: String,
    other_app: String,
    nobody: String,
}

impl Setup {
    async fn start() -> Setup {
        let cluster = Cluster::start_single_with(&["--groups", "1"]);
        let anonymous = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        for bucket in ["hidden", "app"] {
            anonymous.create_bucket(bucket).await.unwrap();
        }
        let unowned_session = anonymous.open_session("hidden").await.unwrap().session;
        let create = async |client: &Client, name: &str, admin, grants: &[&str]| {
            let grants = grants.iter().map(|grant| (*grant).to_owned()).collect();
            let request = CreateTokenRequest { name: name.to_owned(), admin, grants, ..CreateTokenRequest::default() };
            client.create_token(request).await.unwrap().unwrap()
        };
        let root = create(&anonymous, "root", true, &[]).await;
        let admin = Client::builder(cluster.addresses()).timeout(TIMEOUT).token(&root).unwrap().connect().unwrap();
        Setup {
            other_root: create(&admin, "other-root", true, &[]).await,
            app: create(&admin, "app", false, &["app:write"]).await,
            other_app: create(&admin, "other-app", false, &["app:write"]).await,
            nobody: create(&admin, "nobody", false, &[]).await,
            cluster,
            unowned_session,
            root,
        }
    }

    fn client(&self, token: &str) -> Client {
        Client::builder(self.cluster.addresses()).timeout(TIMEOUT).token(token).unwrap().connect().unwrap()
    }

    /// Increments a counter over REST with an idempotency key, and returns the body of the reply.
    fn increment(&self, token: &str, by: u8) -> String {
        let body = format!(r#"{{"ops":[{{"increment":{{"key":"n","by":{by}}}}}]}}"#);
        let mut stream = TcpStream::connect(self.cluster.address(0)).unwrap();
        let headers = format!("Host: n1\r\nAuthorization: Bearer {token}\r\nIdempotency-Key: 1\r\nConnection: close");
        let length = body.len();
        write!(stream, "POST /v1/buckets/app/batch HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}")
            .unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        reply.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    fn redis(&self, token: &str) -> Redis {
        let mut redis = Redis(BufReader::new(TcpStream::connect(self.cluster.address(0)).unwrap()));
        assert_eq!(redis.request(&format!("AUTH {token}")), "+OK");
        redis
    }
}

#[tokio::test]
async fn a_session_belongs_to_the_identity_that_opened_it() {
    let setup = Setup::start().await;
    let put = async |token: &str, bucket: &str, session, sequence| {
        let id = Some(RequestId { session, sequence, first_unacked: 1 });
        let request = PutRequest { key: "k".into(), value: "v".into(), id, ..PutRequest::default() };
        setup
            .client(token)
            .bucket(bucket)
            .put_with(request)
            .await
            .map(|reply| reply.version)
            .map_err(|error| error.code)
    };
    for (owner, bucket) in [(&setup.root, "hidden"), (&setup.app, "app")] {
        let session = setup.client(owner).open_session(bucket).await.unwrap().session;
        let first = put(owner, bucket, session, 1).await.unwrap();
        for other in [&setup.other_root, &setup.other_app] {
            for sequence in [1, 2] {
                assert_eq!(put(other, "app", session, sequence).await, Err(Code::SessionExpired));
            }
        }
        assert_eq!(put(owner, bucket, session, 1).await, Ok(first), "a retry gets the same reply");
        assert_eq!(put(owner, bucket, session, 2).await, Ok(first + 1), "the next write is applied");
    }
    let first = put(&setup.root, "hidden", setup.unowned_session, 1).await.unwrap();
    assert_eq!(put(&setup.app, "app", setup.unowned_session, 1).await, Err(Code::SessionExpired));
    assert_eq!(put(&setup.root, "hidden", setup.unowned_session, 1).await, Ok(first));
}

#[tokio::test]
async fn each_identity_has_its_own_idempotency_keys() {
    let setup = Setup::start().await;
    let first = setup.increment(&setup.app, 1);
    assert!(first.contains(r#""value":"1""#), "{first}");
    for (token, by, sum) in [(&setup.other_app, 1, "2"), (&setup.root, 5, "7")] {
        let reply = setup.increment(token, by);
        assert!(reply.contains(&format!(r#""value":"{sum}""#)), "{reply}");
    }
    assert_eq!(setup.increment(&setup.app, 1), first);
}

#[tokio::test]
async fn redis_clients_share_nothing_with_other_identities() {
    let setup = Setup::start().await;
    let [mut root, mut app, mut same_app, mut other_app, mut nobody] =
        [&setup.root, &setup.app, &setup.app, &setup.other_app, &setup.nobody].map(|token| setup.redis(token));
    assert_eq!(root.request("SELECT hidden"), "+OK");
    for redis in [&mut app, &mut same_app, &mut other_app] {
        assert_eq!(redis.request("SELECT app"), "+OK");
    }
    let listed = [&mut root, &mut app, &mut nobody].map(|redis| redis.request("CLIENT LIST").lines().count());
    assert_eq!(listed, [5, 2, 1]);
    assert_eq!(nobody.request(&format!("CLIENT LIST ID {}", &root.request("CLIENT ID")[1..])), "");

    let name = app.request("SCRIPT LOAD \"return 'secret'\"");
    assert_eq!(other_app.request(&format!("SCRIPT EXISTS {name}")), ":0");
    assert!(other_app.request(&format!("EVALSHA {name} 0")).starts_with("-NOSCRIPT"));
    assert_eq!([other_app.request("SCRIPT FLUSH"), nobody.request("SCRIPT FLUSH")], ["+OK"; 2]);
    assert_eq!(same_app.request(&format!("EVALSHA {name} 0")), "secret");
    assert_eq!(root.request("SCRIPT FLUSH"), "+OK");
    assert_eq!(app.request(&format!("SCRIPT EXISTS {name}")), ":0");
    for command in ["EVAL \"return 1\" 0", "SCRIPT LOAD \"return 1\""] {
        assert!(nobody.request(command).starts_with("-NOPERM"), "{command}");
    }

    assert_eq!(app.request("MSET a 1 b 2"), "+OK");
    let page = app.request("SCAN 0 COUNT 1");
    let next = format!("SCAN {}", page.strip_suffix(" a").unwrap());
    // For another identity the cursor means nothing, so its scan begins again.
    assert_eq!(other_app.request(&next), "0 a b");
    assert_eq!(same_app.request(&next), "0 b");
}

#[tokio::test]
async fn grants_cover_channels_and_each_command_of_a_script() {
    let setup = Setup::start().await;
    let [mut root, mut app] = [&setup.root, &setup.app].map(|token| setup.redis(token));
    assert_eq!(app.request("EVAL \"return 1\" 0"), ":1");
    for command in ["PUBLISH news 1", "SUBSCRIBE news", "PUBSUB CHANNELS", "INCRBYFLOAT a 1"] {
        assert!(app.request(command).starts_with("-NOPERM"), "{command}");
    }
    for command in ["GET a", "SET a 1", "KEYS *", "SCAN 0", "PUBLISH news 1"] {
        assert!(
            app.request(&format!("EVAL \"redis.call(unpack(ARGV))\" 0 {command}")).starts_with("-NOPERM"),
            "{command}"
        );
    }
    assert_eq!([app.request("SELECT app"), app.request("SUBSCRIBE news")], ["+OK", "subscribe news :1"]);
    let replies =
        ["SELECT hidden", "PUBLISH news secret", "SELECT app", "PUBLISH news hello"].map(|one| root.request(one));
    assert_eq!(replies, ["+OK", ":0", "+OK", ":1"]);
    assert_eq!(app.reply(), "message news hello");
}

#[tokio::test]
async fn a_flushall_that_is_denied_for_one_bucket_empties_none() {
    let setup = Setup::start().await;
    let grants = vec!["default:write".to_owned(), "app:write".to_owned()];
    let request = CreateTokenRequest { name: "both".to_owned(), grants, ..CreateTokenRequest::default() };
    let token = setup.client(&setup.root).create_token(request).await.unwrap().unwrap();
    let mut client = setup.redis(&token);
    assert_eq!(["SELECT 0", "SET a 1", "SELECT app"].map(|line| client.request(line)), ["+OK"; 3]);
    assert!(client.request("FLUSHALL").starts_with("-NOPERM"));
    assert_eq!(["SELECT 0", "GET a"].map(|line| client.request(line)), ["+OK", "1"]);
}
