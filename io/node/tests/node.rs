//! Complete nodes in this process: a single node, and clusters of three, also stopped and started
//! again.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_node::{
    Config, ConnectionHandler, EndError, Engine, FoundingMember, Node, NodeFiles, NodeHandle, quorum_loss,
};
use futures_lite::future::block_on;

const TIMEOUT_MS: u64 = 10_000;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

fn key(text: &str) -> Key {
    Key::new(text.as_bytes().to_vec()).expect("a good key")
}

fn try_put(handle: &NodeHandle, name: &str, value: &str) -> Result<Reply, Error> {
    let write = Write::Put {
        key: key(name),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ttl_ms: None,
        condition: None,
        return_previous: false,
    };
    block_on(handle.call(Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write }), TIMEOUT_MS))
}

/// Puts a value. A new cluster still elects and moves its leaders, so a write that finds none, or
/// whose outcome is unknown, is repeated.
fn put(handle: &NodeHandle, name: &str, value: &str) {
    let deadline = Instant::now() + Duration::from_millis(TIMEOUT_MS);
    let reply = loop {
        match try_put(handle, name, value) {
            Err(error) if is_transient(&error) && Instant::now() < deadline => std::thread::sleep(RETRY_PAUSE),
            reply => break reply,
        }
    };
    assert!(matches!(reply, Ok(Reply::Put { applied: true, .. })), "{reply:?}");
}

fn is_transient(error: &Error) -> bool {
    match error {
        Error::Explained { error, .. } => is_transient(error),
        error => matches!(error, Error::NoLeader | Error::OutcomeUnknown),
    }
}

fn get(handle: &NodeHandle, name: &str, mode: ReadMode) -> Option<String> {
    let op = ReadOp::get(BucketName::DEFAULT, key(name));
    let group = group_of(&BucketName::DEFAULT, handle.groups());
    match block_on(handle.call(Operation::Read(group, mode, op), TIMEOUT_MS)) {
        Ok(Reply::Entry(entry)) => entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()),
        other => panic!("{other:?}"),
    }
}

fn config(directory: &Path, name: &str) -> Config {
    let _ = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_test_writer().try_init();
    Config { name: Some(name.into()), ..Config::new(directory.join(name)) }
}

#[test]
fn a_lone_node_keeps_what_it_took_through_restarts_with_other_shard_counts() {
    for engine in [Engine::Lsm, Engine::Memory] {
        let directory = tempfile::tempdir().unwrap();
        for (round, shards) in [1, 3, 2, 1].into_iter().enumerate() {
            let config = Config { engine: Some(engine), shards: Some(shards), ..config(directory.path(), "n1") };
            let node = Node::start_blocking(config).unwrap();
            let handle = node.handle();
            for before in 0..round {
                assert_eq!(get(&handle, &format!("k{before}"), ReadMode::Linearizable).unwrap(), "v");
            }
            put(&handle, &format!("k{round}"), "v");
            assert_eq!(block_on(handle.status()).unwrap().groups.len(), 17);
            node.close_blocking().unwrap();
        }
    }
}

#[test]
fn a_second_process_on_the_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_blocking(config(directory.path(), "n1")).unwrap();
    let Err(second) = Node::start_blocking(config(directory.path(), "n1")) else { panic!("started twice") };
    assert!(second.to_string().contains("in use"), "{second}");
    node.close_blocking().unwrap();
}

#[test]
fn a_node_ends_when_a_shard_panics() {
    let directory = tempfile::tempdir().unwrap();
    let panics: ConnectionHandler = Arc::new(|_, _, _| Box::pin(async { panic!("as the test wants") }));
    let config = Config { shards: Some(2), on_connection: Some(panics), ..config(directory.path(), "n1") };
    let config = config.listen("127.0.0.1:0");
    let node = Node::start_blocking(config).unwrap();
    let mut client = TcpStream::connect(node.address().unwrap()).unwrap();
    client.write_all(b"not a peer").unwrap();
    let (ended, end) = mpsc::channel();
    std::thread::spawn(move || ended.send(node.wait()));
    let end = end.recv_timeout(Duration::from_secs(30)).expect("half a node runs on");
    assert!(matches!(&end, Err(EndError::Failed(why)) if why.contains("as the test wants")), "{end:?}");
}

