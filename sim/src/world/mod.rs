//! A world: its nodes and clients, which run as hosts of a driver, and the faults that hit them.

mod inspection;
mod link_faults;
mod membership;
mod quorum_loss;
mod round_faults;
mod scenario_faults;
pub mod shared;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use drey_core::{DiskSpace, GroupId, NodeId};

use crate::backups::Backups;
use crate::checkers::Violation;
use crate::checkers::judges::Judges;
use crate::clients::Clients;
use crate::clients::operator::{MEMBERS_WANTED_MIN, Operator};
use crate::driver::{Driver, DriverKind, Host, Net, drive};
use crate::faults::Fault;
use crate::faults::disk_space::AMPLE;
use crate::faults::network::{Cut, Network};
use crate::faults::schedule::{Action, FaultSchedule};
use crate::faults::targeted::TargetedFaults;
use crate::node::{CrashKind, Node};
use crate::plan::{NetworkPlan, Plan, StoragePlan};
use crate::rng::Rng;
use crate::timeline::{Event, EventKind, Topic, describe};
use crate::trace::{Text, Trace};
use crate::world::shared::Shared;

/// The length of a tick. Everything within a tick happens at the same simulated time.
pub const TICK_MS: u64 = 5;
/// The time between two marks of the trace.
const MARK_EVERY_MS: u64 = 500;

/// The state of a host's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Power {
    On,
    /// The node is down until this time.
    Off(u64),
    /// The host has no node.
    Spare,
}

/// The world.
pub struct World {
    driver: Box<dyn Driver>,
    plan: Rc<Plan>,
    /// The state that all hosts share.
    pub shared: Rc<RefCell<Shared>>,
    /// All nodes. Node `n` has index `n - 1`.
    pub nodes: Vec<Rc<RefCell<Node>>>,
    /// All clients.
    pub clients: Rc<RefCell<Clients>>,
    power: Vec<Power>,
    fault_schedule: FaultSchedule,
    targeted_faults: TargetedFaults,
    round_faults: round_faults::RoundFaults,
    link_faults: link_faults::LinkFaults,
    operator: Operator,
    pub(crate) backups: Option<Backups>,
    /// For each path from one host to another: the number of faults that cut it now.
    cuts: BTreeMap<(usize, usize), u32>,
    /// Whether faults happen.
    has_faults: Rc<Cell<bool>>,
    /// The cluster's epoch: how often it was recovered from a lost quorum.
    pub(crate) epoch: u64,
}

impl World {
    /// Creates the world of a plan.
    pub fn new(plan: Plan, kind: DriverKind, text: Text) -> World {
        let plan = Rc::new(plan);
        let network = Network::new(Rng::stream(plan.seed, "network", 0), plan.network, plan.hosts() + 1);
        let shared = Rc::new(RefCell::new(Shared::new(Trace::new(text), network)));
        shared.borrow_mut().judges = Judges::new(&plan);
        let clients = Rc::new(RefCell::new(Clients::new(&plan)));
        let new_node = |host| Rc::new(RefCell::new(Node::new(host, plan.clone())));
        let nodes: Vec<_> = (1..=plan.hosts()).map(new_node).collect();
        // Hosts are ordered by their numbers. The clients have the first one, `CLIENTS`.
        let mut hosts: Vec<Box<dyn Host>> =
            vec![Box::new(ClientsHost { clients: clients.clone(), shared: shared.clone() })];
        for node in &nodes {
            hosts.push(Box::new(NodeHost { node: node.clone(), shared: shared.clone() }));
        }
        World {
            driver: drive(kind, &plan, hosts),
            shared,
            nodes,
            clients,
            power: (1..=plan.hosts()).map(|host| if host <= plan.nodes { Power::On } else { Power::Spare }).collect(),
            operator: Operator::new(&plan),
            backups: Backups::draw(&plan),
            fault_schedule: FaultSchedule::new(plan.clone()),
            targeted_faults: TargetedFaults::new(&plan),
            round_faults: round_faults::RoundFaults::new(&plan),
            link_faults: link_faults::LinkFaults::new(&plan),
            cuts: BTreeMap::new(),
            has_faults: Rc::new(Cell::new(true)),
            epoch: 0,
            plan,
        }
    }

