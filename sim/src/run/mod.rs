//! Runs a plan from the first tick to the last check, once or twice. Two runs of the same plan must
//! not differ.

mod backups;
pub mod report;

use drey_core::format::FORMAT;
use drey_core::operation::Operation;
use drey_core::placement::all_groups;
use drey_core::system::SystemWrite;

use crate::checkers::false_replies::FalseReply;
use crate::checkers::history::ObjectId;
use crate::checkers::quiescence;
use crate::checkers::{Violation, check_history, expiry};
use crate::clients::Task;
use crate::clients::operator::address_of;
use crate::driver::DriverKind;
use crate::faults::Faults;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::scenarios::{Scenario, add_puts, links};
use crate::timeline::Timeline;
use crate::trace::coverage::Coverage;
use crate::trace::{Mark, Text, first_difference};
use crate::world::World;

/// The least simulated time, completed operations and kinds of faults of a run that counts.
pub const SIMULATED_MS_MIN: u64 = 30_000;
/// See [`SIMULATED_MS_MIN`].
pub const COMPLETED_MIN: usize = 500;
/// See [`SIMULATED_MS_MIN`].
pub const FAULT_KINDS_MIN: usize = 3;
/// Faults continue until enough operations have completed, but not longer than this.
const FAULTS_MS_MAX: u64 = 150_000;
/// How long it may take after healing until every group answers through every running node.
const RECOVERY_MS_MAX: u64 = 20_000;
/// How long membership changes may take after healing. The place of a node that never arrives is
/// freed only after one leader has waited for it for up to eight seconds, and leaders may change
/// meanwhile.
const MEMBERS_MS_MAX: u64 = 40_000;
/// How long it may take after that until all waiting clients are served. Keys and leases must expire
/// meanwhile, which a wrong clock can delay.
const SERVICE_MS_MAX: u64 = 20_000 + expiry::LATE_AFTER_FAULTS_MS_MAX;
const SERVED: &str = "after the faults, whoever waits is served";
/// How long a node refuses writes.
const PAUSE_MS: u64 = 300;
/// How long there are only reads, and how late their replies may be.
const QUIET_READS_MS: u64 = 1_500;
const QUIET_READS_LATE_MS_MAX: u64 = 10_000;
/// How long the cluster is idle at the end.
const QUIET_MS: u64 = 1_000;
/// The number of segments that a shard may have besides those that it keeps: one is being prepared.
const EXTRA_SEGMENTS_MAX: usize = 1;
/// How long replicas may take to become equal.
const CONVERGENCE_MS_MAX: u64 = 30_000;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The seed's plan, including overrides.
    pub plan: Plan,
    /// The driver.
    pub driver: DriverKind,
    /// The first broken invariant, if any.
    pub verdict: Result<(), Violation>,
    /// The number of nodes at the start.
    pub nodes: usize,
    /// The simulated time at the end.
    pub simulated_ms: u64,
    /// Operations with a known outcome, not counting refused ones.
    pub completed: usize,
    /// All operations.
    pub operations: usize,
    /// The faults that took effect.
    pub faults: Faults,
    /// How often each kind of message, request, error and event occurred.
    pub coverage: Coverage,
    /// The number of elections that were won.
    pub elections: usize,
    /// How many states of replicas were compared with one of another node.
    pub states_compared: u64,
    /// The time from the end of the faults until every group answered.
    pub recovery_ms: u64,
    /// The number of events in the trace.
    pub events: u64,
    /// The hash of all events.
    pub hash: u64,
    /// The hash at regular intervals.
    pub marks: Vec<Mark>,
    /// The last lines of the trace, if [`Text::Last`] asked for them.
    pub lines: Vec<String>,
    /// The timeline, if [`Text::Timeline`] asked for one.
    pub timeline: Timeline,
}

impl Report {
    /// Returns whether the run did enough to count. A run that does hardly anything proves little.
    pub fn counts(&self) -> bool {
        self.simulated_ms >= SIMULATED_MS_MIN
            && self.completed >= COMPLETED_MIN
            && self.faults.kinds() >= FAULT_KINDS_MIN
    }
}

/// Runs a seed once.
pub fn run(seed: u64, driver: DriverKind, text: Text) -> Report {
    run_plan(&Plan::draw(seed), driver, text)
}