/// Returns three members with ports of their own.
fn members() -> Vec<FoundingMember> {
    (1..=3)
        .map(|number| FoundingMember { name: format!("n{number}"), address: crate::ports::reserve_address() })
        .collect()
}

fn start_member(directory: &Path, members: &[FoundingMember], number: usize, shards: u32) -> Node {
    let member = &members[number];
    Node::start_blocking(Config {
        listen: Some(member.address.clone()),
        initial_members: members.to_vec(),
        shards: Some(shards),
        ..config(directory, &member.name)
    })
    .unwrap()
}

#[test]
fn three_nodes_take_writes_on_any_of_them_and_go_on_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let members = members();
    let mut nodes: Vec<Node> =
        (0..3).map(|number| start_member(directory.path(), &members, number, 1 + number as u32 % 2)).collect();
    for round in 0..20 {
        put(&nodes[round % 3].handle(), &format!("k{round}"), &round.to_string());
        let read = get(&nodes[(round + 1) % 3].handle(), &format!("k{round}"), ReadMode::Linearizable);
        assert_eq!(read.unwrap(), round.to_string());
    }
    nodes.remove(0).close_blocking().unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while try_put(&nodes[0].handle(), "without", "one").is_err() {
        assert!(Instant::now() < deadline, "two of three do not go on");
    }
    nodes.push(start_member(directory.path(), &members, 0, 2));
    assert_eq!(get(&nodes[2].handle(), "without", ReadMode::Linearizable).unwrap(), "one");
    for node in nodes {
        node.close_blocking().unwrap();
    }
}

#[test]
fn wrong_initial_members_can_be_corrected_before_they_have_met() {
    let directory = tempfile::tempdir().unwrap();
    let members = members();
    let start = |name: &str, members: &[FoundingMember]| {
        let listen = members.iter().find(|member| member.name == name).unwrap().address.clone();
        let initial_members = members.to_vec();
        Node::start_blocking(Config { initial_members, ..config(directory.path(), name) }.listen(&listen))
    };
    let mut wrong = members.clone();
    wrong[1].address = "127.0.0.1:1".to_owned();
    start("n1", &wrong).unwrap().close_blocking().unwrap();
    let nodes = ["n1", "n2", "n3"].map(|name| start(name, &members).unwrap());
    put(&nodes[0].handle(), "key", "value");
    // The other two are a majority, but n1 will continue alone.
    let deadline = Instant::now() + Duration::from_millis(TIMEOUT_MS);
    while get(&nodes[0].handle(), "key", ReadMode::Local).is_none() {
        assert!(Instant::now() < deadline, "n1 does not get the key");
        std::thread::sleep(RETRY_PAUSE);
    }
    nodes.into_iter().for_each(|node| node.close_blocking().unwrap());
    // Other addresses mean that the members have moved. Other names mean other members.
    start("n1", &wrong).unwrap().close_blocking().unwrap();
    wrong[1].name = "n9".to_owned();
    let stays_as_it_is = || {
        let Err(error) = start("n1", &wrong) else { panic!("a member of a cluster forgot it") };
        assert!(error.to_string().contains("initial-members"), "{error}");
    };
    stays_as_it_is();
    // The survivor of a lost majority does not forget its cluster either, although it knows no
    // other member.
    quorum_loss::begin(&NodeFiles::open(&directory.path().join("n1"), None).unwrap()).unwrap();
    start("n1", &members).unwrap().close_blocking().unwrap();
    stays_as_it_is();
    let survivor = start("n1", &members).unwrap();
    assert_eq!(get(&survivor.handle(), "key", ReadMode::Linearizable).unwrap(), "value");
    survivor.close_blocking().unwrap();
}
