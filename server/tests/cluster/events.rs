//! Tests that one node answers for all members: their status, activity, logs and calls.

use std::time::Duration;

use drey_client::proto::{TailRequest, tail_item::Item};
use drey_client::{Client, Code};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

fn client(cluster: &Cluster, node: usize) -> Client {
    Client::builder([cluster.address(node)]).discover(false).connect().unwrap()
}

#[test]
fn a_node_forwards_the_events_of_other_members() {
    let mut cluster = Cluster::start();
    run(async {
        cluster.wait_until_founded(TIMEOUT).await;
        let first = client(&cluster, 0);
        for (name, id) in [("n1", 1), ("n2", 2), ("n3", 3), ("", 1)] {
            assert_eq!(first.status_of(name).await.unwrap().node, id);
        }
        assert_eq!(first.status_of("n9").await.unwrap_err().code, Code::NotFound);
        while first.activity("n3", 0).await.unwrap().steps.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        // A call to one node is shown by another one.
        let request = TailRequest { member: "n2".to_owned(), recent: 1_000, ..TailRequest::default() };
        let mut tail = first.tail(request).await.unwrap();
        let mut seen = Vec::new();
        while !seen.iter().any(|item| matches!(item, Item::Call(call) if call.key == "k" && call.operation == "put")) {
            client(&cluster, 1).bucket("default").put("k", "v").await.unwrap();
            let news = tail.next().await.unwrap().expect("the stream does not end");
            seen.extend(news.items.into_iter().filter_map(|item| item.item));
        }
        let is_earlier = |item: &Item| matches!(item, Item::Log(line) if line.message == "runtime selected");
        assert!(seen.iter().any(is_earlier), "{seen:#?}");

        cluster.kill(1);
        while let Ok(sent_before) = tail.next().await {
            assert!(sent_before.is_some(), "the stream of a member that is down ends with an error");
        }
        let lost = first.status_of("n2").await.unwrap_err();
        assert_eq!(lost.code, Code::DeadlineExceeded);
        assert!(lost.message.contains("n2"), "{lost}");
    });
}

#[test]
fn only_current_administrators_may_watch() {
    let cluster = Cluster::start();
    run(async {
        cluster.wait_until_founded(TIMEOUT).await;
        let token = |arguments: &[&str]| {
            cluster.command(0, &[&["token", "create"], arguments].concat())["token"].as_str().unwrap().to_owned()
        };
        let root = token(&["root", "--admin"]);
        let create = |name: &'static str, rights: &'static [&'static str]| {
            let output = std::process::Command::new(env!("CARGO_BIN_EXE_drey"))
                .args(["--server", cluster.address(0), "--output", "json", "token", "create", name])
                .args(rights)
                .env("DREY_TOKEN", &root)
                .output()
                .unwrap();
            let answer: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            answer["token"].as_str().unwrap().to_owned()
        };
        let connect = |token: &str| {
            let builder = Client::builder([cluster.address(0)]).discover(false).timeout(Duration::from_secs(5));
            builder.token(token).unwrap().connect().unwrap()
        };
        let reader = connect(&create("reader", &["--grant", "*:read"]));
        reader.activity("n2", 0).await.expect("other members accept the token as well");
        let refused = reader.tail(TailRequest::default()).await.unwrap_err();
        assert_eq!(refused.code, Code::PermissionDenied);

        let second = connect(&create("second", &["--admin"]));
        for member in ["", "n2"] {
            let request = TailRequest { member: member.to_owned(), ..TailRequest::default() };
            let mut tail = second.tail(request).await.unwrap();
            tail.next().await.unwrap();
            if member == "n2" {
                assert!(connect(&root).revoke_token("second").await.unwrap());
                while tail.next().await.is_ok() {}
            }
        }
    });
}