/// Runs a plan once.
pub fn run_plan(plan: &Plan, driver: DriverKind, text: Text) -> Report {
    let nodes = plan.nodes;
    // Discards what earlier runs of this thread have reached.
    #[cfg(feature = "mutations")]
    drey_core::mutation::take_reached();
    #[cfg(feature = "mutations")]
    let _mutated = plan.overrides.mutate();
    let _knobs = plan.turn_knobs();
    let mut world = World::new(plan.clone(), driver, text);
    let mut recovery_ms = 0;
    let verdict = run_phases(&mut world, plan, &mut recovery_ms);
    let broken_ms = world.now_ms();
    let verdict = verdict.map_err(|violation| Violation { at_ms: violation.at_ms.or(Some(broken_ms)), ..violation });
    let history = world.clients.borrow_mut().finish();
    let verdict = verdict.and_then(|()| check_history(&history)).and_then(|()| {
        let clients = world.clients.borrow();
        expiry::check(&clients.ttl_keys)?;
        clients.workloads.iter().try_for_each(|workload| workload.check())
    });
    let mut shared = world.shared.borrow_mut();
    shared.trace.mark();
    shared.coverage.outcomes = shared.judges.tally();
    #[cfg(feature = "mutations")]
    shared.coverage.reached(drey_core::mutation::take_reached());
    Report {
        seed: plan.plan_seed,
        plan: plan.clone(),
        driver,
        verdict,
        nodes,
        simulated_ms: shared.now_ms,
        completed: world.clients.borrow().completed,
        operations: history.operations.len() + world.clients.borrow().workload_calls,
        faults: shared.faults.clone(),
        coverage: shared.coverage.clone(),
        elections: shared.cluster_checker.elections(),
        states_compared: shared.cluster_checker.states_compared(),
        recovery_ms,
        events: shared.trace.events(),
        hash: shared.trace.hash(),
        marks: shared.trace.marks().to_vec(),
        lines: shared.trace.lines().map(str::to_owned).collect(),
        timeline: shared.trace.timeline(),
    }
}

/// Runs a seed twice.
pub fn run_twice(seed: u64, driver: DriverKind) -> Report {
    run_plan_twice(&Plan::draw(seed), driver)
}

/// Runs a plan twice. The second run must repeat every event in the same order, and every byte on
/// the disks.
pub fn run_plan_twice(plan: &Plan, driver: DriverKind) -> Report {
    let mut report = run_plan(plan, driver, Text::None);
    if report.verdict.is_ok() {
        let again = run_plan(plan, driver, Text::None);
        if let Some((one, other)) = first_difference(&report.marks, &again.marks) {
            let seen = format!("the second run of the seed differs at {one:?}, which is {other:?}");
            report.verdict = Err(Violation::new("the same inputs give the same outputs", seen));
        }
    }
    report
}

