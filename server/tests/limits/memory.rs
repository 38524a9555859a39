//! Tests the memory budget of a node, and the share of one identity in it.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use drey_client::Client;
use drey_client::proto::CreateTokenRequest;
use serde_json::{Value, json};

use crate::support::http::HTTP2_HELLO;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(60);

/// With 128 MiB, clients may hold 8 MiB, and one identity three quarters of that.
const HELD_BYTES_MAX: u64 = 6 << 20;

/// The memory of a small node with one shard that no part counts: its threads, its connections and its allocator.
const UNACCOUNTED_BYTES_MAX: u64 = 40 << 20;

/// A small node with two tenants, each with a bucket of its name.
struct Node {
    cluster: Cluster,
    root: String,
    greedy: String,
    modest: String,
}

impl Node {
    fn start(options: &[&str]) -> Node {
        let cluster = Cluster::start_single_with(&[&["--groups", "1", "--memory", "128MiB"], options].concat());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let [root, greedy, modest] = runtime.block_on(async {
            let builder = || Client::builder(cluster.addresses()).timeout(TIMEOUT);
            let request = CreateTokenRequest { name: "root".into(), admin: true, ..CreateTokenRequest::default() };
            let root = builder().connect().unwrap().create_token(request).await.unwrap().unwrap();
            let admin = builder().token(&root).unwrap().connect().unwrap();
            let tenant = async |name: &str| {
                admin.create_bucket(name).await.unwrap();
                let grants = vec![format!("{name}:write"), "default:write".to_owned(), "etcd:admin".to_owned()];
                let request = CreateTokenRequest { name: name.into(), grants, ..CreateTokenRequest::default() };
                admin.create_token(request).await.unwrap().unwrap()
            };
            [root, tenant("greedy").await, tenant("modest").await]
        });
        Node { cluster, root, greedy, modest }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.cluster.address(0)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    fn redis(&self, token: &str) -> Redis {
        let mut redis = Redis(BufReader::new(self.connect()));
        assert_eq!(redis.request(&format!("AUTH {token}")), "+OK");
        redis
    }

    /// Sends an HTTP request, and returns the connection.
    fn http(&self, token: &str, request: &str, body: &str) -> TcpStream {
        let headers = format!("Host: n1\r\nAuthorization: Bearer {token}\r\ndrey-bucket: etcd\r\nConnection: close");
        let mut stream = self.connect();
        let length = body.len();
        stream
            .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}").as_bytes())
            .unwrap();
        stream
    }

    /// Returns a sample of the metrics of limits, such as `used`.
    fn limit(&self, name: &str, sample: &str) -> u64 {
        self.metric(&format!("drey_limit_{sample}{{limit=\"{name}\"}}"))
    }

    fn metric(&self, name: &str) -> u64 {
        let mut metrics = String::new();
        self.http(&self.root, "GET /metrics", "").read_to_string(&mut metrics).unwrap();
        let start = format!("{name} ");
        metrics.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
    }

    fn wait_for_use(&self, name: &str, holds: impl Fn(u64) -> bool) {
        wait_until(name, || holds(self.limit(name, "used")));
    }

    fn wait_for_blocked(&self, count: usize) {
        let (mut root, line) = (self.redis(&self.root), format!("blocked_clients:{count}\r"));
        wait_until(&line, || root.request("INFO clients").contains(&line));
    }

    /// Subscribes on new connections until the identity may hold no further byte. Returns them.
    fn exhaust_held_memory(&self) -> Vec<Redis> {
        let mut held = Vec::new();
        for count in [1_000, 100, 10, 1] {
            loop {
                let mut redis = self.redis(&self.greedy);
                match subscribe(&mut redis, "SUBSCRIBE", (0..count).map(|number| format!("{}-{number}", held.len()))) {
                    Ok(()) => held.push(redis),
                    Err(refusal) => {
                        assert!(refusal.starts_with("-BUSY") && refusal.contains("--memory"), "{refusal}");
                        break;
                    }
                }
                assert!(held.len() < 50, "nothing is refused");
            }
        }
        held
    }
}

