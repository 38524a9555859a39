//! The start of a node: it reads its log, seals a torn end, and starts every shard, as the real
//! node does.

use drey_core::config::Config;
use drey_core::format::{FORMAT, FORMAT_OLDEST};
use drey_core::log::RecoveredLog;
use drey_core::placement::all_groups;
use drey_core::recovery::lost_store::Positions;
use drey_core::store::StoreError;
use drey_core::system::Founder;
use drey_core::{RecoverError, ShardId, start_shard};

use super::{CLUSTER, Clock, Node};
use crate::checkers::Violation;
use crate::clients::operator::{Membership, address_after};
use crate::faults::Fault;
use crate::node::links::Links;
use crate::node::process::Process;
use crate::node::store::failing_after;
use crate::rng::Rng;
use crate::timeline::{Event, EventKind, Topic};
use crate::world::shared::Shared;

/// About as many calls as the start of a shard makes to its store.
const START_CALLS_MAX: u64 = 16;

impl Node {
    /// Starts a process. Returns false if it ended at once.
    pub fn start(&mut self, shared: &mut Shared) -> bool {
        let Some(membership) = self.membership.clone() else { return false };
        self.starts += 1;
        shared.coverage.starts += 1;
        shared.exchange.starts.insert(self.host, self.starts);
        shared.exchange.refusing.remove(&self.host);
        let log = match self.recover_log(shared) {
            Ok(Some(log)) => log,
            Ok(None) => return false,
            Err(_) if self.has_bit_rot => {
                self.is_damaged = true;
                return false;
            }
            Err(why) => {
                shared.record_violation(Violation::new(
                    "a node starts from what its disk kept",
                    format!("node {}: {why}", self.id()),
                ));
                return false;
            }
        };
        self.format = self.draw_format(shared);
        shared.formats.insert(self.host, (self.format, shared.now_ms));
        let mono_base_ms = self.rng.between(0, 1_000_000);
        let clock = Clock { mono_base_ms, wall_base_ms: self.wall_base_ms() };
        let mut shards = Vec::new();
        for shard in 0..self.shards {
            let seed = self.rng.next_u64();
            let config = self.config(ShardId(shard));
            let store = self.store.of_shard(ShardId(shard));
            let start = || start_shard(config, seed, clock.read(shared.now_ms), &log, store);
            let is_damage = shared.now_ms.is_multiple_of(2);
            let (started, failure) = failing_after(self.calls_before_failure(shard), is_damage, start);
            if let Some(failure) = failure {
                self.fail_at_start(&failure, started.err(), shared);
                return false;
            }
            match started {
                Ok(started) => shards.push(started),
                Err(_) if self.has_bit_rot => {
                    self.is_damaged = true;
                    return false;
                }
                Err(why) => {
                    let seen = format!("node {} shard {shard}: {why}", self.id());
                    shared.record_violation(Violation::new("a node starts from what its disk kept", seen));
                    return false;
                }
            }
        }
        if Positions::are_due_at_start(&log) {
            for (_, worker) in &shards {
                self.disk.positions.update(worker.positions());
            }
        }
        for (_, worker) in &shards {
            shared.record_result(self.check_positions(&log, &worker.positions()));
        }
        if self.addresses_rng.chance(self.plan.moves) {
            self.moves += 1;
        }
        let address = address_after(self.host, self.moves);
        // An operator who moves nodes tells them the addresses of the others.
        let given = shared.exchange.addresses.values().cloned().collect();
        shared.exchange.addresses.insert(self.host, address.clone());
        let links = Links::new(
            (CLUSTER, membership.epoch, membership.id, membership.incarnation),
            &membership.peers,
            (self.shards, self.format),
            (self.starts, address, given),
            self.plan.network.outbox_bytes_max,
        );
        let rng = Rng::new(self.rng.next_u64());
        let config = self.config(ShardId(0));
        let mut process =
            Process::new((self.host, config, self.storage), &self.plan, rng, clock, shards, links, log.segments);
        for group in all_groups(self.plan.groups).filter(|_| self.plan.compare_every() == 1) {
            let result = process.check_contents(group, shared);
            shared.record_result(result);
        }
        process.doom = self.doom.take();
        process.set_disk_space(self.space, shared);
        shared.exchange.running.insert(self.host);
        shared.exchange.nodes.insert(self.host, membership.id);
        shared.exchange.members.remove(&self.host);
        let (host, name) = (self.host, format!("n{}", membership.id));
        shared.trace.timeline_event(|| {
            let text = format!("{name} starts, {} shards", self.shards);
            Some(Event::new(host, Topic::Process, text).with_kind(EventKind::Started(name)))
        });
        self.process = Some(process);
        true
    }

