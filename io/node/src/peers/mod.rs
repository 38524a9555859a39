//! The links to the other members of the cluster, the addresses at which members find each other,
//! and the id of the cluster, which they exchange in handshakes.

pub(crate) mod accept;
pub(crate) mod address_updates;
pub(crate) mod cluster_id;
pub(crate) mod dial;
pub(crate) mod extra_addresses;
pub(crate) mod founders;
mod frames;
mod greeting;
mod handshake;
mod key_proof;
pub(crate) mod link;
pub(crate) mod own_address;
pub(crate) mod relay;
pub mod successors;