/// Runs all phases: faults, healing, recovery, an optional scenario, convergence, an optional
/// drill, and the last checks.
fn run_phases(world: &mut World, plan: &Plan, recovery_ms: &mut u64) -> Result<(), Violation> {
    world.run_until(|world| {
        let enough = world.clients.borrow().completed >= plan.completed_min;
        world.now_ms() >= if enough { plan.faults_ms } else { FAULTS_MS_MAX }
    })?;
    let stay_down = nodes_that_stay_down(plan);
    world.clients.borrow_mut().is_drawing = false;
    world.heal_all(&stay_down);
    let healed_ms = world.now_ms();
    await_membership(world)?;
    add_probes(world, &stay_down);
    finish_tasks(world, "progress after healing", RECOVERY_MS_MAX)?;
    *recovery_ms = world.now_ms() - healed_ms;
    await_late_removal(world)?;
    world.clients.borrow_mut().add_ttl_probes();
    let serving: Vec<usize> = world.member_hosts().into_iter().filter(|host| !stay_down.contains(host)).collect();
    world.clients.borrow_mut().add_reachability_reads(&serving);
    finish_tasks(world, "progress after healing", RECOVERY_MS_MAX)?;
    // A proposal of the format can be lost, and the next one needs the members that stay down.
    let can_raise_format = stay_down.is_empty()
        || world.shared.borrow().exchange.members.values().any(|members| members.format() >= FORMAT);
    // This false reply fails each read and each release of a lock, so its clients would wait forever.
    if can_raise_format && plan.false_reply != Some(FalseReply::TwoHolders) {
        serve_waiting_clients(world)?;
    }
    links::await_readiness(world, &serving)?;
    if stay_down.is_empty() {
        links::run(world, plan)?;
    }
    let is_last_scenario = stay_down.is_empty() && crate::scenarios::regions::run(world, plan)?;
    if !is_last_scenario && let Some(scenario) = Scenario::draw(plan) {
        scenario.run(world, plan)?;
    }
    world.start_all();
    if Rng::stream(plan.seed, "pauses", 0).chance(200) {
        pause_writes(world, plan)?;
    }
    read_without_writes(world)?;
    await_convergence(world, plan)?;
    check_format(world)?;
    add_final_object_reads(world);
    world.clients.borrow_mut().add_final_ttl_reads();
    world.clients.borrow_mut().add_final_workload_reads();
    finish_tasks(world, "progress after healing", RECOVERY_MS_MAX)?;
    backups::finish(world)?;
    if let Some(drill) = plan.drill {
        drill.run(world, plan)?;
        await_convergence(world, plan)?;
    }
    quiescence::begin(world, plan);
    let quiet_ms = world.now_ms() + QUIET_MS;
    world.run_until(|world| world.now_ms() >= plan.simulated_ms_min.max(quiet_ms))?;
    check_purges(world, plan)?;
    check_idle(world, plan)?;
    quiescence::await_silence(world, plan)?;
    check_stores(world, plan)?;
    check_logs(world, plan)
}

fn nodes_that_stay_down(plan: &Plan) -> Vec<usize> {
    if !plan.minority_stays_down {
        return Vec::new();
    }
    let mut nodes: Vec<usize> = (1..=plan.nodes).collect();
    Rng::stream(plan.seed, "minority", 0).shuffle(&mut nodes);
    nodes.truncate((plan.nodes - 1) / 2);
    nodes
}

/// Finishes the removal of a member, if its request was still under way when the members had settled.
fn await_late_removal(world: &mut World) -> Result<(), Violation> {
    let is_leaving = |world: &World| world.latest_members().is_some_and(|it| it.iter().any(|it| it.leaving.is_some()));
    let until_ms = world.now_ms() + MEMBERS_MS_MAX;
    world.run_until(|world| !is_leaving(world) || world.now_ms() >= until_ms)?;
    await_membership(world)
}

/// Runs until every group has finished all membership changes.
pub fn await_membership(world: &mut World) -> Result<(), Violation> {
    if !world.may_change_members() {
        return Ok(());
    }
    let until_ms = world.now_ms() + MEMBERS_MS_MAX;
    world.run_until(|world| world.is_settled() || world.now_ms() >= until_ms)?;
    if world.is_settled() {
        return Ok(());
    }
    let seen = format!("not within {MEMBERS_MS_MAX} ms: {}", world.describe_members());
    Err(Violation::new("every group follows the members", seen))
}

/// Adds a put and a read in each group through each running node.
fn add_probes(world: &mut World, stay_down: &[usize]) {
    let hosts = world.member_hosts();
    let mut clients = world.clients.borrow_mut();
    for bucket in clients.keyspace.buckets.clone() {
        for node in hosts.iter().copied().filter(|node| !stay_down.contains(node)) {
            let object = clients.keyspace.add_object(bucket.clone(), &[format!("probe-{node}")]);
            clients.add_task(Task::Put(object, node));
            clients.add_task(Task::Read(object, Some(node)));
        }
    }
}

/// Runs until each client of a workload has what it waits for, and no node has a call left.
fn serve_waiting_clients(world: &mut World) -> Result<(), Violation> {
    if !world.shared.borrow().format_is_raised {
        // An older member makes the cluster refuse most of these clients.
        return Ok(());
    }
    let until_ms = world.now_ms() + SERVICE_MS_MAX;
    let mut unserved = None;
    add_moves(world);
    world.clients.borrow_mut().wind_down(true);
    world.run_until(|world| {
        let of_node = |host: usize| world.nodes[host - 1].borrow().process.as_ref()?.unanswered_call();
        unserved = world.clients.borrow().unserved().or_else(|| world.member_hosts().into_iter().find_map(of_node));
        unserved.is_none() || world.now_ms() >= until_ms
    })?;
    world.clients.borrow_mut().wind_down(false);
    match unserved {
        Some(unserved) => Err(Violation::new(SERVED, format!("not within {SERVICE_MS_MAX} ms: {unserved}"))),
        None => finish_tasks(world, "progress after healing", RECOVERY_MS_MAX),
    }
}

