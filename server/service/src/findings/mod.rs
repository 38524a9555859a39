//! Findings: what is wrong with a node or its cluster, with the evidence and the next step.
//!
//! Once a second, a thread takes a [`sample`] of its node, and applies the [`rules`] to the latest ones. The
//! log gets each finding when it begins and ends, and the status has the current ones. So the command line and
//! the dashboard have no rules of their own: they merge the findings of the members.

mod expiries;
mod rules;
mod sample;
mod standby;
#[cfg(test)]
mod tests;
mod write_limits;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drey_client::proto::{Finding, StatusResponse};
use drey_core::operation::bucket_state::Omission;
use drey_node::auth::last_uses::LastUses;
use drey_node::node::program_state::state_of;
use drey_node::{NodeHandle, runtime};
use futures_lite::future::block_on;

pub use rules::finding_kinds;
use sample::{Sample, Samples};
pub(crate) use write_limits::WriteLimit;
pub use write_limits::means_no_space;

const INTERVAL: Duration = Duration::from_secs(1);

type Findings = Mutex<Vec<Finding>>;
type Omissions = Mutex<Vec<Omission>>;

/// Examines a node until it is dropped.
#[derive(Debug)]
pub struct Examiner {
    _stop: [mpsc::Sender<()>; 2],
}

impl Examiner {
    /// Starts the thread.
    pub fn start(node: NodeHandle) -> std::io::Result<Examiner> {
        let (stop, stopped) = mpsc::channel();
        // This has its own thread, because a frozen disk must not hold up the finding about it.
        let (stop_saving, saving_stopped) = mpsc::channel();
        let saved = node.clone();
        let save = move || {
            LastUses::keep_saved(&saved, |time| saving_stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout))
        };
        std::thread::Builder::new().name("drey-last-uses".to_owned()).spawn(save)?;
        let published = state_of::<Findings>(&node);
        let omissions = state_of::<Omissions>(&node);
        let examine = move || {
            let mut samples = Samples::default();
            loop {
                // A node whose shards do not answer keeps its last findings.
                if let Ok(sample) = block_on(Sample::of(&node)) {
                    locked(&omissions).clone_from(&sample.omissions);
                    samples.push(sample);
                    let found = rules::apply(&samples);
                    drey_node::node::instruments::set_disk_slow(
                        &node,
                        found.iter().any(|finding| finding.kind == rules::SLOW_DISK),
                    );
                    replace(&mut locked(&published), found);
                }
                if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("drey-examine".to_owned()).spawn(examine)?;
        Ok(Examiner { _stop: [stop, stop_saving] })
    }
}

/// Logs what has begun and what has ended.
fn replace(current: &mut Vec<Finding>, mut found: Vec<Finding>) {
    for finding in &mut found {
        match current.iter().position(|known| known.summary == finding.summary) {
            Some(place) => finding.since_ms = current.swap_remove(place).since_ms,
            None => {
                finding.since_ms = runtime::now().wall_ms;
                let Finding { kind, summary, evidence, next, is_notice, .. } = &*finding;
                if *is_notice {
                    tracing::info!(kind, evidence, next, "finding: {summary}");
                } else {
                    tracing::warn!(kind, evidence, next, "finding: {summary}");
                }
            }
        }
    }
    for Finding { kind, summary, .. } in std::mem::replace(current, found) {
        tracing::info!(kind, "finding has ended: {summary}");
    }
}

/// Returns the findings of a node.
pub(crate) fn current(node: &NodeHandle) -> Vec<Finding> {
    let mut findings = locked(&state_of::<Findings>(node)).clone();
    // A script may check the cluster right after `drey backup to`, before the next sample.
    if drey_node::node::instruments::members(node).backup().is_some() {
        findings.retain(|finding| finding.kind != rules::NO_BACKUP);
    }
    findings
}

/// Returns what a backup would lack, as of the last sample.
pub(crate) fn omissions(node: &NodeHandle) -> Vec<Omission> {
    locked(&state_of::<Omissions>(node)).clone()
}

/// Merges the findings of several members, in the order of the rules. Causes come before their effects.
pub fn findings_of_cluster<'a>(statuses: impl IntoIterator<Item = &'a StatusResponse>) -> Vec<Finding> {
    let mut all: Vec<&Finding> = statuses.into_iter().flat_map(|status| &status.findings).collect();
    // A newer member may know further kinds.
    let kinds = finding_kinds();
    let place = |finding: &Finding| kinds.iter().position(|kind| *kind == finding.kind).unwrap_or(usize::MAX);
    all.sort_by_key(|finding| (finding.is_notice, place(finding), &finding.summary, finding.since_ms));
    all.dedup_by_key(|finding| finding.summary.clone());
    all.into_iter().cloned().collect()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
