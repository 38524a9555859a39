//! The group of each bucket, and the endpoint that leads it.

use super::EndpointId;
use super::endpoints::Endpoints;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of groups whose leaders a client keeps.
pub const GROUPS_MAX: usize = 65_536;

/// The bucket to which the empty name refers.
const DEFAULT_BUCKET: &str = "default";

/// The cluster as one node sees it: the part of `Cluster.Status` that a client needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The cluster's id.
    pub cluster: String,
    /// The node that replied.
    pub node: u64,
    /// The ids and addresses of all members.
    pub members: Vec<(u64, String)>,
    /// The number of membership changes that led to these members.
    pub member_changes: u64,
    /// All groups. Group 0 may be missing.
    pub groups: Vec<GroupView>,
}

/// A group as one node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupView {
    /// The group's number; 0 is the system group, which holds no bucket.
    pub id: u32,
    /// The member that leads the group, or 0 if none is known.
    pub leader: u64,
    /// The Raft term of this leader.
    pub term: u64,
}

/// Returns the hash that decides the group of a bucket. The empty name means the bucket `default`.
pub fn bucket_hash(bucket: &str) -> u64 {
    xxh3_64(if bucket.is_empty() { DEFAULT_BUCKET } else { bucket }.as_bytes())
}

/// Returns the group of a bucket in a cluster with `groups` groups, not counting the system group.
/// Returns `None` if `groups` is 0.
pub fn group_of_bucket(bucket: &str, groups: u32) -> Option<u32> {
    group_of_hash(bucket_hash(bucket), groups)
}

fn group_of_hash(hash: u64, groups: u32) -> Option<u32> {
    let index = hash.checked_rem(u64::from(groups))?;
    Some(1 + u32::try_from(index).expect("the remainder of a division by a u32 fits in a u32"))
}

#[derive(Debug, Clone, Copy, Default)]
struct Route {
    term: u64,
    leader: u64,
    endpoint: Option<EndpointId>,
}

/// The known leaders of the groups.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// The route of group `1 + index`.
    groups: Vec<Route>,
}

impl Routes {
    fn index(&self, bucket_hash: u64) -> Option<usize> {
        let groups = u32::try_from(self.groups.len()).ok()?;
        group_of_hash(bucket_hash, groups).map(|group| group as usize - 1)
    }

    pub(super) fn leader(&self, bucket_hash: u64) -> Option<EndpointId> {
        self.groups[self.index(bucket_hash)?].endpoint
    }

    /// Forgets the leader of the bucket's group if it was `endpoint`, which reported that the group
    /// has no leader.
    pub(super) fn forget(&mut self, bucket_hash: u64, endpoint: EndpointId) {
        if let Some(index) = self.index(bucket_hash)
            && self.groups[index].endpoint == Some(endpoint)
        {
            self.groups[index].endpoint = None;
        }
    }

    /// Takes a node's view of the groups. A view of an older term never replaces one of a newer
    /// term.
    pub(super) fn learn(&mut self, view: &ClusterView, endpoints: &Endpoints) {
        let buckets_groups = || view.groups.iter().filter(|group| group.id != 0);
        let count = buckets_groups().count();
        let highest = buckets_groups().map(|group| group.id as usize).max().unwrap_or(0);
        // A partial list does not show how many groups there are, and a wrong number would send
        // most calls to wrong leaders.
        if count == 0 || count > GROUPS_MAX || highest != count {
            return;
        }
        self.groups.resize(count, Route::default());
        for group in buckets_groups() {
            let route = &mut self.groups[group.id as usize - 1];
            if group.term > route.term || (group.term == route.term && group.leader != 0) {
                route.term = group.term;
                route.leader = group.leader;
            }
        }
        for route in &mut self.groups {
            route.endpoint = if route.leader == 0 { None } else { endpoints.of_node(route.leader) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_empty_name_is_the_default_bucket() {
        assert_eq!(bucket_hash(""), bucket_hash("default"));
        assert_ne!(bucket_hash(""), bucket_hash("users"));
    }

    #[test]
    fn groups_of_buckets_start_at_one() {
        assert_eq!(group_of_bucket("users", 0), None);
        assert_eq!(group_of_bucket("users", 1), Some(1));
        for number in 0..1_000 {
            let group = group_of_bucket(&format!("bucket-{number}"), 16);
            assert!(group.is_some_and(|group| (1..=16).contains(&group)), "{group:?}");
        }
    }

    #[test]
    fn the_hash_is_the_same_as_on_the_servers() {
        // This must never change, because another hash would send most calls to wrong leaders.
        assert_eq!(xxh3_64(b""), 0x2d06_8005_38d3_94c2);
        let group_of = |bucket| group_of_bucket(bucket, 16);
        assert_eq!([group_of("default"), group_of("users"), group_of("Buckets/ä")], [Some(11), Some(10), Some(11)]);
    }
}
