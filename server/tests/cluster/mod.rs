//! Tests how real nodes form a cluster, and how its members change.

mod events;
mod former_members;
mod founding;
mod invitations;
mod joining;
mod membership;
mod moved_nodes;
mod other_clusters;
mod quorum;
mod read_replicas;
pub(crate) mod regions;
mod routine;
