//! Ships the last writes before a node stops, or before the backup ends.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::shipping::{Message, ObjectError, Segment};
use drey_node::NodeHandle;
use drey_node::node::instruments::members;

use super::job::Job;
use super::logs::{LOG_THREADS, thread_of};
use crate::locked;
use crate::status::published;

/// The deadline of a flush, and that of the segments that a stopped node has left.
const FLUSHED_WITHIN: Duration = Duration::from_secs(10);
const FINISHED_WITHIN: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(700);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Lets all leaders ship now, and waits until the backup has each write that was acknowledged before. Returns false
/// if that has not happened by the deadline, or the cluster has no quorum.
pub fn flush(node: &NodeHandle) -> bool {
    let deadline = Instant::now() + FLUSHED_WITHIN;
    if members(node).backup().is_none() {
        return true;
    }
    let acknowledged = |group| {
        let index = node.acknowledged_index(group)?;
        (Instant::now() < deadline).then_some((group, index))
    };
    let Some(wanted) = all_groups(node.groups()).map(acknowledged).collect::<Option<Vec<_>>>() else {
        // The groups that have a quorum can still ship.
        ask(node);
        return false;
    };
    // The cluster may move to another fork meanwhile.
    let destination = || members(node).backup_destination();
    let have_arrived = || {
        let place = destination().map(|destination| destination.hash());
        wanted.iter().all(|(group, index)| {
            let progress = node.backup_progress(*group);
            Some(progress.place) == place && progress.has_entry(*index)
        })
    };
    if !ask_until(node, deadline, have_arrived) {
        return false;
    }
    // The manifest lets a restore reach the present time, and know that nothing is missing.
    let sequence = || Some(published(node, &destination()?)?.sequence);
    let differs_from =
        |before| ask_until(node, deadline, || sequence() != before || members(node).format() < FORMAT_WITH_FORKS);
    // The first manifest that a restarted node hears of can be an old one.
    differs_from(None) && differs_from(sequence())
}

/// Flushes at the beginning of a graceful shutdown. The quorum may end with this node.
pub fn flush_before_stop(node: &NodeHandle) {
    node.shipped().is_stopping.store(true, Ordering::Relaxed);
    if !flush(node) {
        tracing::warn!("the node stops before its cluster has confirmed that the backup has the last writes");
    }
}

/// Asks all leaders to ship now.
pub(super) fn ask(node: &NodeHandle) {
    node.shipped().flushes.fetch_add(1, Ordering::Relaxed);
    node.tell_about_backup(&Message::Flush);
}

fn ask_until(node: &NodeHandle, deadline: Instant, is_done: impl Fn() -> bool) -> bool {
    while !is_done() {
        if Instant::now() >= deadline || node.read_barrier(SYSTEM_GROUP).is_none() {
            return false;
        }
        ask(node);
        let until = deadline.min(Instant::now() + ASK_EVERY);
        while Instant::now() < until && !is_done() {
            thread::sleep(POLL_EVERY);
        }
    }
    true
}

/// Ends a job, and ships the writes that its node has acknowledged since the flush. That needs no quorum.
pub(super) fn finish(job: &Arc<Job>) {
    job.stop();
    let deadline = Instant::now() + FINISHED_WITHIN;
    let mut left = std::mem::take(&mut *locked(&job.node.shipped().last_segments));
    left.retain(|(wanted, _)| wanted.place == job.destination.hash());
    let (sender, outcomes) = mpsc::channel();
    for number in 0..LOG_THREADS {
        let own = left.extract_if(.., |(wanted, _)| thread_of(wanted.group) == number);
        let segments: Vec<Segment> = own.flat_map(|(_, segments)| segments).collect();
        let job = Arc::clone(job);
        let sender = sender.clone();
        let ship = move || sender.send(segments.iter().try_for_each(|segment| segment.put(&job.objects()?).map(drop)));
        // A thread that does not start sends no outcome.
        drop(thread::Builder::new().name("drey-ship-last".to_owned()).spawn(ship));
    }
    let late = |_| Err(ObjectError::Unavailable("the backup destination does not answer in time".to_owned()));
    let next = |_| outcomes.recv_timeout(deadline.saturating_duration_since(Instant::now())).unwrap_or_else(late);
    if let Err(error) = (0..LOG_THREADS).map(next).fold(Ok(()), Result::and) {
        tracing::warn!(%error, "the node has stopped without shipping its last writes to the backup");
    }
}
