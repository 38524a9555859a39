//! `drey start`: runs a node in the foreground until a signal or an error stops it.

mod admin;
mod announcement;
mod early_clients;
mod fence;
mod name_lookup;
mod parent;
mod ports;
mod recover;
mod redis;
mod reload;
mod remedy;
mod stand_in;
mod stopper;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use drey_cli::{CommonArgs, Exit, Failure, StartArgs, Startup};
use drey_core::printable::printable;
use drey_node::files::identity::fence::{Fenced, remember_region};
use drey_node::{
    AcceptedInvitation, Config, ConnectionHandler, EndError, JoinAttempt, JoinError, Node, NodeFiles, Repair,
    RepairAttempt, RepairError, StartError, directories, has_space_to_start, is_disk_space_low, quorum_loss,
};
use drey_service::{Budgets, logging};

use crate::listen;
use announcement::announce;
use early_clients::EarlyClients;
use parent::stop_with_parent;
use reload::Reloader;
pub use reload::reload;
use stopper::Stopper;
use tracing::Level;

/// How long a new node tries to join. The cluster may still be starting.
const JOIN_WITHIN: Duration = Duration::from_secs(60);
/// The most characters of another node's message that a progress line shows while this node joins.
const ATTEMPT_CHARS_MAX: usize = 1_024;
/// The most repairs of one process. More damage means a bad disk, which needs an operator.
const REPAIRS_MAX: usize = 3;
/// The longest time between two starts on a full disk.
const FULL_DISK_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs a node until it stops.
pub fn run(args: &StartArgs, common: &CommonArgs) -> Exit {
    if let Err(error) = logging::start(args.live.log_level.clone(), args.log_format, args.live.log_lines_per_minute) {
        // Logging has not started, so this goes to stderr directly.
        let why = format!("cannot start the thread of the log: {error}");
        Failure::new(Exit::Refused, "the node cannot run", why, "").report();
        return Exit::Refused;
    }
    for warning in drey_cli::stray_variables() {
        tracing::warn!("{warning}");
    }
    let exit = run_until_stopped(args, common);
    logging::flush();
    exit
}