    /// Returns the simulated time.
    pub fn now_ms(&self) -> u64 {
        self.shared.borrow().now_ms
    }

    /// Runs until `done` returns true. Returns an error when an invariant is broken.
    pub fn run_until(&mut self, mut done: impl FnMut(&mut World) -> bool) -> Result<(), Violation> {
        while !done(self) {
            self.step()?;
        }
        Ok(())
    }

    /// Runs for some time. Returns an error when an invariant is broken.
    pub fn run_for(&mut self, length_ms: u64) -> Result<(), Violation> {
        let until_ms = self.now_ms() + length_ms;
        self.run_until(|world| world.now_ms() >= until_ms)
    }

    /// Runs one tick.
    fn step(&mut self) -> Result<(), Violation> {
        let now_ms = {
            let mut shared = self.shared.borrow_mut();
            shared.now_ms += TICK_MS;
            let now_ms = shared.now_ms;
            shared.trace.at(now_ms);
            if now_ms.is_multiple_of(MARK_EVERY_MS) {
                self.nodes.iter().for_each(|node| {
                    let node = node.borrow();
                    shared.trace.event(format_args!("disk of node {}: {:016x}", node.host(), node.disk_hash()));
                });
                shared.trace.mark();
            }
            now_ms
        };
        for action in self.fault_schedule.due(now_ms) {
            self.apply(action);
        }
        self.inject_targeted_faults(now_ms);
        self.inject_round_faults(now_ms);
        self.inject_link_faults(now_ms);
        self.operate(now_ms);
        self.start_due(now_ms);
        // The panic hook has already printed the panic.
        let stepped = catch_unwind(AssertUnwindSafe(|| self.driver.step(now_ms)));
        stepped
            .unwrap_or_else(|panic| Err(format!("a host panicked: {}", panic_message(&*panic))))
            .map_err(|seen| Violation::new("nothing panics", seen))?;
        self.check_promoted();
        if std::mem::take(&mut self.shared.borrow_mut().is_voter_alone) {
            // A wrong clock of the only voter would be a majority.
            self.correct_wall_clocks();
        }
        self.handle_crashes(now_ms);
        let mut shared = self.shared.borrow_mut();
        match (shared.violation(), &mut self.backups) {
            (Some(violation), _) => Err(violation.clone()),
            (None, Some(backups)) => backups.step(&self.nodes, &mut shared),
            (None, None) => Ok(()),
        }
    }

    /// Redirects a fault that would hit a host without a member to a host that has one.
    fn at_member(&self, action: Action) -> Action {
        let hosts = self.member_hosts();
        let at_member = |host: usize| match hosts.contains(&host) || hosts.is_empty() {
            true => host,
            false => hosts[host % hosts.len()],
        };
        match action {
            Action::Die(host, death) => Action::Die(at_member(host), death),
            Action::Doom(host, doom) => Action::Doom(at_member(host), doom),
            Action::Pause(host, length_ms) => Action::Pause(at_member(host), length_ms),
            Action::Stall(host, length_ms) => Action::Stall(at_member(host), length_ms),
            action => action,
        }
    }

