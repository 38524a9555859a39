//! Shared parts of the benchmarks: the puts that they send, and a cluster without disks and
//! sockets.
#![allow(dead_code, reason = "each benchmark uses a part")]

pub(crate) mod cluster;

use bytes::Bytes;
use drey_core::format::FORMAT;
use drey_core::limits::VOTERS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Write};
use drey_core::system::Founder;
use drey_core::{ClusterId, Config, GroupId, NodeId, ShardId, config};

/// Size of each value, as in `drey-bench compare`.
pub(crate) const VALUE_BYTES: usize = 256;
/// Number of different keys. Successive puts go to keys that are far apart.
pub(crate) const KEYS: u64 = 100_000;
/// Number of puts in a turn, for benchmarks that batch them.
pub(crate) const BATCH: u64 = 64;
/// The only group, which holds all buckets.
pub(crate) const GROUP: GroupId = GroupId(1);

/// Returns the configuration of the only shard of node `node`, in a cluster of `nodes` nodes.
pub(crate) fn config(node: u64, nodes: u64) -> Config {
    Config {
        node: NodeId(node),
        cluster: ClusterId(7),
        epoch: 0,
        shard: ShardId(0),
        shards: 1,
        groups: 1,
        voters_max: VOTERS_MAX,
        changes_bytes_max: 16 << 20,
        format: FORMAT,
        founders: (1..=nodes).map(Founder::numbered).collect(),
        timing: config::Timing::default(),
        log: config::LogLimits::default(),
        transfer: config::TransferLimits::default(),
        scrub: config::ScrubLimits::default(),
    }
}

/// Returns the key for `number`. Consecutive numbers give keys that are far apart.
pub(crate) fn key(number: u64) -> Key {
    let scattered = (number % KEYS).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    Key::new(format!("key-{scattered:016x}").into_bytes()).expect("a valid key")
}

/// Returns a put to the key for `number`.
pub(crate) fn put(number: u64) -> Command {
    let write = Write::Put {
        key: key(number),
        value: Bytes::from(vec![number as u8; VALUE_BYTES]),
        ttl_ms: None,
        condition: None,
        return_previous: false,
    };
    Command { bucket: BucketName::DEFAULT, id: None, write }
}
