//! A continuous backup of the simulated cluster, in half of the seeds. The leaders take core's steps beside the
//! other faults, with a [`store`] that has its own. [`checks`] restores from it.

mod checks;
mod store;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use drey_core::internal::shipping::{GroupFolder, Leader, Objects, Position, Progress, SavedProgress, Shipper, Tail};
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::system::BackupSetting;
use drey_core::{GroupId, LogIndex};

use crate::checkers::Violation;
use crate::node::Node;
use crate::node::process::{LedReplica, Process};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::shared::Shared;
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

    pub(crate) fn step(&mut self, nodes: &Nodes, shared: &Shared) -> Result<(), Violation> {
        let now_ms = shared.now_ms;
        if !now_ms.is_multiple_of(STEP_EVERY_MS) {
            return Ok(());
        }
        if self.failures.is_some_and(|failures| failures > 0) && self.rng.chance(5) {
            self.outage_until_ms = now_ms + self.rng.below(8_000);
        }
        self.store.failures.set(if now_ms < self.outage_until_ms { 1_000 } else { self.failures.unwrap_or(0) });
        self.store.advance(now_ms);
        let mut nodes: Vec<_> = nodes.iter().map(|node| node.borrow_mut()).collect();
        let mut processes: Vec<&mut Process> = nodes.iter_mut().filter_map(|node| node.process.as_mut()).collect();
        processes.retain(|process| process.can_ship(now_ms));
        for process in processes.iter_mut().filter(|_| self.holds) {
            process.hold_for_backup(|progress| progress.shipped().map_or(LogIndex(0), |position| position.index));
        }
        for process in &processes {
            for (group, term) in process.groups_to_ship(shared) {
                let is_successor =
                    |other: &&mut Process| other.voters_if_leader(group).is_some() && other.term(group) > Some(term.0);
                let has_majority = !processes.iter().any(is_successor);
                let progress = self.ship(&LedReplica { process, group, term, now_ms, has_majority });
                for other in processes.iter().filter(|_| self.rng.chance(700)) {
                    let mut known = other.backup_progress(group).lock().expect("no step panics");
                    if progress.term >= known.term {
                        known.clone_from(&progress);
                    }
                }
            }
        }
        let group = GroupId(self.rng.between(0, self.groups.into()) as u32);
        if self.rng.chance(20) { self.check(group) } else { Ok(()) }
    }

    /// Takes some of a leader's steps. One that fails is taken again later.
    fn ship(&mut self, leader: &LedReplica<'_>) -> Progress {
        let (group, progress) = (leader.group, leader.process.backup_progress(leader.group));
        let known = || progress.lock().expect("no step panics");
        let (folder, objects, setting) = (self.folder(group), &self.store, &self.setting);
        let shipper = Shipper { leader, objects, folder, setting, progress, object_bytes: self.object_bytes };
        known().place = setting.place_hash();
        let is_new = known().term != leader.term;
        if is_new && shipper.catch_up().is_err() {
            return known().clone();
        }
        known().term = leader.term;
        if self.rng.chance(self.pace) {
            while shipper.ship_log() == Ok(true) {}
            if group == SYSTEM_GROUP && leader.has_majority {
                save_progress(leader.process, self.groups, objects);
            }
        }
        if shipper.is_base_due() && self.rng.chance(200) {
            drop(shipper.ship_base());
        }
        if is_new || self.rng.chance(30) {
            let wall_ms = leader.now_ms();
            self.surveyed_ms = self.surveyed_ms.max(wall_ms);
            drop(shipper.survey(wall_ms));
        }
        if let Some(Tail::Truncated(applied)) = leader.tail(None, 0) {
            self.applied_ms.entry((group, applied)).or_insert(leader.now_ms());
        }
        if self.rng.chance(150) {
            let (position, hash) = leader.process.state_for_backups(group);
            self.states.insert((group, leader.epoch(), position), hash);
        }
        let progress = known().clone();
        self.epochs.extend(progress.timeline().map(|(timeline, epoch)| ((group, timeline), epoch)));
        progress
    }
}

fn save_progress(process: &Process, groups: u32, objects: &dyn Objects) -> Option<()> {
    let mut saved = SavedProgress::read_or_default(objects).ok()?;
    all_groups(groups).for_each(|group| saved.update(process.backup_progress(group).lock().expect("no panic").clone()));
    saved.write(objects).ok()
}
