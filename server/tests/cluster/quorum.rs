//! Tests a cluster that has lost its quorum: every error of the remaining node names the group and
//! the missing members.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{GetRequest, PutRequest};
use drey_client::{Client, ERROR_METADATA_KEY};
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn names_the_missing(printed: &str, cluster: &Cluster) {
    assert!(printed.contains("needs 2 of its 3 members, but this node reaches only 1; not reachable: "), "{printed}");
    for node in [1, 2] {
        let missing = format!("n{} ({})", node + 1, cluster.address(node));
        assert!(printed.contains(&missing), "no {missing} in {printed}");
    }
    assert!(printed.contains("start at least 1 of them"), "{printed}");
}

fn in_two_seconds<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_secs(2));
    request
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn every_command_names_the_missing_members() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_reachable(0, TIMEOUT).await;
        let all = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        all.bucket("default").put("k", "v").await.unwrap();
        let seen = cluster.command(0, &["cluster"]);
        for member in seen["members"].as_array().unwrap() {
            assert_eq!(member["version"], env!("CARGO_PKG_VERSION"), "{seen}");
        }
        cluster.kill(1);
        cluster.kill(2);

        let versions = |cluster: &Cluster| {
            let seen = cluster.command(0, &["cluster"]);
            [0, 1, 2].map(|member| seen["members"][member]["version"].as_str().unwrap().to_owned())
        };
        let deadline = Instant::now() + TIMEOUT;
        while versions(&cluster) != [env!("CARGO_PKG_VERSION"), "", ""] {
            assert!(Instant::now() < deadline, "{:?}", versions(&cluster));
        }

        // Makes the calls through plain gRPC clients, each with the usual timeout.
        let channel = Endpoint::from_shared(format!("http://{}", cluster.address(0))).unwrap();
        let mut kv = KvClient::new(channel.connect().await.unwrap());
        let deadline = Instant::now() + TIMEOUT;
        // At first, the leaders on this node have not noticed the loss.
        let write = loop {
            let put = PutRequest { key: "k".into(), value: "w".into(), ..PutRequest::default() };
            let status = kv.put(in_two_seconds(put)).await.unwrap_err();
            if status.metadata().get(ERROR_METADATA_KEY).is_some_and(|name| name == "no_leader") {
                break status;
            }
            assert!(Instant::now() < deadline, "{status}\n{}", cluster.logs());
        };
        assert_eq!(write.code(), Code::Unavailable);
        assert!(write.message().starts_with("the group has no leader: group "), "{write}");
        names_the_missing(write.message(), &cluster);
        // On a busy machine, a reply may arrive after the client's timeout.
        let read = loop {
            let get = GetRequest { key: "k".into(), ..GetRequest::default() };
            let status = kv.get(in_two_seconds(get)).await.unwrap_err();
            if status.metadata().get(ERROR_METADATA_KEY).is_some() {
                break status;
            }
            assert!(Instant::now() < deadline, "{status}\n{}", cluster.logs());
        };
        assert_eq!(read.code(), Code::Unavailable, "{read}");
        names_the_missing(read.message(), &cluster);

        let commands: [&[&str]; 8] = [
            &["set", "k", "w"],
            &["get", "k"],
            &["create", "b"],
            &["ls"],
            &["remove", "n2"],
            &["leave"],
            &["join", "n4", "127.0.0.1:1"],
            &["transfer", "n1"],
        ];
        // These calls wait for a leader until their timeout, so they run concurrently.
        std::thread::scope(|scope| {
            let printed = commands.map(|arguments| (arguments, scope.spawn(|| cluster.refused(0, arguments))));
            for (arguments, printed) in printed {
                let (code, printed) = printed.join().unwrap();
                assert_eq!(code, Some(4), "{arguments:?}: {printed}");
                names_the_missing(&printed, &cluster);
                assert!(printed.contains("\n  try: drey "), "{arguments:?}: {printed}");
            }
        });
        let (code, printed) = cluster.refused(0, &["transfer", "n2"]);
        assert!(code == Some(4) && printed.contains("n1 cannot connect to it"), "{printed}");
        assert_eq!(cluster.refused(0, &["transfer", "n9"]).0, Some(1));
    });
}
