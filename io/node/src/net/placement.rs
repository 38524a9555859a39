//! Chooses the shard of a new connection.
//!
//! Connections are spread evenly, except that a shard which serves most of the node's requests gets fewer. All calls of one
//! bucket pass through its shard, so that shard would otherwise limit the node while the others still have time.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// With fewer shards, the others could not take over the connections of a busy one.
const SHARDS_MIN: usize = 4;
/// The busy shard is chosen again once the node has answered this many requests.
const REQUESTS_MIN: u64 = 1_000;
/// A connection of the busy shard counts as this many.
const BUSY_WEIGHT: usize = 3;

#[derive(Debug)]
pub(crate) struct Placement {
    shards: Vec<Load>,
    busy: Mutex<Option<usize>>,
}

/// Each shard writes its own, so they share no line of the CPU's cache.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Load {
    connections: AtomicUsize,
    /// The requests that it has answered since the busy shard was chosen.
    requests: AtomicU64,
}

impl Placement {
    pub(super) fn new(shards: usize) -> Placement {
        Placement { shards: (0..shards.max(1)).map(|_| Load::default()).collect(), busy: Mutex::default() }
    }

    pub(super) fn connections(&self) -> usize {
        self.shards.iter().map(|load| load.connections.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn count_requests(&self, shard: usize, requests: u64) {
        self.shards[shard].requests.fetch_add(requests, Ordering::Relaxed);
    }

    /// Returns the shard for the connection with this number. Shards with equal loads take turns.
    pub(super) fn place(&self, number: u64) -> usize {
        let busy = self.busy_shard();
        let count = self.shards.len();
        let first = usize::try_from(number % count as u64).unwrap_or_default();
        let weight = |shard| if Some(shard) == busy { BUSY_WEIGHT } else { 1 };
        let load_with_it =
            |shard: &usize| (self.shards[*shard].connections.load(Ordering::Relaxed) + 1) * weight(*shard);
        let shard = (first..count).chain(0..first).min_by_key(load_with_it).unwrap_or_default();
        self.shards[shard].connections.fetch_add(1, Ordering::Relaxed);
        shard
    }

    pub(super) fn release(&self, shard: usize) {
        self.shards[shard].connections.fetch_sub(1, Ordering::Relaxed);
    }

    fn busy_shard(&self) -> Option<usize> {
        let mut busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        let total: u64 = self.shards.iter().map(|load| load.requests.load(Ordering::Relaxed)).sum();
        if self.shards.len() >= SHARDS_MIN && total >= REQUESTS_MIN {
            let requests: Vec<u64> = self.shards.iter().map(|load| load.requests.swap(0, Ordering::Relaxed)).collect();
            *busy = requests.iter().position(|own| 2 * own > total);
        }
        *busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Places 100 connections after these requests of each shard, and returns how many each shard has got.
    fn spread(placement: &Placement, requests: &[u64]) -> Vec<usize> {
        requests.iter().enumerate().for_each(|(shard, count)| placement.count_requests(shard, *count));
        let placed: Vec<usize> = (0..100).map(|number| placement.place(number)).collect();
        placed.iter().for_each(|shard| placement.release(*shard));
        (0..requests.len()).map(|shard| placed.iter().filter(|it| **it == shard).count()).collect()
    }

    #[test]
    fn only_a_shard_with_most_of_the_recent_requests_gets_fewer_connections() {
        let placement = Placement::new(4);
        assert_eq!(spread(&placement, &[0, 900, 0, 0]), [25; 4]);
        assert_eq!(spread(&placement, &[300, 9_000, 0, 0]), [30, 10, 30, 30]);
        assert_eq!(spread(&placement, &[0; 4]), [30, 10, 30, 30]);
        assert_eq!(spread(&placement, &[400, 400, 400, 0]), [25; 4]);
        assert_eq!(spread(&Placement::new(2), &[9_000, 0]), [50; 2]);
    }
}