    fn apply(&mut self, action: Action) {
        let action = self.at_member(action);
        self.shared.borrow_mut().trace.event(format_args!("act: {action:?}"));
        match action {
            Action::Cut(paths) => self.cut_all(paths),
            Action::Heal(paths) => self.heal_paths(paths),
            Action::Die(node, death) => {
                if self.power[node - 1] == Power::On {
                    let fault = if death == CrashKind::Kill { Fault::Killed } else { Fault::PowerCut };
                    self.shared.borrow_mut().record_fault(node, fault, format_args!("node {node}"));
                    self.take_down(node, death);
                }
            }
            Action::DieAll => {
                self.shared.borrow_mut().record_fault(None, Fault::PowerCutOfAll, format_args!(""));
                for node in 1..=self.plan.hosts() {
                    if self.power[node - 1] == Power::On {
                        self.take_down(node, CrashKind::PowerCut);
                    }
                }
            }
            Action::Doom(node, doom) => {
                let mut node = self.nodes[node - 1].borrow_mut();
                match &mut node.process {
                    Some(process) => process.doom = Some(doom),
                    None => node.doom = Some(doom),
                }
            }
            Action::Pause(number, length_ms) => {
                let mut shared = self.shared.borrow_mut();
                if let Some(process) = &mut self.nodes[number - 1].borrow_mut().process {
                    process.paused_until_ms = shared.now_ms + length_ms;
                    shared.record_fault(number, Fault::Paused, format_args!("node {number} for {length_ms} ms"));
                }
            }
            Action::SetWallClock(node, wrong_ms) => {
                // Only a minority of the clocks may be wrong.
                let may_err = self.voters().len() >= MEMBERS_WANTED_MIN && self.has_all_voters();
                let wrong_ms = if may_err { wrong_ms } else { 0 };
                for (number, other) in self.nodes.iter().enumerate() {
                    let wrong_ms = if number + 1 == node { wrong_ms } else { 0 };
                    if other.borrow_mut().set_wall_clock(wrong_ms) {
                        let mut shared = self.shared.borrow_mut();
                        shared.record_fault(
                            number + 1,
                            Fault::WallClockSet,
                            format_args!("node {}: {wrong_ms} ms off", number + 1),
                        );
                    }
                }
            }
            Action::Stall(number, length_ms) => {
                let until_ms = self.now_ms() + length_ms;
                if let Some(process) = &mut self.nodes[number - 1].borrow_mut().process {
                    process.stall(until_ms, CrashKind::PowerCut);
                }
            }
            Action::Fill(hosts, space) => hosts.into_iter().for_each(|host| self.set_disk_space(host, space)),
            Action::Clog(paths, until_ms) => {
                let mut shared = self.shared.borrow_mut();
                shared.network.clog(&paths, until_ms);
                shared.trace.timeline_event(|| {
                    let text = format!("waits until {until_ms} ms: {}", describe::paths(&paths));
                    Some(Event::new(None, Topic::Fault, text))
                });
            }
            Action::Loss(per_mille) => {
                let mut shared = self.shared.borrow_mut();
                shared.network.rates.loss = per_mille;
                shared.trace.timeline_event(|| {
                    Some(Event::new(None, Topic::Fault, format!("{per_mille} of 1000 datagrams are lost from now on")))
                });
            }
        }
    }

    /// Lets the targeted faults look at their group, and performs what they return.
    fn inject_targeted_faults(&mut self, now_ms: u64) {
        let Some(group) =
            self.targeted_faults.group.filter(|_| self.has_faults.get() || self.targeted_faults.is_scenario())
        else {
            return;
        };
        let faults = self.targeted_faults.due(now_ms, &self.replica_views(group));
        for (target, actions) in faults {
            if let Some((fault, host)) = target.fault() {
                self.shared.borrow_mut().record_fault(host, fault, format_args!("group {group}: {target:?}"));
            }
            actions.into_iter().for_each(|action| self.apply(action));
        }
    }

    fn cut_all(&mut self, paths: Vec<(usize, usize)>) {
        paths.iter().for_each(|&path| self.cut(path));
        self.record_paths("cut", EventKind::Cut(paths));
    }

    fn heal_paths(&mut self, paths: Vec<(usize, usize)>) {
        paths.iter().for_each(|&path| self.heal(path));
        self.record_paths("healed", EventKind::Healed(paths));
    }

    fn record_paths(&self, verb: &str, kind: EventKind) {
        self.shared.borrow_mut().trace.timeline_event(|| match &kind {
            EventKind::Cut(paths) | EventKind::Healed(paths) if !paths.is_empty() => {
                Some(Event::new(None, Topic::Fault, format!("{verb}: {}", describe::paths(paths))).with_kind(kind))
            }
            _ => None,
        });
    }

    fn cut(&mut self, (from, to): (usize, usize)) {
        *self.cuts.entry((from, to)).or_default() += 1;
        self.driver.cut(from, to);
        self.update_cuts(from, to);
    }

