//! Decides when faults begin and end. They are drawn from the seed, and may overlap.

use std::collections::BTreeMap;
use std::rc::Rc;

use drey_core::DiskSpace;

use crate::faults::disk_space::{AMPLE, DiskSpaceSchedule};
use crate::faults::network::CLIENTS;
use crate::node::{CrashKind, CrashPoint, PlannedCrash};
use crate::plan::{FaultWeights, Plan};
use crate::rng::Rng;

/// A leader that collects the members' wall clocks has finished after this many election timeouts,
/// or does not lead any more.
const COUNTING_TIMEOUTS: u64 = 4;

/// The begin or the end of a fault. The trace hashes the `Debug` output, so the variants must keep
/// their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Cuts the given paths, each from one host to another.
    Cut(Vec<(usize, usize)>),
    /// Opens them again.
    Heal(Vec<(usize, usize)>),
    /// Ends the process of a node.
    Die(usize, CrashKind),
    /// Cuts the power of all nodes.
    DieAll,
    /// Ends the process of a node between two of its next effects.
    Doom(usize, PlannedCrash),
    /// Suspends the process of a node for a time in milliseconds.
    Pause(usize, u64),
    /// Makes the disk of a node hang for a time in milliseconds. Then the node loses power.
    Stall(usize, u64),
    /// Delays everything that is sent on these paths until the given time.
    Clog(Vec<(usize, usize)>, u64),
    /// Sets the rate of lost datagrams, in per mille.
    Loss(u32),
    /// Sets the free disk space of these nodes.
    Fill(Vec<usize>, DiskSpace),
    /// Sets the error of one node's wall clock, in milliseconds. All other wall clocks become
    /// right.
    SetWallClock(usize, i64),
}

/// Draws the faults of a run.
pub struct FaultSchedule {
    rng: Rng,
    wall_clocks_rng: Rng,
    next_wall_clock_ms: u64,
    is_wall_clock_wrong: bool,
    disk_space: DiskSpaceSchedule,
    plan: Rc<Plan>,
    next_ms: u64,
    scheduled: BTreeMap<(u64, u64), Action>,
    count: u64,
}

impl FaultSchedule {
    /// Creates the schedule of a plan.
    pub fn new(plan: Rc<Plan>) -> FaultSchedule {
        let mut rng = Rng::stream(plan.seed, "injector", 0);
        let next_ms = rng.between(0, 2 * plan.fault_every_ms);
        let mut wall_clocks_rng = Rng::stream(plan.seed, "walls", 0);
        let next_wall_clock_ms = if plan.wall_clocks_every_ms == 0 {
            u64::MAX
        } else {
            wall_clocks_rng.between(0, 2 * plan.wall_clocks_every_ms)
        };
        let disk_space = DiskSpaceSchedule::new(&plan);
        FaultSchedule {
            rng,
            wall_clocks_rng,
            next_wall_clock_ms,
            is_wall_clock_wrong: false,
            disk_space,
            plan,
            next_ms,
            scheduled: BTreeMap::new(),
            count: 0,
        }
    }

