//! The settings of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, future::Future, pin::Pin};

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_tls::{CertificateFiles, SecretSource};
use futures_lite::future::block_on;

use crate::auth::access::AnonymousClients;
use crate::files::identity::{FoundingMember, Identity, JoinedCluster};
use crate::net::admission::TooManyConnections;
use crate::net::resolve::resolve;
use crate::net::stream::Stream;
use crate::runtime::RuntimeChoice;
use crate::settings::{Directories, LiveSettings};
use crate::shard::handle::ShardHandle;
use crate::store::Engine;

/// The default of [`Config::min_free_disk`], in bytes.
pub(crate) const MIN_FREE_DISK: u64 = 256 << 20;

/// Serves a connection of a client, on the executor that calls it. If the connection is not
/// admitted, it must get the reason in its own protocol, and be closed.
pub type ConnectionHandler = Arc<
    dyn Fn(Rc<ShardHandle>, Stream, Result<(), TooManyConnections>) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync,
>;

/// A node's settings: the options of `drey start`, under the same names.
///
/// The most common options have methods:
///
/// ```
/// use drey_node::{Config, Engine};
///
/// let alone = Config::new("./data").engine(Engine::Btree);
/// let member = Config::new("./data")
///     .name("n1")
///     .listen("10.0.0.1:9000")
///     .initial_members([("n1", "10.0.0.1:9000"), ("n2", "10.0.0.2:9000"), ("n3", "10.0.0.3:9000")])
///     .cluster_secret_file("/etc/drey/secret");
/// ```
///
/// A data directory keeps the settings with which it was created. A later setting that differs is
/// refused, and without one the original setting applies.
#[derive(Clone)]
pub struct Config {
    /// The node's name. The default of a new node is `n1`.
    pub name: Option<String>,
    /// The address to listen on, `HOST:PORT`. With port 0, the system chooses a port. Without an
    /// address, nothing can connect, and the node cannot be part of a cluster.
    pub listen: Option<String>,
    /// The address that others use, if it is not `listen`.
    pub advertise: Option<String>,
    /// The directory of the node's identity, its lock and its store.
    pub data_dir: PathBuf,
    /// The directory of the log. The default is `log` in the data directory.
    pub log_dir: Option<PathBuf>,
    /// Keeps the log and the store in memory, and writes no files. The directories are not used
    /// then.
    pub in_memory: bool,
    /// The storage engine. A new node without this setting uses the default engine.
    pub engine: Option<Engine>,
    /// The runtime of the executors.
    pub runtime: RuntimeChoice,
    /// The number of executors. The default is 1 with fewer than 4 cores, and otherwise one per
    /// core, with one core left for storage, but at most 32, and one per 384 MiB of
    /// the [memory budget](crate::memory_budget).
    pub shards: Option<u32>,
    /// The number of groups that buckets are spread over. The default of a new cluster is 16.
    pub groups: Option<u32>,
    /// All members of a new cluster, including this node. Empty for a cluster of one.
    pub initial_members: Vec<FoundingMember>,
    /// Addresses of members of a cluster that a new node joins.
    #[cfg(feature = "join")]
    pub join: Vec<String>,
    /// The token with which a node that has neither a secret nor a certificate asks to join.
    pub join_token: Option<String>,
    /// Addresses at which other members may be, if the addresses that this node knows are out of
    /// date.
    pub peers: Vec<String>,
    /// A new node that joins stays a read replica: it never votes.
    pub non_voting: bool,
    /// The cluster that this node has joined, if its data directory is still empty.
    /// `Node::join_cluster` (feature `join`) sets it.
    pub joined: Option<JoinedCluster>,
    /// The secret that all members share. Without it, anyone who can connect to the node may act as
    /// a member, so the node only listens on loopback addresses, unless it is `insecure`.
    pub cluster_secret: Option<SecretSource>,
    /// Accepts members without the secret as well.
    pub insecure: bool,
    /// The node's certificate, for clients, and the CA that must have issued theirs. With both, a
    /// cluster without a secret also uses them for its members.
    pub certificates: CertificateFiles,
    /// Also serves clients without TLS, if the node has a certificate.
    pub plaintext_clients: bool,
    /// Whether clients may call without authenticating.
    pub anonymous_clients: AnonymousClients,
    /// The maximum number of client connections. The default is 4,096, or fewer if
    /// [`crate::net::open_files`] has too few descriptors, or the memory budget is below 2 GiB. Peers
    /// have their own limit.
    pub connections_max: Option<usize>,
    /// Raft's times.
    pub timing: Timing,
    /// The size of the log. The shards share the part that is kept for slow members.
    pub log: LogLimits,
    /// The rate at which this node sends all its snapshots together, in bytes per second. It must
    /// be at least 1 MiB, because receivers give up slower transfers. 0 means no limit.
    pub snapshot_rate: u64,
    /// How replicas are compared. The settings of the leader apply.
    pub scrub: ScrubLimits,
    /// The memory for the latest changes, in bytes. Watches can only begin or continue with changes
    /// that are there. It gets at most a 24th of the [memory budget](crate::memory_budget).
    pub watch_memory: u64,
    /// The space that is kept free on the disks, in bytes. With less, the node transfers its
    /// leadership to others, and writes that need space are refused unless a majority has enough. 0
    /// means no limit.
    pub min_free_disk: u64,
    /// Serves clients. Without it, only members of the cluster can connect.
    pub on_connection: Option<ConnectionHandler>,
}