    fn heal(&mut self, (from, to): (usize, usize)) {
        let count = self.cuts.entry((from, to)).or_default();
        *count = count.saturating_sub(1);
        if *count == 0 {
            self.driver.heal(from, to);
        }
        self.update_cuts(from, to);
    }

    fn update_cuts(&mut self, from: usize, to: usize) {
        let is_cut = |path| self.cuts.get(&path).copied().unwrap_or_default() > 0;
        let (there, back) = (is_cut((from, to)), is_cut((to, from)));
        let kind = if there && back { Cut::BothWays } else { Cut::OneWay };
        let network = &mut self.shared.borrow_mut().network;
        network.set_cut(from, to, if there { kind } else { Cut::None });
        network.set_cut(to, from, if back { kind } else { Cut::None });
    }

    /// Makes the disk of a node hang: nothing that it writes from now on is synced before
    /// `until_ms`.
    pub fn hang_disk(&mut self, host: usize, until_ms: u64) {
        self.shared.borrow_mut().record_fault(host, Fault::DiskHangs, format_args!("host {host} until {until_ms} ms"));
        if let Some(process) = &mut self.nodes[host - 1].borrow_mut().process {
            process.disk_hangs_until_ms = until_ms;
        }
    }

    /// Sets the free disk space of a host.
    pub fn set_disk_space(&mut self, host: usize, space: DiskSpace) {
        self.nodes[host - 1].borrow_mut().set_disk_space(space, &mut self.shared.borrow_mut());
    }

    /// Separates the members that know a group's latest configuration from the others, as soon as
    /// both sides would have a quorum.
    pub fn partition_when_possible(&mut self, group: GroupId) {
        self.targeted_faults = TargetedFaults::for_scenario(&self.plan, group);
    }

    /// Returns whether [`World::partition_when_possible`] has separated the group.
    pub fn is_partitioned(&self) -> bool {
        self.targeted_faults.is_partitioned()
    }

    /// Ends all targeted faults.
    pub fn stop_targeted_faults(&mut self) {
        for (_, actions) in self.targeted_faults.stop() {
            actions.into_iter().for_each(|action| self.apply(action));
        }
    }

    /// Breaks the link from a host's node to another node.
    pub fn break_link(&mut self, host: usize, peer: NodeId) {
        if let Some(process) = &mut self.nodes[host - 1].borrow_mut().process {
            process.break_link(peer, &mut self.shared.borrow_mut());
        }
    }

    /// Cuts or heals all paths from other nodes to a host.
    pub fn block_incoming(&mut self, host: usize, is_blocked: bool) {
        let paths = self.paths_of(host).into_iter().filter(|path| path.1 == host).collect();
        if is_blocked { self.cut_all(paths) } else { self.heal_paths(paths) }
    }

    /// Delays everything that other nodes send to a host until `until_ms`.
    pub fn delay_incoming(&mut self, host: usize, until_ms: u64) {
        self.shared.borrow_mut().record_fault(host, Fault::LeaderHeldUp, format_args!("until {until_ms} ms"));
        let paths = self.paths_of(host).into_iter().filter(|path| path.1 == host).collect();
        self.apply(Action::Clog(paths, until_ms));
    }

    /// Isolates a host from all other nodes, but not from the clients, or connects it again.
    pub fn isolate(&mut self, host: usize, is_isolated: bool) {
        let paths = self.paths_of(host);
        if is_isolated { self.cut_all(paths) } else { self.heal_paths(paths) }
    }

    /// Returns all paths between a host and the other nodes.
    fn paths_of(&self, host: usize) -> Vec<(usize, usize)> {
        let others = (1..=self.plan.hosts()).filter(|&other| other != host);
        others.flat_map(|other| [(host, other), (other, host)]).collect()
    }

    fn take_down(&mut self, node: usize, death: CrashKind) {
        let now_ms = self.now_ms();
        self.driver.crash(node);
        let may_change = self.has_faults.get();
        self.nodes[node - 1].borrow_mut().die(death, may_change, &mut self.shared.borrow_mut());
        self.power[node - 1] = Power::Off(now_ms + self.fault_schedule.down_ms());
    }

