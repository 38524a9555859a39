//! Grows and shrinks a cluster, and replaces each of its members, while clients write. No write may
//! be lost or applied twice. Prints the longest write latency of each step.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drey_client::Client;
use drey_client::proto::{Condition, member::Role};

use crate::support::processes::Cluster;

const WRITERS: usize = 32;
/// Number of buckets. They are in different groups, so that several leaders are involved.
const BUCKETS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(60);
/// A generous limit for busy test machines.
const WAIT_MS_MAX: u64 = 2_000;

/// The progress of all writers.
#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    writes: AtomicU64,
    /// The longest write latency since this value was last reset.
    longest_ms: AtomicU64,
}

impl Progress {
    async fn timed<T>(&self, write: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let done = write.await;
        let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap();
        self.longest_ms.fetch_max(took_ms, Ordering::Relaxed);
        self.writes.fetch_add(1, Ordering::Relaxed);
        done
    }
}

/// Writes 1, 2, 3 and so on to a key, each on condition that the previous write is the latest. Also
/// increments a counter that several writers share. Returns the last number.
async fn chain(writer: usize, seeds: Vec<String>, progress: Arc<Progress>) -> u64 {
    let client = Client::builder(seeds).timeout(TIMEOUT).connect().unwrap();
    let bucket = client.bucket(format!("b{}", writer % BUCKETS));
    let (mut number, mut version) = (0, 0);
    while !progress.stop.load(Ordering::Relaxed) {
        number += 1;
        let put = bucket.put_if(format!("w{writer}"), number.to_string(), Condition::version_is(version));
        let answer = progress.timed(put).await.unwrap();
        assert!(answer.applied, "writer {writer}: write {number} met version {}, not {version}", answer.version);
        version = answer.version;
        progress.timed(bucket.increment("total", 1)).await.unwrap();
    }
    number
}

struct Churn {
    cluster: Cluster,
    progress: Arc<Progress>,
    waits: Vec<(String, u64)>,
}

impl Churn {
    /// Ends a step: waits for further writes, and records the longest latency.
    async fn step(&mut self, name: &str) {
        let target = self.progress.writes.load(Ordering::Relaxed) + 2 * WRITERS as u64;
        let deadline = Instant::now() + TIMEOUT;
        while self.progress.writes.load(Ordering::Relaxed) < target {
            assert!(Instant::now() < deadline, "{name}: writes do not continue\n{}", self.cluster.logs());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let longest_ms = self.progress.longest_ms.swap(0, Ordering::Relaxed);
        println!("{name}: the longest write took {longest_ms} ms");
        self.waits.push((name.to_owned(), longest_ms));
    }

    /// Waits until every running node reports this number of members, all of them voters, and a
    /// leader for every group.
    async fn wait_until_settled(&self, members: usize) {
        let deadline = Instant::now() + TIMEOUT;
        for node in self.cluster.running() {
            let client = Client::builder([self.cluster.address(node)]).discover(false).connect().unwrap();
            loop {
                let status = client.status().await;
                let all = |role: Role| move |member: &drey_client::proto::Member| member.role() == role;
                if status.as_ref().is_ok_and(|status| {
                    status.members.len() == members
                        && status.members.iter().all(all(Role::Voter))
                        && status.groups.iter().all(|group| group.leader != 0)
                }) {
                    break;
                }
                let late = Instant::now() >= deadline;
                assert!(!late, "{members} members expected: {status:#?}\n{}", self.cluster.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    async fn run<T: Send + 'static>(&self, what: impl FnOnce(&Cluster) -> T + Send) -> T {
        // The writers run on the same runtime, so commands must not block it.
        tokio::task::block_in_place(|| what(&self.cluster))
    }
}

#[test]
fn a_cluster_grows_shrinks_and_replaces_its_members_under_load() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let cluster = Cluster::start_single();
        let progress = Arc::new(Progress::default());
        let seeds = cluster.addresses();
        let client = Client::builder(seeds.clone()).timeout(TIMEOUT).connect().unwrap();
        for bucket in 0..BUCKETS {
            client.create_bucket(&format!("b{bucket}")).await.unwrap();
        }
        let writers: Vec<_> =
            (0..WRITERS).map(|writer| tokio::spawn(chain(writer, seeds.clone(), Arc::clone(&progress)))).collect();
        let mut churn = Churn { cluster, progress, waits: Vec::new() };
        churn.step("one node").await;

        let [mut n2, mut n3] = ["n2", "n3"].map(|name| churn.cluster.join(name));
        churn.wait_until_settled(3).await;
        churn.step("1 to 3").await;
        let [n4, n5] = ["n4", "n5"].map(|name| churn.cluster.join(name));
        churn.wait_until_settled(5).await;
        churn.step("3 to 5").await;

        churn.run(|cluster| cluster.command(n5, &["leave"])).await;
        assert_eq!(churn.cluster.wait_for_exit(n5, TIMEOUT), Some(0), "{}", churn.cluster.log(n5));
        churn.step("a member leaves").await;
        churn.run(|cluster| cluster.command(n2, &["remove", "n4"])).await;
        assert_eq!(churn.cluster.wait_for_exit(n4, TIMEOUT), Some(0), "{}", churn.cluster.log(n4));
        churn.wait_until_settled(3).await;
        churn.step("a member is removed").await;

        // Replaces each member in turn, including the founder and the leaders. The second one is
        // dead at that time.
        let mut members = [0, n2, n3];
        for place in 0..3 {
            // Clients learn of the new members from the replies to their calls.
            let (old, other) = (members[place], members[(place + 1) % 3]);
            let name = ["n1", "n2", "n3"][place];
            if place == 1 {
                churn.cluster.kill(old);
                churn.run(|cluster| cluster.command(other, &["remove", name])).await;
            } else {
                churn.run(|cluster| cluster.command(other, &["remove", name])).await;
                churn.cluster.wait_for_exit(old, TIMEOUT);
            }
            members[place] = churn.cluster.join(name);
            churn.wait_until_settled(3).await;
            let dead = if place == 1 { ", which is dead," } else { "" };
            churn.step(&format!("{name}{dead} is replaced")).await;
        }
        [_, n2, n3] = members;

        for node in [members[0], n2, n3] {
            tokio::task::block_in_place(|| churn.cluster.stop(node));
            churn.step("a node is stopped").await;
            churn.cluster.start_node(node);
            churn.wait_until_settled(3).await;
            churn.step("and started").await;
        }

        churn.progress.stop.store(true, Ordering::Relaxed);
        let client = Client::builder([churn.cluster.address(n2)]).timeout(TIMEOUT).connect().unwrap();
        let mut sums = [0; BUCKETS];
        for (writer, ended) in writers.into_iter().enumerate() {
            let last = ended.await.unwrap();
            let bucket = client.bucket(format!("b{}", writer % BUCKETS));
            let entry = bucket.get(format!("w{writer}")).await.unwrap().unwrap();
            assert_eq!(entry.value, last.to_string().as_bytes(), "writer {writer}");
            sums[writer % BUCKETS] += i64::try_from(last).unwrap();
        }
        for (bucket, sum) in sums.into_iter().enumerate() {
            assert_eq!(client.bucket(format!("b{bucket}")).increment("total", 0).await.unwrap(), sum);
        }
        println!("{} writes, none lost, none applied twice", churn.progress.writes.load(Ordering::Relaxed));
        let slow: Vec<_> = churn.waits.iter().filter(|(_, longest_ms)| *longest_ms > WAIT_MS_MAX).collect();
        assert!(slow.is_empty(), "{slow:?}\n{}", churn.cluster.logs());
    });
}
