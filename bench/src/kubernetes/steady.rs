//! The steady state of a keyspace of any size: updates of random keys, beside a watcher, lists and compactions.

use std::io;
use std::time::{Duration, Instant};

use drey_etcd_api::{HeaderResponse, RangeRequest, RangeResponse, RevisionRequest};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use super::{COMPACT, Client, PAGE_KEYS, RANGE, ensure};

/// A list begins at a random key, and has so many pages, each after a pause. So its work does not grow with the keys.
const LIST_PAGES: usize = 4;
const PAGE_EVERY: Duration = Duration::from_millis(500);
/// Like kube-apiserver, each compaction removes what was older than the one before. That waits five minutes.
const COMPACT_EVERY: Duration = Duration::from_secs(10);

impl Client {
    /// Returns the sorted latencies of the updates, and when they began.
    pub(super) async fn steady(&mut self) -> io::Result<(Vec<Duration>, Instant)> {
        let mut seen = self.watch_all().await?;
        let began = Instant::now();
        let mut beside = JoinSet::new();
        beside.spawn(self.clone().lists());
        beside.spawn(self.clone().compactions());
        let seed = self.revision().await?.cast_unsigned() << 16;
        let client = |number| Client { number, rng: SmallRng::seed_from_u64(seed + number as u64), ..self.clone() };
        let updates: JoinSet<_> =
            (0..self.args.clients.into()).map(|number| client(number).random_updates(began)).collect();
        let mut latencies = updates.join_all().await.into_iter().collect::<io::Result<Vec<_>>>()?.concat();
        if let Some(ended) = beside.try_join_next() {
            ended??;
        }
        ensure(seen.wait_for(|seen| *seen >= latencies.len()).await.is_ok(), "the watch has ended")?;
        latencies.sort_unstable();
        Ok((latencies, began))
    }

    /// Reads and updates keys that no other client uses. At a fixed rate, a latency counts from when its update was due.
    async fn random_updates(mut self, began: Instant) -> io::Result<Vec<Duration>> {
        let clients = u32::from(self.args.clients);
        let own_keys = (self.args.key_count / clients).max(1);
        let mut latencies = Vec::new();
        while began.elapsed() < self.args.duration {
            let turn = latencies.len() as u32 * clients + self.number as u32;
            let due = self.args.rate.map_or_else(Instant::now, |rate| began + Duration::from_secs(turn.into()) / rate);
            if self.args.rate.is_some() {
                tokio::time::sleep_until(due.into()).await;
            }
            let number = self.rng.random_range(0..own_keys) * clients + self.number as u32;
            let key = self.key(number);
            let found: RangeResponse =
                self.call(RANGE, &RangeRequest { key: key.clone(), ..Default::default() }).await?;
            let stored = found.kvs.first().ok_or_else(|| io::Error::other("a key is missing: run `fill` first"))?;
            ensure(self.update(key, stored.mod_revision).await?.succeeded, "somebody else has changed a key")?;
            latencies.push(due.elapsed());
        }
        Ok(latencies)
    }

    async fn lists(mut self) -> io::Result<()> {
        loop {
            let mut first = self.rng.random_range(0..self.args.key_count);
            let mut revision = 0;
            for _ in 0..LIST_PAGES {
                tokio::time::sleep(PAGE_EVERY).await;
                let range = RangeRequest { key: self.key(first), range_end: self.prefix_end(), ..Default::default() };
                let page: RangeResponse =
                    self.call(RANGE, &RangeRequest { limit: PAGE_KEYS, revision, ..range }).await?;
                ensure(page.count == i64::from(self.args.key_count - first), "a count is not what --key-count says")?;
                if revision == 0 {
                    revision = page.header.unwrap_or_default().revision;
                }
                first += page.kvs.len() as u32;
            }
        }
    }

    async fn compactions(mut self) -> io::Result<()> {
        loop {
            let revision = self.revision().await?;
            tokio::time::sleep(COMPACT_EVERY).await;
            self.call::<HeaderResponse>(COMPACT, &RevisionRequest { revision }).await?;
        }
    }

    async fn revision(&mut self) -> io::Result<i64> {
        let found: RangeResponse = self.call(RANGE, &RangeRequest { key: self.prefix(), ..Default::default() }).await?;
        Ok(found.header.unwrap_or_default().revision)
    }
}
