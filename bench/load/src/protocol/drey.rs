//! The few messages of drey that the load generator needs, without unused fields.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const PUT: &str = "/drey.v1.Kv/Put";
pub(super) const GET: &str = "/drey.v1.Kv/Get";
pub(super) const SCAN: &str = "/drey.v1.Kv/Scan";
pub(crate) const PIPELINE: &str = "/drey.v1.Kv/Pipeline";
/// The gRPC method that watches a range of keys.
pub const WATCH: &str = "/drey.v1.Kv/Watch";
pub(super) const STATUS: &str = "/drey.v1.Cluster/Status";

/// The group of the cluster's own state, which contains no buckets.
const SYSTEM_GROUP: u32 = 0;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PutRequest {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) value: Bytes,
}

/// The read is linearizable, because field 3 (`read`) is absent.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetRequest {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) entry: Option<Entry>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

/// The read is linearizable, because field 6 (`read`) is absent.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScanRequest {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(message, required, tag = "2")]
    pub(super) range: KeyRange,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScanChunk {
    /// They are only counted.
    #[prost(message, repeated, tag = "1")]
    pub(super) entries: Vec<()>,
}

/// A call in a pipeline. Its message is already encoded.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PipelineRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) tag: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(crate) put: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PipelineResponse {
    #[prost(uint64, tag = "1")]
    pub(crate) tag: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) failure: Option<Failure>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(crate) put: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Failure {
    #[prost(int32, tag = "1")]
    pub(crate) status: i32,
    #[prost(string, tag = "3")]
    pub(crate) message: String,
}

/// A watch of the changes from now on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WatchRequest {
    /// The bucket of the keys.
    #[prost(string, tag = "1")]
    pub bucket: String,
    /// The keys to watch.
    #[prost(message, required, tag = "2")]
    pub range: KeyRange,
}

/// A range of keys.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyRange {
    /// The first key.
    #[prost(bytes = "vec", tag = "1")]
    pub start: Vec<u8>,
    /// The key after the last one.
    #[prost(bytes = "vec", tag = "2")]
    pub end: Vec<u8>,
}

/// The changes of a watch, which are only counted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WatchEvents {
    /// The encoded events.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub events: Vec<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StatusRequest {}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StatusResponse {
    #[prost(message, repeated, tag = "5")]
    pub(super) members: Vec<Member>,
    #[prost(message, repeated, tag = "6")]
    pub(super) groups: Vec<GroupStatus>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Member {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(string, tag = "3")]
    pub(super) address: String,
    #[prost(bool, tag = "5")]
    pub(super) reachable: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GroupStatus {
    #[prost(uint32, tag = "1")]
    pub(super) id: u32,
    /// The id of the group's leader, or 0 if there is none.
    #[prost(uint64, tag = "2")]
    pub(super) leader: u64,
    #[prost(uint64, tag = "4")]
    pub(super) committed: u64,
    #[prost(uint64, tag = "5")]
    pub(super) applied: u64,
}

impl StatusResponse {
    /// Returns the address of the leader of the bucket's group, if there is one.
    pub(super) fn leader_address(&self, bucket: &str) -> Option<&str> {
        let groups = self.groups.iter().filter(|group| group.id != SYSTEM_GROUP).count() as u64;
        let group = group_of(bucket, groups)?;
        let leader = self.groups.iter().find(|status| status.id == group)?.leader;
        Some(&self.members.iter().find(|member| leader != 0 && member.id == leader)?.address)
    }

    /// Whether every group has a leader.
    pub(super) fn knows_leaders(&self) -> bool {
        !self.groups.is_empty() && self.groups.iter().all(|group| group.leader != 0)
    }
}

/// Returns the group that contains a bucket, if there are `groups` groups of buckets. Every client
/// computes it in this way.
fn group_of(bucket: &str, groups: u64) -> Option<u32> {
    let bucket = if bucket.is_empty() { "default" } else { bucket };
    u32::try_from(1 + xxh3_64(bucket.as_bytes()).checked_rem(groups)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_of_a_bucket_is_the_leader_of_its_group() {
        let members = (1..=3).map(|id| Member { id, address: format!("127.0.0.1:{id}"), reachable: true }).collect();
        let groups =
            (0..=16).map(|id| GroupStatus { id, leader: u64::from(id % 3) + 1, ..GroupStatus::default() }).collect();
        let mut status = StatusResponse { members, groups };
        let group = group_of("default", 16).unwrap();
        assert!((1..=16).contains(&group));
        assert_eq!(status.leader_address("").unwrap(), format!("127.0.0.1:{}", group % 3 + 1));
        assert!(status.knows_leaders());

        status.groups[group as usize].leader = 0;
        assert_eq!(status.leader_address("default"), None);
        assert!(!status.knows_leaders());
        assert_eq!(StatusResponse::default().leader_address("default"), None);
    }
}
