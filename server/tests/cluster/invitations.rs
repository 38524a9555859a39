//! Tests `drey join`. An empty single node joins when it is invited; any other node refuses and
//! continues to run. Unused places are limited in number and time.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use drey_client::proto::{InviteRequest, JoinRequest};
use drey_client::{Client, Code};
use drey_core::format::FORMAT;

use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

/// Returns a client that only uses this node.
fn at(cluster: &Cluster, node: usize) -> Client {
    Client::builder([cluster.address(node)]).timeout(TIMEOUT).discover(false).connect().unwrap()
}

#[test]
fn an_empty_node_joins_when_invited_and_stays_a_member() {
    run(async {
        let mut cluster = Cluster::start_single();
        let other = cluster.add_single("alone");
        for node in [0, other] {
            cluster.wait_until_settled(node, 1, TIMEOUT).await;
        }
        at(&cluster, 0).bucket("default").put("k", "v").await.unwrap();
        let address = cluster.address(other).to_owned();

        let joined = cluster.command(0, &["join", "n2", &address]);
        assert_eq!((&joined["state"], &joined["id"]), (&"joined".into(), &2.into()), "{joined}");
        cluster.wait_until_settled(other, 2, TIMEOUT).await;
        assert!(cluster.is_running(other), "the process has not restarted");
        assert_eq!(at(&cluster, other).bucket("default").get("k").await.unwrap().unwrap().value, "v");
        assert_eq!(at(&cluster, other).status().await.unwrap().name, "n2");

        cluster.wait_until_settled(0, 2, TIMEOUT).await;
        let again = cluster.command(0, &["join", "n2", &address]);
        assert_eq!((&again["state"], &again["id"]), (&"member".into(), &2.into()), "{again}");
        // The node restarts with its original options and name.
        cluster.stop(other);
        cluster.start_node(other);
        cluster.wait_until_settled(other, 2, TIMEOUT).await;
    });
}

