//! A continuous backup of the simulated cluster, in half of the seeds. The leaders take core's steps beside the
//! other faults, with a [`store`] that has its own. [`member`] has those steps, [`staging`] is a second writer, and
//! [`checks`] restores from the store.

mod checks;
mod member;
mod staging;
mod store;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use drey_core::machine::entry::Position;
use drey_core::operation::Write;
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::shipping::{GroupFolder, InFork, Leader, ObjectError, Origin, Tail};
use drey_core::system::Destination;
use drey_core::system::{BackupChange, BackupSetting};
use drey_core::{GroupId, LogIndex, Term};

use crate::checkers::{Violation, ensure};
use crate::node::Node;
use crate::node::process::{LedReplica, Process};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::shared::Shared;
use checks::{NEEDLESS_FORK, ONE_WRITER};
use member::Member;
pub(crate) use member::Memory;
use staging::Staging;
use store::Faulty;

const STEP_EVERY_MS: u64 = 100;

pub(crate) struct Backups {
    rng: Rng,
    groups: u32,
    setting: BackupSetting,
    object_bytes: usize,
    /// How many steps of a thousand ship a group's log.
    pace: u32,
    /// Whether the logs keep what is not shipped. Otherwise, there are more gaps.
    holds: bool,
    has_steady_clocks: bool,
    store: Faulty,
    /// How many calls of a thousand fail outside of an outage. None: the faults have ended.
    failures: Option<u32>,
    outage_until_ms: u64,
    /// The latest time that retention has taken for the present.
    surveyed_ms: u64,
    /// Hashes of states that leaders had, by their epoch: a recovery from a lost quorum uses positions again.
    states: BTreeMap<(GroupId, u64, Position), u64>,
    /// The epoch of each timeline.
    epochs: BTreeMap<(GroupId, u64), u64>,
    now_ms: u64,
    /// The fork of the cluster's last manifest.
    fork: u32,
    /// The fork that was reserved last, by the one that the cluster has to leave.
    reserved: BTreeMap<u32, u32>,
    /// The highest term in which each group had a leader.
    terms: BTreeMap<GroupId, Term>,
    /// Whether the cluster may have lost committed entries.
    has_new_history: bool,
    /// When a second writer starts, if one is still to come.
    staging_at_ms: Option<u64>,
    staging: Option<Staging>,
    has_had_staging: bool,
    forks_of_staging: BTreeSet<u32>,
    /// Whether the cluster has saved a manifest since the second writer has begun its last fork.
    has_outlived_staging: bool,
    /// Whether the image of a disk has continued the fork of the silent cluster, so that it counts as the original.
    has_lost_fork: bool,
    /// The wall time at which a leader was first seen with a position.
    applied_ms: BTreeMap<(GroupId, Position), u64>,
    /// The groups whose backup has caught up after the faults.
    complete: BTreeSet<GroupId>,
}

type Nodes = [Rc<RefCell<Node>>];

impl Backups {
    pub(crate) fn draw(plan: &Plan) -> Option<Backups> {
        let mut rng = Rng::stream(plan.seed, "shipping", 0);
        // With large states, the hashes take too long.
        if !rng.chance(500) || plan.compare_every() > 1 {
            return None;
        }
        let keep_ms = *rng.pick(&[2_000, 10_000, 60_000]);
        let backups = Backups {
            groups: plan.groups,
            setting: BackupSetting { place: "sim".to_owned(), keep_ms, recipients: Vec::new(), since_ms: 0 },
            object_bytes: *rng.pick(&[2 << 10, 16 << 10, 256 << 10]),
            pace: *rng.pick(&[50, 300]),
            holds: rng.chance(500),
            has_steady_clocks: plan.wall_clocks_every_ms == 0,
            store: Faulty::new(Rng::stream(plan.seed, "shipping", 1)),
            failures: Some(*rng.pick(&[0, 30, 200])),
            outage_until_ms: 0,
            surveyed_ms: 0,
            states: BTreeMap::new(),
            epochs: BTreeMap::new(),
            now_ms: 0,
            fork: 0,
            reserved: BTreeMap::new(),
            terms: BTreeMap::new(),
            has_new_history: false,
            staging_at_ms: rng.chance(500).then(|| rng.below(20_000)),
            staging: None,
            has_had_staging: false,
            forks_of_staging: BTreeSet::new(),
            has_outlived_staging: false,
            has_lost_fork: false,
            applied_ms: BTreeMap::new(),
            complete: BTreeSet::new(),
            rng,
        };
        let foreign = all_groups(plan.groups).map(|group| backups.foreign_name(group));
        backups.store.present.0.borrow_mut().extend(foreign.map(|name| (name, "foreign".into())));
        Some(backups)
    }