/// Each test ends with this check, while its clients still hold what they have taken. The allocator returns freed
/// memory only after a while.
impl Drop for Node {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            wait_until("memory that is in no part of the budget", || {
                self.metric("drey_memory_unaccounted_bytes")
                    <= UNACCOUNTED_BYTES_MAX + self.cluster.memory_of_further_shards(0)
            });
        }
    }
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Sends a command of any size.
fn send(redis: &mut Redis, words: &[&str]) {
    let strings: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    redis.0.get_mut().write_all(format!("*{}\r\n{strings}", words.len()).as_bytes()).unwrap();
}

fn subscribe(redis: &mut Redis, command: &str, names: impl Iterator<Item = String>) -> Result<(), String> {
    let names: Vec<_> = names.collect();
    send(redis, &std::iter::once(command).chain(names.iter().map(String::as_str)).collect::<Vec<_>>());
    names.iter().map(|_| redis.reply()).find(|reply| reply.starts_with('-')).map_or(Ok(()), Err)
}

#[test]
fn a_node_shows_its_budget_and_the_limits_that_follow() {
    let cluster = Cluster::start_single_with(&["--memory", "768MiB", "--max-reply-memory", "1GiB"]);
    let status = cluster.command(0, &["node"]);
    let limits = status["metadata"]["limits"].as_array().unwrap();
    let max =
        |name| limits.iter().find(|limit| limit["name"] == name).map(|limit| &limit["max"]).and_then(Value::as_u64);
    assert_eq!(max("memory_bytes"), Some(768 << 20));
    assert_eq!([max("reply_bytes"), max("task_threads"), max("connections_clients")], [64 << 20, 2, 1_536].map(Some));
    assert_eq!(cluster.metric(0, "drey_limit_max{limit=\"memory_bytes\"}"), f64::from(768 << 20));
}