fn run_until_stopped(args: &StartArgs, common: &CommonArgs) -> Exit {
    if let Some(parent) = args.parent
        && let Err(why) = stop_with_parent(parent)
    {
        return report_refusal(&why, (Exit::Refused, "drey start, without --parent".to_owned()));
    }
    if let Some(bytes) = args.memory {
        drey_node::set_memory_budget(bytes);
    }
    let budgets = Budgets::new(&args.budgets);
    drey_service::budgets::script_time::set_script_time_limit(&budgets, args.max_script_time);
    args.apis.etcd_limits().apply_to(&budgets);
    drey_service::keyspace::consul::set_datacenter(&budgets, &args.apis.consul_datacenter);
    drey_service::access::users::set_judge_of_commands(&budgets, drey_redis::allows_writes);
    args.access().apply_to(&budgets);
    if args.security.requires_tls13 {
        drey_tls::require_tls13();
    }
    let Startup { mut config, admin_token } = match Startup::of(args, common) {
        Ok(startup) => startup,
        Err(failure) => return report(&failure),
    };
    if let Some(path) = &args.security.audit_log
        && let Err(error) = drey_service::logging::audit_file::audit_to(path, args.live.log_level.clone())
    {
        let why = format!("cannot open the audit log {}: {error}", path.display());
        return report_refusal(&why, (Exit::Refused, "another --audit-log".to_owned()));
    }
    config.on_connection = Some(connection_handler(args, Arc::clone(&budgets)));
    if let Err((why, remedy)) = recover::decide(args, &config) {
        return report_refusal(&why, remedy);
    }
    let reloader = Reloader::install(args, budgets);
    let stopper = match Stopper::start() {
        Ok(stopper) => stopper,
        Err(error) => {
            return report_refusal(&format!("cannot handle signals: {error}"), (Exit::Refused, String::new()));
        }
    };
    let mut repairs = 0;
    let mut full_disk_pause = Duration::ZERO;
    loop {
        if !name_lookup::await_address(&args.listen, &stopper) {
            return Exit::Success;
        }
        config.set_live(reloader.live_settings());
        let ended = run_node(config.clone(), args, admin_token.as_deref(), &stopper, reloader);
        stopper.clear_node();
        reloader.set_node(None);
        let failure = match ended {
            Ok(End::Stopped) => return Exit::Success,
            Ok(End::Restarts) if stopper.is_stop_requested() => return Exit::Success,
            Ok(End::Invited | End::Restarts) => continue,
            Err(failure) => failure,
        };
        // A compaction that has failed deletes its files, so the disk may have space again by now.
        let is_low = is_disk_space_low(&config);
        if failure.may_be_disk_full && (is_low || drey_node::files::io_errors::names_full_disk(&failure.why)) {
            // The full disk explains the failed writes. The files are in the same state as after a
            // power cut, so the node can start again. A start frees some space itself, and needs
            // far less than the reserve. A repair needs space for a second store.
            tracing::error!(why = failure.why, "the disk is full: the node starts again when there is space");
            let stand_in = stand_in::StandIn::start(&config, args);
            let _stand_in = stand_in.inspect_err(|error| tracing::warn!(%error, "cannot open the ports meanwhile"));
            let until = Instant::now() + full_disk_pause;
            full_disk_pause = (full_disk_pause * 2).clamp(Duration::from_secs(1), FULL_DISK_PAUSE_MAX);
            let has_new_space = || is_low && has_space_to_start(&config);
            let has_paused = || Instant::now() >= until && (!failure.is_damage || has_space_to_start(&config));
            if !stopper.wait_until(|| has_new_space() || has_paused()) {
                return Exit::Success;
            }
            if has_new_space() {
                full_disk_pause = Duration::ZERO;
                tracing::warn!("the disk has space again: the node starts");
            }
            continue;
        }
        repairs += 1;
        if let Err(why) = begin_repair(&config, args, &failure, repairs) {
            return report_refusal(&why, failure.remedy);
        }
    }
}

/// Why a node stopped without an error.
enum End {
    /// A signal or a caller stopped it.
    Stopped,
    /// It accepted an invitation, and joins another cluster at its next start.
    Invited,
    /// It was promoted by force or fenced, and its next start deals with that.
    Restarts,
}

/// Why a node did not start, or why it stopped.
struct NodeFailure {
    why: String,
    /// The exit code, and the command to try next.
    remedy: (Exit, String),
    /// Whether damaged files are the cause.
    is_damage: bool,
    /// Whether the store is damaged, or may be.
    is_store_damage: bool,
    /// Whether a full disk may be the cause. Then the node starts again when there is space.
    may_be_disk_full: bool,
}

impl NodeFailure {
    /// Returns a failure that neither the files nor the disk have caused.
    fn other(why: String, remedy: (Exit, String)) -> NodeFailure {
        NodeFailure { why, remedy, is_damage: false, is_store_damage: false, may_be_disk_full: false }
    }
}