impl Config {
    /// Returns the settings that can change while the node runs.
    pub fn live(&self) -> LiveSettings {
        LiveSettings {
            min_free_disk: self.min_free_disk,
            snapshot_rate: self.snapshot_rate,
            scrub_interval_ms: self.scrub.interval_ms,
            join_timeout_ms: self.timing.join_timeout_ms,
        }
    }

    /// Replaces the settings that can change while the node runs.
    pub fn set_live(&mut self, settings: LiveSettings) {
        let LiveSettings { min_free_disk, snapshot_rate, scrub_interval_ms, join_timeout_ms } = settings;
        self.min_free_disk = min_free_disk;
        self.snapshot_rate = snapshot_rate;
        self.scrub.interval_ms = scrub_interval_ms;
        self.timing.join_timeout_ms = join_timeout_ms;
    }

    /// Returns further addresses at which other members may be: those of `peers`, and those of
    /// founding members whose address in the settings differs from the original one.
    pub(crate) fn peer_addresses(&self, identity: &Identity) -> Vec<String> {
        let has_moved =
            |founder: &&FoundingMember| identity.members.iter().all(|member| member.address != founder.address);
        let moved = self.initial_members.iter().filter(has_moved).map(|founder| founder.address.clone());
        self.peers.iter().cloned().chain(moved).collect()
    }

    /// Returns the settings of a single node that keeps its files in this directory, and does not
    /// listen.
    pub fn new(data_dir: impl Into<PathBuf>) -> Config {
        Config {
            name: None,
            listen: None,
            advertise: None,
            peers: Vec::new(),
            non_voting: false,
            data_dir: data_dir.into(),
            log_dir: None,
            in_memory: false,
            engine: None,
            runtime: RuntimeChoice::default(),
            shards: None,
            groups: None,
            initial_members: Vec::new(),
            #[cfg(feature = "join")]
            join: Vec::new(),
            join_token: None,
            joined: None,
            cluster_secret: None,
            insecure: false,
            certificates: CertificateFiles::default(),
            plaintext_clients: false,
            anonymous_clients: AnonymousClients::default(),
            connections_max: None,
            timing: Timing::default(),
            log: LogLimits::default(),
            snapshot_rate: TransferLimits::default().bytes_per_second,
            scrub: ScrubLimits::default(),
            watch_memory: 32 << 20,
            min_free_disk: MIN_FREE_DISK,
            on_connection: None,
        }
    }

    /// Returns the settings of a node that keeps everything in memory, and writes no files. Its
    /// data is lost when it stops.
    ///
    /// Several such nodes can form a cluster, which keeps its data as long as a majority runs. A
    /// member that has stopped cannot return as the same member: remove it, and let a new node
    /// join.
    pub fn in_memory() -> Config {
        Config { in_memory: true, min_free_disk: 0, ..Config::new("") }
    }

