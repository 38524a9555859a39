//! Tests `drey start` and `drey demo` as a user would use them: real processes that are started,
//! stopped, killed, and given invalid input.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use drey_node::runtime::RuntimeKind;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// A running `drey` process. Dropping it ends the process.
struct Running {
    process: Child,
    stdout: BufReader<ChildStdout>,
}

impl Running {
    fn spawn(line: &str) -> Running {
        let mut process = command("", line).spawn().expect("it starts");
        let stdout = BufReader::new(process.stdout.take().expect("a pipe"));
        Running { process, stdout }
    }

    /// Reads the next line of stdout. Returns an empty string at the end.
    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).expect("UTF-8 on stdout");
        line
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("it runs");
    }

    /// Sends SIGTERM, and returns the exit code.
    fn stop(mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.process.wait().expect("it ends").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A node and its address.
struct Node {
    running: Running,
    address: String,
}

/// Starts a node on an unused port, and waits until it is ready.
fn start(directory: &Path, options: &str) -> Node {
    start_at("127.0.0.1:0", directory, options)
}

fn start_at(address: &str, directory: &Path, options: &str) -> Node {
    let line = format!("start --listen {address} --data-dir {} {options}", directory.display());
    let mut running = Running::spawn(&line);
    let ready = running.line();
    let address = ready.split_whitespace().find(|word| word.starts_with("127.0.0.1:"));
    let Some(address) = address else {
        let mut log = String::new();
        let _ = running.process.stderr.take().map(|mut stderr| stderr.read_to_string(&mut log));
        panic!("{ready:?} is not a node's ready line\n{log}");
    };
    Node { address: address.to_owned(), running }
}

fn command(server: &str, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drey"));
    command.env_clear().env("DREY_SERVER", server).env("RUST_LOG", "warn").args(line.split_whitespace());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn drey(server: &str, line: &str) -> Output {
    command(server, line).output().expect("it runs")
}

fn refused(output: &Output, code: i32, word: &str) {
    let err = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{err}");
    assert!(err.starts_with("error: ") && err.contains(word), "no {word:?} in {err}");
    assert!(err.contains("\n  try: drey "), "{err}");
}

fn done(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).expect("UTF-8 on stdout")
}

#[test]
fn data_survives_any_stop_and_a_change_of_the_number_of_shards() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    for (round, shards) in [1, 4, 2, 3, 1].into_iter().enumerate() {
        let node = start(&data, &format!("--shards {shards}"));
        for earlier in 0..round {
            assert_eq!(done(&drey(&node.address, &format!("get b{earlier} key"))), format!("value{earlier}"));
        }
        // Buckets are distributed over groups, and groups over shards.
        done(&drey(&node.address, &format!("create b{round}")));
        done(&drey(&node.address, &format!("set b{round} key value{round}")));
        if round % 2 == 0 {
            drop(node);
        } else {
            assert_eq!(node.running.stop(), Some(0));
        }
    }
}

#[test]
fn data_can_be_read_with_and_without_io_uring() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let best = RuntimeKind::best().to_string();
    let turns = [("epoll", "epoll"), ("auto", best.as_str()), ("epoll", "epoll")];
    for (turn, (runtime, used)) in turns.into_iter().enumerate() {
        let node = start(&data, &format!("--runtime {runtime}"));
        for (earlier, (written, _)) in turns.iter().enumerate().take(turn) {
            assert_eq!(done(&drey(&node.address, &format!("get key-{earlier}"))), *written);
        }
        done(&drey(&node.address, &format!("set key-{turn} {runtime}")));
        let told = done(&drey(&node.address, "node --output json"));
        assert!(told.contains(&format!("\"runtime\":\"{used}\"")), "{told}");
        assert_eq!(node.running.stop(), Some(0));
    }
}

#[test]
fn a_second_process_on_the_same_data_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let node = start(&data, "");
    let second = drey("", &format!("start --listen 127.0.0.1:0 --data-dir {}", data.display()));
    refused(&second, 5, "in use");
    let port_taken = drey("", &format!("start --listen {} --data-dir {}2", node.address, data.display()));
    refused(&port_taken, 5, &node.address);
    done(&drey(&node.address, "set key value"));
    assert_eq!(node.running.stop(), Some(0));
}