#[test]
fn a_node_that_cannot_join_is_refused_and_continues() {
    run(async {
        let mut cluster = Cluster::start_single();
        // Joins before the single node exists. Otherwise, it could join that one.
        let member = cluster.join("n2");
        let other = cluster.add_single("alone");
        cluster.wait_until_settled(member, 2, TIMEOUT).await;
        cluster.wait_until_settled(other, 1, TIMEOUT).await;
        at(&cluster, other).bucket("default").put("k", "v").await.unwrap();
        let holding = cluster.address(other).to_owned();
        let unused = reserve_address();

        let (code, printed) = cluster.refused(0, &["join", "n3", &holding]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(
            printed.contains("has bucket \"default\" with 1 key") && printed.contains("--data-dir NEW"),
            "{printed}"
        );
        let (code, printed) = cluster.refused(0, &["join", "n3", &unused]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(printed.contains(&format!("drey start --name n3 --listen {unused} --join ")), "{printed}");
        // In the opposite direction, the node is a member of another cluster.
        let (code, printed) = cluster.refused(other, &["join", "n3", cluster.address(0)]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(printed.contains("one of 2 members of another cluster"), "{printed}");
        let (code, printed) = cluster.refused(0, &["join", "n9", cluster.address(member)]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(printed.contains("n2 (id 2)") && printed.contains("is already a member"), "{printed}");

        // All nodes run, no data is lost, and no place was assigned.
        assert_eq!(at(&cluster, other).bucket("default").get("k").await.unwrap().unwrap().value, "v");
        at(&cluster, other).bucket("default").put("k", "w").await.unwrap();
        cluster.wait_until_settled(0, 2, TIMEOUT).await;
    });
}

#[test]
fn an_invited_node_resumes_joining_after_a_crash_and_gives_up_without_a_place() {
    run(async {
        let mut cluster = Cluster::start_single();
        let other = cluster.add_single("alone");
        cluster.wait_until_settled(0, 1, TIMEOUT).await;
        cluster.wait_until_settled(other, 1, TIMEOUT).await;
        let invite = InviteRequest {
            name: "n1".into(),
            address: cluster.address(other).into(),
            cluster: at(&cluster, 0).status().await.unwrap().cluster,
            seeds: vec![cluster.address(0).into()],
        };
        // The name is taken, so the node does not get a place.
        at(&cluster, other).invite(invite.clone()).await.unwrap();
        wait_for_word(&cluster, other, "it is a standalone node again").await;
        cluster.wait_until_settled(other, 1, TIMEOUT).await;

        // The cluster is down, so the node cannot get a place. Then the node is killed.
        cluster.stop(0);
        at(&cluster, other).invite(InviteRequest { name: "n2".into(), ..invite }).await.unwrap();
        let seed = cluster.address(0).to_owned();
        wait_for_word(&cluster, other, &format!("joining through {seed}: cannot connect to")).await;
        cluster.kill(other);
        cluster.start_node(0);
        cluster.start_node(other);
        cluster.wait_until_settled(other, 2, TIMEOUT).await;
    });
}

async fn wait_for_word(cluster: &Cluster, node: usize, word: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !cluster.log(node).contains(word) {
        assert!(Instant::now() < deadline, "the log lacks {word:?}\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn an_invitation_loses_no_write() {
    run(async {
        let mut cluster = Cluster::start_single();
        let other = cluster.add_single("alone");
        cluster.wait_until_settled(other, 1, TIMEOUT).await;
        let address = cluster.address(other).to_owned();
        let client = at(&cluster, other);
        // The writer or the invitation may be first. In either case, acknowledged writes must
        // exist.
        let writer = tokio::spawn(async move {
            for n in 0..20 {
                let bucket = client.bucket("default");
                bucket.put(format!("k{n}"), "v").await.unwrap();
            }
        });
        let join = JoinRequest { name: "n2".into(), address, ..JoinRequest::default() };
        let joined = at(&cluster, 0).join(join).await;
        writer.await.unwrap();
        let members = if joined.is_ok() { 2 } else { 1 };
        cluster.wait_until_settled(other, members, TIMEOUT).await;
        for n in 0..20 {
            let found = at(&cluster, other).bucket("default").get(format!("k{n}")).await.unwrap();
            assert!(found.is_some(), "k{n} is lost, {joined:?}\n{}", cluster.logs());
        }
    });
}

#[test]
fn unused_places_are_limited_and_expire() {
    run(async {
        let mut cluster = Cluster::start_single_with(&["--join-timeout", "3s"]);
        cluster.wait_until_settled(0, 1, TIMEOUT).await;
        let mut refused = None;
        for n in 1..=61 {
            let (name, address) = (format!("ghost{n}"), format!("127.0.0.1:{n}"));
            let client = at(&cluster, 0).with_timeout(Duration::from_millis(500));
            let format = FORMAT.into();
            let request = JoinRequest { name, address, incarnation: n, format, ..JoinRequest::default() };
            if let Err(error) = client.join(request).await {
                refused = Some((n, error));
                break;
            }
        }
        let (n, error) = refused.unwrap();
        assert_eq!((n, error.code), (9, Code::Overloaded), "{error}");
        assert!(error.message.contains("ghost1 at 127.0.0.1:1, ghost2 at"), "{error}");
        // A real node waits until the unused places expire. It may lead before the last one has, so
        // it needs the same time limit.
        let seed = cluster.address(0).to_owned();
        let member = cluster.join_with("n2", &seed, &["--join-timeout", "3s"]);
        cluster.wait_until_settled(member, 2, TIMEOUT).await;
        let deadline = Instant::now() + TIMEOUT;
        while at(&cluster, 0).status().await.unwrap().members.len() > 2 {
            assert!(Instant::now() < deadline, "{}", cluster.logs());
        }
    });
}