    fn folder(&self, group: GroupId) -> GroupFolder {
        GroupFolder { group, groups: self.groups }
    }

    /// Names an object that drey has not written. It only lacks the leading zeros of a segment.
    fn foreign_name(&self, group: GroupId) -> String {
        format!("{}/0000000000001/log-1.1.1-2.1.1", self.folder(group))
    }

    /// Lets the store work from now on.
    pub(crate) fn end_faults(&mut self) {
        (self.failures, self.outage_until_ms, self.pace) = (None, 0, 1_000);
    }

    pub(crate) fn step(&mut self, nodes: &Nodes, shared: &mut Shared) -> Result<(), Violation> {
        let now_ms = shared.now_ms;
        if !now_ms.is_multiple_of(STEP_EVERY_MS) {
            return Ok(());
        }
        if self.failures.is_some_and(|failures| failures > 0) && self.rng.chance(5) {
            self.outage_until_ms = now_ms + self.rng.below(8_000);
        }
        self.store.failures.set(if now_ms < self.outage_until_ms { 1_000 } else { self.failures.unwrap_or(0) });
        self.store.advance(now_ms);
        self.now_ms = now_ms;
        self.has_new_history |= shared.divergence.disk_was_rolled_back;
        self.step_staging()?;
        let mut nodes: Vec<_> = nodes.iter().map(|node| node.borrow_mut()).collect();
        let mut processes: Vec<&mut Process> = nodes.iter_mut().filter_map(|node| node.process.as_mut()).collect();
        processes.retain(|process| process.can_ship(now_ms));
        for process in processes.iter_mut().filter(|_| self.holds) {
            process.hold_for_backup(|progress| progress.shipped().map_or(LogIndex(0), |position| position.index));
        }
        for own in 0..processes.len() {
            for (group, term) in processes[own].groups_to_ship(shared) {
                let is_successor =
                    |other: &&mut Process| other.voters_if_leader(group).is_some() && other.term(group) > Some(term.0);
                let highest = self.terms.entry(group).or_insert(term);
                *highest = term.max(*highest);
                let has_majority = (term == *highest || self.has_new_history) && !processes.iter().any(is_successor);
                let leader = &LedReplica { process: processes[own], group, term, now_ms, has_majority };
                self.has_new_history |= leader.epoch() > 0;
                let destination = leader.process.backup_destination();
                let fork = destination.as_ref().map(|it| self.lead(leader, it, &processes)).transpose()?.flatten();
                let of_operator = if group == SYSTEM_GROUP { self.operate(destination) } else { None };
                if let Some(write) = fork.map(|change| Write::ChangeBackup(Box::new(change))).or(of_operator) {
                    processes[own].write_for_backup(write, shared);
                }
            }
        }
        if !processes.is_empty() && self.rng.chance(100) {
            let process = self.rng.pick(&processes);
            self.check_status(process)?;
        }
        if self.rng.chance(50) && !self.has_lost_fork {
            self.check_default_fork()?;
        }
        let group = GroupId(self.rng.between(0, self.groups.into()) as u32);
        if self.rng.chance(20) { self.check(group) } else { Ok(()) }
    }

