//! The threads by which a node ships the groups that it leads. No write waits for them.
//!
//! One thread follows the setting and the leaders, lets the log keep what is not shipped, and tells the other
//! members the progress. It never waits for the store. While there is a setting, it has a [`job`] with the
//! threads that do.

mod job;
mod leader;

use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_core::internal::shipping::Progress;
use drey_io::NodeHandle;

use job::Job;

/// How often the shards are asked while there is a setting. The log must not fill in that time.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How often the setting is checked while there is none.
const IDLE_EVERY: Duration = Duration::from_millis(500);
/// How often the members are told the same progress, in case they have missed it.
const REPEAT_EVERY: Duration = Duration::from_secs(2);

/// Ships until it is dropped.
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
        let members = drey_io::internal::members(node);
        if let Some(ended) = job.take_if(|job| members.backup() != Some(&job.setting)) {
            ended.stop();
            node.hold_for_backup(None);
        }
        if let (None, Some(setting)) = (&job, members.backup()) {
            match Job::start(node, setting.clone()) {
                Ok(started) => job = Some(started),
                Err(error) => tracing::error!(%error, "cannot start the continuous backup"),
            }
        }
        if let Some(job) = &job {
            let progress: Vec<Progress> = job.follow_leaders();
            if progress != told.0 || told.1.elapsed() >= REPEAT_EVERY {
                node.tell_backup_progress(&progress);
                told = (progress, Instant::now());
            }
        }
        let pause = if job.is_some() { ASK_EVERY } else { IDLE_EVERY };
        if stopped.recv_timeout(pause) != Err(mpsc::RecvTimeoutError::Timeout) {
            return job.iter().for_each(|job| job.stop());
        }
    }
}
