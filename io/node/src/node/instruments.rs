//! What the server reads of a running node, and sets in it. These are functions, and not methods, because `drey-io` exports
//! [`NodeHandle`] to programs.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use drey_core::disk_space::IndexMemory;
use drey_core::replica::lag::Lag;
use drey_core::replica::readiness::ReplicaReadiness;
use drey_core::system::Members;
use drey_core::{DiskSpaceLevel, GroupId, NodeId};

use super::readiness::Contact;
use crate::metrics::log_writes::LogProgress;
use crate::metrics::peer_traffic::PeerTraffic;
use crate::net::admission::{ConnectionClass, places_of_identity};
use crate::{AccessRules, Admission, NodeHandle, Readiness, Stream};

/// Returns the members, as far as a node knows them.
pub fn members(node: &NodeHandle) -> Arc<Members> {
    node.shared.roster.members()
}

/// Returns the epoch of a node's cluster, which grows with each recovery and each forced promotion.
pub fn epoch(node: &NodeHandle) -> u64 {
    node.shared.identity.epoch
}

/// Returns the rules by which a node admits clients now.
pub fn access_rules(node: &NodeHandle) -> AccessRules {
    node.shared.access_rules(node.shared.roster.is_current())
}

/// Returns the time since a node has started.
pub fn uptime(node: &NodeHandle) -> Duration {
    node.shared.started.elapsed()
}

/// Returns whether a certificate can authenticate a client of a node.
pub fn verifies_certificates(node: &NodeHandle) -> bool {
    node.shared.trust.verifies_certificates()
}

/// Returns which groups a node can serve now.
pub fn readiness(node: &NodeHandle) -> Readiness {
    node.shared.readiness.now()
}

/// Returns how current a node's replica of a group is. This is cheap.
pub fn contact(node: &NodeHandle, group: GroupId) -> Contact {
    node.shared.readiness.contact(group)
}

/// Returns the members that a node reaches only through another one, each with that relay.
pub fn relayed_members(node: &NodeHandle) -> Vec<(NodeId, NodeId)> {
    node.shared.routes.relayed().into_iter().collect()
}

/// Returns the replicas of a node that fulfill a condition, as of a moment ago. A node that stops has none.
pub fn replicas(node: &NodeHandle, is_wanted: impl Fn(&ReplicaReadiness) -> bool) -> Vec<ReplicaReadiness> {
    node.shared.readiness.replicas(is_wanted)
}

/// Returns whether a replica of a node has stopped advancing while its group may go on.
pub fn is_stalled(node: &NodeHandle) -> bool {
    !replicas(node, |replica| replica.report.lag == Lag::Stalled).is_empty()
}

/// Sets the priority of a node as a leader.
pub fn set_leader_priority(node: &NodeHandle, priority: u8) {
    node.shared.leader_priority.store(priority, Ordering::Relaxed);
}

/// Tells a node whether its disk is slow. If that lasts, it transfers its leaderships.
pub fn set_disk_slow(node: &NodeHandle, is_slow: bool) {
    node.shared.is_disk_slow.store(is_slow, Ordering::Relaxed);
}

/// Returns the writes to the log of each shard of a node.
pub fn log_progress(node: &NodeHandle) -> Vec<LogProgress> {
    node.shared.metrics.iter().map(|shard| shard.log_writes.progress()).collect()
}

/// Returns the memory of a node's indexes when it was last measured, and how much room for data that leaves.
pub fn indexes(node: &NodeHandle) -> (IndexMemory, DiskSpaceLevel) {
    *node.shared.indexes.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the traffic between a node and the other members.
pub fn peer_traffic(node: &NodeHandle) -> PeerTraffic {
    PeerTraffic::of(node.shared.metrics.iter().map(|shard| &shard.peer_traffic))
}

/// Returns the data directory of a node, unless it has all data in memory.
pub fn data_directory(node: &NodeHandle) -> Option<PathBuf> {
    Some(node.shared.directories.as_ref()?.data.clone())
}

/// Returns when a node's certificate expires.
pub fn certificate_end(node: &NodeHandle) -> Option<SystemTime> {
    node.shared.trust.certificate_end()
}

/// Returns the certificates of a node's CAs, and those of its clients that end soon.
pub fn other_certificates(node: &NodeHandle) -> [Vec<drey_tls::Holder>; 2] {
    node.shared.trust.other_certificates()
}

/// Returns the maximum number of a node's client connections.
pub fn client_connections_max(node: &NodeHandle) -> usize {
    node.shared.admissions.limit(ConnectionClass::Client)
}

/// Returns how many of them one identity can have.
pub fn identity_connections_max(node: &NodeHandle) -> usize {
    places_of_identity(client_connections_max(node))
}

/// Returns the admission of a connection that takes a client's place only after it has shown an identity.
pub fn deferred_admission(stream: &Stream) -> Option<Admission> {
    let socket = match stream {
        Stream::Plain(socket) => socket,
        Stream::Tls(stream, _) => stream.get_ref().0,
    };
    socket.attached::<Admission>().filter(|admission| admission.is_unidentified()).cloned()
}