/// Runs a node until it stops. Completes a pending repair first.
fn run_node(
    mut config: Config,
    args: &StartArgs,
    admin_token: Option<&str>,
    stopper: &Stopper,
    reloader: &Reloader,
) -> Result<End, NodeFailure> {
    let scheme = if config.certificates.certificate.is_some() { "https" } else { "http" };
    let early_clients = EarlyClients::hold(&mut config);
    let node = start_node(config, args)?;
    let refused = |why: String| NodeFailure::other(why, (Exit::Refused, String::new()));
    let _index_saver = drey_node::node::known_indexes::IndexSaver::start(&node)
        .map_err(|error| refused(format!("cannot start the thread that saves indexes: {error}")))?;
    fence::record_option(args).map_err(refused)?;
    let region = remember_region(&args.data_dir, args.region.as_deref()).map_err(|error| refused(error.to_string()))?;
    let has_region = region.is_some();
    region.into_iter().for_each(|region| drey_service::regions::set_region(&node, region));
    redis::start(&node, args).map_err(refused)?;
    let _listeners = ports::open(&node, args).map_err(refused)?;
    let _shipping = drey_backup::Shipping::start(node.handle())
        .map_err(|error| refused(format!("cannot start the thread of backups: {error}")))?;
    let _examiner = drey_service::findings::Examiner::start(node.handle())
        .map_err(|error| refused(format!("cannot start the thread of findings: {error}")))?;
    let _keeper = drey_service::access::Keeper::start(node.handle())
        .map_err(|error| refused(format!("cannot start the thread of issuers and admissions: {error}")))?;
    stopper.set_node(node.handle());
    reloader.set_node(Some(node.handle()));
    if let Some(token) = admin_token {
        let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        if let Err(error) = admin::create(node.handle(), token, now_ms) {
            tracing::error!(%error, "cannot create the first administrator");
        }
    }
    if !has_region || drey_node::peers::successors::await_first_round(&node) {
        early_clients.release();
        announce(&node, args, scheme);
    }
    match node.wait() {
        _ if quorum_loss::is_promotion_pending(&args.data_dir) => Ok(End::Restarts),
        Err(_) if Fenced::of(&args.data_dir).is_ok_and(|fenced| fenced.is_some()) => Ok(End::Restarts),
        Ok(()) => Ok(End::Stopped),
        Err(EndError::Invited) => Ok(End::Invited),
        Err(error) => Err(NodeFailure {
            why: format!("the node stopped: {error}"),
            remedy: (Exit::Refused, remedy::for_end_error(&error, args)),
            is_damage: matches!(error, EndError::Damaged(_)),
            is_store_damage: matches!(error, EndError::Damaged(_)),
            may_be_disk_full: true,
        }),
    }
}

fn start_node(config: Config, args: &StartArgs) -> Result<Node, NodeFailure> {
    let from_start_error = |error: &StartError| NodeFailure {
        why: error.to_string(),
        remedy: remedy::for_start_error(error, args),
        is_damage: error.is_damage(),
        is_store_damage: error.is_store_damage(),
        may_be_disk_full: error.may_be_disk_full(),
    };
    let from_join_error = |error: &JoinError| match error {
        JoinError::Start(error) => from_start_error(error),
        error => NodeFailure::other(error.to_string(), remedy::for_join_error(error, args)),
    };
    let from_repair_error = |error: RepairError| match error {
        RepairError::Join(error) => from_join_error(&error),
        error => NodeFailure::other(error.to_string(), remedy::for_repair_error(&error, args)),
    };
    directories::prepare(&config).map_err(|error| from_start_error(&error.into()))?;
    fence::check(&config, args)?;
    let repair = Repair::pending(&config.data_dir).map_err(|error| from_start_error(&error.into()))?;
    if let Some(repair) = repair {
        return repair.run(config, log_repair_attempt).map_err(from_repair_error);
    }
    let replace_lost = || {
        if !args.replace_lost {
            return Ok(None);
        }
        // `Repair::of_lost_disk` asks the nodes in `join` whether this node was a member.
        let Some(replacement) = Repair::of_lost_disk(&Config { join: args.join.clone(), ..config.clone() })? else {
            return Ok(None);
        };
        tracing::warn!("the node has lost its disk: it replaces the member of its name, with a new id");
        replacement.run(Config { join: Vec::new(), ..config.clone() }, log_repair_attempt).map(Some)
    };
    if let Some(node) = replace_lost().map_err(from_repair_error)? {
        return Ok(node);
    }
    match AcceptedInvitation::pending(&config.data_dir) {
        Ok(Some(invitation)) => match invitation.run(config.clone(), log_join_attempt) {
            Err(RepairError::Join(error)) if !matches!(error, JoinError::Start(_)) => {
                tracing::error!(%error, "the node could not join the cluster that invited it: it is a standalone node again");
                Node::start_blocking(config).map_err(|error| from_start_error(&error))
            }
            started => started.map_err(from_repair_error),
        },
        Err(error) => Err(from_start_error(&error.into())),
        Ok(None) if args.join.is_empty() && args.replace_lost => {
            Node::start_replaceable(config).map_err(|error| from_start_error(&error))
        }
        Ok(None) if args.join.is_empty() => Node::start_blocking(config).map_err(|error| from_start_error(&error)),
        Ok(None) => match Node::join_cluster(config.clone(), &args.join, JOIN_WITHIN, log_join_attempt) {
            // The cluster may have had no leader when the node looked for its former member.
            Err(refusal @ JoinError::Refused { .. }) => {
                replace_lost().map_err(from_repair_error)?.ok_or_else(|| from_join_error(&refusal))
            }
            joined => joined.map_err(|error| from_join_error(&error)),
        },
    }
}