/// Writes the new address of each member that has moved, as its peers would.
fn add_moves(world: &mut World) {
    for host in world.member_hosts() {
        let address = world.shared.borrow().exchange.addresses.get(&host).cloned();
        if let Some(address) = address.filter(|address| *address != address_of(host)) {
            let member = world.id_of(host);
            world.clients.borrow_mut().add_task(Task::System(SystemWrite::Move { member, address }));
        }
    }
}

/// Makes a node refuse writes for a moment, as it does before it joins another cluster, and then
/// accept them again.
fn pause_writes(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let hosts = world.member_hosts();
    let paused = *Rng::stream(plan.seed, "pauses", 1).pick(&hosts);
    let now_ms = world.now_ms();
    for (number, is_paused) in [(0, true), (1, false)] {
        let task = Task::Tell(paused, Operation::PauseWrites(is_paused), PAUSE_MS);
        world.clients.borrow_mut().add_task_at(now_ms + number * PAUSE_MS, task);
    }
    world.run_until(|world| world.now_ms() >= now_ms + 2 * PAUSE_MS)?;
    add_puts(world, hosts.into_iter());
    finish_tasks(world, "writes go on after a pause", RECOVERY_MS_MAX)
}

/// Reads from every node while there are no writes. Reads must not depend on writes.
fn read_without_writes(world: &mut World) -> Result<(), Violation> {
    let hosts = world.member_hosts();
    let begin_ms = world.now_ms();
    {
        let mut clients = world.clients.borrow_mut();
        for bucket in clients.keyspace.buckets.clone() {
            let object = clients.keyspace.add_object(bucket, &["quiet".to_owned()]);
            for (number, &host) in hosts.iter().enumerate() {
                let at_ms = begin_ms + QUIET_READS_MS * number as u64 / hosts.len() as u64;
                clients.add_task_at(at_ms, Task::Read(object, Some(host)));
            }
        }
    }
    finish_tasks(world, "reads need no writes", QUIET_READS_MS + QUIET_READS_LATE_MS_MAX)
}

fn add_final_object_reads(world: &mut World) {
    let mut clients = world.clients.borrow_mut();
    for object in 0..clients.keyspace.objects.len() {
        clients.add_task(Task::Read(ObjectId(object), None));
    }
}

/// Runs until all tasks of the clients are done.
pub fn finish_tasks(world: &mut World, invariant: &'static str, within_ms: u64) -> Result<(), Violation> {
    let until_ms = world.now_ms() + within_ms;
    world.run_until(|world| world.clients.borrow().is_done() || world.now_ms() >= until_ms)?;
    let clients = world.clients.borrow();
    if clients.is_done() {
        return Ok(());
    }
    Err(Violation::new(invariant, format!("not done within {within_ms} ms: {}", clients.describe())))
}

/// Runs until all replicas of each group have applied the same entries and have equal states.
fn await_convergence(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CONVERGENCE_MS_MAX;
    let mut states = Vec::new();
    let mut equal = false;
    world.run_until(|world| {
        if world.now_ms().is_multiple_of(100) {
            states = group_states(world, plan);
            equal = states.iter().all(|state| {
                state.len() == world.member_hosts().len()
                    && state.iter().all(|(_, applied, hash)| (*applied, *hash) == (state[0].1, state[0].2))
            });
        }
        equal || world.now_ms() >= until_ms
    })?;
    if equal {
        return Ok(());
    }
    let seen = format!("not within {CONVERGENCE_MS_MAX} ms; (node, applied, hash) of each group: {states:?}");
    Err(Violation::new("replicas converge", seen))
}

