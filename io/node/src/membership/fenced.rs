//! Lets a fenced node join the region that was promoted by force.
//!
//! The node must ask only members of the new epoch, because those of the former one may still run, and have the same
//! cluster id. The members of the promoted region take turns, so that their old copies are not all given up at once.

use std::fs;
use std::time::{Duration, Instant};

use drey_client::proto::StatusResponse;
use drey_client::proto::member::Role;

use super::join::JoinError;
use super::rejoin::{Repair, RepairError, log_dir};
use super::startup_client::{self, ClientAuth};
use crate::config::Config;
use crate::files::damaged_store;
use crate::files::identity::fence::Fenced;
use crate::files::lock::DirectoryLock;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A member whose turn it is, and that does not show up within this time, is probably down.
const TURN_UNUSED_MAX: Duration = Duration::from_secs(10);

impl Fenced {
    /// Waits until this node can join the promoted region, and begins the [`Repair`] that replaces its data. `join` has further
    /// addresses at which to look for that region.
    pub fn begin_rejoin(&self, config: &Config, join: &[String]) -> Result<(), RepairError> {
        let mut repair = Repair::of_own_member(config, &self.explain())?;
        repair.never_votes = self.never_votes;
        let addresses = [std::slice::from_ref(&self.address), join, &repair.seeds].concat();
        let auth = ClientAuth::of(config).map_err(JoinError::from)?;
        repair.seeds = startup_client::run(|| self.await_turn(&repair, &addresses, &auth))?;
        if self.rejoins_after.is_some() {
            let _lock = DirectoryLock::acquire(&config.data_dir)?;
            let failed =
                |source| RepairError::Io { operation: "keep the files of", path: config.data_dir.clone(), source };
            let log_dir = log_dir(config);
            let log: Vec<_> = fs::read_dir(&log_dir)
                .map_err(failed)?
                .flatten()
                .map(|entry| entry.path())
                .filter(|path| path.is_file())
                .collect();
            damaged_store::keep_before_promotion(&config.data_dir, &log).map_err(failed)?;
        }
        repair.save(config).map(drop)
    }

    /// Returns the address of a member of the new epoch.
    async fn await_turn(
        &self,
        repair: &Repair,
        addresses: &[String],
        auth: &ClientAuth,
    ) -> Result<Vec<String>, JoinError> {
        let mut reported = Instant::now();
        let mut turn: Option<(&str, Instant)> = None;
        loop {
            let mut obstacle = format!("no member of region {} answers", self.region);
            if let Some((address, status)) = self.find_promoted(repair, addresses, auth).await? {
                let member = |name: &str| status.members.iter().find(|member| member.name == name);
                let has_joined = |name: &str| member(name).is_some_and(|member| member.role() == Role::Voter);
                let missing: Vec<&String> =
                    self.rejoins_after.iter().flatten().filter(|name| !has_joined(name)).collect();
                let copying = missing.iter().find(|name| member(name).is_some_and(|member| member.reachable));
                if let Some(next) = copying.or(missing.first()) {
                    if copying.is_some() || turn.is_none_or(|(name, _)| name != *next) {
                        turn = Some((next, Instant::now()));
                    }
                    obstacle = format!("{next} rejoins first");
                }
                // Each missing member has its time, so that two that wait for the same one do not begin together.
                if turn.is_none_or(|(_, since)| since.elapsed() >= TURN_UNUSED_MAX * missing.len() as u32) {
                    return Ok(vec![address.to_owned()]);
                }
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                tracing::warn!(why = obstacle, "the fenced node waits to rejoin its cluster");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn find_promoted<'a>(
        &self,
        repair: &Repair,
        addresses: &'a [String],
        auth: &ClientAuth,
    ) -> Result<Option<(&'a str, StatusResponse)>, JoinError> {
        for address in addresses {
            let client = startup_client::client(std::slice::from_ref(address), auth)?;
            if let Ok(status) = client.with_timeout(ANSWER_WITHIN).status().await
                && repair.is_of_own_cluster(&status)
                && status.epoch >= self.epoch
            {
                return Ok(Some((address, status)));
            }
        }
        Ok(None)
    }
}