#[test]
fn options_that_contradict_the_identity_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    assert_eq!(start(&data, "--groups 4").running.stop(), Some(0));
    for (flag, word) in [("--name other", "name"), ("--engine memory", "engine"), ("--groups 5", "groups")] {
        let output = drey("", &format!("start --listen 127.0.0.1:0 --data-dir {} {flag}", data.display()));
        refused(&output, 5, word);
    }
    for (nonsense, word) in [
        ("--listen nowhere", "--listen"),
        ("--listen 127.0.0.1:70000", "--listen"),
        ("--listen 0.0.0.0:0", "--cluster-secret-file"),
        ("--initial-members n1=127.0.0.1:1", "--initial-members"),
        ("--name a --initial-members a=127.0.0.1:1,b=127.0.0.1:1", "twice"),
        ("--name a --initial-members a=127.0.0.1:1,b=0.0.0.0:1", "cannot connect to b"),
        ("--name a/b", "name"),
        ("--listen :0 --join :1", "try: drey start --name NAME --listen 127.0.0.1:0 --data-dir "),
    ] {
        refused(&drey("", &format!("start --data-dir {}2 {nonsense}", data.display())), 2, word);
    }
    assert_eq!(start(&data, "").running.stop(), Some(0));
}

#[test]
fn a_missing_log_is_not_mistaken_for_a_new_one() {
    let directory = tempfile::tempdir().unwrap();
    let (data, log) = (directory.path().join("data"), directory.path().join("log"));
    let node = start(&data, &format!("--engine memory --log-dir {}", log.display()));
    done(&drey(&node.address, "set key value"));
    assert_eq!(node.running.stop(), Some(0));
    let elsewhere = drey("", &format!("start --listen 127.0.0.1:0 --data-dir {}", data.display()));
    refused(&elsewhere, 5, "--log-dir");
    let of_another = format!("start --listen 127.0.0.1:0 --data-dir {}2 --log-dir {}", data.display(), log.display());
    refused(&drey("", &of_another), 5, "identity.json is missing");
    let node = start(&data, &format!("--log-dir {}", log.display()));
    assert_eq!(done(&drey(&node.address, "get key")), "value");
    assert_eq!(node.running.stop(), Some(0));
    std::fs::remove_dir_all(&log).unwrap();
    let lost =
        drey("", &format!("start --listen 127.0.0.1:0 --data-dir {} --log-dir {}", data.display(), log.display()));
    refused(&lost, 5, "lost");
}

#[test]
fn invalid_input_is_refused_and_the_node_continues() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory.path().join("data"), "");
    let server = node.address.as_str();
    let long_key = "k".repeat(70_000);
    refused(&drey(server, &format!("set {long_key} value")), 5, "4096");
    refused(&drey(server, "get nobody key"), 1, "nobody");
    refused(&drey(server, "create .hidden"), 5, ".hidden");
    let empty_key = command(server, "set").args(["", "value"]).output().unwrap();
    refused(&empty_key, 5, "key");
    let mut large = command(server, "set large -").stdin(Stdio::piped()).spawn().unwrap();
    // The node may close the connection before it has read everything.
    let _ = large.stdin.take().unwrap().write_all(&vec![7; 20 << 20]);
    refused(&large.wait_with_output().unwrap(), 5, "the maximum is 16777216");
    for garbage in [&b"GARBAGE\r\n\r\n"[..], b"\0\0\0\0", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnonsense", &[0xff; 4096]] {
        let mut socket = TcpStream::connect(server).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        socket.write_all(garbage).unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        // The node may answer, and closes the connection before this read times out.
        let ended = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(_) | Err(ErrorKind::ConnectionReset)), "{ended:?} after {garbage:?}");
    }
    done(&drey(server, "set key value"));
    assert_eq!(done(&drey(server, "get key")), "value");
    assert_eq!(node.running.stop(), Some(0));
}

/// Starts a demonstration, and waits until its nodes are ready. Returns their processes and
/// addresses.
fn demo(directory: &Path) -> (Running, Vec<Pid>, String) {
    choose_ports(directory);
    // No node is killed automatically during the test.
    let mut demo = Running::spawn(&format!("demo --seconds 3600 --dir {}", directory.display()));
    let (mut pids, mut servers) = (Vec::new(), Vec::new());
    while pids.len() < 3 {
        let line = demo.line();
        assert!(!line.is_empty(), "the demonstration lists its nodes");
        if let Some((node, pid)) = line.split_once("  process ") {
            pids.push(Pid::from_raw(pid.trim().parse().expect("a number")).expect("a process"));
            servers.push(node.split_whitespace().last().expect("an address").to_owned());
        }
    }
    (demo, pids, servers.join(","))
}

/// Chooses unused ports, because other tests may use the default ones.
fn choose_ports(directory: &Path) {
    let ports: Vec<_> = (0..3).map(|_| reserve_address().replace("127.0.0.1:", "")).collect();
    std::fs::write(directory.join("ports"), ports.join(" ")).unwrap();
}