#[test]
fn subscriptions_and_watches_of_all_protocols_share_a_budget_that_no_identity_exhausts() {
    let node = Node::start(&[]);
    let held = node.exhaust_held_memory();
    assert!((HELD_BYTES_MAX - 2_048..=HELD_BYTES_MAX).contains(&node.limit("held_bytes", "used")));
    // Each returns the beginning of its response, up to the first event.
    let watches = |token: &str| {
        let etcd = node.http(token, "POST /v3/watch", r#"{"create_request":{"key":"YQ=="}}"#);
        [(node.http(token, "GET /v1/buckets/default/watch", ""), "\r\n\r\n"), (etcd, "}}")].map(|(mut stream, end)| {
            let mut received = Vec::new();
            while !received.ends_with(end.as_bytes()) {
                received.push(0);
                stream.read_exact(received.last_chunk_mut::<1>().unwrap()).unwrap();
            }
            String::from_utf8(received).unwrap()
        })
    };
    let [rest, etcd] = watches(&node.greedy);
    assert!(rest.starts_with("HTTP/1.1 429") && etcd.contains("--memory"), "{rest}\n{etcd}");
    let [rest, etcd] = watches(&node.modest);
    assert!(
        rest.starts_with("HTTP/1.1 200") && etcd.contains(r#""created":true"#) && !etcd.contains("cancel"),
        "{etcd}"
    );
    assert_eq!(node.redis(&node.modest).request("SUBSCRIBE news"), "subscribe news :1");
    drop(held);
    node.wait_for_use("held_bytes", |used| used < 16 << 10);
}

#[test]
fn a_transaction_that_a_budget_refuses_has_no_effect() {
    let node = Node::start(&[]);
    let (_held, mut redis) = (node.exhaust_held_memory(), node.redis(&node.greedy));
    let (long_key, large, too_large) = ("k".repeat(4_000), "v".repeat(100 << 10), "v".repeat(17 << 20));
    for value in [&large, &too_large] {
        assert_eq!([redis.request("MULTI"), redis.request("SET a 1")], ["+OK", "+QUEUED"]);
        send(&mut redis, &["SET", "b", value]);
        let refusal = redis.reply();
        assert!(refusal.contains("the maximum"), "{refusal}");
        assert!(redis.request("EXEC").starts_with("-EXECABORT"));
    }
    let long_keys: Vec<_> = (0..20).map(|number| format!("{long_key}{number}")).collect();
    for keys in [long_keys.iter().map(String::as_str).collect(), vec!["k"; 20_000]] {
        send(&mut redis, &[vec!["WATCH"], keys].concat());
        assert!(redis.reply().contains("the maximum"));
        assert_eq!([redis.request("MULTI"), redis.request("SET a 1")], ["+OK", "+QUEUED"]);
        assert!(redis.request("EXEC").starts_with("-EXECABORT"));
    }
    assert_eq!(redis.request("EXISTS a b"), ":0");
}

#[test]
fn blocked_commands_hold_no_memory_for_requests() {
    let node = Node::start(&[]);
    let id = format!("{}1", "0".repeat(900_000));
    let block = || {
        let mut redis = node.redis(&node.greedy);
        send(&mut redis, &["XREAD", "BLOCK", "0", "STREAMS", "s", &id]);
        redis
    };
    let blocked = [block(), block()];
    node.wait_for_use("held_bytes", |used| used > 5_000_000);
    assert_eq!(node.limit("request_bytes", "used"), 0);
    assert!(block().reply().starts_with("-BUSY"));
    // Small ones are never refused.
    assert_eq!(node.redis(&node.greedy).request("BRPOP jobs 0.01"), "*-1");
    drop(blocked);
    node.wait_for_use("held_bytes", |used| used == 0);
}

#[test]
fn a_client_that_has_left_takes_no_job_whatever_it_sent_behind() {
    for runtime in ["auto", "epoll"] {
        let node = Node::start(&["--runtime", runtime]);
        let mut producer = node.redis(&node.modest);
        // The last amount exceeds what the node keeps.
        for pings in [0, 12_000, 500_000, 2_000_000] {
            let mut worker = node.redis(&node.greedy);
            send(&mut worker, &["BRPOP", "jobs", "0"]);
            node.wait_for_blocked(1);
            let is_kept = 6 * pings < HELD_BYTES_MAX as usize;
            let sent = worker.0.get_mut().write_all("PING\r\n".repeat(pings).as_bytes());
            assert!(sent.is_ok() || !is_kept);
            drop(worker);
            node.wait_for_blocked(0);
            assert_eq!([producer.request("LPUSH jobs job"), producer.request("RPOP jobs")], [":1", "job"]);
        }
    }
}

#[test]
fn commands_behind_a_blocked_one_run_in_order() {
    let node = Node::start(&[]);
    let mut worker = node.redis(&node.greedy);
    send(&mut worker, &["BRPOP", "jobs", "0"]);
    node.wait_for_blocked(1);
    let echoes: String = (0..20_000).map(|number| format!("ECHO {number}\r\n")).collect();
    worker.0.get_mut().write_all(echoes.as_bytes()).unwrap();
    node.wait_for_use("held_bytes", |used| used > 200_000);
    assert_eq!(node.redis(&node.modest).request("LPUSH jobs job"), ":1");
    assert_eq!(worker.reply(), "jobs job");
    (0..20_000).for_each(|number| assert_eq!(worker.reply(), number.to_string()));
    assert_eq!(node.limit("held_bytes", "used"), 0);
}

#[test]
fn an_identity_has_only_as_many_slow_patterns_as_match_quickly() {
    let node = Node::start(&[]);
    let patterns =
        |count, form: &'static str| (0..count).map(move |number: u32| form.replace('#', &number.to_string()));
    let (mut greedy, mut modest) = (node.redis(&node.greedy), node.redis(&node.modest));
    let refusal = subscribe(&mut greedy, "PSUBSCRIBE", patterns(600, "news*#*")).unwrap_err();
    assert!(refusal.contains("too long to match"), "{refusal}");
    // No channel has several of these prefixes.
    subscribe(&mut greedy, "PSUBSCRIBE", patterns(600, "user-#:*x*")).unwrap();
    subscribe(&mut greedy, "PSUBSCRIBE", patterns(400, "news*#*")).unwrap();
    subscribe(&mut modest, "PSUBSCRIBE", patterns(400, "news*#*")).unwrap();
    let mut publisher = node.redis(&node.root);
    assert_eq!([publisher.request("PUBLISH user-17:axe a"), publisher.request("PUBLISH news-7 b")], [":1", ":2"]);
    assert_eq!([publisher.request("SELECT modest"), publisher.request("PUBLISH news-7 c")], ["+OK", ":1"]);
    assert_eq!([greedy.reply(), greedy.reply()], ["pmessage user-17:*x* user-17:axe a", "pmessage news*7* news-7 b"]);
    assert_eq!([modest.reply(), modest.reply()], ["pmessage news*7* news-7 b", "pmessage news*7* news-7 c"]);
}

#[test]
fn the_patterns_of_notifications_count_for_each_connection() {
    let node = Node::start(&[]);
    // Each of these takes as long as 33 short ones.
    let slow = format!("__keyspace@0__:*{}*", "?".repeat(2_040));
    let try_slow = |token: &str| {
        let mut redis = node.redis(token);
        subscribe(&mut redis, "PSUBSCRIBE", [slow.clone()].into_iter()).map(|()| redis)
    };
    let mut held: Vec<_> = (0..31).map(|_| try_slow(&node.greedy).unwrap()).collect();
    assert!(try_slow(&node.greedy).is_err_and(|refusal| refusal.contains("too long to match")));
    assert!(try_slow(&node.modest).is_ok());
    assert_eq!(node.redis(&node.greedy).request("PSUBSCRIBE __key*__:*"), "psubscribe __key*__:* :1");
    held.pop().unwrap().0.get_ref().shutdown(Shutdown::Both).unwrap();
    wait_until("a free place", || try_slow(&node.greedy).is_ok());
}

#[test]
fn each_subscriber_gets_a_large_message_although_not_all_copies_fit_at_once() {
    let node = Node::start(&[]);
    let mut subscribers: Vec<_> = (0..40).map(|_| node.redis(&node.greedy)).collect();
    subscribers.iter_mut().for_each(|redis| assert_eq!(redis.request("SUBSCRIBE news"), "subscribe news :1"));
    let (mut publisher, text) = (node.redis(&node.greedy), "v".repeat(1 << 20));
    send(&mut publisher, &["PUBLISH", "news", &text]);
    assert_eq!(publisher.reply(), ":40");
    std::thread::scope(|scope| {
        for redis in &mut subscribers {
            scope.spawn(|| assert!(redis.reply() == format!("message news {text}")));
        }
    });
    assert_eq!(node.limit("buffer_bytes", "refused_total"), 0);
}

#[test]
fn an_identity_leaves_connections_to_the_others() {
    let node = Node::start(&["--max-connections", "32"]);
    let mut held: Vec<_> = (0..28).map(|_| node.redis(&node.greedy)).collect();
    let mut surplus = Redis(BufReader::new(node.connect()));
    let refusal = surplus.request(&format!("AUTH {}", node.greedy));
    assert!(refusal.starts_with("-BUSY") && refusal.contains("--max-connections"), "{refusal}");
    assert_eq!(surplus.0.read(&mut [0]).unwrap(), 0);
    assert_eq!(node.redis(&node.modest).request("SET k v"), "+OK");
    held.pop();
    node.wait_for_use("identity_connections", |used| used == 27);
    assert_eq!(node.redis(&node.greedy).request("GET k"), "v");
}

#[test]
fn a_burst_of_surplus_connections_keeps_no_other_identity_out() {
    drey_node::open_files::raise_limit();
    let node = Node::start(&["--max-connections", "128"]);
    let _held: Vec<_> = (0..112).map(|_| node.redis(&node.greedy)).collect();
    let log_in = |token: &str| {
        let mut redis = Redis(BufReader::new(node.connect()));
        send(&mut redis, &["AUTH", token]);
        redis
    };
    // Ten times the places that are left, and fewer than the node keeps as unidentified.
    let burst = |_| ((0..40).map(|_| log_in(&node.greedy)).collect::<Vec<_>>(), log_in(&node.modest));
    for (surplus, mut modest) in (0..4).map(burst).collect::<Vec<_>>() {
        assert_eq!(modest.reply(), "+OK");
        assert_eq!(modest.request("SET k v"), "+OK");
        for refusal in surplus.into_iter().map(|mut redis| redis.reply()) {
            assert!(refusal.starts_with("-BUSY") && refusal.contains("this identity"), "{refusal}");
        }
    }
    assert_eq!(node.limit("connections_clients", "refused_total"), 0);
    // A connection that has authenticated takes a place. The other one is that of the metrics.
    let _modest = node.redis(&node.modest);
    node.wait_for_use("connections_clients", |used| used == 112 + 2);
}

#[test]
fn an_anonymous_client_that_is_allowed_gets_one_of_the_last_places() {
    drey_node::open_files::raise_limit();
    let node = Node::start(&["--max-connections", "128", "--allow-anonymous"]);
    let _held: Vec<_> = (0..112).map(|_| node.redis(&node.greedy)).collect();
    let mut anonymous = Redis(BufReader::new(node.connect()));
    assert_eq!(anonymous.request("SET k v"), "+OK");
    assert_eq!(node.limit("connections_unidentified", "used"), 0);
    // The other one is that of the metrics.
    node.wait_for_use("connections_clients", |used| used == 112 + 2);
    assert_eq!(anonymous.request("GET k"), "v");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_grpc_channel_without_calls_gets_one_of_the_last_places_later() {
    drey_node::open_files::raise_limit();
    let node = Node::start(&["--max-connections", "128", "--allow-anonymous"]);
    let _held: Vec<_> = (0..112).map(|_| node.redis(&node.greedy)).collect();
    // The preface of HTTP/2 shows no identity, not even the anonymous one.
    let mut channel = node.connect();
    channel.write_all(HTTP2_HELLO).and_then(|()| channel.read_exact(&mut [0])).unwrap();
    assert_eq!(node.limit("connections_unidentified", "used"), 1);
    node.wait_for_use("connections_unidentified", |used| used == 0);
    // The other one is that of the metrics.
    node.wait_for_use("connections_clients", |used| used == 112 + 2);
    drop(channel);
    node.wait_for_use("connections_clients", |used| used == 112 + 1);
}

#[test]
fn a_small_write_beside_large_elements_stays_within_a_small_budget() {
    let node = Node::start(&[]);
    let (mut redis, value) = (node.redis(&node.greedy), "x".repeat(1 << 20));
    for field in 10..40 {
        let command = format!("*4\r\n$4\r\nHSET\r\n$1\r\nh\r\n$2\r\n{field}\r\n${}\r\n{value}", value.len());
        assert_eq!(redis.request(&command), ":1");
    }
    // Each field goes to the page of a large element, and is too long to wait in a buffer.
    let beside = |fields: Range<u32>, suffix: &str| {
        fields.fold("HSET h".to_owned(), |line, field| format!("{line} {field}{suffix} {}", "y".repeat(200)))
    };
    let refusal = redis.request(&beside(10..40, "z"));
    assert!(refusal.contains("more than 21 MiB") && refusal.contains("--memory"), "{refusal}");
    assert_eq!(redis.request("HLEN h"), ":30");

    // The second command copies the pages of the first.
    for line in ["MULTI".to_owned(), beside(10..25, "z"), beside(10..25, "a")] {
        redis.request(&line);
    }
    let refusal = redis.request("EXEC");
    assert!(refusal.contains("more than 21 MiB"), "{refusal}");
    assert_eq!(redis.request(&beside(10..25, "z")), ":15");
}

/// Begins a transaction that is larger than the memory that clients may hold.
fn queue_oversized(redis: &mut Redis) {
    assert_eq!(redis.request("MULTI"), "+OK");
    for _ in 0..3 {
        send(redis, &["SET", "large", &"v".repeat(2 << 20)]);
        assert_eq!(redis.reply(), "+QUEUED");
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn lists_of_users_wait_for_the_memory_of_their_replies() {
    let node = Node::start(&[]);
    let mut root = node.redis(&node.root);
    let grants: Vec<_> = (0..250).map(|number| format!("default/{number}/{}*:read", "folder/".repeat(28))).collect();
    let mut answer = String::new();
    let mut post = |path: &str, body: Value| {
        answer.clear();
        node.http(&node.root, &format!("POST {path}"), &body.to_string()).read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    post("/v1/roles", json!({"name": "wide", "grants": grants}));
    (0..150).for_each(|number| post("/v1/tokens", json!({"name": format!("user{number}"), "roles": ["wide"]})));
    // Each list has 8 MB, and two do not fit into the memory for replies.
    let mut unread = node.redis(&node.root);
    unread.0.get_mut().write_all(b"ACL LIST\r\n").unwrap();
    node.wait_for_use("reply_bytes", |used| used > 4 << 20);
    root.0.get_mut().write_all(b"ACL LIST\r\n").unwrap();
    drop(unread);
    assert!(root.reply().len() > 7 << 20);
}

#[test]
fn an_idle_transaction_gives_way_to_that_of_another_identity() {
    let node = Node::start(&[]);
    let mut idle = node.redis(&node.greedy);
    queue_oversized(&mut idle);
    let mut modest = node.redis(&node.modest);
    queue_oversized(&mut modest);
    assert_eq!(modest.request("EXEC").matches("OK").count(), 3);
    assert_eq!(idle.0.read(&mut [0]).unwrap(), 0, "the idle client is disconnected");
}

#[test]
fn the_replies_of_a_transaction_need_memory_before_its_commit() {
    let node = Node::start(&[]);
    let _held = node.exhaust_held_memory();
    let mut redis = node.redis(&node.greedy);
    assert_eq!(["MULTI", "SET key 1", "COMMAND"].map(|line| redis.request(line)), ["+OK", "+QUEUED", "+QUEUED"]);
    assert!(redis.request("EXEC").starts_with("-BUSY"));
    assert_eq!(redis.request("EXISTS key"), ":0");
}

#[test]
fn all_watchers_get_a_large_write_and_hold_no_memory_afterwards() {
    const KEYS: usize = 8_000;
    let node = Node::start(&[]);
    let mut subscribers: Vec<_> = (0..4).map(|_| node.redis(&node.greedy)).collect();
    for redis in &mut subscribers {
        subscribe(redis, "SUBSCRIBE", ["__keyevent@0__:set".to_owned()].into_iter()).unwrap();
    }
    let watch = |_| BufReader::new(node.http(&node.greedy, "GET /v1/buckets/default/watch", "")).lines();
    let mut watchers: Vec<_> = (0..8).map(watch).collect();
    watchers.iter_mut().for_each(|lines| assert!(lines.next().unwrap().unwrap().contains("200")));
    let words: Vec<String> = (0..KEYS).flat_map(|number| [format!("job:{number:04}"), "1".to_owned()]).collect();
    let mut writer = node.redis(&node.modest);
    send(&mut writer, &["MSET"].into_iter().chain(words.iter().map(String::as_str)).collect::<Vec<_>>());
    assert_eq!(writer.reply(), "+OK");
    for lines in &mut watchers {
        let mut keys = 0;
        while keys < KEYS {
            keys += lines.next().unwrap().unwrap().matches("job:").count();
        }
    }
    for redis in &mut subscribers {
        (0..KEYS).for_each(|number| assert!(redis.reply().contains(&format!("job:{number:04}"))));
    }
    node.wait_for_use("reply_bytes", |used| used == 0);
}

#[test]
fn writes_that_return_large_values_wait_for_their_memory() {
    let node = Node::start(&[]);
    let value = "v".repeat(8 << 20);
    let mut writer = node.redis(&node.greedy);
    send(&mut writer, &["SET", "large", &value]);
    assert_eq!(writer.reply(), "+OK");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let reply = node.redis(&node.greedy).request("SET large 1 NX GET");
                assert!(reply.contains(&value), "{reply}");
            });
        }
    });
}

/// A small payload can unpack to megabytes, which then wait for a thread.
#[test]
fn restored_functions_hold_memory_while_they_load() {
    let node = Node::start(&["--max-script-time", "1m"]);
    // The payload has one library with its length, then the version of the format, and then the checksum.
    let library = b"\xf5\x24#!lua name=endless\nwhile true do end";
    let payload = [&library[..], &10_u16.to_le_bytes(), &0x9d0c_01c2_f2ec_75bf_u64.to_le_bytes()].concat();
    let head = format!("*3\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n${}\r\n", payload.len());
    let mut redis = node.redis(&node.greedy);
    redis.0.get_mut().write_all(&[head.as_bytes(), &payload, b"\r\n"].concat()).unwrap();
    node.wait_for_use("buffer_bytes", |used| used >= 1 << 20);
}