    /// Sets the node's name, which is unique in its cluster.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Config {
        self.name = Some(name.into());
        self
    }

    /// Listens on this address, `HOST:PORT`, for the other members and for clients. With port 0,
    /// the system chooses a port ([`Node::address`](crate::Node::address)).
    #[must_use]
    pub fn listen(mut self, address: impl Into<String>) -> Config {
        self.listen = Some(address.into());
        self
    }

    /// Sets the address that others use, if it is not the one on which the node listens.
    #[must_use]
    pub fn advertise(mut self, address: impl Into<String>) -> Config {
        self.advertise = Some(address.into());
        self
    }

    /// Sets addresses at which other members may be, if all of them have moved since this node last
    /// ran. One name may have the addresses of several members.
    #[must_use]
    pub fn peers(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Config {
        self.peers = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Makes a new node that joins a cluster a read replica, which never votes.
    #[must_use]
    pub fn non_voting(mut self) -> Config {
        self.non_voting = true;
        self
    }

    /// Keeps the log in this directory, such as one on a faster disk.
    #[must_use]
    pub fn log_dir(mut self, directory: impl Into<PathBuf>) -> Config {
        self.log_dir = Some(directory.into());
        self
    }

    /// Selects the storage engine.
    #[must_use]
    pub fn engine(mut self, engine: Engine) -> Config {
        self.engine = Some(engine);
        self
    }

    /// Selects io_uring or epoll.
    #[must_use]
    pub fn runtime(mut self, runtime: RuntimeChoice) -> Config {
        self.runtime = runtime;
        self
    }

    /// Sets the number of executor threads.
    #[must_use]
    pub fn shards(mut self, shards: u32) -> Config {
        self.shards = Some(shards);
        self
    }

    /// Sets the number of Raft groups that buckets are spread over.
    #[must_use]
    pub fn groups(mut self, groups: u32) -> Config {
        self.groups = Some(groups);
        self
    }

    /// Forms a new cluster of these members, by name and address. Each of them must be started with
    /// the same list.
    #[must_use]
    pub fn initial_members<N, A>(mut self, members: impl IntoIterator<Item = (N, A)>) -> Config
    where
        N: Into<String>,
        A: Into<String>,
    {
        let member = |(name, address): (N, A)| FoundingMember { name: name.into(), address: address.into() };
        self.initial_members = members.into_iter().map(member).collect();
        self
    }

    /// Makes a new node join the cluster of the members at these addresses. One running member is
    /// enough. The node asks them over gRPC, which `drey start` serves.
    #[cfg(feature = "join")]
    #[must_use]
    pub fn join<A: Into<String>>(mut self, members: impl IntoIterator<Item = A>) -> Config {
        self.join = members.into_iter().map(Into::into).collect();
        self
    }

    /// Reads the secret that all members share from this file.
    #[must_use]
    pub fn cluster_secret_file(mut self, file: impl Into<PathBuf>) -> Config {
        self.cluster_secret = Some(SecretSource::File(file.into()));
        self
    }

    /// Runs without a cluster secret on addresses that others can reach.
    #[must_use]
    pub fn insecure(mut self) -> Config {
        self.insecure = true;
        self
    }

    /// Sets the maximum number of client connections.
    #[must_use]
    pub fn max_connections(mut self, max: usize) -> Config {
        self.connections_max = Some(max);
        self
    }

    /// Sets the disk space that the node keeps free, in bytes; 0 means no limit.
    #[must_use]
    pub fn min_free_disk(mut self, bytes: u64) -> Config {
        self.min_free_disk = bytes;
        self
    }

    /// Sets the rate at which the node sends snapshots, in bytes per second; 0 means no limit.
    #[must_use]
    pub fn snapshot_rate(mut self, bytes_per_second: u64) -> Config {
        self.snapshot_rate = bytes_per_second;
        self
    }

    /// Sets the memory for the latest changes, which watches read, in bytes.
    #[must_use]
    pub fn watch_memory(mut self, bytes: u64) -> Config {
        self.watch_memory = bytes;
        self
    }

    /// Sets how often the replicas are compared; `None` means never.
    #[must_use]
    pub fn scrub_interval(mut self, interval: Option<Duration>) -> Config {
        self.scrub.interval_ms = interval.map_or(0, whole_ms);
        self
    }

    /// Sets how long the cluster waits for a new member to start before it removes it.
    #[must_use]
    pub fn join_timeout(mut self, timeout: Duration) -> Config {
        self.timing.join_timeout_ms = whole_ms(timeout);
        self
    }

    /// Returns the directories of the node, or `None` if it writes no files.
    pub(crate) fn directories(&self) -> Option<Directories> {
        let log = || self.log_dir.clone().unwrap_or_else(|| self.data_dir.join("log"));
        (!self.in_memory).then(|| Directories { data: self.data_dir.clone(), log: log() })
    }

    /// Returns the engine of a new node.
    pub(crate) fn new_engine(&self) -> Engine {
        if self.in_memory { Engine::Memory } else { self.engine.unwrap_or_default() }
    }

    /// Resolves the address to listen on, if there is one. Blocks.
    pub(crate) fn listen_address(&self) -> Result<Option<SocketAddr>, String> {
        let Some(address) = &self.listen else { return Ok(None) };
        // There is at least one address.
        let resolved = block_on(resolve(address)).map(|addresses| addresses[0]);
        resolved
            .map(Some)
            .map_err(|error| format!("--listen {address}: {error}: write HOST:PORT, such as 127.0.0.1:9000"))
    }
}

/// Returns a time in whole milliseconds. A longer time than fits becomes the maximum.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("name", &self.name)
            .field("listen", &self.listen)
            .field("data_dir", &self.data_dir)
            .field("in_memory", &self.in_memory)
            .field("engine", &self.engine)
            .field("initial_members", &self.initial_members)
            .finish_non_exhaustive()
    }
}
