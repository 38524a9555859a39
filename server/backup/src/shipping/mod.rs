//! The threads by which a node ships the groups that it leads. No write waits for them.
//!
//! One thread follows the setting and the leaders, lets the log keep what is not shipped, and tells the other
//! members the progress. It never waits for the store. While there is a setting, it has a [`job`] with the
//! threads that do: those of [`logs`], [`bases`] and [`manifests`]. [`flush`](mod@flush) ships the last writes
//! before planned work, [`origin`] recognizes a copied data directory, and [`fences`] stop a replaced region.

mod bases;
mod fences;
mod flush;
mod job;
mod leader;
mod logs;
mod manifests;
mod origin;

use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::shipping::Progress;
use drey_node::NodeHandle;

pub use flush::{flush, flush_before_stop};
use job::Job;

/// How often the shards are asked while there is a setting. The log must not fill in that time.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How often the setting is checked while there is none.
const IDLE_EVERY: Duration = Duration::from_millis(500);
/// How often the members are told the same progress, in case they have missed it.
const REPEAT_EVERY: Duration = Duration::from_secs(2);

/// Ships until it is dropped. If the node has stopped by then, it ships the last entries first.
pub struct Shipping {
    // Dropping the sender ends the thread.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Shipping {
    /// Starts to ship whenever the node's cluster has a setting.
    pub fn start(node: NodeHandle) -> std::io::Result<Shipping> {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("drey-backup".to_owned()).spawn(move || run(&node, &stopped))?;
        Ok(Shipping { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Shipping {
    fn drop(&mut self) {
        self.stop = None;
        self.thread.take().map(JoinHandle::join);
    }
}

fn run(node: &NodeHandle, stopped: &mpsc::Receiver<()>) {
    let mut job: Option<Arc<Job>> = None;
    let mut told = (Vec::new(), Instant::now());
    loop {
        let destination = drey_node::node::instruments::members(node).backup_destination();
        if let Some(ended) = job.take_if(|job| destination.as_ref() != Some(&job.destination)) {
            ended.stop();
            if destination.is_none() {
                node.hold_for_backup(None);
            }
        }
        if let (None, Some(destination)) = (&job, destination) {
            match Job::start(node, destination) {
                Ok(started) => job = Some(started),
                Err(error) => tracing::error!(%error, "cannot start the continuous backup"),
            }
        }
        if let Some(job) = &job {
            let progress: Vec<Progress> = job.follow_leaders();
            if progress != told.0 || told.1.elapsed() >= REPEAT_EVERY {
                job.tell(&progress);
                told = (progress, Instant::now());
            }
        }
        let pause = if job.is_some() { ASK_EVERY } else { IDLE_EVERY };
        if stopped.recv_timeout(pause) != Err(mpsc::RecvTimeoutError::Timeout) {
            return job.iter().for_each(flush::finish);
        }
    }
}
