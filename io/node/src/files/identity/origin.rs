//! Where the identity of a node comes from: a new cluster, a cluster that it joins, or an earlier
//! identity.

use serde::{Deserialize, Serialize};

use super::member_keys::Pins;
use crate::store::Engine;

/// A member as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The address at which others reach it, `host:port`.
    pub address: String,
}

/// A founding member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundingMember {
    /// Its name, unique in the cluster.
    pub name: String,
    /// The address at which its peers reach it, `host:port`.
    pub address: String,
}

/// What a node learns from the cluster that it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedCluster {
    /// The cluster's id, 32 hexadecimal digits.
    pub cluster: String,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The number of groups that hold buckets.
    pub groups: u32,
    /// The id that this node got.
    pub node: u64,
    /// The random number with which it asked to join: see [`crate::inspect_data_dir`].
    pub incarnation: u64,
    /// All members, including this one.
    pub members: Vec<Member>,
    /// The public keys of the members, if they must prove themselves with them.
    pub member_keys: Pins,
    /// What the node was before.
    pub past: BeforeJoin,
}

/// What a node was before it joined, with the same data directory. Its settings may still be those
/// of that time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BeforeJoin {
    /// It was another member of the cluster, whose files were damaged.
    pub repaired: bool,
    /// It was a standalone node, and was invited.
    pub former: Option<StandaloneNode>,
}

/// A standalone node, before it joined another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandaloneNode {
    /// Its name.
    pub name: String,
    /// The address at which others reached it.
    pub address: String,
    /// The number of groups that held buckets.
    pub groups: u32,
    /// Its storage engine.
    pub engine: Engine,
}
