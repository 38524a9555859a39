//! The operations and workloads that only some seeds have.

use crate::rng::Rng;

/// How often clients use special operations, and how many clients each workload has. Rates are per
/// mille of the operations that could be of this kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkloadPlan {
    /// One in this many clients gives its writes ids, and repeats them; 0: none does.
    pub ids_every: usize,
    /// One in this many clients sends its requests through drey's client library; 0: none does.
    pub routed_every: usize,
    /// Transactions. If there are any, some objects have three keys.
    pub txns: u32,
    /// Operations on objects whose bucket is created and dropped.
    pub drops: u32,
    /// Deletions of ranges, and of all keys in a bucket.
    pub clears: u32,
    /// Reads of a node's own copy.
    pub local_reads: u32,
    /// Clients that increment shared counters.
    pub counters: usize,
    /// Clients that take locks.
    pub locks: usize,
    /// Clients that write and scan a table of several pages.
    pub tables: usize,
    /// Clients that append to a shared journal.
    pub journals: usize,
    /// Clients that transfer leadership.
    pub leadership_transfers: usize,
    /// Clients that send invalid requests.
    pub invalid_requests: usize,
    /// Clients that fill a bucket beyond its limit.
    pub limited_buckets: usize,
    /// Clients that fill buckets and drop them.
    pub dropped_buckets: usize,
    /// Clients that each have a bucket to themselves.
    pub owned_buckets: usize,
    /// Clients that write batches of the largest size.
    pub large_writes: usize,
    /// Clients that create and revoke identities.
    pub identities: usize,
    /// Clients that back up a bucket and restore it.
    pub backups: usize,
    /// Clients that watch buckets.
    pub watches: usize,
}

impl WorkloadPlan {
    /// Returns whether the watchers need a bucket with history. Other seeds may have one, too.
    pub fn has_history(&self) -> bool {
        self.watches >= 4
    }

    /// Returns whether a keyspace with leases joins the watchers. Other seeds may have one, too.
    pub fn has_leases(&self) -> bool {
        self.watches == 2
    }

    pub(super) fn draw(seed: u64) -> WorkloadPlan {
        let rng = &mut Rng::stream(seed, "asks", 0);
        let mut some = |of_seeds: u32, low: u64, high: u64| {
            let (is_one, drawn) = (rng.chance(of_seeds), rng.between(low, high));
            if is_one { drawn } else { 0 }
        };
        WorkloadPlan {
            ids_every: *Rng::stream(seed, "ids", 0).pick(&[2, 2, 2, 1, 0]),
            routed_every: *Rng::stream(seed, "routed", 0).pick(&[0, 0, 1, 2, 3]),
            txns: some(500, 200, 800) as u32,
            drops: some(350, 60, 200) as u32,
            clears: *Rng::stream(seed, "clears", 0).pick(&[0, 100, 300]),
            local_reads: some(500, 100, 400) as u32,
            counters: some(300, 2, 8) as usize,
            locks: some(250, 2, 4) as usize,
            tables: some(80, 2, 3) as usize,
            journals: some(300, 2, 4) as usize,
            leadership_transfers: some(200, 1, 2) as usize,
            invalid_requests: some(250, 1, 1) as usize,
            limited_buckets: some(250, 1, 2) as usize,
            dropped_buckets: some(250, 1, 3) as usize,
            owned_buckets: some(400, 1, 3) as usize,
            large_writes: some(25, 2, 3) as usize,
            identities: some(150, 1, 2) as usize,
            backups: *Rng::stream(seed, "backups", 1).pick(&[0, 0, 0, 0, 0, 0, 2, 3]),
            watches: *Rng::stream(seed, "watches", 1).pick(&[0, 0, 1, 2, 4]),
        }
    }
}