    /// Starts the nodes that have been down for long enough.
    fn start_due(&mut self, now_ms: u64) {
        for node in 1..=self.plan.hosts() {
            if matches!(self.power[node - 1], Power::Off(until_ms) if now_ms >= until_ms) {
                self.power[node - 1] = Power::On;
                self.driver.start(node);
            }
        }
    }

    /// Takes down the nodes whose processes ended by themselves, in a turn or while they started.
    fn handle_crashes(&mut self, now_ms: u64) {
        for number in 0..self.plan.hosts() {
            if self.power[number] != Power::On || self.nodes[number].borrow().is_up() {
                continue;
            }
            let died = self.nodes[number].borrow().process.as_ref().and_then(|process| process.died);
            match died {
                Some(death) => self.take_down(number + 1, death),
                // It ended while it started, and its disk was already updated.
                None => self.power[number] = Power::Off(now_ms + self.fault_schedule.down_ms()),
            }
        }
    }

    /// Ends all faults. The nodes on these hosts stay down, if there are any.
    pub fn heal_all(&mut self, stay_down: &[usize]) {
        self.fault_schedule.stop();
        self.has_faults.set(false);
        let paths: Vec<_> = self.cuts.iter().filter(|(_, count)| **count > 0).map(|(path, _)| *path).collect();
        paths.iter().for_each(|&path| {
            self.cuts.insert(path, 1);
        });
        self.heal_paths(paths);
        let now_ms = self.now_ms();
        self.heal_links();
        self.shared.borrow_mut().network.unclog();
        self.shared.borrow_mut().network.in_order = true;
        self.shared.borrow_mut().network.rates = NetworkPlan { loss: 0, duplication: 0, delay: 0, ..self.plan.network };
        for node in 1..=self.plan.hosts() {
            if self.power[node - 1] == Power::Spare {
                continue;
            }
            if stay_down.contains(&node) {
                if self.power[node - 1] == Power::On {
                    self.take_down(node, CrashKind::PowerCut);
                }
                self.power[node - 1] = Power::Off(u64::MAX);
            } else if self.power[node - 1] != Power::On {
                self.power[node - 1] = Power::Off(now_ms);
            }
        }
        self.stop_faults();
    }

    /// Starts all nodes that are down.
    pub fn start_all(&mut self) {
        let now_ms = self.now_ms();
        for power in &mut self.power {
            if matches!(power, Power::Off(_)) {
                *power = Power::Off(now_ms);
            }
        }
    }

    /// Removes the remaining faults from the running processes.
    fn stop_faults(&mut self) {
        let now_ms = self.now_ms();
        let fast = StoragePlan { slow_sync: 0, slow_job: 0, ..self.plan.storage };
        let storage = StoragePlan { one_fails_in: 0, job_fails_in: 0, ..fast };
        for node in &self.nodes {
            let mut node = node.borrow_mut();
            node.stop_faults(storage);
            // The checks give a process time after its pause, so they must know when that has ended.
            node.process.iter_mut().for_each(|it| it.paused_until_ms = it.paused_until_ms.min(now_ms));
            node.set_disk_space(AMPLE, &mut self.shared.borrow_mut());
        }
    }
}

/// Returns the message of a panic.
fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default()
}

/// The host of a node.
struct NodeHost {
    node: Rc<RefCell<Node>>,
    shared: Rc<RefCell<Shared>>,
}

impl Host for NodeHost {
    fn start(&mut self) -> bool {
        self.node.borrow_mut().start(&mut self.shared.borrow_mut())
    }

    fn tick(&mut self, net: &mut dyn Net) {
        self.node.borrow_mut().tick(&mut self.shared.borrow_mut(), net);
    }
}

/// The host of all clients.
struct ClientsHost {
    clients: Rc<RefCell<Clients>>,
    shared: Rc<RefCell<Shared>>,
}

impl Host for ClientsHost {
    fn start(&mut self) -> bool {
        true
    }

    fn tick(&mut self, net: &mut dyn Net) {
        self.clients.borrow_mut().tick(&mut self.shared.borrow_mut(), net);
    }
}
