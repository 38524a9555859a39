//! Tests that clusters have unique ids, and that no client reaches another cluster at the address
//! of a member.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use drey_client::proto::StatusResponse;
use drey_client::{Client, Code};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

fn client(address: &str) -> Client {
    Client::builder([address]).timeout(TIMEOUT).connect().unwrap()
}

async fn status_when(cluster: &Cluster, node: usize, condition: impl Fn(&StatusResponse) -> bool) -> StatusResponse {
    let (client, deadline) = (client(cluster.address(node)), Instant::now() + TIMEOUT);
    loop {
        match client.status().await {
            Ok(status) if condition(&status) => return status,
            other => assert!(Instant::now() < deadline, "{other:?}\n{}", cluster.logs()),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until a node knows the id of its cluster.
async fn id_at(cluster: &Cluster, node: usize) -> String {
    let status = status_when(cluster, node, |status| status.unique_id.as_ref().is_some_and(|id| !id.is_empty())).await;
    status.cluster_id().to_owned()
}

#[tokio::test]
async fn clusters_with_the_same_initial_members_have_different_ids_and_keep_them() {
    let mut cluster = Cluster::start();
    let first = id_at(&cluster, 0).await;
    assert_eq!([id_at(&cluster, 1).await, id_at(&cluster, 2).await], [&*first, &*first]);
    let former = client(cluster.address(2)).status().await.unwrap();
    for node in 0..3 {
        cluster.kill(node);
        cluster.wipe(node);
    }

    // One founder waits alone and crashes. Another one comes much later.
    cluster.start_node(2);
    assert_eq!(status_when(&cluster, 2, |_| true).await.unique_id.as_deref(), Some(""));
    cluster.kill(2);
    cluster.start_node(2);
    cluster.start_node(1);
    let second = id_at(&cluster, 2).await;
    assert_ne!(first, second);
    assert_eq!(id_at(&cluster, 1).await, second);
    assert_eq!(cluster.command(1, &["cluster"])["cluster"], *second);
    assert_eq!(client(cluster.address(1)).status().await.unwrap().cluster, former.cluster, "released clients pin it");
    let of_former = Client::builder([cluster.address(1)]).cluster_of(&former).timeout(Duration::from_secs(1));
    assert!(of_former.connect().unwrap().bucket("default").put("k", "v").await.is_err());
    assert_eq!(client(cluster.address(1)).bucket("default").get("k").await.unwrap(), None);

    cluster.kill(1);
    cluster.kill(2);
    cluster.start_node(1);
    assert_eq!(id_at(&cluster, 1).await, second, "it needs no majority to remember the id");
    cluster.start_node(0);
    assert_eq!(id_at(&cluster, 0).await, second);
    cluster.start_node(2);
    let joined = cluster.join("n4");
    status_when(&cluster, joined, |status| status.cluster_id() == second).await;
}

/// A port that leads to one node for its peers, and to any node for clients.
struct Tunnel {
    address: String,
    state: Arc<Mutex<TunnelState>>,
}

#[derive(Default)]
struct TunnelState {
    for_peers: String,
    for_clients: String,
    clients: Vec<TcpStream>,
    /// What clients have sent since the tunnel was last turned.
    sent: Vec<u8>,
}

impl Tunnel {
    fn open() -> Tunnel {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let tunnel = Tunnel { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let state = Arc::clone(&tunnel.state);
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                thread::spawn(move || Tunnel::forward(near, &state));
            }
        });
        tunnel
    }

    fn forward(mut near: TcpStream, state: &Mutex<TunnelState>) -> std::io::Result<()> {
        let mut buffer = [0; 16 << 10];
        let mut length = near.read(&mut buffer)?;
        let is_peer = buffer[0] == drey_core::wire::handshake::MAGIC[0];
        let mut far = {
            let mut state = state.lock().unwrap();
            state.clients.extend((!is_peer).then(|| near.try_clone().unwrap()));
            TcpStream::connect(if is_peer { &state.for_peers } else { &state.for_clients })?
        };
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let (mut from, mut to) = (far.try_clone()?, near.try_clone()?);
        thread::spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
        while length > 0 {
            if !is_peer {
                state.lock().unwrap().sent.extend(&buffer[..length]);
            }
            far.write_all(&buffer[..length])?;
            length = near.read(&mut buffer).unwrap_or(0);
        }
        far.shutdown(Shutdown::Both)
    }

    /// Closes the connections of clients, and leads new ones to this address.
    fn turn_to(&self, address: &str) {
        let mut state = self.state.lock().unwrap();
        address.clone_into(&mut state.for_clients);
        state.clients.drain(..).for_each(|client| drop(client.shutdown(Shutdown::Both)));
        state.sent.clear();
    }

    fn has_carried(&self, text: &str) -> bool {
        self.state.lock().unwrap().sent.windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }
}

#[tokio::test]
#[ignore = "long: .ci/full long-tests"]
async fn a_client_uses_the_address_of_a_member_only_while_its_cluster_answers_there() {
    let (mut cluster, other, tunnel) = (Cluster::start_single(), Cluster::start_single(), Tunnel::open());
    let given = cluster.address(0).to_owned();
    let n2 = cluster.join_with("n2", &given, &["--advertise", &tunnel.address]);
    cluster.address(n2).clone_into(&mut tunnel.state.lock().unwrap().for_peers);
    tunnel.turn_to(cluster.address(n2));
    cluster.wait_until_settled(0, 2, TIMEOUT).await;
    other.wait_until_settled(0, 1, TIMEOUT).await;
    cluster.command(0, &["transfer", "n2"]);

    for pipeline in [false, true] {
        let bucket = Client::builder([&given]).timeout(TIMEOUT).pipeline(pipeline).connect().unwrap().bucket("default");
        let write_until = async |value: &'static str, sent: &str| {
            let deadline = Instant::now() + TIMEOUT;
            while !tunnel.has_carried(sent) {
                bucket.put("k", value).await.unwrap();
                assert!(Instant::now() < deadline, "the client never sends {sent} to the leader's address");
            }
        };
        tunnel.turn_to(cluster.address(n2));
        write_until("for the leader", "for the leader").await;
        tunnel.turn_to(other.address(0));
        write_until("confidential", drey_client::CLUSTER_SERVICE_PREFIX).await;
        assert_eq!(bucket.get("k").await.unwrap().unwrap().value, "confidential");
        assert!(!tunnel.has_carried("confidential"));
    }

    // The commands that connect to members by themselves, and a node that asks for a client.
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("backup.drey");
    let archive = archive.to_str().unwrap();
    let (_, error) = cluster.refused(0, &["backup", "save", archive, "--from", "n2"]);
    assert!(error.contains("does not belong to cluster"), "{error}");
    cluster.command(0, &["bench", "--to", "leader", "--operations", "20", "--puts", "100"]);
    assert_eq!(client(&given).status_of("n2").await.unwrap_err().code, Code::DeadlineExceeded);
    cluster.command(0, &["transfer", "n1"]);
    cluster.command(0, &["backup", "save", archive]);
    assert_eq!(cluster.command(0, &["backup", "verify", archive])["cluster"], *id_at(&cluster, 0).await);
    let strays = client(other.address(0)).bucket("default").scan(drey_client::Scan::all()).await.unwrap();
    assert_eq!(strays.collect().await.unwrap(), []);
}
