//! The budgets of allocations for the most frequent calls. `bench/scripts/counts.py` has those of instructions.

use std::cell::RefCell;
use std::fmt::Write;
use std::io::BufReader;
use std::net::TcpStream;

use bytes::Bytes;
use drey_client::proto;
use drey_etcd_api as etcd;
use prost::Message;

use super::measured_node::MeasuredNode;
use crate::support::http::Client;
use crate::support::redis::Redis;

/// A sample is the median of so many calls. A sum would include the node's timers, which allocate more during a slow
/// sync. A minimum would leave out what the node allocates after a reply.
const CALLS_PER_SAMPLE: usize = 9;
/// Full pages, and a view that a recent read has asked for, only add allocations, so the lowest sample counts.
const SAMPLES_MIN: usize = 20;
const SAMPLES_MAX: usize = 300;

/// Each command has the depth of its pipeline, and the budget of all of it. `#` is another number each time.
const COMMANDS: [(&str, usize, u64); 10] = [
    ("SET key value", 1, 48),
    ("SET key value", 16, 200),
    ("GET key", 1, 23),
    ("GET key", 16, 98),
    ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 sum", 1, 129),
    ("LPUSH list job", 1, 82),
    ("LPUSH list job", 16, 250),
    ("RPOP list", 1, 88),
    ("HSET hash field #", 1, 82),
    ("ZADD zset # member", 1, 98),
];

fn grpc_calls() -> [(&'static str, Vec<u8>, u64); 4] {
    let key = || Bytes::from("key");
    [
        ("/drey.v1.Kv/Put", proto::PutRequest { key: key(), value: key(), ..Default::default() }.encode_to_vec(), 45),
        ("/drey.v1.Kv/Get", proto::GetRequest { key: key(), ..Default::default() }.encode_to_vec(), 23),
        (
            "/etcdserverpb.KV/Put",
            etcd::PutRequest { key: key(), value: key(), ..Default::default() }.encode_to_vec(),
            72,
        ),
        ("/etcdserverpb.KV/Range", etcd::RangeRequest { key: key(), ..Default::default() }.encode_to_vec(), 33),
    ]
}

/// A budget that is too high would hide later additions, so that is a fault too.
fn check(
    node: &mut MeasuredNode,
    what: &str,
    budget: u64,
    faults: &mut String,
    mut prepare: impl FnMut(),
    mut call: impl FnMut(),
) {
    let mut lowest = u64::MAX;
    for sample in 1..=SAMPLES_MAX {
        node.count_allocations(what, &mut prepare);
        let mut counts = [(); CALLS_PER_SAMPLE].map(|()| node.count_allocations(what, &mut call));
        counts.sort_unstable();
        lowest = lowest.min(counts[CALLS_PER_SAMPLE / 2]);
        if sample >= SAMPLES_MIN && lowest <= budget {
            break;
        }
    }
    println!("{what}: {lowest}");
    if !(budget - budget / 8..=budget).contains(&lowest) {
        writeln!(faults, "{what} makes {lowest} allocations, and its budget is {budget}").unwrap();
    }
}

#[test]
fn redis_commands_keep_their_budgets_of_allocations() {
    let mut node = MeasuredNode::start("--runtime epoll");
    let mut client = Redis(BufReader::new(TcpStream::connect(&node.address).unwrap()));
    check_commands(&mut node, &mut client);
    // A grant for the whole bucket must cost nothing.
    for line in ["ACL SETUSER default >root", "ACL SETUSER app on >app ~* &* +@all", "AUTH app app", "FLUSHDB"] {
        assert_eq!(client.request(line), "+OK");
    }
    check_commands(&mut node, &mut client);
}

fn check_commands(node: &mut MeasuredNode, client: &mut Redis) {
    let mut faults = String::new();
    let mut numbers = 1_u64..;
    let client = RefCell::new(client);
    for (command, depth, budget) in COMMANDS {
        // The size of a page changes the count, so each sample begins with the same collections.
        let prepare = || {
            if command.contains("key") {
                return;
            }
            let lines =
                ["DEL list hash zset", "HSET hash field 0", "ZADD zset 0 member", "LPUSH list a b c d e f g h i"];
            lines.into_iter().for_each(|line| assert!(client.borrow_mut().request(line).starts_with(':')));
        };
        check(node, &format!("{depth} x {command}"), budget, &mut faults, prepare, || {
            let mut client = client.borrow_mut();
            let line = command.replace('#', &numbers.next().unwrap().to_string());
            let first = client.request(&vec![line; depth].join("\r\n"));
            assert!(!first.starts_with('-') && first != "$-1", "{command}: {first}");
            (1..depth).for_each(|_| drop(client.reply()));
        });
    }
    assert!(faults.is_empty(), "\n{faults}");
}

#[test]
fn grpc_calls_keep_their_budgets_of_allocations() {
    let mut node = MeasuredNode::start("--runtime epoll");
    check_grpc_calls(&mut node, None, 0);
    // HTTP/2 never indexes this header, so it is decoded each time, also by a node that ignores it.
    check_grpc_calls(&mut node, Some(&format!("Bearer {}", "x".repeat(48))), 1);
    let mut redis = Redis(BufReader::new(TcpStream::connect(&node.address).unwrap()));
    assert_eq!(redis.request("ACL SETUSER default >root"), "+OK");
    // This is default:root.
    let headers = "authorization: Basic ZGVmYXVsdDpyb290\r\n";
    let identity = r#"{"name": "app", "grants": ["default:write", "etcd:write"]}"#;
    let created = Client::connect_to(node.address.parse().unwrap()).request("POST /v1/tokens", headers, identity);
    // In a cluster with identities, `Client::in_turns` also boxes each call. The grants must add nothing.
    check_grpc_calls(&mut node, Some(&format!("Bearer {}", created.json(200)["token"].as_str().unwrap())), 2);
}

fn check_grpc_calls(node: &mut MeasuredNode, authorization: Option<&str>, added: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let socket = runtime.block_on(tokio::net::TcpStream::connect(&node.address)).unwrap();
    socket.set_nodelay(true).unwrap();
    let (mut client, connection) = runtime.block_on(h2::client::handshake(socket)).unwrap();
    runtime.spawn(connection);
    let mut faults = String::new();
    for (path, message, budget) in grpc_calls() {
        let frame = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
        let mut call = async || {
            let request = http::Request::post(format!("http://drey{path}")).header("content-type", "application/grpc");
            let request = authorization.iter().fold(request, |request, value| request.header("authorization", *value));
            let (response, mut requests) = client.send_request(request.body(()).unwrap(), false).unwrap();
            requests.send_data(frame.clone(), true).unwrap();
            let mut body = response.await.unwrap().into_body();
            while let Some(data) = body.data().await {
                body.flow_control().release_capacity(data.unwrap().len()).unwrap();
            }
            assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
        };
        check(node, path, budget + added, &mut faults, || (), || runtime.block_on(call()));
    }
    assert!(faults.is_empty(), "\n{faults}");
}