/// Begins a repair if damaged files stopped the node and the other members have its data. If the
/// log is undamaged, a new store is enough. The error says why no repair is possible.
fn begin_repair(config: &Config, args: &StartArgs, failure: &NodeFailure, repairs: usize) -> Result<(), String> {
    let why = &failure.why;
    if !failure.is_damage {
        return Err(why.clone());
    }
    if args.no_repair {
        return Err(format!("{why}. --no-repair forbids a repair"));
    }
    if repairs > REPAIRS_MAX {
        return Err(format!("{why}. This process has repaired the node {REPAIRS_MAX} times already: check its disk"));
    }
    let renew_store = || NodeFiles::open(&config.data_dir, config.log_dir.as_deref())?.renew_store();
    // The first repair replaces only the store. If that did not help, the damage is elsewhere.
    if failure.is_store_damage && repairs == 1 && renew_store().is_ok() {
        tracing::error!(why, "the store is damaged: the node fills a new one from its log and the other members");
        return Ok(());
    }
    let repair = Repair::begin(config, why).map_err(|error| format!("{why}. A repair is not possible: {error}"))?;
    tracing::error!(
        why = repair.reason,
        "the node has damaged files: it leaves the cluster, and joins again with a copy from the other members"
    );
    Ok(())
}

/// Logs a step of a repair.
fn log_repair_attempt(attempt: &RepairAttempt) {
    match attempt {
        RepairAttempt::WaitingForRemoval(why) => {
            tracing::warn!(why, "repairing: the other members have not removed this node yet")
        }
        RepairAttempt::Cleared => {
            tracing::warn!("repairing: the cluster has removed the old member, and the node joins again")
        }
        RepairAttempt::Joining(attempt) => log_join_attempt(attempt),
    }
}

/// Prints an attempt to join, whatever the log level is.
fn log_join_attempt(attempt: &JoinAttempt) {
    logging::print(Level::INFO, &printable(&attempt.to_string(), ATTEMPT_CHARS_MAX));
}

fn report_refusal(why: &str, (exit, next): (Exit, String)) -> Exit {
    report(&Failure::new(exit, "the node cannot run", why, next))
}

fn report(failure: &Failure) -> Exit {
    logging::print(Level::ERROR, &failure.to_string());
    failure.exit
}

/// Returns the function that serves the connections of clients.
fn connection_handler(args: &StartArgs, budgets: Arc<Budgets>) -> ConnectionHandler {
    let extras = listen::Extras {
        reload: Some(|| Box::pin(reload())),
        metrics_port: args.metrics_port,
        redis_ports: [args.failover.sentinel_port, args.failover.cluster_port],
    };
    Arc::new(move |handle, stream, admitted| {
        Box::pin(listen::serve_with(handle, extras, Arc::clone(&budgets), stream, admitted))
    })
}
