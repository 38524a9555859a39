//! The clients of the demo. They write keys and remember which writes were acknowledged. At the
//! end, they read every key back.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_client::logic::{RetryPolicy, group_of_bucket};
use drey_client::{Client, Error, Scan};
use tokio::runtime::Runtime;

/// The bucket that the clients write to.
pub(super) const BUCKET: &str = "demo";

const WRITERS: u64 = 16;

/// The pause between two writes of one writer. It leaves CPU time for the commands that the
/// user tries.
const PAUSE: Duration = Duration::from_millis(4);

/// The number of keys of each writer. After the last key it starts with the first one again, so the
/// data stays small even if the demo runs for days.
const KEYS_PER_WRITER: u64 = 10_000;

/// The timeout of one attempt. A frozen node accepts a write and never answers.
const ATTEMPT_TIMEOUT_MS: u64 = 300;

/// The timeout of a write with all its attempts. After it, the writer sends the same write again.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How often to ask for the current leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The statistics of all writers.
#[derive(Debug)]
struct Statistics {
    acknowledged: u64,
    latencies: Vec<Duration>,
    last: Instant,
    gap: Duration,
}

/// The writes since the last report.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// How many writes were acknowledged.
    pub writes: u64,
    /// The 99th percentile of their latency; none if there were no writes.
    pub p99: Option<Duration>,
}

/// The running writers.
#[derive(Debug)]
pub(super) struct Load {
    statistics: Arc<Mutex<Statistics>>,
    leader: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    addresses: Vec<String>,
    thread: JoinHandle<Vec<Writer>>,
}

/// The result of reading all keys back.
#[derive(Debug)]
pub(super) struct Verification {
    /// How many writes were acknowledged.
    pub acknowledged: u64,
    /// How many keys do not have the value that was acknowledged last.
    pub lost: u64,
    /// The longest time without any acknowledgement.
    pub gap: Duration,
}