    /// Draws how many calls the store answers while a shard starts.
    fn calls_before_failure(&self, shard: u32) -> u64 {
        let start = (self.host as u64) << 32 | self.starts << 8 | u64::from(shard);
        let rng = &mut Rng::stream(self.plan.seed, "failing starts", start);
        if self.storage.job_fails_in > 0 && rng.chance(50) { rng.below(START_CALLS_MAX) } else { u64::MAX }
    }

    /// Ends a process whose store has reported an error while it started. A real node discards a
    /// damaged store, so no other error may count as damage.
    fn fail_at_start(&self, failure: &StoreError, error: Option<RecoverError>, shared: &mut Shared) {
        shared.record_fault(self.host, Fault::StoreFailed, format_args!("node {} at its start", self.id()));
        let invariant = match (failure, &error) {
            (_, None) => "an error of the store fails its job",
            (StoreError::Failed(_), Some(RecoverError::Failed(_)))
            | (StoreError::Damaged(_), Some(RecoverError::Damaged(_))) => return,
            _ => "a store is given up if it is damaged, and only then",
        };
        shared.record_violation(Violation::new(invariant, format!("node {}: {failure:?} became {error:?}", self.id())));
    }

    /// Checks that the node would know who votes if it lost its store now. That can be told for the
    /// groups whose log begins just where their state is.
    fn check_positions(&self, log: &RecoveredLog, stored: &Positions) -> Result<(), Violation> {
        for (group, stored) in &stored.groups {
            let has_installed =
                log.groups.get(group).is_some_and(|log| log.was_installing((stored.index, stored.term)));
            let kept = self.disk.positions.groups.get(group);
            if has_installed && kept.is_none_or(|kept| kept.configuration != stored.configuration) {
                let seen = format!("node {} group {group} is at {stored:?}, but has noted {kept:?}", self.id());
                return Err(Violation::new("a log is enough to remain a member", seen));
            }
        }
        Ok(())
    }

    /// Draws the newest format that the next process supports. Nodes are replaced with newer
    /// versions, and with older ones again until the cluster's format is raised.
    fn draw_format(&mut self, shared: &Shared) -> u16 {
        let is_older = self.versions_rng.chance(self.plan.older) && !shared.format_is_raised;
        if is_older { FORMAT_OLDEST } else { FORMAT }
    }

    /// Reads the log and seals it. Returns `None` if the power failed before that was finished.
    fn recover_log(&mut self, shared: &mut Shared) -> Result<Option<RecoveredLog>, String> {
        let log = self.read_log()?;
        shared.trace.event(format_args!(
            "node {} starts: shards {}, epoch {}, {} segments, seals {:?}, disk {:016x}",
            self.id(),
            self.shards,
            log.next_epoch,
            log.segments.len(),
            log.seals.iter().map(|seal| (seal.segment, seal.offset)).collect::<Vec<_>>(),
            self.disk.hash()
        ));
        let dies_before = self.crashes_at_start.then(|| self.rng.below(2 * log.seals.len() as u64 + 1));
        self.crashes_at_start = false;
        for (number, seal) in log.seals.iter().enumerate() {
            shared.coverage.seals += 1;
            if dies_before == Some(2 * number as u64) {
                return Ok(self.die_at_start(shared));
            }
            self.disk.sync(seal.segment);
            if let Err(seen) = self.disk.write_now(seal.segment, seal.offset, &seal.bytes) {
                // Whatever is damaged, synced bytes must not be overwritten.
                shared.record_violation(Violation::new(
                    "the log's rules for its files",
                    format!("node {}: {seen}", self.id()),
                ));
                return Ok(None);
            }
            if dies_before == Some(2 * number as u64 + 1) {
                return Ok(self.die_at_start(shared));
            }
            self.disk.sync(seal.segment);
        }
        if dies_before.is_some() {
            return Ok(self.die_at_start(shared));
        }
        Ok(Some(log))
    }

    fn die_at_start(&mut self, shared: &mut Shared) -> Option<RecoveredLog> {
        shared.record_fault(self.host, Fault::DiedAtStart, format_args!("node {}", self.id()));
        self.lose_power(shared);
        None
    }

    pub(super) fn config(&self, shard: ShardId) -> Config {
        Config {
            node: self.id(),
            cluster: CLUSTER,
            epoch: self.membership.as_ref().map_or(0, |membership| membership.epoch),
            shard,
            shards: self.shards,
            groups: self.plan.groups,
            voters_max: self.plan.voters_max,
            changes_bytes_max: self.plan.storage.changes_bytes_max,
            format: self.format,
            founders: match &self.membership {
                Some(Membership { joined: false, peers, .. }) => {
                    peers.iter().map(|(id, _)| Founder::numbered(id.0)).collect()
                }
                _ => Vec::new(),
            },
            timing: self.plan.timing,
            log: self.plan.log,
            transfer: self.plan.transfer,
            scrub: self.plan.scrub,
        }
    }
}