    /// Returns what begins or ends now.
    pub fn due(&mut self, now_ms: u64) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some(first) = self.scheduled.first_entry()
            && first.key().0 <= now_ms
        {
            actions.push(first.remove());
        }
        if now_ms >= self.next_ms {
            self.next_ms = now_ms + self.rng.between(50, 2 * self.plan.fault_every_ms);
            actions.extend(self.draw(now_ms));
        }
        if now_ms >= self.next_wall_clock_ms {
            actions.push(self.set_wall_clock(now_ms));
        }
        if let Some((hosts, space, until_ms)) = self.disk_space.due(now_ms) {
            self.schedule(until_ms, Action::Fill(hosts.clone(), AMPLE));
            actions.push(Action::Fill(hosts, space));
        }
        actions
    }

    /// Stops all faults.
    pub fn stop(&mut self) {
        self.scheduled.clear();
        self.next_ms = u64::MAX;
        // A wrong wall clock stays wrong.
        self.next_wall_clock_ms = u64::MAX;
        self.disk_space.stop();
    }

    /// Draws how long a node stays down.
    pub fn down_ms(&mut self) -> u64 {
        let soon = if self.plan.is_contended { 800 } else { 300 };
        match self.rng.chance(soon) {
            true if self.plan.is_contended => self.rng.between(5, 30),
            true => self.rng.between(5, 100),
            false => self.rng.between(100, 2_500),
        }
    }

    fn draw(&mut self, now_ms: u64) -> Option<Action> {
        let FaultWeights {
            split,
            one_way,
            client_cut_off,
            kill,
            power_cut,
            power_cut_of_all,
            die_in_turn,
            pause,
            stall,
            clog,
            storm,
        } = self.plan.weights;
        let weights =
            [split, one_way, client_cut_off, kill, power_cut, power_cut_of_all, die_in_turn, pause, stall, clog, storm];
        let all: u64 = weights.iter().sum();
        if all == 0 {
            return None;
        }
        let mut drawn = self.rng.below(all);
        let kind = weights.iter().position(|&weight| {
            let hit = drawn < weight;
            drawn = drawn.saturating_sub(weight);
            hit
        })?;
        let node = self.node();
        let is_alone = self.plan.hosts() == 1;
        Some(match kind {
            0 | 1 if is_alone => return None,
            0 => self.split(now_ms),
            1 => self.one_way(now_ms, node),
            2 => self.cut(now_ms, vec![(CLIENTS, node), (node, CLIENTS)]),
            3 => Action::Die(node, CrashKind::Kill),
            4 => Action::Die(node, CrashKind::PowerCut),
            5 => Action::DieAll,
            6 => {
                let death = if self.rng.chance(700) { CrashKind::PowerCut } else { CrashKind::Kill };
                let behind = *self.rng.pick(&[
                    CrashPoint::Anything,
                    CrashPoint::Write,
                    CrashPoint::FirstWrite,
                    CrashPoint::Promise,
                ]);
                let effects_max = if behind == CrashPoint::Promise { 40 } else { 400 };
                let stalls_ms = if self.rng.chance(500) { self.stall_ms() } else { 0 };
                Action::Doom(node, PlannedCrash { effects: self.rng.between(1, effects_max), behind, stalls_ms, death })
            }
            7 => Action::Pause(node, self.rng.between(100, 3_000)),
            8 => Action::Stall(node, self.stall_ms()),
            9 if is_alone => return None,
            9 => {
                let length_ms = self.length_ms();
                Action::Clog(self.one_way_paths(node), now_ms + length_ms)
            }
            _ => {
                let length_ms = self.rng.between(200, 2_000);
                self.schedule(now_ms + length_ms, Action::Loss(self.plan.network.loss));
                Action::Loss(self.rng.between(150, 600) as u32)
            }
        })
    }

    /// Sets one wall clock wrong by a second to some hours, and the next time right again. After
    /// that, all clocks stay right while a leader may still count the wrong value. Otherwise, it
    /// could count two.
    fn set_wall_clock(&mut self, now_ms: u64) -> Action {
        let counting_ms = COUNTING_TIMEOUTS * self.plan.timing.election_ms();
        self.is_wall_clock_wrong = !self.is_wall_clock_wrong;
        let at_least_ms = if self.is_wall_clock_wrong { 50 } else { counting_ms };
        self.next_wall_clock_ms =
            now_ms + self.wall_clocks_rng.between(at_least_ms, at_least_ms.max(2 * self.plan.wall_clocks_every_ms));
        let node = 1 + self.wall_clocks_rng.below(self.plan.nodes as u64) as usize;
        let wrong_ms = (1_000 << self.wall_clocks_rng.between(0, 14)) + self.wall_clocks_rng.between(0, 999) as i64;
        let sign = if self.is_wall_clock_wrong { *self.wall_clocks_rng.pick(&[1, -1]) } else { 0 };
        Action::SetWallClock(node, sign * wrong_ms)
    }

    fn node(&mut self) -> usize {
        1 + self.rng.below(self.plan.hosts() as u64) as usize
    }

    fn split(&mut self, now_ms: u64) -> Action {
        let mut nodes: Vec<usize> = (1..=self.plan.hosts()).collect();
        self.rng.shuffle(&mut nodes);
        let (one, other) = nodes.split_at(self.rng.between(1, self.plan.hosts() as u64 / 2) as usize);
        let paths = one.iter().flat_map(|&a| other.iter().flat_map(move |&b| [(a, b), (b, a)])).collect();
        self.cut(now_ms, paths)
    }

    fn one_way(&mut self, now_ms: u64, node: usize) -> Action {
        let paths = self.one_way_paths(node);
        self.cut(now_ms, paths)
    }

    /// Returns all paths to a node, all paths from it, or just one of them.
    fn one_way_paths(&mut self, node: usize) -> Vec<(usize, usize)> {
        let others = (1..=self.plan.hosts()).filter(|&other| other != node);
        let heard = self.rng.chance(500);
        let mut paths: Vec<_> = others.map(|other| if heard { (other, node) } else { (node, other) }).collect();
        if self.rng.chance(400) {
            paths.truncate(1);
        }
        paths
    }

    /// Draws how long a disk hangs before its machine loses power.
    fn stall_ms(&mut self) -> u64 {
        self.rng.between(10, 600)
    }

    fn length_ms(&mut self) -> u64 {
        if self.rng.chance(800) { self.rng.between(100, 1_500) } else { self.rng.between(1_500, 5_000) }
    }

    fn cut(&mut self, now_ms: u64, paths: Vec<(usize, usize)>) -> Action {
        let length_ms = self.length_ms();
        self.schedule(now_ms + length_ms, Action::Heal(paths.clone()));
        Action::Cut(paths)
    }

    /// Schedules an action.
    pub fn schedule(&mut self, at_ms: u64, action: Action) {
        self.count += 1;
        self.scheduled.insert((at_ms, self.count), action);
    }
}
