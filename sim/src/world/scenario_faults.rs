//! Faults that scenarios cause. Each hits the hosts that the scenario names, until the scenario
//! ends it.

use drey_core::NodeId;
use drey_core::config::LiveSettings;
use drey_core::placement::all_groups;
use drey_core::wire::Envelope;

use super::{Power, World};
use crate::faults::Fault;
use crate::faults::schedule::Action;
use crate::faults::targeted::paths_between;
use crate::node::process::Process;
use crate::node::{Backup, CrashKind};

impl World {
    /// Separates two groups of hosts from each other, or connects them again. `CLIENTS` is a host
    /// like any other.
    pub fn partition(&mut self, one: &[usize], other: &[usize], is_partitioned: bool) {
        let paths = paths_between(one, other);
        if is_partitioned { self.cut_all(paths) } else { self.heal_paths(paths) }
    }

    /// Drops everything that one host sends to another, or lets it through again.
    pub fn block_messages(&mut self, from: usize, to: usize, is_blocked: bool) {
        let path = vec![(from, to)];
        if is_blocked { self.cut_all(path) } else { self.heal_paths(path) }
    }

    /// Adds latency to everything that other nodes send to a host, until `until_ms`.
    pub fn slow_down(&mut self, host: usize, by_ms: u64, until_ms: u64) {
        let paths: Vec<_> = self.paths_of(host).into_iter().filter(|path| path.1 == host).collect();
        self.shared.borrow_mut().network.slow_down(&paths, by_ms, until_ms);
    }

    /// Suspends the process of a node.
    pub fn pause(&mut self, host: usize, length_ms: u64) {
        self.apply(Action::Pause(host, length_ms));
    }

    /// Lets the store of a node begin no new job for a while.
    pub fn stall_store(&mut self, host: usize, length_ms: u64) {
        self.shared.borrow_mut().record_fault(host, Fault::SlowStore, format_args!("host {host} for {length_ms} ms"));
        let until_ms = self.now_ms() + length_ms;
        self.nodes[host - 1].borrow_mut().process.iter_mut().for_each(|process| process.stall_store(until_ms));
    }

    /// Lets a suspended process continue.
    pub fn resume(&mut self, host: usize) {
        let now_ms = self.now_ms();
        self.nodes[host - 1].borrow_mut().process.iter_mut().for_each(|process| process.paused_until_ms = now_ms);
    }

    /// Kills the process of a node. It does not restart before [`World::start`].
    pub fn kill(&mut self, host: usize) {
        if self.power[host - 1] == Power::On {
            self.take_down(host, CrashKind::Kill);
        }
        self.power[host - 1] = Power::Off(u64::MAX);
    }

    /// Stops the requests to running nodes to transfer their leadership, and false reports that a
    /// peer has ended.
    pub fn stop_disturbances(&mut self) {
        self.nodes.iter().for_each(|node| node.borrow_mut().process.iter_mut().for_each(Process::stop_disturbances));
    }

    /// Cuts the power of these nodes. They do not restart before [`World::start`].
    pub fn stop(&mut self, hosts: &[usize]) {
        for &host in hosts {
            if self.power[host - 1] == Power::On {
                self.take_down(host, CrashKind::PowerCut);
            }
            self.power[host - 1] = Power::Off(u64::MAX);
        }
    }

    /// Starts these nodes.
    pub fn start(&mut self, hosts: &[usize]) {
        let now_ms = self.now_ms();
        hosts.iter().for_each(|host| self.power[host - 1] = Power::Off(now_ms));
    }

    /// Copies the disks of a node.
    pub fn back_up(&self, host: usize) -> Backup {
        self.nodes[host - 1].borrow().back_up()
    }

    /// Replaces the disks of a stopped node with an old copy.
    pub fn restore(&mut self, host: usize, backup: Backup) {
        self.nodes[host - 1].borrow_mut().restore(backup);
        let mut shared = self.shared.borrow_mut();
        shared.divergence.disk_was_rolled_back = true;
        shared.record_fault(host, Fault::DiskRolledBack, format_args!("host {host}"));
    }

    /// From now on, new entries may have the indexes of lost ones, which only these nodes still
    /// have.
    pub fn begin_new_history(&mut self, hosts: &[usize]) {
        let mut shared = self.shared.borrow_mut();
        shared.cluster_checker.forget_states();
        shared.judges.dismiss();
        for &host in hosts {
            let node = self.nodes[host - 1].borrow().id();
            all_groups(self.plan.groups).for_each(|group| shared.divergence.mark_diverged(group, node));
        }
    }

    /// Sets all wall clocks right.
    pub fn correct_wall_clocks(&mut self) {
        self.apply(Action::SetWallClock(0, 0));
    }

    /// Sets the error of one wall clock, whatever the others show.
    pub fn set_wall_clock(&mut self, host: usize, wrong_ms: i64) {
        self.nodes[host - 1].borrow_mut().set_wall_clock(wrong_ms);
        self.shared.borrow_mut().record_fault(host, Fault::WallClockSet, format_args!("host {host}: by {wrong_ms} ms"));
    }

    /// Sets all wall clocks ahead while no node runs, as if the time had passed.
    pub fn advance_wall_clocks(&mut self, by_ms: u64) {
        for node in &self.nodes {
            node.borrow_mut().advance_wall_clock(by_ms);
        }
    }

    /// Changes the settings of all running nodes.
    pub fn change_settings(&mut self, settings: LiveSettings) {
        for node in &self.nodes {
            if let Some(process) = &mut node.borrow_mut().process {
                process.change_settings(settings, &mut self.shared.borrow_mut());
            }
        }
    }

    /// Sets the rate of lost datagrams, in per mille.
    pub fn set_loss(&mut self, per_mille: u32) {
        self.apply(Action::Loss(per_mille));
    }

    /// Delivers a false message to `victim` that claims to be from the node on `sender`.
    pub fn send_false_message(&mut self, sender: usize, victim: usize, envelope: Envelope) {
        self.send_false_message_of(self.id_of(sender), victim, envelope);
    }

    /// Delivers a false message to `victim` that claims to be from this node. It may be gone.
    pub fn send_false_message_of(&mut self, from: NodeId, victim: usize, envelope: Envelope) {
        let sender = (1..=self.plan.hosts()).find(|&host| self.id_of(host) == from);
        let mut shared = self.shared.borrow_mut();
        shared.divergence.has_false_messages = true;
        shared.record_fault(sender, Fault::PeerLied, format_args!("to host {victim}"));
        if let Some(process) = &mut self.nodes[victim - 1].borrow_mut().process {
            process.receive_false_message(from, envelope, &mut shared);
        }
    }

    /// Lets impostors claim to be the node on `host`. Returns whether `victim` rejects them and
    /// remembers nothing about them.
    pub fn rejects_impostors(&mut self, host: usize, victim: usize) -> bool {
        let (now_ms, claimed) = (self.now_ms(), self.nodes[host - 1].borrow().id());
        self.shared.borrow_mut().record_fault(victim, Fault::StrangerLinked, format_args!("as node {claimed}"));
        let mut victim = self.nodes[victim - 1].borrow_mut();
        [true, false].into_iter().all(|of_another| victim.rejects_impostors(now_ms, claimed, of_another))
    }

    /// Checks that `victim` refuses wrong handshakes of the node on `host`.
    pub fn check_refusals(&self, host: usize, victim: usize) -> Result<(), String> {
        self.nodes[victim - 1].borrow().check_refusals(self.id_of(host))
    }
}
