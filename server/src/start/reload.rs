//! Reads the configuration again while the node runs: after SIGHUP, or for `drey config reload`.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;

use drey_cli::config::Origins;
use drey_cli::{LiveArgs, StartArgs};
use drey_core::Error;
use drey_node::mailbox::reply;
use drey_node::{LiveSettings, NodeHandle};
use drey_service::{Budgets, Change, logging};

/// The most reloads that run or wait at the same time.
const RELOADS_MAX: u32 = 8;

/// The reloader of this process. A program that embeds a node has none, and no configuration to
/// read.
static RELOADER: OnceLock<Reloader> = OnceLock::new();

/// The current settings, and the parts of the process that use them.
///
/// `drey config reload` is a call and not a signal. So it works from another machine or outside a
/// container, needs the permissions of a cluster's administrator, and gets a reply.
pub(super) struct Reloader {
    state: Mutex<State>,
    budgets: Arc<Budgets>,
    pending: AtomicU32,
    /// Held during a whole reload, which may take long if the disk hangs. `state` is locked only
    /// briefly.
    reload_lock: Mutex<()>,
}

struct State {
    args: StartArgs,
    node: Option<NodeHandle>,
}

impl Reloader {
    /// Creates the reloader of this process, for a node with these settings.
    pub(super) fn install(args: &StartArgs, budgets: Arc<Budgets>) -> &'static Reloader {
        let state = Mutex::new(State { args: args.clone(), node: None });
        RELOADER.get_or_init(|| Reloader { state, budgets, pending: AtomicU32::new(0), reload_lock: Mutex::default() })
    }

    /// Returns the current values of the settings that can change while a node runs.
    pub(super) fn live_settings(&self) -> LiveSettings {
        live_settings(&self.state().args.live)
    }

    /// Sets the running node, which gets all changes from now on.
    pub(super) fn set_node(&self, node: Option<NodeHandle>) {
        let mut state = self.state();
        if let Some(node) = &node {
            // The settings may have changed while the node started.
            apply(&state.args, node);
        }
        state.node = node;
    }

    /// Reads the settings again, and applies those that can change while the node runs. If they are
    /// invalid, it returns the reason and changes nothing.
    fn reload(&self) -> Result<Vec<Change>, String> {
        let _reload_lock = self.reload_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let Origins { words, file, .. } = self.state().args.origins.clone();
        if file.is_none() {
            return Err("the node has no configuration file: start it with --config FILE".to_owned());
        }
        let args = drey_cli::parse_start_args(&words)?;
        let mut state = self.state();
        let changes = state.args.origins.changes(&args.origins);
        logging::change(args.live.log_level.clone(), args.live.log_lines_per_minute);
        self.budgets.change(&args.budgets);
        if let Some(node) = &state.node {
            apply(&args, node);
        }
        let kept = &mut state.args;
        kept.live = args.live;
        kept.budgets = args.budgets;
        kept.origins.adopt(args.origins);
        Ok(changes)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Gives a node the settings that can change while it runs.
fn apply(args: &StartArgs, node: &NodeHandle) {
    node.change(live_settings(&args.live));
    drey_node::node::instruments::set_leader_priority(node, args.live.leader_priority);
}

/// Converts the settings that can change to those of the node itself.
fn live_settings(args: &LiveArgs) -> LiveSettings {
    let whole_ms = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    LiveSettings {
        min_free_disk: args.min_free_disk,
        snapshot_rate: args.snapshot_rate,
        scrub_interval_ms: args.scrub_interval.0.map_or(0, whole_ms),
        join_timeout_ms: whole_ms(args.join_timeout),
    }
}

/// Starts a reload and logs its outcome. It runs on its own thread, because the disk may hang, and
/// the caller must not hang with it.
fn start_reload(done: impl FnOnce(Result<Vec<Change>, String>) + Send + 'static) -> Result<(), Error> {
    let reloader = RELOADER.get().ok_or_else(|| Error::invalid("this node has no configuration file"))?;
    if reloader.pending.fetch_add(1, Ordering::Relaxed) >= RELOADS_MAX {
        reloader.pending.fetch_sub(1, Ordering::Relaxed);
        return Err(Error::Overloaded("the node is reading its configuration already".to_owned()));
    }
    let work = move || {
        let outcome = reloader.reload();
        reloader.pending.fetch_sub(1, Ordering::Relaxed);
        report(&outcome);
        done(outcome);
    };
    thread::Builder::new().name("drey-reload".to_owned()).spawn(work).map(drop).map_err(|error| {
        reloader.pending.fetch_sub(1, Ordering::Relaxed);
        Error::Overloaded(format!("cannot start a thread: {error}"))
    })
}

/// Reloads the configuration after SIGHUP.
pub(super) fn after_signal() {
    if let Err(error) = start_reload(drop) {
        tracing::warn!(%error, "the configuration was not read again");
    }
}

/// Reloads the configuration, and returns the changes. Never blocks the thread.
pub async fn reload() -> Result<Vec<Change>, Error> {
    let (sender, outcome) = reply();
    start_reload(|outcome| drop(sender.send(outcome)))?;
    match outcome.await {
        Ok(outcome) => outcome.map_err(Error::invalid),
        Err(_) => Err(Error::NotReady("the configuration could not be read again".to_owned())),
    }
}

fn report(outcome: &Result<Vec<Change>, String>) {
    match outcome {
        Err(why) => tracing::error!(why, "the configuration was not read again: the previous settings stay in use"),
        Ok(changes) if changes.is_empty() => tracing::info!("the configuration was read again: nothing has changed"),
        Ok(changes) => changes.iter().for_each(|Change { key, from, to, needs_restart }| match needs_restart {
            false => tracing::info!(setting = key, from, to, "a setting has changed"),
            true => tracing::warn!(setting = key, from, to, "a changed setting needs a restart"),
        }),
    }
}
