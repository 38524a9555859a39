//! Carries the news of a forced promotion through the backup, which both regions may reach without a link.
//!
//! The promoted member writes the object `fence-EPOCH`, with the epoch that it has replaced. Each member of a primary
//! region reads that of its own epoch.

use std::fs;
use std::time::{Duration, Instant};

use drey_core::shipping::{ObjectError, Objects};
use drey_node::node::instruments::{epoch, members};
use drey_node::node::signed_fence::{hear_signed_fence, signed_fence};

use super::job::Job;
use super::origin;

/// The longest time between two looks for a fence.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// In the data directory of a promoted member, this file has the epoch whose fence it has dealt with.
const HANDLED_FILE: &str = "fenced-epoch";

/// What one job knows about fences.
#[derive(Default)]
pub(super) struct Fences {
    looked_at: Option<Instant>,
    is_written: bool,
    has_warned: bool,
}

impl Fences {
    /// Writes the fence if this member was promoted and has not written it yet. This must succeed before the data
    /// directory is [marked](origin::mark) as the original.
    pub(super) fn write_own(&mut self, job: &Job) -> Result<(), ObjectError> {
        if self.is_written {
            return Ok(());
        }
        let (Some((former_epoch, fence)), Some(data)) = (signed_fence(&job.node), job.node.data_directory()) else {
            return Ok(());
        };
        let handled = data.join(HANDLED_FILE);
        if !fs::read_to_string(&handled).is_ok_and(|saved| saved == former_epoch.to_string()) {
            if origin::is_copy(data) {
                tracing::warn!("this data directory is a copy, so its promotion leaves no fence in the backup");
            } else {
                job.root()?.put(&name(former_epoch), fence.into())?;
            }
            let saved = fs::write(&handled, former_epoch.to_string());
            saved.map_err(|error| ObjectError::Failed(format!("cannot write {}: {error}", handled.display())))?;
        }
        self.is_written = true;
        Ok(())
    }

    /// Stops the node if the backup has a fence for its epoch.
    pub(super) fn look_when_due(&mut self, job: &Job) {
        let interval = LOOK_INTERVAL_MAX.min(Duration::from_millis(job.destination.interval_ms));
        if self.looked_at.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        let members = members(&job.node);
        if members.is_standby(job.node.node_id()) || !members.iter().any(|member| members.is_standby(member.id)) {
            return;
        }
        self.looked_at = Some(Instant::now());
        let name = name(epoch(&job.node));
        // The manifests report a destination that fails.
        let Ok(fence) = job.root().and_then(|root| root.get(&name)) else { return };
        if !hear_signed_fence(&job.node, &fence) && !self.has_warned {
            tracing::warn!(object = name, "the backup has a fence that no member has signed: the node ignores it");
            self.has_warned = true;
        }
    }
}

fn name(epoch: u64) -> String {
    format!("fence-{epoch}")
}