    /// Returns the next write of an operator, who sets up the backup, and changes its settings now and then.
    fn operate(&mut self, destination: Option<Destination>) -> Option<Write> {
        let at_ms = true_ms(self.now_ms);
        let set = |place: &str| Write::SetBackup {
            setting: Box::new(BackupSetting { place: place.to_owned(), ..self.setting.clone() }),
        };
        let Some(destination) = destination else { return self.rng.chance(300).then(|| set(&self.setting.place)) };
        self.failures?;
        let change = match self.rng.below(400) {
            0 => return Some(set("")),
            1 | 2 => BackupChange::IntervalMs(*self.rng.pick(&[1_000, 2_000])),
            3 => BackupChange::Verified {
                destination: destination.hash(),
                at_ms,
                failure: self.rng.chance(500).then(String::new),
            },
            _ => return None,
        };
        Some(Write::ChangeBackup(Box::new(change)))
    }

    /// Takes the steps of a leader, and tells the others. Returns the fork that it asks for.
    fn lead(
        &mut self,
        leader: &LedReplica<'_>,
        destination: &Destination,
        all: &[&mut Process],
    ) -> Result<Option<BackupChange>, Violation> {
        let LedReplica { process, group, term, .. } = *leader;
        let fork = destination.fork;
        let member = &Member {
            leader,
            group,
            term,
            memory: &process.backup,
            destination,
            is_copy: false,
            process: Some(process),
        };
        let published = self.publish(member);
        if published == Ok(true) {
            ensure(!self.forks_of_staging.contains(&fork), ONE_WRITER, || format!("two clusters write fork {fork}"))?;
            self.fork = fork;
            self.has_outlived_staging = true;
            self.reserved.retain(|_, to| *to != fork);
            if self.staging_at_ms.take_if(|at_ms| *at_ms <= self.now_ms).is_some() {
                self.has_had_staging = true;
                self.start_staging(process, leader.epoch(), destination.clone());
            }
        }
        let shipped = self.ship(member);
        self.observe(leader);
        let progress = process.backup.progress(group).clone();
        let manifest = process.backup.published.borrow().clone();
        for other in all {
            if !self.rng.chance(700) || progress.term != term {
                continue;
            }
            let answer = other.backup.progress(group).hear(progress.clone());
            answer.and_then(|answer| process.backup.progress(group).hear(answer));
            if group == SYSTEM_GROUP && manifest.term >= other.backup.published.borrow().term {
                other.backup.published.replace(manifest.clone());
            }
            if let Ok(Some(wanted)) = shipped {
                let mut segments =
                    wanted.segments(self.groups, |after| other.applied_tail(group, after, self.object_bytes));
                drop(segments.try_for_each(|segment| segment.put(&InFork { root: &self.store, fork }).map(drop)));
            }
        }
        let ((Err(ObjectError::MustFork(cause)), _) | (_, Err(ObjectError::MustFork(cause)))) = (published, shipped)
        else {
            return Ok(None);
        };
        ensure(self.has_new_history || self.has_had_staging, NEEDLESS_FORK, || format!("group {group}: {cause}"))?;
        if !self.reserved.contains_key(&fork) {
            self.reserved
                .extend(Origin::reserve(&self.store, destination, cause, leader.now_ms()).map(|to| (fork, to)));
        }
        Ok(self.reserved.get(&fork).map(|&to| BackupChange::Fork { from: fork, to }))
    }

    /// Records what the checks compare restores with.
    fn observe(&mut self, leader: &LedReplica<'_>) {
        let group = leader.group;
        if let Some(Tail::Truncated(applied)) = leader.tail(None, 0) {
            self.applied_ms.entry((group, applied)).or_insert(true_ms(self.now_ms));
        }
        if self.rng.chance(150) {
            let (position, hash) = leader.process.state_for_backups(group);
            self.states.insert((group, leader.epoch(), position), hash);
        }
        let timeline = leader.process.backup.progress(group).timeline();
        self.epochs.extend(timeline.map(|(timeline, epoch)| ((group, timeline), epoch)));
    }
}

/// Returns what a correct wall clock shows at a time of the simulation.
fn true_ms(now_ms: u64) -> u64 {
    crate::node::EPOCH_MS + now_ms
}
