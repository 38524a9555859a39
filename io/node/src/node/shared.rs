//! The state that all executors of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use drey_core::format::FORMAT;
use drey_core::wire::handshake::{HandshakeError, Hello, Refusal, RefusalDuration};
use drey_core::wire::known_peers::{KnownPeers, Origin};
use drey_core::{Incarnation, NodeId, ShardId};

use super::program::Program;
use super::quorum_error::Reach;
use super::readiness::ShardReadiness;
use super::roster::Roster;
use super::sessions::Sessions;
use crate::auth::access::AccessRules;
use crate::auth::trust::Trust;
use crate::backup::{Archives, Shipped};
use crate::extension::SharedExtension;
use crate::extension::pool::TaskPool;
use crate::files::identity::fence::Fenced;
use crate::files::identity::member_keys::{Expected, MemberKeys};
use crate::files::identity::{self, Identity};
use crate::metrics::activity::Activity;
use crate::metrics::usage::Usage;
use crate::metrics::{BucketSizes, ExecutorMetrics};
use crate::net::admission::Admissions;
use crate::net::stream::Stream;
use crate::node::key_counts::KeyCounts;
use crate::node::known_indexes::KnownIndexes;
use crate::peers::cluster_id::ClusterIdAgreement;
use crate::peers::extra_addresses::PeerAddresses;
use crate::peers::founders::AwaitedFounders;
use crate::peers::relay::Routes;
use crate::runtime::Chosen;
use crate::settings::{Directories, LiveSettings};

/// The process at the other end of each link, by its member and the shard of this node.
pub(crate) type LinkedProcesses = Mutex<BTreeMap<(NodeId, ShardId), u64>>;

/// The shared state of one node.
pub(crate) struct Shared {
    pub identity: Identity,
    pub cluster_id: ClusterIdAgreement,
    pub awaited_founders: AwaitedFounders,
    pub roster: Roster,
    /// The address at which others reach this node since this start; empty if they cannot.
    pub address: String,
    pub peer_addresses: PeerAddresses,
    pub shards: u32,
    /// The latest settings of the operator. The periodic work passes them to the shards.
    pub settings: Mutex<LiveSettings>,
    /// The runtime of the executors.
    pub runtime: Chosen,
    /// `None` if the node keeps everything in memory, and has no files.
    pub directories: Option<Directories>,
    pub started: Instant,
    pub trust: Trust,
    pub known_peers: Mutex<KnownPeers>,
    pub member_keys: MemberKeys,
    /// A random number of this start: see [`Hello::process`].
    pub process: u64,
    /// The processes that this node's shards are linked to. Each runs at the address of its member.
    pub linked_processes: Arc<LinkedProcesses>,
    /// The last measurement of the store's indexes, and the level that the shards derive from it.
    pub indexes: Mutex<(drey_core::disk_space::IndexMemory, drey_core::DiskSpaceLevel)>,
    /// The part of the memory budget for the indexes of the store.
    pub index_bytes_max: u64,
    /// The programs of the peers, as of their latest links.
    pub programs: Mutex<BTreeMap<NodeId, Program>>,
    /// The number of shards that still need the log's earlier epochs.
    pub need_earlier_epochs: AtomicU32,
    /// Whether an invitation to another cluster is being checked, or was accepted.
    #[cfg_attr(not(feature = "join"), allow(dead_code))]
    pub is_invited: AtomicBool,
    /// The number of the next link. It grows over restarts, unless there is more than one link per
    /// millisecond.
    pub next_link: AtomicU64,
    /// Why the node stops by itself. Every turn checks this without a lock.
    pub ending: OnceLock<StopReason>,
    /// The forced promotion that has stopped the node.
    pub fenced: OnceLock<Fenced>,
    /// The number of bytes that waited for a link when a message was last added to one.
    pub link_bytes: AtomicU64,
    /// How often a link has shown a sign of heavy load.
    pub signs_of_load: AtomicU64,
    /// The number of messages that were dropped because too many waited for their link.
    pub link_refused: AtomicU64,
    /// The number of requests that were refused because an inbox or a mailbox was full.
    pub inbox_refused: AtomicU64,
    /// The open connections.
    pub admissions: Arc<Admissions>,
    /// The groups that the shards can serve.
    pub readiness: ShardReadiness,
    pub routes: Routes,
    /// The node's `--leader-priority`.
    pub leader_priority: AtomicU8,
    /// Whether the node has the finding `slow_disk`.
    pub is_disk_slow: AtomicBool,
    /// The maximum number of open files of the process.
    pub open_files_max: usize,
    /// The resource usage when it was last measured.
    pub usage: Mutex<Usage>,
    /// The metrics of each executor.
    pub metrics: Vec<Arc<ExecutorMetrics>>,
    pub bucket_sizes: BucketSizes,
    pub activity: Activity,
    #[cfg(feature = "join")]
    pub other_members: crate::membership::forwarding::OtherMembers,
    /// The sessions in which the program around the node writes.
    pub sessions: Arc<Sessions>,
    /// Each archive that is being read or written holds a clone, which counts it.
    pub archives: Archives,
    pub shipped: Shipped,
    pub key_counts: KeyCounts,
    pub known_indexes: Arc<KnownIndexes>,
    pub extension: OnceLock<SharedExtension>,
    pub task_pool: Arc<TaskPool>,
}

