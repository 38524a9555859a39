//! The start of a node, step by step.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use drey_core::format::FORMAT;
use drey_core::limits::MEMBERS_MAX;
use drey_core::log::SEGMENT_BYTES_DEFAULT;
use drey_core::log::{RecoveredLog, Tail, TailKind};
use drey_core::system::{Members, check_address};

use super::handle::NodeHandle;
use super::maintenance::Maintenance;
use super::readiness::ShardReadiness;
use super::roster::Roster;
use super::sessions::Sessions;
use super::shared::Shared;
use super::{Node, Running, founding, shards};
use crate::auth::from_config;
use crate::backup::{Archives, Shipped};
use crate::config::Config;
use crate::error::StartError;
use crate::files::identity::fence::Fenced;
use crate::files::identity::member_keys::MemberKeys;
use crate::files::identity::{self, Identity};
use crate::files::lock::DirectoryLock;
use crate::files::log_files::LogDirectory;
use crate::files::{directories, log_reader};
use crate::memory::MemoryPlan;
use crate::metrics::BucketSizes;
use crate::metrics::activity::Activity;
use crate::net::admission::Admissions;
use crate::net::listener::{BoundListener, Listener};
use crate::net::open_files;
use crate::net::resolve::reachable_at;
use crate::node::key_counts::KeyCounts;
use crate::peers::cluster_id::ClusterIdAgreement;
use crate::peers::extra_addresses::PeerAddresses;
use crate::peers::founders::{AwaitedFounders, FoundingQuorum};
use crate::peers::own_address;
use crate::repair::quorum_loss;
use crate::runtime::{self, Chosen, ExecutorConfig};
use crate::shard::mail::{MAIL_MAX, Mail};
use crate::store::Engine;
use crate::threads::mailbox::mailbox;

/// How long the start of a new single node waits for its election.
const FORMAT_WITHIN: Duration = Duration::from_secs(1);

