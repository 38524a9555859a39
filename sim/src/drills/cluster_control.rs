//! Lets a drill move leaders, change settings, and wait for the cluster.

use drey_core::config::LiveSettings;
use drey_core::operation::Operation;
use drey_core::placement::all_groups;

use super::client::{ATTEMPTS_MAX, DrillClient, Stop, ensure};
use crate::world::{TICK_MS, World};

/// How long a drill waits for anything.
pub(super) const WAITS_MS_MAX: u64 = 30_000;
/// How long the transfer of a leadership takes, and the time between two scrubs of all states.
const STEP_MS: u64 = 100;

impl DrillClient<'_> {
    /// Runs until something holds that must happen soon.
    pub(super) fn wait_until(&mut self, claim: &str, holds: impl Fn(&World) -> bool) -> Result<(), Stop> {
        let until_ms = self.world.now_ms() + WAITS_MS_MAX;
        self.world.run_until(|world| holds(world) || world.now_ms() >= until_ms)?;
        ensure(claim, holds(self.world), format_args!("not within {WAITS_MS_MAX} ms"))
    }

    /// Runs until all members are up and have equal states.
    pub(super) fn await_agreement(&mut self) -> Result<(), Stop> {
        let groups = self.plan.groups;
        self.wait_until("all replicas become equal", |world| {
            let is_due = world.now_ms().is_multiple_of(STEP_MS);
            is_due && world.are_all_up() && all_groups(groups).all(|group| world.agrees(group))
        })?;
        self.world.stop_disturbances();
        Ok(())
    }

    /// Returns the hosts of the group's leader and of a voter that the group can do without.
    pub(super) fn leader_and_follower(&mut self) -> Result<(usize, usize), Stop> {
        let leader = self.world.leader_host(self.group()).ok_or(Stop::Interrupted)?;
        let mut followers = self.world.member_hosts();
        followers.retain(|&host| host != leader && self.world.votes(host));
        if followers.len() < 2 { Err(Stop::Interrupted) } else { Ok((leader, *self.rng.pick(&followers))) }
    }

    /// Stops a host, and runs until its leaders keep no more entries for it.
    pub(super) fn stop_until_missed(&mut self, host: usize) -> Result<(), Stop> {
        self.world.stop(&[host]);
        Ok(self.world.run_for(3 * self.plan.timing.election_ms())?)
    }

    /// Starts hosts, without the disturbances that new processes have.
    pub(super) fn start(&mut self, hosts: &[usize]) -> Result<(), Stop> {
        self.world.start(hosts);
        self.world.run_for(TICK_MS)?;
        self.world.stop_disturbances();
        Ok(())
    }

    /// Makes a host the leader of the group, and the receiver of later requests. Returns it.
    pub(super) fn lead_at(&mut self, host: usize) -> Result<usize, Stop> {
        self.host = host;
        for _ in 0..ATTEMPTS_MAX {
            if self.world.leader_host(self.group()) == Some(host) {
                return Ok(host);
            }
            self.send([Operation::Transfer(self.group(), self.world.id_of(host))]);
            self.world.run_for(STEP_MS)?;
        }
        Err(Stop::Interrupted)
    }

    /// Returns the terms of all groups on all members.
    pub(super) fn terms(&self) -> Vec<Option<u64>> {
        let of_host = |host| all_groups(self.plan.groups).map(move |group| self.world.term(host, group));
        self.world.member_hosts().into_iter().flat_map(of_host).collect()
    }

    /// Sets the rate of snapshots and the interval of scrubs on all running nodes.
    pub(super) fn change_settings(&mut self, snapshot_bytes_per_second: u64, scrub_interval_ms: u64) {
        let join_timeout_ms = self.plan.timing.join_timeout_ms;
        self.world.change_settings(LiveSettings { snapshot_bytes_per_second, scrub_interval_ms, join_timeout_ms });
    }

    /// Changes a value in the store of a host, in another way on each one.
    pub(super) fn corrupt(&mut self, host: usize, value: &[u8]) {
        let mut node = self.world.nodes[host - 1].borrow_mut();
        self.world.shared.borrow_mut().corrupted.add(self.group(), node.id());
        node.corrupt_where(self.group(), |stored| stored.ends_with(value), host as u8);
    }
}
