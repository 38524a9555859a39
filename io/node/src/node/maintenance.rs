//! The periodic work of a node outside of its shards. It measures the free disk space and the
//! resource usage, keeps the ballast, reloads changed secrets and certificates, saves the list of
//! members, passes changed settings to the shards, and verifies the log.

use std::sync::{PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use drey_core::DiskSpace;

use super::handle::NodeHandle;
use super::shared::StopReason;
use crate::config::Config;
use crate::files::ballast::{Ballast, Disk};
use crate::files::log_scrub::{DamagedSegment, LogScrub};
use crate::files::{disk_space, identity};
use crate::memory::in_use::index_memory;
use crate::metrics::activity::Recorder;
use crate::metrics::usage::Usage;
use crate::settings::LiveSettings;
use crate::shard::mail::Mail;
use crate::threads;

/// The interval of the work.
const INTERVAL: Duration = Duration::from_millis(500);
/// The interval of measuring the free space while writes could reach the reserve within
/// [`INTERVAL`]. They must stop before they have used much of it.
const NEAR_RESERVE_INTERVAL: Duration = Duration::from_millis(25);
/// More than a node writes within [`INTERVAL`].
const NEAR_RESERVE_BYTES: u64 = 1 << 30;
/// The files of a large store are listed one round later for each such part of it, because there are many.
const LISTED_BYTES_PER_ROUND: u64 = 16 << 30;

/// Runs the work on a separate thread, because even a query of the free space can block if a disk
/// does not respond. The thread ends when this is dropped.
pub(crate) struct Maintenance {
    // Dropping the sender ends the thread.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Maintenance {
    /// Does the work once, and starts the thread that repeats it.
    pub(crate) fn start(config: Config, node: NodeHandle) -> std::io::Result<Maintenance> {
        let settings = vec![config.live(); node.mailboxes.len()];
        let chains = config.shard_count().min(node.shared.identity.groups + 1);
        let mut done = LastRun {
            rounds: 0,
            members: None,
            settings,
            space: DiskSpace::default(),
            ballast: Ballast::of(&config, chains),
        };
        let interval = Duration::from_millis(config.scrub.interval_ms);
        let owner = (node.shared.identity.cluster(), node.shared.node());
        let directories = node.shared.directories.as_ref();
        let mut log_scrub = directories.map(|directories| LogScrub::new(&directories.log, owner, interval));
        maintain(&config, &node, &mut done);
        let mut activity = Recorder::new(&node.shared.metrics, node.shared.usage());
        let (stop, stopped) = mpsc::channel();
        let work = move || {
            while wait_and_watch_space(&stopped, &config, &node, done.space) {
                let usage = maintain(&config, &node, &mut done);
                activity.record(&node.shared.activity, &node.shared.metrics, usage);
                log_scrub.iter_mut().for_each(|scrub| verify_log(scrub, &node));
            }
        };
        let thread = threads::spawn("drey-maintain", work)?;
        Ok(Maintenance { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        self.stop = None;
        // A thread that is blocked by a disk must not delay the end of the node.
        self.thread.take_if(|thread| thread.is_finished()).map(JoinHandle::join);
    }
}

/// What was done last, so that unchanged work can be skipped.
struct LastRun {
    rounds: u64,
    /// The version of the list of members that was saved.
    members: Option<u64>,
    /// The settings that each shard has received.
    settings: Vec<LiveSettings>,
    /// The disk space that the shards were told.
    space: DiskSpace,
    ballast: Ballast,
}

/// Waits for the next round, and tells the shards at once if the free space falls below the reserve
/// meanwhile. Returns false if the node stops.
fn wait_and_watch_space(
    stopped: &mpsc::Receiver<()>,
    config: &Config,
    node: &NodeHandle,
    mut space: DiskSpace,
) -> bool {
    let until = Instant::now() + INTERVAL;
    while let Some(left) = until.checked_duration_since(Instant::now()) {
        let above_reserve = space.free_bytes.checked_sub(space.reserve_bytes).filter(|_| space.reserve_bytes > 0);
        let is_near = above_reserve.is_some_and(|bytes| bytes < NEAR_RESERVE_BYTES);
        if stopped.recv_timeout(if is_near { left.min(NEAR_RESERVE_INTERVAL) } else { left })
            != Err(mpsc::RecvTimeoutError::Timeout)
        {
            return false;
        }
        if is_near {
            space.free_bytes = disk_space::disk_space(config).free_bytes;
            if space.free_bytes < space.reserve_bytes {
                tell_space(node, space);
            }
        }
    }
    true
}

/// A shard whose mailbox is full gets the next measurement.
fn tell_space(node: &NodeHandle, space: DiskSpace) {
    let indexes = index_memory(node);
    let mut measured = node.shared.indexes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    *measured = (indexes, indexes.level(measured.1));
    drop(measured);
    node.mailboxes.iter().for_each(|mailbox| drop(mailbox.send(Mail::Space(space, indexes))));
}

/// Verifies the next part of the log. Damage does not affect a running node, which has these
/// entries in memory as well, but the node could not start again. So the node stops and repairs
/// itself while other members have its data.
fn verify_log(scrub: &mut LogScrub, node: &NodeHandle) {
    let interval = Duration::from_millis(node.shared.settings().scrub_interval_ms);
    match scrub.step(interval) {
        Ok(None) => {}
        Ok(Some(DamagedSegment { segment, offset })) if node.shared.roster.is_alone() => tracing::error!(
            %segment, offset, "the log is damaged, so this node may not start again: save its data with \
             `drey backup save`"
        ),
        Ok(Some(DamagedSegment { segment, offset })) => {
            node.shared.end(StopReason::Damaged(format!("{segment} is damaged after byte {offset}")));
        }
        Err(error) => tracing::debug!(%error, "cannot read the log again"),
    }
}

/// Does the work once, and returns the resource usage.
fn maintain(config: &Config, node: &NodeHandle, done: &mut LastRun) -> Usage {
    let settings = *node.shared.settings();
    for (mailbox, has) in node.mailboxes.iter().zip(&mut done.settings).filter(|(_, has)| **has != settings) {
        // If the mailbox is full, the shard gets the settings next time.
        if mailbox.send(Mail::Settings(settings.of_shard())).is_ok() {
            *has = settings;
        }
    }
    done.space = DiskSpace { reserve_bytes: settings.min_free_disk, ..disk_space::disk_space(config) };
    tell_space(node, done.space);
    node.shared.trust.refresh();
    node.shared.save_member_keys();
    let members = node.shared.roster.members();
    let directories = node.shared.directories.as_ref();
    if let Some(directories) = directories
        && done.members != Some(members.changes())
    {
        match identity::save_members(&directories.data, &members) {
            Ok(()) => done.members = Some(members.changes()),
            // The next round tries again.
            Err(error) => tracing::debug!(%error, "cannot save the list of members"),
        }
    }
    let former = node.shared.usage();
    let lists_files = done.rounds.is_multiple_of(1 + former.store_bytes / LISTED_BYTES_PER_ROUND);
    done.rounds += 1;
    let usage = if lists_files { Usage::measure(directories) } else { former.with_present_process() };
    if lists_files
        && let Some(free_bytes) = directories.and_then(|directories| disk_space::free_bytes(&directories.data))
    {
        done.ballast.update(Disk { free_bytes, reserve_bytes: settings.min_free_disk, own_bytes: usage.disk_bytes });
    }
    *node.shared.usage.lock().unwrap_or_else(PoisonError::into_inner) = usage;
    usage
}