/// Runs until the cluster uses the newest format that all members support.
fn check_format(world: &mut World) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CONVERGENCE_MS_MAX;
    let mut formats = Vec::new();
    let mut is_raised = false;
    world.run_until(|world| {
        let shared = world.shared.borrow();
        let format = |host: &usize| {
            let (supported, known) = (shared.formats.get(host), shared.exchange.members.get(host));
            (supported.map_or(0, |(format, _)| *format), known.map_or(0, |members| members.format()))
        };
        formats = world.member_hosts().iter().map(format).collect();
        let supported = formats.iter().map(|(supported, _)| *supported).min().unwrap_or_default();
        is_raised = supported < FORMAT || formats.iter().all(|(_, used)| *used == supported);
        is_raised || shared.now_ms >= until_ms
    })?;
    if is_raised {
        return Ok(());
    }
    let seen = format!("not within {CONVERGENCE_MS_MAX} ms; (spoken, used) of each member: {formats:?}");
    Err(Violation::new("the cluster uses what all members speak", seen))
}

/// Runs until every replica has purged all dropped buckets.
fn check_purges(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CONVERGENCE_MS_MAX;
    let mut purging = None;
    world.run_until(|world| {
        purging = world.nodes.iter().find_map(|node| {
            let node = node.borrow();
            let process = node.process.as_ref()?;
            let group = all_groups(plan.groups).find(|&group| process.is_purging(group))?;
            Some(format!("node {} group {group}, not within {CONVERGENCE_MS_MAX} ms", node.id()))
        });
        purging.is_none() || world.now_ms() >= until_ms
    })?;
    purging.map_or(Ok(()), |seen| Err(Violation::new("what was dropped is purged", seen)))
}

/// Runs until no node has unfinished work. Whatever remains forever was forgotten.
fn check_idle(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    // A partial snapshot is kept until its sender must have given up.
    let within_ms = CONVERGENCE_MS_MAX + 2 * plan.timing.snapshot_resume_timeout_ms;
    let until_ms = world.now_ms() + within_ms;
    let mut unfinished = None;
    world.run_until(|world| {
        unfinished = world.nodes.iter().find_map(|node| {
            let node = node.borrow();
            // A node that has left repeats its patient calls until their deadlines.
            let process = node
                .process
                .as_ref()
                .filter(|process| node.member().is_some() || process.unanswered_call().is_none())?;
            Some(format!("node {}: {}", node.id(), process.unfinished()?))
        });
        unfinished.is_none() || world.now_ms() >= until_ms
    })?;
    unfinished.map_or(Ok(()), |seen| Err(Violation::new("a calm cluster comes to rest", seen)))
}

/// Checks the store of every replica once more, because nothing may have looked at it since its
/// last change.
fn check_stores(world: &World, plan: &Plan) -> Result<(), Violation> {
    for host in world.member_hosts() {
        let node = world.nodes[host - 1].borrow();
        let Some(process) = &node.process else { continue };
        for group in all_groups(plan.groups) {
            process.check_memory(group)?;
            process.check_stray_keys(group)?;
            process.audit(group)?;
            process.check_contents(group, &world.shared.borrow())?;
        }
    }
    Ok(())
}

/// Runs until the logs are short. Elections and attestations still write a little, so one more
/// segment may be about to be released.
fn check_logs(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    let until_ms = world.now_ms() + CONVERGENCE_MS_MAX;
    let mut long = None;
    world.run_until(|world| {
        long = long_log(world, plan);
        long.is_none() || world.now_ms() >= until_ms
    })?;
    long.map_or(Ok(()), |seen| Err(Violation::new("the log is bounded", seen)))
}

fn long_log(world: &World, plan: &Plan) -> Option<String> {
    world.nodes.iter().find_map(|node| {
        let node = node.borrow();
        let (segments, shards) = (node.segments(), node.shards() as usize);
        let kept = plan.log.segments_kept;
        let is_long = segments > shards * (kept + EXTRA_SEGMENTS_MAX);
        is_long.then(|| format!("node {}: {segments} segments of {shards} shards, {kept} each to keep", node.id()))
    })
}

/// Returns for each group the running nodes with their applied indexes and state hashes.
fn group_states(world: &World, plan: &Plan) -> Vec<Vec<(u64, u64, u64)>> {
    let state = |group| {
        let nodes = world.nodes.iter().map(|node| node.borrow());
        nodes
            .filter_map(|node| {
                // Only members count.
                node.member()?;
                node.process.as_ref().map(|process| {
                    let (applied, hash) = process.state(group);
                    (node.id().0, applied, hash)
                })
            })
            .collect()
    };
    all_groups(plan.groups).map(state).collect()
}