/// Removes the entry of a process when the link to it ends.
struct LinkedProcess<'a> {
    shared: &'a Shared,
    link: (NodeId, ShardId),
}

impl Drop for LinkedProcess<'_> {
    fn drop(&mut self) {
        self.shared.linked_processes.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.link);
    }
}

/// Why a node stops by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// It was removed from its cluster, in every group.
    Left,
    /// It accepted an invitation to another cluster.
    #[cfg_attr(not(feature = "join"), allow(dead_code))]
    Invited,
    /// It cannot continue.
    Failed(String),
    /// Its files are damaged.
    Damaged(String),
    /// Its cluster continued without it.
    LeftBehind(String),
}

impl Shared {
    /// Returns the resource usage when it was last measured.
    pub(crate) fn usage(&self) -> Usage {
        *self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the access rules for clients. `has_caught_up` is an earlier result of [`Roster::is_current`].
    pub(crate) fn access_rules(&self, has_caught_up: bool) -> AccessRules {
        let (members, is_known) = self.roster.certain_members();
        self.trust.access(members, is_known, has_caught_up, self.reach())
    }

    /// Returns a view of the members that this node is linked to, which stays current.
    pub(crate) fn reach(&self) -> Reach {
        Reach { own: self.node(), linked: Arc::clone(&self.linked_processes) }
    }

    /// Returns this node's id.
    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.identity.node)
    }

    /// Returns the other founders that a new cluster does not wait for. In a cluster that an early version may have
    /// founded, these are only those that this node has never met. A node that has joined cannot tell which members
    /// took part before.
    pub(crate) fn absent_founders(&self) -> BTreeSet<NodeId> {
        if self.identity.joined {
            return BTreeSet::new();
        }
        let known = self.known_peers.lock().unwrap_or_else(PoisonError::into_inner);
        let has_no_early_data =
            |id: &NodeId| self.identity.is_founded_with_id() || !known.incarnations.contains_key(id);
        let founders = self.identity.members.iter().map(|member| NodeId(member.id));
        founders.filter(|id| *id != self.node() && has_no_early_data(id)).collect()
    }

    /// Returns the handshake that this node sends to a peer.
    pub(crate) fn hello(&self, to: NodeId, shard: ShardId) -> Hello {
        Hello {
            format: FORMAT,
            oldest: self.roster.members().format(),
            cluster: self.identity.cluster(),
            epoch: self.identity.epoch,
            from: NodeId(self.identity.node),
            incarnation: Incarnation(self.identity.incarnation),
            to,
            shard: shard.0,
            shards: self.shards,
            link: self.next_link.fetch_add(1, Ordering::Relaxed),
            members: self.roster.changes(),
            process: self.process,
            address: self.address.clone(),
            refused: None,
        }
    }

    /// Checks the handshake of a peer. The incarnation of a new peer is on disk before this
    /// returns.
    pub(crate) fn check_handshake(&self, own: &Hello, peer: &Hello, origin: Origin) -> Result<(), HandshakeError> {
        if self.trust.is_required() && !origin.authenticated {
            return Err(HandshakeError::Mismatch(
                "members of this cluster need its secret: start with --cluster-secret-file".to_owned(),
            ));
        }
        let mut known = self.known_peers.lock().unwrap_or_else(PoisonError::into_inner);
        let judged = known.judge(own, self.roster.peer_status(peer.from), peer, origin);
        if judged == Ok(true)
            && let Some(directories) = &self.directories
            && let Err(error) = identity::save_known_peers(&directories.data, &known)
        {
            known.incarnations.remove(&peer.from);
            return Err(HandshakeError::Mismatch(format!("cannot save the known peers: {error}")));
        }
        drop(known);
        judged.map(drop).inspect_err(|error| self.react_to_refusal(peer, error, origin))
    }

    /// Returns which key a peer must prove on a link.
    pub(crate) fn expected_key(&self, peer: NodeId, stream: &Stream) -> Expected {
        let certificate = self.trust.known_certificates.as_ref().zip(stream.admission_name());
        let is_proven = match certificate {
            Some((known, name)) => known.is_admitted(&self.roster.members(), &name),
            None => stream.is_authenticated(),
        };
        if is_proven { Expected::Nothing } else { self.member_keys.expected(peer, &self.roster) }
    }

    /// Refuses a peer if another process uses a copy of its data directory: two nodes with one id
    /// would both vote. Only the process at the member's address is accepted.
    pub(crate) fn refuse_copy(&self, hello: &Hello) -> Result<(), HandshakeError> {
        let linked = self.linked_processes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut processes = linked.iter().filter(|((peer, _), _)| *peer == hello.from).map(|(_, process)| *process);
        // Older versions do not identify their process.
        if hello.process == 0 || processes.all(|process| process == 0 || process == hello.process) {
            return Ok(());
        }
        let members = self.roster.members();
        let (name, address) = members.get(hello.from).map_or(("it", ""), |member| (&member.name, &member.address));
        Err(HandshakeError::Mismatch(format!(
            "another process runs as {name} at {address}, with a copy of this data directory: stop one of the two. To \
             add a member, start a node with an empty directory and --join"
        )))
    }

    /// Records that a shard is linked to a process of a peer, until the result is dropped.
    pub(crate) fn note_process(&self, peer: NodeId, shard: ShardId, process: u64) -> impl Drop {
        self.linked_processes.lock().unwrap_or_else(PoisonError::into_inner).insert((peer, shard), process);
        LinkedProcess { shared: self, link: (peer, shard) }
    }

    /// Saves the keys of the members if they have changed, and if this node can have links without the secret.
    pub(crate) fn save_member_keys(&self) {
        if !self.trust.requires_secret()
            && let Err(error) = self.member_keys.save(&self.roster)
        {
            // The periodic work tries again.
            tracing::debug!(%error, "cannot save the keys of the members");
        }
    }

    /// Records the program that a peer runs.
    pub(crate) fn note_program(&self, peer: NodeId, program: Program) {
        self.programs.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, program);
    }

    /// Stops the node if a peer's refusal means that it must not continue.
    fn react_to_refusal(&self, peer: &Hello, error: &HandshakeError, origin: Origin) {
        match error {
            // Only a peer that this node has connected to can send this.
            HandshakeError::Refused(Refusal { reason, duration: RefusalDuration::Permanent }) => {
                if peer.epoch > self.identity.epoch {
                    // Even a node with a majority stops: the operator has chosen the recovered cluster.
                    self.end(StopReason::LeftBehind(reason.clone()));
                } else {
                    self.removed(reason);
                }
            }
            HandshakeError::OtherCluster(other, _) if !origin.dialed => {
                let name = &self.identity.name;
                // The clients of that cluster would reach this one. Without a proof, anybody could stop this node.
                if origin.authenticated && peer.to == NodeId(self.identity.node) && self.is_only_member() {
                    self.end(StopReason::Failed(format!(
                        "this node was about to form its own cluster, but members of cluster {other} know its \
                         address as that of their member {}: if its data directory was lost, remove that member \
                         there, and start with an empty directory and --join",
                        peer.to
                    )));
                } else {
                    tracing::warn!(
                        %other, address = peer.address, name,
                            "a member of another cluster expects its own member at this address"
                    );
                }
            }
            _ => {}
        }
    }

    fn is_only_member(&self) -> bool {
        self.identity.members.len() == 1 && self.roster.members().iter().count() <= 1
    }

    /// Handles the refusal of a cluster that does not have this node as a member any more.
    fn removed(&self, reason: &str) {
        let own = NodeId(self.identity.node);
        if self.roster.members().get(own).is_none_or(|own| own.leaving.is_none()) {
            return self.end(StopReason::Failed(format!("another member refused this node: {reason}")));
        }
        if self.ending.set(StopReason::Left).is_ok() {
            tracing::info!("this node has left its cluster");
        }
    }

    /// Saves that the node has left, if it has. The disk may hang, so the shards close their connections first.
    pub(crate) fn save_departure(&self) {
        // If this fails, the node gets the same refusal at its next start.
        if let (Some(StopReason::Left), Some(directories)) = (self.ending.get(), &self.directories)
            && let Err(error) = Identity::leave(&directories.data)
        {
            tracing::warn!(%error, "cannot save that this node has left");
        }
    }

    /// Returns the settings that can change while the node runs.
    pub(crate) fn settings(&self) -> MutexGuard<'_, LiveSettings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the node for this reason. If there are several, the first one counts.
    pub(crate) fn end(&self, ending: StopReason) {
        let _ = self.ending.set(ending);
    }
}
