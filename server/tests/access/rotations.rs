//! Tests that the end of one credential hurts no other.

use std::io::Write;
use std::time::{Duration, Instant};

use crate::support::site::{Site, is_closed, until};

#[test]
fn workers_with_an_old_password_do_not_lock_out_the_new_one() {
    let site = Site::start(&[]);
    site.home.write("old", "old");
    site.home.write("new", "new");
    site.admin("token create shop --grant default:write --password-file old");
    let mut before = site.redis("shop old");
    site.admin("token rotate shop --password-file new");
    assert_eq!(before.request("PING"), "+PONG");
    site.admin("token rotate shop --finish");
    assert!(is_closed(&mut before));
    // If each of these took a turn, most would be refused as an overload.
    std::thread::scope(|scope| {
        for _ in 0..100 {
            scope.spawn(|| assert!(site.connect().request("AUTH shop old").starts_with("-WRONGPASS")));
        }
        site.redis("shop new");
    });
    site.admin("token rotate shop --password-file old");
    site.redis("shop old");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn hundreds_of_users_log_in_at_once() {
    let site = Site::start(&[]);
    let users: String = (0..300).map(|number| format!("user u{number} on >p{number} ~* +@all\n")).collect();
    site.home.write("users.acl", users);
    site.admin("import --users users.acl");
    std::thread::scope(|scope| {
        for number in 0..300 {
            let site = &site;
            scope.spawn(move || site.redis(&format!("u{number} p{number}")));
        }
    });
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_login_that_waits_for_the_node_outlasts_the_time_limit_for_logins() {
    let site = Site::start(&["--memory", "768MiB", "--max-script-time", "20s"]);
    site.home.write("password", "secret");
    site.admin("token create shop --grant default:write --password-file password");
    // Endless scripts of two identities occupy both threads that could hash the password.
    let _scripts = ["one", "other"].map(|name| {
        site.admin(&format!("create {name}"));
        let mut redis = site.redis(&site.token(&format!("token create {name} --grant {name}:write")));
        assert_eq!(redis.request(&format!("SELECT {name}")), "+OK");
        redis.0.get_mut().write_all(b"EVAL \"while true do end\" 0\r\n").unwrap();
        redis
    });
    until("both scripts run", || {
        let node = site.admin("node").remove(0);
        let limits = node["metadata"]["limits"].as_array().unwrap();
        limits.iter().any(|limit| limit["name"] == "task_threads" && limit["used"] == 2)
    });
    let mut silent = site.connect();
    assert!(silent.request("PING").starts_with("-NOAUTH"));
    let began = Instant::now();
    assert_eq!(site.redis("shop secret").request("PING"), "+PONG");
    assert!(began.elapsed() > Duration::from_secs(10), "the login has not waited");
    assert!(is_closed(&mut silent));
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_revoked_token_does_not_end_the_streams_of_another_on_its_connection() {
    use drey_client::proto::kv_client::KvClient;
    use drey_client::proto::{PutRequest, WatchRequest};
    use tonic::{Code, Request};

    fn signed<T>(token: &str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        request
    }
    async fn next<T>(stream: &mut tonic::Streaming<T>) -> Result<T, tonic::Status> {
        tokio::time::timeout(Duration::from_secs(40), stream.message()).await.unwrap().map(Option::unwrap)
    }
    let site = Site::start(&[]);
    let [kept, revoked] = ["kept", "revoked"].map(|name| site.token(&format!("token create {name} --grant *:write")));
    // The usual limit of a test is too short for the wait below.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let channel = tonic::transport::Endpoint::new(format!("http://{}", site.address())).unwrap().connect().await;
        let mut proxy = KvClient::new(channel.unwrap());
        let mut staying = proxy.watch(signed(&kept, WatchRequest::default())).await.unwrap().into_inner();
        let mut ending = proxy.watch(signed(&revoked, WatchRequest::default())).await.unwrap().into_inner();
        site.admin("token revoke revoked");
        let end = loop {
            if let Err(status) = next(&mut ending).await {
                break status;
            }
        };
        assert_eq!(end.code(), Code::Unauthenticated);
        // A node looks for connections without rights every ten seconds.
        tokio::time::sleep(Duration::from_secs(22)).await;
        proxy.put(signed(&kept, PutRequest { key: "k".into(), ..PutRequest::default() })).await.unwrap();
        while next(&mut staying).await.unwrap().events.is_empty() {}
    });
}
