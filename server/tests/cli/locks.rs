//! Tests `drey lock` with real nodes, when its holder is killed or frozen, and when a leader fails.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use drey_client::{Bucket, ChangeKind, Client, Code, Scan, Watch};
use drey_core::name::BucketName;
use drey_core::placement::group_of;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::processes::Cluster;

const GROUPS: u32 = 16;
const TIMEOUT: Duration = Duration::from_secs(60);
const QUEUE: &str = "job\0waiter/";

/// A command that runs under the lock `job`.
struct Holder {
    process: Child,
    out: BufReader<ChildStdout>,
}

impl Holder {
    /// Runs a script under the lock. It first prints its fencing token.
    fn start(cluster: &Cluster, options: &[&str], script: &str) -> Holder {
        let mut process = Command::new(env!("CARGO_BIN_EXE_drey"))
            .args(["lock", "job", "--server", &cluster.addresses().join(",")])
            .args(options)
            .args(["--", "sh", "-c", &format!("echo $DREY_LOCK_VERSION; {script}")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(process.stdout.take().unwrap());
        Holder { process, out }
    }

    /// Waits until the lock is held, and returns the fencing token.
    fn version(&mut self) -> u64 {
        let mut line = String::new();
        self.out.read_line(&mut line).unwrap();
        line.trim().parse().unwrap_or_else(|_| panic!("{line:?}: {}", self.error()))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Waits until `drey lock` and the script have exited.
    fn code(mut self) -> Option<i32> {
        drop(self.process.stdin.take());
        self.out.read_to_end(&mut Vec::new()).unwrap();
        self.process.wait().unwrap().code()
    }

    fn error(&mut self) -> String {
        let mut printed = String::new();
        self.process.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
        printed
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

async fn await_waiters(bucket: &Bucket, count: u64) {
    let mut changes = bucket.watch(Watch::prefix(QUEUE)).await.unwrap();
    while bucket.count(Scan::prefix(QUEUE)).await.unwrap() != count {
        tokio::time::timeout(TIMEOUT, changes.next()).await.unwrap().unwrap();
    }
}

#[test]
fn a_grant_for_the_key_alone_is_enough_to_wait_in_order_and_to_observe() {
    let cluster = Cluster::start_single();
    let runtime = runtime();
    let _entered = runtime.enter();
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
    let token = |name: &str, options: &[&str]| {
        let created = cluster.command(0, &[&["token", "create", name], options].concat());
        let token = created["token"].as_str().unwrap().to_owned();
        std::fs::write(file(name), &token).unwrap();
        token
    };
    let root = token("root", &["--admin"]);
    token("worker", &["--grant", "default/job:write", "--token-file", &file("root")]);
    let reader = token("reader", &["--grant", "default/job:read", "--token-file", &file("root")]);
    let bucket_of = |token: &str| {
        Client::builder(cluster.addresses()).timeout(TIMEOUT).token(token).unwrap().connect().unwrap().bucket("default")
    };
    let mut leaders = bucket_of(&reader).election("job").observe();
    assert_eq!(runtime.block_on(leaders.next()).unwrap(), None);

    let mut first = Holder::start(&cluster, &["--token-file", &file("worker")], "cat");
    let mut tokens = vec![first.version()];
    let mut waiters = Vec::new();
    for count in 1..=5 {
        waiters.push(Holder::start(&cluster, &["--token-file", &file("worker")], "true"));
        runtime.block_on(await_waiters(&bucket_of(&root), count));
    }
    let processes: Vec<u32> = [&first].into_iter().chain(&waiters).map(|holder| holder.process.id()).collect();
    assert_eq!(first.code(), Some(0));
    for mut waiter in waiters {
        tokens.push(waiter.version());
        assert_eq!(waiter.code(), Some(0));
    }
    assert!(tokens.is_sorted(), "{tokens:?}");
    for process in processes {
        let leader = runtime.block_on(leaders.next()).unwrap().unwrap();
        assert!(leader.starts_with(format!("process {process} ").as_bytes()), "{leader:?}");
        assert_eq!(runtime.block_on(leaders.next()).unwrap(), None);
    }
}

#[test]
fn an_interrupted_waiter_leaves_the_queue_and_a_killed_one_loses_its_place() {
    let cluster = Cluster::start_single();
    let runtime = runtime();
    let _entered = runtime.enter();
    let bucket = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap().bucket("default");
    let mut first = Holder::start(&cluster, &[], "cat");
    first.version();
    for (signal, ttl) in [(Signal::TERM, "1h"), (Signal::KILL, "3s")] {
        let mut waiter = Holder::start(&cluster, &["--ttl", ttl], "true");
        runtime.block_on(await_waiters(&bucket, 1));
        let mut changes = runtime.block_on(bucket.watch(Watch::prefix(QUEUE))).unwrap();
        waiter.signal(signal);
        assert_eq!(waiter.process.wait().unwrap().signal(), Some(signal.as_raw()));
        let mut kinds = std::iter::repeat_with(|| runtime.block_on(changes.next()).unwrap().kind);
        let removal = kinds.find(|kind| !matches!(kind, ChangeKind::Put(_))).unwrap();
        assert_eq!(matches!(removal, ChangeKind::Delete(_)), signal == Signal::TERM, "{removal:?}");
    }
    assert_eq!(first.code(), Some(0));
    assert_eq!(Holder::start(&cluster, &["--wait", "0s"], "exit 7").code(), Some(7));
}

#[test]
fn killing_the_holder_ends_its_command_and_releases_the_lock() {
    let cluster = Cluster::start_single();
    runtime().block_on(cluster.wait_until_settled(0, 1, TIMEOUT));
    let mut first = Holder::start(&cluster, &["--ttl", "3s"], "exec sleep 1000");
    let version = first.version();
    let mut refused = Holder::start(&cluster, &["--wait", "0s"], "true");
    assert!(refused.error().contains("lock `job` is not free\n  why: it is held by process "));
    assert_eq!(refused.code(), Some(3));
    first.signal(Signal::KILL);
    assert_eq!(first.code(), None, "the script's end of the pipe is closed");
    let mut second = Holder::start(&cluster, &[], "exit 7");
    assert!(second.version() > version);
    assert_eq!(second.code(), Some(7));
}

#[test]
fn a_resumed_holder_without_the_lock_stops_its_command() {
    let cluster = Cluster::start_single();
    runtime().block_on(cluster.wait_until_settled(0, 1, TIMEOUT));
    let mut first = Holder::start(&cluster, &["--ttl", "3s"], "exec sleep 1000");
    let version = first.version();
    first.signal(Signal::STOP);
    let mut second = Holder::start(&cluster, &[], "cat");
    assert!(second.version() > version);
    first.signal(Signal::CONT);
    assert!(first.error().contains("lost lock `job`, and stopped the command"));
    assert_eq!(first.code(), Some(4));
    assert_eq!(second.code(), Some(0), "the first holder did not release the second one's lock");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_lock_survives_the_loss_of_its_leader() {
    let mut cluster = Cluster::start();
    let runtime = runtime();
    runtime.block_on(cluster.wait_until_settled(0, 3, TIMEOUT));
    let mut holder = Holder::start(&cluster, &["--ttl", "10s"], "cat; exit 7");
    let version = holder.version();
    let group = group_of(&BucketName::DEFAULT, GROUPS).0;
    let leader = runtime.block_on(cluster.leader_of(group, TIMEOUT));
    cluster.kill(leader);
    runtime.block_on(async {
        // Waits for two renewals, because the second one depends on the result of the first.
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        let (mut last, mut renewals) = (0, 0);
        while renewals < 3 {
            let entry = client.bucket("default").get("job").await.unwrap().expect("the lock is held");
            renewals += u32::from(entry.version != last);
            last = entry.version;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(last > version);
    });
    assert_eq!(holder.code(), Some(7));
}

/// Clients read, add and write, which would lose updates without a lock.
#[test]
fn a_lock_is_exclusive_while_leaders_fail() {
    const CLIENTS: u64 = 6;
    const TURNS: u64 = 15;
    let mut cluster = Cluster::start();
    let runtime = runtime();
    runtime.block_on(cluster.wait_until_settled(0, 3, TIMEOUT));
    let group = group_of(&BucketName::DEFAULT, GROUPS).0;
    let work = |addresses: Vec<String>| async move {
        let bucket = Client::builder(addresses).timeout(TIMEOUT).connect().unwrap().bucket("default");
        let mut tokens = Vec::new();
        while (tokens.len() as u64) < TURNS {
            let lock = bucket.lock("lock").time_to_live(TIMEOUT).acquire().await.unwrap().unwrap();
            let before = bucket.get("sum").await.unwrap();
            let sum = before.map_or(0, |entry| String::from_utf8_lossy(&entry.value).parse::<u64>().unwrap());
            bucket.put("sum", (sum + 1).to_string()).await.unwrap();
            tokens.push(lock.version());
            assert!(lock.is_held(), "the machine paused for a minute");
            match lock.release().await {
                Ok(was_held) => assert!(was_held),
                Err(error) => assert_eq!(error.code, Code::DeadlineExceeded),
            }
        }
        tokens
    };
    let workers: Vec<_> = (0..CLIENTS).map(|_| runtime.spawn(work(cluster.addresses()))).collect();
    let leader = runtime.block_on(cluster.leader_of(group, TIMEOUT));
    cluster.kill(leader);
    let mut tokens: Vec<u64> = workers.into_iter().flat_map(|worker| runtime.block_on(worker).unwrap()).collect();
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len() as u64, CLIENTS * TURNS, "every holder has a different token");
    let sum = runtime.block_on(async {
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        client.bucket("default").get("sum").await.unwrap().unwrap().value
    });
    assert_eq!(sum, (CLIENTS * TURNS).to_string());
}