fn wait_until_gone(pids: Vec<Pid>) {
    let deadline = Instant::now() + Duration::from_secs(20);
    for pid in pids {
        // A zombie has exited, and only waits for its parent.
        let runs = || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
            stat.is_ok_and(|stat| !stat.contains(") Z "))
        };
        while runs() {
            assert!(Instant::now() < deadline, "process {pid:?} still runs");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn the_demonstration_runs_three_nodes_and_stops_them_at_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let (demo, pids, server) = demo(directory.path());
    done(&drey(&server, "set greeting hello"));
    kill_process(pids[0], Signal::KILL).unwrap();
    // The groups of the lost node need new leaders. A write during that time may have an unknown
    // outcome, and is repeated.
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let set = drey(&server, "set greeting again --timeout 30s");
        if set.status.code() != Some(4) || Instant::now() > deadline {
            done(&set);
            break;
        }
    }
    assert_eq!(done(&drey(&server, "get greeting --timeout 30s")), "again");
    assert_eq!(demo.stop(), Some(0));
    wait_until_gone(pids);
}

#[test]
fn the_demonstration_kills_and_freezes_nodes_without_losing_writes() {
    let directory = tempfile::tempdir().unwrap();
    choose_ports(directory.path());
    let demo = drey("", &format!("demo --seconds 6 --dir {}", directory.path().display()));
    let told = done(&demo);
    assert!(told.contains("with SIGKILL") && told.contains("with SIGSTOP"), "{told}");
    let (_, account) = told.rsplit_once("acknowledged ").expect("it counts in the end");
    assert!(!account.starts_with("0,") && account.contains(", lost 0, longest gap "), "{told}");
}

#[test]
fn killing_the_demonstration_stops_its_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let (demo, pids, _) = demo(directory.path());
    // Sends SIGKILL.
    drop(demo);
    wait_until_gone(pids);
}

#[test]
fn a_node_that_has_joined_serves_as_soon_as_it_prints_ready() {
    let directory = tempfile::tempdir().unwrap();
    let first = start_at(&reserve_address(), &directory.path().join("n1"), "--groups 1");
    done(&drey(&first.address, "set key value"));
    let options = format!("--name n2 --join {}", first.address);
    let second = start_at(&reserve_address(), &directory.path().join("n2"), &options);
    // Unlike the command line, a Redis client does not retry.
    let mut redis = Redis(BufReader::new(TcpStream::connect(&second.address).unwrap()));
    assert_eq!(redis.request("GET key"), "value");
}

#[test]
fn a_node_that_waits_for_other_members_warns_before_it_prints_ready() {
    let directory = tempfile::tempdir().unwrap();
    let token_file = directory.path().join("token");
    std::fs::write(&token_file, done(&drey("", "secret"))).unwrap();
    let addresses = [reserve_address(), reserve_address()];
    let members = format!("n1={},n2={}", addresses[0], addresses[1]);
    let options = format!("--name n1 --initial-members {members} --admin-token-file {}", token_file.display());
    let mut running = start_at(&addresses[0], &directory.path().join("n1"), &options).running;
    let mut stderr = running.process.stderr.take().unwrap();
    assert_eq!(running.stop(), Some(0));
    let log = std::io::read_to_string(&mut stderr).unwrap();
    assert!(log.contains("refuses clients until it has reached a quorum"), "{log}");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_node_that_has_replied_to_a_client_shuts_down_gracefully() {
    // This delays each thread that the start creates, also those after the listener. With `-D`, the node is the child.
    let slow_start = "strace -D -e trace=clone,clone3 -e inject=clone,clone3:delay_exit=300000";
    let program: Vec<&str> = slow_start.split(' ').chain([env!("CARGO_BIN_EXE_drey")]).collect();
    let mut cluster = Cluster::start_through(&program);
    assert!(cluster.metrics(0).starts_with("HTTP/1.1 200"));
    cluster.stop(0);
}

#[test]
fn a_node_waits_for_its_name_until_it_is_stopped() {
    let directory = tempfile::tempdir().expect("a directory");
    // The lookup of such a long label fails without a query to any server.
    let line = format!("start --listen {}:9000 --data-dir {}", "n".repeat(70), directory.path().display());
    let mut node = Running::spawn(&line);
    let mut log = BufReader::new(node.process.stderr.take().expect("a pipe"));
    assert!(log.by_ref().lines().any(|line| line.expect("text").contains("starts once it has one")));
    assert_eq!(node.stop(), Some(0));
}