impl Load {
    /// Starts the writers. Blocks until their bucket exists.
    pub(super) fn start(addresses: &[String]) -> Result<Load, Error> {
        let runtime = runtime();
        let client = connect(addresses)?;
        runtime.block_on(create_bucket(&client))?;
        let statistics =
            Statistics { acknowledged: 0, latencies: Vec::new(), last: Instant::now(), gap: Duration::ZERO };
        let statistics = Arc::new(Mutex::new(statistics));
        let (leader, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let thread = thread::spawn({
            let (statistics, leader, stop) = (Arc::clone(&statistics), Arc::clone(&leader), Arc::clone(&stop));
            move || runtime.block_on(write(client, statistics, leader, stop))
        });
        Ok(Load { statistics, leader, stop, addresses: addresses.to_vec(), thread })
    }

    /// Returns the writes since the last call.
    pub(super) fn report(&self) -> Report {
        let mut latencies = std::mem::take(&mut lock(&self.statistics).latencies);
        latencies.sort_unstable();
        let p99 = latencies.get((latencies.len() * 99).div_ceil(100).saturating_sub(1)).copied();
        Report { writes: latencies.len() as u64, p99 }
    }

    /// Returns the id of the node that leads the bucket's group, or 0 if it is not known yet.
    pub(super) fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// Stops the writers, and reads back what they wrote.
    pub(super) fn verify(self) -> Result<Verification, Error> {
        self.stop.store(true, Ordering::Relaxed);
        let writers = self.thread.join().expect("writers do not panic");
        // The writers' client cannot be used again: its connections ended with the runtime of their
        // thread.
        let found = runtime().block_on(read_all(&connect(&self.addresses)?))?;
        let lost = writers.iter().map(|writer| writer.lost(&found)).sum();
        let statistics = lock(&self.statistics);
        Ok(Verification { acknowledged: statistics.acknowledged, lost, gap: statistics.gap })
    }
}

fn runtime() -> Runtime {
    // This fails only if there are no file descriptors left, and three nodes have just started.
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("there are file descriptors")
}

fn connect(addresses: &[String]) -> Result<Client, Error> {
    let policy = RetryPolicy { attempt_timeout_ms: ATTEMPT_TIMEOUT_MS, ..RetryPolicy::default() };
    Client::builder(addresses).timeout(TIMEOUT).retry_policy(policy).connect()
}

fn lock(statistics: &Mutex<Statistics>) -> MutexGuard<'_, Statistics> {
    statistics.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Creates an empty bucket. With `--dir`, an earlier demo may have left one.
async fn create_bucket(client: &Client) -> Result<(), Error> {
    client.drop_bucket(BUCKET).await?;
    client.create_bucket(BUCKET).await.map(drop)
}

async fn write(
    client: Client,
    statistics: Arc<Mutex<Statistics>>,
    leader: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> Vec<Writer> {
    let poll = tokio::spawn(poll_leader(client.clone(), leader));
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| tokio::spawn(Writer::run(number, client.clone(), Arc::clone(&statistics), Arc::clone(&stop))))
        .collect();
    let mut ended = Vec::new();
    for writer in writers {
        ended.push(writer.await.expect("writers do not panic"));
    }
    poll.abort();
    // Count the time since the last write, too.
    let mut statistics = lock(&statistics);
    statistics.gap = statistics.gap.max(statistics.last.elapsed());
    ended
}

async fn poll_leader(client: Client, leader: Arc<AtomicU64>) {
    let client = client.with_timeout(LEADER_POLL_INTERVAL);
    loop {
        if let Ok(status) = client.status().await {
            // The system group has no buckets.
            let groups = u32::try_from(status.groups.len()).unwrap_or(u32::MAX).saturating_sub(1);
            let group = group_of_bucket(BUCKET, groups);
            if let Some(group) = status.groups.iter().find(|known| Some(known.id) == group) {
                leader.store(group.leader, Ordering::Relaxed);
            }
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
}

/// A writer and the state of its writes. The writes are numbered from 1, and each goes to the next
/// key.
#[derive(Debug)]
struct Writer {
    number: u64,
    acknowledged: u64,
    /// The last write whose key was checked before it was overwritten.
    checked: u64,
    /// How many of these checks did not find the acknowledged value.
    lost: u64,
}

impl Writer {
    async fn run(number: u64, client: Client, statistics: Arc<Mutex<Statistics>>, stop: Arc<AtomicBool>) -> Writer {
        let bucket = client.bucket(BUCKET);
        let mut writer = Writer { number, acknowledged: 0, checked: KEYS_PER_WRITER, lost: 0 };
        while !stop.load(Ordering::Relaxed) {
            let next = writer.acknowledged + 1;
            if next > writer.checked {
                // Repeat the read until a node answers.
                let Ok(entry) = bucket.get(writer.key(next)).await else { continue };
                writer.lost += u64::from(entry.is_none_or(|entry| entry.value != (next - KEYS_PER_WRITER).to_string()));
                writer.checked = next;
            }
            let begun = Instant::now();
            // After an error, the write may have been applied or not. Sending it again is right in
            // both cases.
            if bucket.put(writer.key(next), next.to_string()).await.is_ok() {
                writer.acknowledged = next;
                let mut statistics = lock(&statistics);
                statistics.acknowledged += 1;
                statistics.latencies.push(begun.elapsed());
                statistics.gap = statistics.gap.max(statistics.last.elapsed());
                statistics.last = Instant::now();
            }
            tokio::time::sleep(PAUSE).await;
        }
        writer
    }

    fn key(&self, write: u64) -> String {
        format!("{:02}/{:05}", self.number, write % KEYS_PER_WRITER)
    }

    /// Returns how many acknowledged writes were lost, including those found earlier.
    fn lost(&self, found: &HashMap<String, u64>) -> u64 {
        let last_writes = self.acknowledged.saturating_sub(KEYS_PER_WRITER) + 1..=self.acknowledged;
        let is_lost = |write: &u64| {
            let value = found.get(&self.key(*write)).copied();
            // The last write without an answer may have overwritten the oldest one.
            value != Some(*write) && value != Some(self.acknowledged + 1)
        };
        self.lost + last_writes.filter(is_lost).count() as u64
    }
}

async fn read_all(client: &Client) -> Result<HashMap<String, u64>, Error> {
    let mut scan = client.with_timeout(4 * TIMEOUT).bucket(BUCKET).scan(Scan::all().consistent(false)).await?;
    let mut found = HashMap::new();
    while let Some(chunk) = scan.next_chunk().await? {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let entries = chunk.entries.iter().map(|entry| (text(&entry.key), text(&entry.value).parse().unwrap_or(0)));
        found.extend(entries);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_or_an_older_value_counts_as_lost() {
        let writer = Writer { number: 3, acknowledged: KEYS_PER_WRITER + 2, checked: KEYS_PER_WRITER + 2, lost: 0 };
        let mut found: HashMap<String, u64> =
            (3..=KEYS_PER_WRITER + 2).map(|write| (writer.key(write), write)).collect();
        assert_eq!(writer.lost(&found), 0);
        found.insert(writer.key(KEYS_PER_WRITER + 3), KEYS_PER_WRITER + 3);
        assert_eq!(writer.lost(&found), 0, "an unacknowledged write may have been applied");
        found.insert(writer.key(1), 1);
        found.remove(&writer.key(7));
        assert_eq!(writer.lost(&found), 2);
    }
}
