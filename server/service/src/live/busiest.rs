//! The busiest keys and clients of the last minute, from a sample of the calls.
//!
//! A quiet thread counts each call. A busy one skips a random number of calls, and counts the next for all of them.
//! A sample of a known key and client allocates nothing, so a call costs the same at any rate.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_client::proto::{BusyClient, BusyKey};
use drey_node::runtime;

use super::calls::printable_key;

/// A thread aims at one sample in about this time.
const SAMPLE_INTERVAL_MS: u64 = 4;
/// The most calls for each sample. After a burst, a thread that has become quiet misses up to twice as many.
const STRIDE_MAX: u64 = 1_024;
/// The counts are those of this period and of the one before.
const PERIOD_MS: u64 = 30_000;
/// The most keys or clients in a period.
const COUNTS_MAX: usize = 1_024;

#[derive(Clone, Copy)]
struct Sampler {
    /// The calls since the last sample, and how many make the next one.
    calls: u64,
    due: u64,
    /// The mean of `due`.
    stride: u64,
    sampled_ms: u64,
    /// The state of a xorshift generator. A fixed stride could always hit the same call of a loop.
    random: u64,
}

thread_local! {
    static SAMPLER: Cell<Sampler> = const { Cell::new(Sampler::NEW) };
}

/// A command that was drawn from a request.
pub(super) struct Drawn {
    pub(super) place: usize,
    /// The number of calls that it stands for.
    pub(super) calls: u64,
}

impl Sampler {
    const NEW: Sampler = Sampler { calls: 0, due: 1, stride: 1, sampled_ms: 0, random: 0x9e37_79b9_7f4a_7c15 };

    fn draw(&mut self, count: usize, now_ms: impl FnOnce() -> u64) -> Option<Drawn> {
        self.calls += count as u64;
        if self.calls < self.due {
            return None;
        }
        let now_ms = now_ms();
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.sampled_ms, now_ms));
        let fitting = self.calls * SAMPLE_INTERVAL_MS / elapsed_ms.max(1);
        self.stride = fitting.min(2 * self.stride).clamp(1, STRIDE_MAX);
        self.due = 1 + self.below(2 * self.stride - 1);
        Some(Drawn { place: self.below(count as u64) as usize, calls: std::mem::take(&mut self.calls) })
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % bound
    }
}

/// Returns one of so many commands, if it is time for a sample.
pub(super) fn draw(count: usize) -> Option<Drawn> {
    let mut sampler = SAMPLER.get();
    let drawn = sampler.draw(count, || runtime::now().mono_ms);
    SAMPLER.set(sampler);
    drawn
}

/// The connections that count as one client.
#[derive(Hash)]
pub(super) struct ClientKey<'a> {
    pub(super) host: IpAddr,
    pub(super) name: &'a str,
    pub(super) identity: &'a str,
    pub(super) protocol: &'static str,
    pub(super) bucket: &'a str,
}

/// The counts of the current period, and of the one before. Each is found by a hash, and has a description `D`.
struct Counts<D> {
    period: u64,
    current: HashMap<u64, (D, u64)>,
    former: HashMap<u64, (D, u64)>,
}

impl<D: Clone> Counts<D> {
    fn new() -> Mutex<Counts<D>> {
        Mutex::new(Counts { period: 0, current: HashMap::new(), former: HashMap::new() })
    }

    fn advance(&mut self, now_ms: u64) {
        let period = now_ms / PERIOD_MS;
        if period > self.period {
            let ended = std::mem::take(&mut self.current);
            self.former = if period == self.period + 1 { ended } else { HashMap::new() };
            self.period = period;
        }
    }

    /// If there are too many, the rarer half goes. A busy key has outgrown that half by then.
    fn add(&mut self, hash: u64, describe: impl FnOnce() -> D, calls: u64, now_ms: u64) {
        self.advance(now_ms);
        self.current.entry(hash).or_insert_with(|| (describe(), 0)).1 += calls;
        if self.current.len() > COUNTS_MAX {
            let mut counts: Vec<u64> = self.current.values().map(|(_, count)| *count).collect();
            let median = *counts.select_nth_unstable(COUNTS_MAX / 2).1;
            self.current.retain(|_, (_, count)| *count > median);
        }
    }

