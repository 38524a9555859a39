//! The limit of open files, and how it is divided.
//!
//! Every connection needs a file descriptor, and so does every file of the store and the log. A
//! store that cannot open a file fails for good, so connections only get the remaining descriptors.

use std::fs;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::admission::ConnectionLimits;

/// The default maximum of client connections, if there are enough descriptors.
pub const CLIENTS_DEFAULT: usize = 4_096;

/// The minimum of client connections without an explicit maximum. With fewer, the node does not
/// start.
const CLIENTS_MIN: usize = 64;

/// The maximum number of connections from peers. Each shard of each member has one, and a second
/// one until a broken one is detected.
const PEERS_MAX: usize = 1_024;

/// The maximum number of unidentified connections.
const UNIDENTIFIED_MAX: usize = 256;

/// The maximum number of files that the store keeps open between two reads. A very high limit adds a part of itself.
const STORE_CACHE_MAX: usize = 900;
const AMPLE_LIMIT: usize = 65_536;

/// The descriptors of a shard: rings, events, and log segments.
const PER_SHARD: usize = 32;

/// The directory that lists the open files of the process. Linux also has `/dev/fd`, but not in
/// every container.
const OWN_FILES: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// The descriptors for everything else: small files, connections to other nodes, files of
/// libraries.
const OTHERS: usize = 64;

/// How the descriptors are divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Connections by class.
    pub connections: ConnectionLimits,
    /// The number of files that the store keeps open.
    pub store_cache: usize,
}

/// There are not enough descriptors.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{clients} client connections need {needed} open files, but this process can open only {limit}: raise its hard \
     limit (`ulimit -Hn {needed}`, or LimitNOFILE={needed} in its systemd unit), or lower --max-connections"
)]
pub struct LimitTooLow {
    needed: usize,
    clients: usize,
    limit: usize,
}

/// Raises the soft limit of open files to the hard limit, and returns the limit that then applies.
/// The soft limit is low only for the sake of programs that use `select`.
pub fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // If this fails, the present limit applies.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    }
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
}

/// Returns how many files the process has open.
pub fn open_now() -> usize {
    fs::read_dir(OWN_FILES).map_or(0, Iterator::count)
}

/// Divides `limit` descriptors, of which `taken` are in use. `clients` is the requested maximum of
/// client connections. Without it, there are up to [`CLIENTS_DEFAULT`].
pub fn plan(limit: usize, taken: usize, shards: usize, clients: Option<usize>) -> Result<Plan, LimitTooLow> {
    let shares = Reserved::of(limit);
    let left = shares.left_for_clients(limit, taken, shards);
    let clients = clients.unwrap_or_else(|| left.clamp(CLIENTS_MIN, CLIENTS_DEFAULT));
    if clients > left {
        return Err(LimitTooLow { needed: needed(taken, shards, clients), clients, limit });
    }
    let connections = ConnectionLimits { unidentified: shares.unidentified, clients, peers: shares.peers };
    Ok(Plan { connections, store_cache: shares.store_cache })
}

/// The parts that have priority over clients. They grow with the limit.
struct Reserved {
    store_cache: usize,
    peers: usize,
    unidentified: usize,
}

impl Reserved {
    fn of(limit: usize) -> Reserved {
        Reserved {
            store_cache: (limit / 6).min(STORE_CACHE_MAX) + (limit.saturating_sub(AMPLE_LIMIT) / 8).min(AMPLE_LIMIT),
            peers: (limit / 10).min(PEERS_MAX),
            unidentified: (limit / 20).clamp(1, UNIDENTIFIED_MAX),
        }
    }

    fn left_for_clients(&self, limit: usize, taken: usize, shards: usize) -> usize {
        // Compacting tables opens half as many files again. There are as many links to peers as from
        // them. An unidentified connection has two descriptors.
        let growing = self.store_cache * 3 / 2 + 2 * self.peers + 2 * self.unidentified;
        limit.saturating_sub(taken + OTHERS + shards * PER_SHARD + growing)
    }
}

/// Returns the smallest limit with which this number of clients can be served.
fn needed(taken: usize, shards: usize, clients: usize) -> usize {
    let is_enough = |limit: usize| Reserved::of(limit).left_for_clients(limit, taken, shards) >= clients;
    // The parts that grow with the limit are less than two thirds of it.
    let (mut low, mut high) = (0, 3 * (taken + OTHERS + shards * PER_SHARD + clients) + 64);
    while low < high {
        let middle = low.midpoint(high);
        if is_enough(middle) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    high
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_others_leave() {
        let clients = |limit| plan(limit, 10, 1, None).map(|plan| plan.connections.clients);
        assert_eq!(clients(1 << 20), Ok(CLIENTS_DEFAULT));
        let few = clients(1_024).unwrap();
        assert!((200..600).contains(&few), "{few}");
        let told = clients(256).unwrap_err().to_string();
        assert!(told.contains("can open only 256") && told.contains("LimitNOFILE"), "{told}");
    }

    #[test]
    fn the_needed_limit_is_the_smallest_that_is_enough() {
        for (taken, shards, clients) in [(10, 1, 64), (10, 1, 10_000), (500, 15, 100_000)] {
            let needed = needed(taken, shards, clients);
            assert!(plan(needed, taken, shards, Some(clients)).is_ok());
            assert!(plan(needed - 1, taken, shards, Some(clients)).is_err(), "{needed}");
        }
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        let hard = getrlimit(Resource::Nofile).maximum;
        assert_eq!(raise_limit() as u64, hard.unwrap_or(u64::MAX));
        assert!(open_now() > 3);
    }
}