/// Starts a node that does not have to join a cluster first. `rehearsal` repeats each step that judges the settings.
pub(crate) fn start(config: Config, quorum: FoundingQuorum) -> Result<Node, StartError> {
    check_engine_and_shards(&config)?;
    let shards = config.shard_count();
    directories::prepare(&config)?;
    directories::warn_if_exposed(&config);
    #[cfg(feature = "join")]
    crate::membership::initial_members::correct(&config)?;
    let open_files_max = open_files::raise_limit();
    let mut plan = open_files::plan(open_files_max, open_files::open_now(), shards as usize, config.connections_max)?;
    if config.connections_max.is_none() {
        plan.connections.clients = plan.connections.clients.min(MemoryPlan::current().connections());
    }
    // Connections are spread evenly, and each executor has links to all peers.
    let connections_max = plan.connections.total().div_ceil(shards as usize) + MEMBERS_MAX;
    let runtime = config.runtime.choose_for(shards as usize, connections_max)?;
    let directories = config.directories();
    let lock = directories.as_ref().map(|directories| DirectoryLock::acquire(&directories.data)).transpose()?;
    let listen = config.listen_address().map_err(StartError::Invalid)?;
    let bound = listen.map(BoundListener::bind).transpose()?;
    let address = bound.as_ref().map(BoundListener::address);
    let trust = from_config::trust(&config, address)?;
    if let Some(directories) = &directories {
        Fenced::check_absent(&directories.data)?;
        quorum_loss::complete(directories)?;
    }
    let identity = match &directories {
        Some(directories) => founding::load_or_create(&config, address, &directories.log)?,
        None => founding::create(&config, address)?,
    };
    let data_dir = directories.as_ref().map(|directories| directories.data.as_path());
    let own_address = reachable_address(&config, address, &identity, data_dir)?;
    let (log_directory, log) = match &directories {
        Some(directories) => {
            let directory =
                LogDirectory::open(&directories.log, config.log.segment_bytes, spare_segments(&config, shards))?;
            let log = recover_log(&directory, &identity)?;
            (Some(directory), log)
        }
        None => (None, log_reader::scan(&identity, &[])?),
    };
    if let Some(address) = address {
        trust.warn(address);
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    let known_peers = directories.as_ref().map(|directories| identity::load_known_peers(&directories.data));
    let joined_keys = config.joined.as_ref().map(|joined| joined.member_keys.clone()).unwrap_or_default();
    let shared = Shared {
        cluster_id: ClusterIdAgreement::new(&identity, data_dir.map(Path::to_owned)),
        awaited_founders: AwaitedFounders::new(&identity, quorum),
        trust,
        known_peers: Mutex::new(known_peers.transpose()?.unwrap_or_default()),
        member_keys: MemberKeys::load(data_dir, drey_core::NodeId(identity.node), joined_keys)?,
        process: identity::random_u64()?.max(1),
        linked_processes: Arc::default(),
        indexes: Mutex::default(),
        index_bytes_max: MemoryPlan::current().index_bytes(),
        programs: Mutex::default(),
        need_earlier_epochs: AtomicU32::new(shards),
        is_invited: AtomicBool::new(false),
        next_link: AtomicU64::new(now_ms),
        shards,
        settings: Mutex::new(config.live()),
        runtime,
        directories,
        started: Instant::now(),
        ending: OnceLock::new(),
        fenced: OnceLock::new(),
        link_bytes: AtomicU64::new(0),
        signs_of_load: AtomicU64::new(0),
        link_refused: AtomicU64::new(0),
        inbox_refused: AtomicU64::new(0),
        admissions: Admissions::new(plan.connections, shards as usize),
        readiness: ShardReadiness::new(shards, identity.groups),
        routes: Default::default(),
        leader_priority: drey_core::raft::LEADER_PRIORITY_DEFAULT.into(),
        is_disk_slow: false.into(),
        open_files_max,
        usage: Mutex::default(),
        metrics: (0..shards).map(|_| Arc::default()).collect(),
        bucket_sizes: BucketSizes::default(),
        activity: Activity::default(),
        #[cfg(feature = "join")]
        other_members: Default::default(),
        address: own_address,
        peer_addresses: PeerAddresses::new(config.peer_addresses(&identity)),
        roster: Roster::new(Members::bootstrap(&identity.first_members())),
        sessions: Arc::new(Sessions::new(identity.groups)),
        extension: OnceLock::new(),
        task_pool: Arc::default(),
        archives: Archives::default(),
        shipped: Shipped::new(identity.groups, shards),
        key_counts: KeyCounts::default(),
        known_indexes: Arc::default(),
        identity,
    };
    let (mailboxes, receivers): (Vec<_>, Vec<_>) = (0..shards).map(|_| mailbox(MAIL_MAX)).unzip();
    let handle = NodeHandle::new(shared, mailboxes);
    let (ready, storage_threads) =
        shards::prepare(&config, &handle, receivers, (log_directory, log), plan.store_cache)?;
    let maintenance = Maintenance::start(config, handle.clone())
        .map_err(|source| StartError::Io { operation: "start a thread".into(), source })?;
    let mut executor_config = ExecutorConfig::new("drey-shard", handle.shared.runtime.kind);
    executor_config.connections_max = connections_max;
    let executors = runtime::start(&executor_config, ready.into_iter().map(shards::run).collect())?;
    // Connections are accepted only after this, because clients expect a node that is ready.
    wait_for_format(&handle);
    let listener = bound.map(|bound| pass_to_shards(bound, &handle, true)).transpose();
    let listener = listener.map_err(|source| StartError::Io { operation: "accept connections".into(), source })?;
    log_runtime(&handle.shared.runtime);
    let running = Running { listener, executors, storage_threads, _maintenance: maintenance, lock };
    Ok(Node { handle, address, running: Some(running) })
}

/// Refuses an engine or a number of shards that no node can have.
pub(crate) fn check_engine_and_shards(config: &Config) -> Result<(), StartError> {
    if let Some(engine) = config.engine.filter(|engine| config.in_memory && *engine != Engine::Memory) {
        return Err(StartError::Invalid(format!("a node in memory cannot have the engine {engine}")));
    }
    if let Some(shards) = config.shards.filter(|shards| !(1..=256).contains(shards)) {
        return Err(StartError::Invalid(format!("--shards must be from 1 to 256, not {shards}")));
    }
    Ok(())
}

/// Serves clients on a further port. It refuses members, so that a firewall can open it to others.
pub fn accept(bound: BoundListener, node: &NodeHandle) -> std::io::Result<Listener> {
    pass_to_shards(bound, node, false)
}

fn pass_to_shards(bound: BoundListener, node: &NodeHandle, admits_members: bool) -> std::io::Result<Listener> {
    let deliver_to = Arc::clone(&node.mailboxes);
    bound.accept(Arc::clone(&node.shared.admissions), move |mut connection| {
        connection.admits_members = admits_members;
        // If the mailbox is full, the connection is dropped, which closes it.
        let _ = deliver_to[connection.executor()].send(Mail::Connection(connection));
    })
}

/// Returns the address at which other members reach this node, after a check against the address
/// that it listens on.
fn reachable_address(
    config: &Config,
    listen: Option<SocketAddr>,
    identity: &Identity,
    data_dir: Option<&Path>,
) -> Result<String, StartError> {
    let reachable = listen.map(reachable_at).filter(|address| check_address(address).is_ok());
    let own = own_address::at_start(data_dir, identity, config.advertise.as_deref(), reachable.as_deref())?;
    check_listen(listen, (&own, reachable.as_deref()), identity, data_dir)?;
    Ok(own)
}

/// Checks that other members can connect to this node at the address that their cluster knows.
fn check_listen(
    listen: Option<SocketAddr>,
    (known, reachable): (&str, Option<&str>),
    identity: &Identity,
    data_dir: Option<&Path>,
) -> Result<(), StartError> {
    let has_peers = match data_dir {
        Some(data_dir) => identity::has_peers(data_dir, identity),
        None => identity.members.len() > 1,
    };
    match listen {
        None if has_peers => Err(StartError::Invalid(format!(
            "{} has other members in its cluster, which connect to it: set --listen to {known}",
            identity.name
        ))),
        Some(_) if known.is_empty() => {
            tracing::warn!("the node was created without an address, so no other node can join its cluster");
            Ok(())
        }
        Some(address)
            if reachable != Some(known)
                && known.parse().is_ok_and(|known: SocketAddr| known.port() != address.port()) =>
        {
            tracing::warn!(%address, known,
                "the listen address differs from the address that peers and clients use: if the node has moved, set \
                 --advertise");
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Reads all segments of the log, and ends each unfinished chain after its synced part.
fn recover_log(directory: &LogDirectory, identity: &Identity) -> Result<RecoveredLog, StartError> {
    let log = log_reader::scan(identity, &log_reader::segments(directory.path())?)?;
    for Tail { segment, offset, kind } in &log.tails {
        match kind {
            TailKind::Corrected => {
                tracing::warn!(%segment, offset, "corrected a wrong byte in the log's last batch: check the disk");
            }
            TailKind::Cut => tracing::warn!(%segment, offset,
                "cut an incomplete batch from the end of the log. After a power cut, it was not acknowledged. Otherwise \
                 check the disk"),
        }
    }
    for (group, state) in log.groups.iter().filter(|(_, state)| state.hard_state.lost.is_some()) {
        let index = state.hard_state.lost.map(|(index, _)| index.0);
        tracing::warn!(group = group.0, index, "{}", crate::shard::effects::LOST_ENTRIES);
    }
    for seal in &log.seals {
        directory.seal(&seal.segment.to_string(), seal.offset, &seal.bytes)?;
    }
    Ok(log)
}

/// Waits until a single node accepts all operations. That is the case once its system group has
/// recorded that all members, which is only this node, support the newest data format. This needs a
/// leader, and without the wait, the first calls could be refused. If the disk does not respond,
/// calls wait themselves.
fn wait_for_format(node: &NodeHandle) {
    let until = Instant::now() + FORMAT_WITHIN;
    let is_raised = || node.shared.roster.members().format() >= FORMAT;
    while node.shared.roster.is_alone() && !is_raised() && Instant::now() < until {
        thread::sleep(Duration::from_millis(2));
    }
}

fn log_runtime(chosen: &Chosen) {
    match &chosen.fallback {
        Some(why) => tracing::warn!(runtime = %chosen.kind, %why, "running without io_uring"),
        None => tracing::info!(runtime = %chosen.kind, "runtime selected"),
    }
}

/// Returns how many released segments of the log are kept for reuse, because a new one must be filled with zeros. One
/// flush releases about a write buffer's worth of each shard's segments. A small reserve suggests a small disk.
fn spare_segments(config: &Config, shards: u32) -> usize {
    let buffer_bytes = MemoryPlan::current().store_options(shards).buffer_bytes as u64;
    let wanted_bytes = u64::from(shards) * (buffer_bytes + SEGMENT_BYTES_DEFAULT);
    (wanted_bytes.min(config.min_free_disk / 2) / SEGMENT_BYTES_DEFAULT).max(2) as usize
}