    /// Like [`Counts::add`], but a first sample counts as one call. In a bulk load, it stands for many other keys.
    fn add_if_repeated(&mut self, hash: u64, describe: impl FnOnce() -> D, calls: u64, now_ms: u64) {
        self.advance(now_ms);
        let is_known = self.current.contains_key(&hash) || self.former.contains_key(&hash);
        self.add(hash, describe, if is_known { calls } else { 1 }, now_ms);
    }

    /// Returns the calls per second, in no order.
    fn rates(&mut self, now_ms: u64) -> impl Iterator<Item = (D, f64)> + use<D> {
        self.advance(now_ms);
        let mut sums = self.current.clone();
        for (hash, (description, calls)) in &self.former {
            sums.entry(*hash).or_insert_with(|| (description.clone(), 0)).1 += calls;
        }
        let covered_ms = now_ms % PERIOD_MS + if self.period > 0 { PERIOD_MS } else { 0 };
        sums.into_values().map(move |(it, calls)| (it, calls as f64 * 1e3 / covered_ms.max(1_000) as f64))
    }
}

/// The busiest keys and clients of a node.
pub(super) struct Busiest {
    /// The hashes have a secret, so that no client can have its calls counted for another one.
    hasher: RandomState,
    keys: Mutex<Counts<BusyKey>>,
    clients: Mutex<Counts<BusyClient>>,
}

impl Default for Busiest {
    fn default() -> Busiest {
        Busiest { hasher: RandomState::new(), keys: Counts::new(), clients: Counts::new() }
    }
}

fn locked<D>(counts: &Mutex<Counts<D>>) -> MutexGuard<'_, Counts<D>> {
    counts.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Busiest {
    /// Counts a sample. An empty key is none.
    pub(super) fn count(&self, client: &ClientKey<'_>, key: &[u8], calls: u64) {
        let now_ms = runtime::now().mono_ms;
        if !key.is_empty() {
            let describe =
                || BusyKey { bucket: client.bucket.to_owned(), key: printable_key(key), calls_per_second: 0.0 };
            locked(&self.keys).add_if_repeated(self.hasher.hash_one((client.bucket, key)), describe, calls, now_ms);
        }
        let describe = || BusyClient {
            host: client.host.to_string(),
            name: client.name.to_owned(),
            identity: client.identity.to_owned(),
            protocol: client.protocol.to_owned(),
            bucket: client.bucket.to_owned(),
            calls_per_second: 0.0,
        };
        locked(&self.clients).add(self.hasher.hash_one(client), describe, calls, now_ms);
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = BusyKey> {
        let rates = locked(&self.keys).rates(runtime::now().mono_ms);
        rates.map(|(key, calls_per_second)| BusyKey { calls_per_second, ..key })
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = BusyClient> {
        let rates = locked(&self.clients).rates(runtime::now().mono_ms);
        rates.map(|(client, calls_per_second)| BusyClient { calls_per_second, ..client })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_bulk_load_do_not_push_out_a_busy_key() {
        let mut counts = Counts::new().into_inner().unwrap();
        (0..20).for_each(|_| counts.add_if_repeated(0, || 0, 1, 0));
        (1..5_000).for_each(|key| counts.add_if_repeated(key, || key, STRIDE_MAX, 1));
        assert_eq!(counts.rates(1_000).max_by(|one, other| one.1.total_cmp(&other.1)), Some((0, 20.0)));
    }

    #[test]
    fn a_busy_key_is_found_among_a_million_others_from_few_samples() {
        let (mut sampler, mut counts, mut samples) = (Sampler::NEW, Counts::new().into_inner().unwrap(), 0);
        // 100,000 calls a second for 20 s. Every tenth is on key 0.
        for call in 1..=2_000_000_u64 {
            if let Some(drawn) = sampler.draw(1, || call / 100) {
                let key = if call % 10 == 0 { 0 } else { call };
                counts.add_if_repeated(key, || key, drawn.calls, call / 100);
                samples += 1;
                assert!(counts.current.len() <= COUNTS_MAX);
            }
        }
        let (key, rate) = counts.rates(20_000).max_by(|one, other| one.1.total_cmp(&other.1)).unwrap();
        assert!(key == 0 && (8_500.0..11_500.0).contains(&rate), "{key}: {rate}");
        assert!(samples < 10_000, "{samples}");
        assert_eq!(counts.rates(20_000 + 2 * PERIOD_MS).count(), 0);
    }
}
