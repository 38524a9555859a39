//! The parameters of a run, which a seed decides before anything runs: the size of the cluster, the
//! speed of its parts, and which faults happen how often.

mod mix;
pub mod overrides;
mod parts;
mod workloads;

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_core::limits::VOTERS_MAX;
use drey_core::wire::outbox::OUTBOX_BYTES_MAX;

use crate::checkers::false_replies::FalseReply;
use crate::drills::Drill;
use crate::plan::overrides::Overrides;
use crate::rng::Rng;
use crate::run::{COMPLETED_MIN, SIMULATED_MS_MIN};

pub use parts::{ClientPlan, FaultWeights, NetworkPlan, StoragePlan, TargetedFaultPlan};
pub use workloads::WorkloadPlan;

/// The most shards of a node.
pub const SHARDS_MAX: u64 = 4;

/// The write speed of a fast disk.
const FAST_LOG_BYTES_PER_MS: u64 = 1 << 20;

/// From this number of clients on, a seed counts as dense: turns, frames and log writes are shared.
const DENSE_CLIENTS_MIN: usize = 80;

/// The parameters of a run. Rates without another unit are per mille.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all other random choices of the run.
    pub seed: u64,
    /// The seed that decided this plan. It differs from `seed` only if `--chance-of` is given.
    pub plan_seed: u64,
    /// The overrides from the command line.
    pub overrides: Overrides,
    /// The number of founding members: 3, 5, or 1 that others join.
    pub nodes: usize,
    /// Hosts without a member at first, on which new nodes can join.
    pub spares: usize,
    /// The average time between two membership changes.
    pub change_every_ms: u64,
    /// There are no membership changes before this time.
    pub changes_begin_ms: u64,
    /// The number of groups that hold buckets.
    pub groups: u32,
    /// The number of shards of each node at its first start.
    pub shards: Vec<u32>,
    /// The timing of Raft and of requests.
    pub timing: Timing,
    /// Several members often campaign in the same term.
    pub is_contended: bool,
    /// Segments are small, so that they are released, recycled and truncated all the time.
    pub log: LogLimits,
    /// In some seeds, messages are small, so that something can happen between two of them.
    pub transfer: TransferLimits,
    /// How often replicas are compared, and in parts of which size.
    pub scrub: ScrubLimits,
    /// The most members that may vote.
    pub voters_max: usize,
    /// The shortest time with faults.
    pub faults_ms: u64,
    /// Faults continue until this many operations have completed.
    pub completed_min: usize,
    /// The shortest simulated time of the run.
    pub simulated_ms_min: u64,
    /// The average time between two scheduled faults.
    pub fault_every_ms: u64,
    /// The average time between two changes of a wall clock; 0: never.
    pub wall_clocks_every_ms: u64,
    /// The average time between two requests to a node to transfer its leadership; 0: never.
    pub hand_over_every_ms: u64,
    /// The average time between two fillings of disks; 0: never.
    pub full_disks_every_ms: u64,
    /// Starts at another address.
    pub moves: u32,
    /// Restarts with another number of shards.
    pub reshard: u32,
    /// Starts of an older version.
    pub older: u32,
    /// Restarts that a power cut interrupts.
    pub die_at_start: u32,
    /// Restarts that end within their first writes.
    pub die_again: u32,
    /// Members lose their disks, in seeds with membership changes.
    pub disks_are_lost: bool,
    /// Members lose synced bits of their logs, in seeds with membership changes.
    pub bits_are_lost: bool,
    /// Some members that join never get a vote.
    pub read_replicas: bool,
    /// The run includes a scenario after the faults.
    pub scenarios: bool,
    /// The drill at the end of the run.
    pub drill: Option<Drill>,
    /// The network between nodes.
    pub network: NetworkPlan,
    /// Disks and stores.
    pub storage: StoragePlan,
    /// The clients.
    pub clients: ClientPlan,
    /// The operations and workloads of the clients that only some seeds have.
    pub workloads: WorkloadPlan,
    /// How likely each scheduled fault is, relative to the others.
    pub weights: FaultWeights,
    /// Faults that wait for a certain moment.
    pub targeted_faults: TargetedFaultPlan,
    /// Disks report writes as synced that are not. No seed decides this: it is for tests of the
    /// checkers.
    pub disks_lie: bool,
    /// Replies are changed before clients receive them. Only for tests of the checkers, too.
    pub false_reply: Option<FalseReply>,
    /// A minority of the nodes stays down when all other faults end.
    pub minority_stays_down: bool,
}

impl Plan {
    /// Draws the plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        let rng = &mut Rng::stream(seed, "plan", 0);
        let nodes = if rng.chance(350) { 5 } else { 3 };
        let tick_ms = *rng.pick(&[50, 100]);
        let mut plan = Plan {
            seed,
            plan_seed: seed,
            overrides: Overrides::default(),
            nodes,
            spares: 0,
            change_every_ms: 0,
            changes_begin_ms: 0,
            groups: rng.between(2, 4) as u32,
            shards: (0..nodes).map(|_| rng.between(1, SHARDS_MAX) as u32).collect(),
            timing: Timing {
                tick_ms,
                heartbeat_ticks: 1,
                election_ticks: *rng.pick(&[8, 10, 12]),
                leader_wait_ms: rng.between(200, 1_000),
                read_retry_ms: rng.between(150, 500),
                snapshot_ack_timeout_ms: rng.between(500, 2_000),
                snapshot_resume_timeout_ms: Rng::stream(seed, "transfer", 1).between(500, 20_000),
                join_timeout_ms: Rng::stream(seed, "places", 1).between(2_000, 8_000),
                // Without clock-based terms, traces are easier to read.
                clock_based_terms: Rng::stream(seed, "terms", 0).chance(350),
            },
            is_contended: false,
            log: LogLimits {
                segment_bytes: *rng.pick(&[32 << 10, 64 << 10, 128 << 10, 256 << 10]),
                segments_kept: rng.between(1, 3) as usize,
                catch_up_bytes_max: *Rng::stream(seed, "transfer", 2).pick(&[
                    0,
                    64 << 10,
                    LogLimits::default().catch_up_bytes_max,
                ]),
            },
            transfer: draw_transfer(seed),
            scrub: draw_scrub(seed),
            // Founders always vote. In some seeds, new members are read replicas until a
            // founder leaves.
            voters_max: if Rng::stream(seed, "votes", 0).chance(400) { nodes } else { VOTERS_MAX },
            faults_ms: 28_000,
            completed_min: COMPLETED_MIN,
            simulated_ms_min: SIMULATED_MS_MIN,
            fault_every_ms: rng.between(1_000, 5_000),
            wall_clocks_every_ms: if Rng::stream(seed, "walls", 1).chance(800) { 2_500 } else { 0 },
            hand_over_every_ms: 30_000,
            full_disks_every_ms: if Rng::stream(seed, "rooms", 1).chance(300) { 4_000 } else { 0 },
            reshard: 350,
            older: if Rng::stream(seed, "programs", 0).chance(300) { 500 } else { 0 },
            moves: if Rng::stream(seed, "places", 0).chance(300) { 400 } else { 0 },
            die_at_start: 120,
            die_again: *Rng::stream(seed, "second crashes", 0).pick(&[0, 200, 400]),
            disks_are_lost: true,
            bits_are_lost: true,
            read_replicas: false,
            scenarios: true,
            drill: None,
            network: NetworkPlan {
                latency_ms_max: rng.between(5, 30),
                loss: sometimes(rng, 80),
                duplication: sometimes(rng, 60),
                delay: sometimes(rng, 60),
                delay_ms_max: rng.between(20, 500),
                false_reports_every_ms: 20_000,
                outbox_bytes_max: draw_outbox(seed),
            },
            storage: StoragePlan {
                sync_ms_max: rng.between(0, 15),
                log_bytes_per_ms: FAST_LOG_BYTES_PER_MS,
                job_ms_max: rng.between(0, 15),
                slow_sync: sometimes(rng, 20),
                slow_job: sometimes(rng, 20),
                slow_ms_max: rng.between(150, 1_500),
                one_fails_in: 0,
                job_fails_in: draw_store_failures(seed),
                purge_keys_max: usize::MAX,
                changes_bytes_max: *Rng::stream(seed, "changes", 0).pick(&[3_000, 30_000, 1_000_000]),
            },
            clients: ClientPlan {
                clients: rng.between(5, 9) as usize,
                begin_ms: 0,
                think_ms_max: rng.between(60, 200),
                deadline_ms: (rng.between(200, 500), rng.between(600, 1_500)),
                reads: rng.between(250, 600) as u32,
                value_bytes_max: *rng.pick(&[40, 40, 300, 3_000]),
                floods: if Rng::stream(seed, "floods", 0).chance(30) { 12 } else { 0 },
                strays: 60,
                rereads: *Rng::stream(seed, "rereads", 0).pick(&[0, 300]),
                ttl_clients: 2,
                objects_max: usize::MAX,
                operations_max: usize::MAX,
            },
            workloads: WorkloadPlan::draw(seed),
            weights: FaultWeights {
                split: rng.below(4),
                one_way: rng.below(4),
                client_cut_off: rng.below(3),
                kill: rng.below(4),
                power_cut: 1 + rng.below(4),
                power_cut_of_all: rng.below(2),
                die_in_turn: 1 + rng.below(5),
                pause: rng.below(3),
                stall: rng.below(4),
                clog: rng.below(3),
                storm: rng.below(2),
            },
            targeted_faults: TargetedFaultPlan::default(),
            disks_lie: false,
            false_reply: None,
            minority_stays_down: rng.chance(250),
        };
        if rng.chance(500) {
            plan.spares = rng.between(1, 2) as usize;
            plan.change_every_ms = rng.between(500, 4_000);
            plan.shards.extend((0..plan.spares).map(|_| rng.between(1, SHARDS_MAX) as u32));
            // With membership changes, the nodes that are a minority now may not be one later.
            plan.minority_stays_down = false;
        }
        let syncs = &mut Rng::stream(seed, "syncs", 0);
        if syncs.chance(300) {
            plan.storage.one_fails_in = syncs.between(300, 3_000);
        }
        if plan.timing.clock_based_terms && Rng::stream(seed, "terms", 1).chance(600) {
            // Some of these seeds roll back disks: see `scenarios::rolled_back_disks`.
            plan.wall_clocks_every_ms = 0;
        }
        if plan.workloads.dropped_buckets > 0 {
            // A snapshot of a large table leaves thousands of keys to purge.
            let limits: &[usize] = if plan.workloads.tables > 0 { &[64] } else { &[4, 16, 64] };
            plan.storage.purge_keys_max = *Rng::stream(seed, "purges", 0).pick(limits);
        }
        if plan.workloads.large_writes > 0 {
            // Large writes need large segments and messages.
            plan.log = LogLimits::default();
            plan.transfer = TransferLimits::default();
        }
        plan.draw_targeted_faults();
        plan.draw_contention();
        plan.draw_density();
        plan.draw_single_founder();
        plan.draw_read_replicas();
        plan.draw_drill();
        plan.let_snapshots_finish();
        plan
    }

    /// Some seeds end with a drill. It needs stable leaders and the newest format.
    fn draw_drill(&mut self) {
        let rng = &mut Rng::stream(self.seed, "drills", 0);
        if self.is_contended || self.is_dense() || self.older > 0 {
            return;
        }
        self.drill = Drill::draw(rng);
        if let Some(drill) = self.drill {
            drill.prepare(self);
        }
    }

    /// Scrubs write to the log even in an idle cluster. If no entries were kept for others, the
    /// log would overtake every snapshot that is sent in the smallest chunks.
    fn let_snapshots_finish(&mut self) {
        if self.scrub.interval_ms > 0 && self.transfer.chunk_bytes <= 2 << 10 {
            self.log.catch_up_bytes_max = self.log.catch_up_bytes_max.max(64 << 10);
        }
    }

    /// In some seeds with membership changes, some members never get a vote. The others can be too
    /// few to lose one of them, so no disk is lost, and no scenario stops a minority of the
    /// members.
    fn draw_read_replicas(&mut self) {
        if self.spares > 0 && Rng::stream(self.seed, "replicas", 0).chance(120) {
            self.read_replicas = true;
            (self.disks_are_lost, self.bits_are_lost, self.scenarios) = (false, false, false);
        }
    }

    /// In some seeds, one node founds the cluster alone, and others join before anything is
    /// written, or while the first writes arrive.
    fn draw_single_founder(&mut self) {
        let rng = &mut Rng::stream(self.seed, "alone", 0);
        if !rng.chance(if self.is_contended { 400 } else { 120 }) {
            return;
        }
        self.nodes = 1;
        self.spares = 4;
        self.change_every_ms = rng.between(200, 1_000);
        self.shards = (0..self.hosts()).map(|_| rng.between(1, SHARDS_MAX) as u32).collect();
        self.changes_begin_ms = if rng.chance(500) { rng.below(10_000) } else { 0 };
        self.clients.begin_ms = rng.below(8_000);
        self.minority_stays_down = false;
    }

    /// In some seeds, faults wait for a certain moment.
    fn draw_targeted_faults(&mut self) {
        let rng = &mut Rng::stream(self.seed, "hunts", 0);
        if !rng.chance(400) {
            return;
        }
        self.targeted_faults = TargetedFaultPlan {
            leaders: *rng.pick(&[0, 300, 600, 900]),
            rivals: 800,
            unsettled: *rng.pick(&[0, 500]),
            configurations: if self.spares > 0 { 500 } else { 0 },
            leavers: 400,
        };
        if self.targeted_faults.leaders > 0 && rng.chance(500) {
            // Sends each entry of a new leader by itself, apart from the entries that it already
            // had.
            self.transfer.append_bytes_max = 1;
        }
        if self.spares > 0 && rng.chance(500) {
            self.change_every_ms = rng.between(50, 500);
        }
    }

    /// In some seeds, election timeouts are short and nodes restart quickly. So several members
    /// campaign in one term, and a node that loses power after a vote is asked for another one at
    /// once.
    fn draw_contention(&mut self) {
        let rng = &mut Rng::stream(self.seed, "contention", 0);
        if !rng.chance(150) {
            return;
        }
        self.is_contended = true;
        if self.spares == 0 && rng.chance(500) {
            self.spares = 2;
            self.shards.resize(self.hosts(), 1);
            self.change_every_ms = 1_000;
            self.minority_stays_down = false;
        }
        (self.timing.tick_ms, self.timing.election_ticks) = (*rng.pick(&[40, 60]), *rng.pick(&[3, 4]));
        self.fault_every_ms = rng.between(200, 1_000);
        self.change_every_ms = self.change_every_ms.min(1_000);
        self.network.latency_ms_max = rng.between(5, 15);
        (self.network.delay, self.network.delay_ms_max) = (rng.between(20, 100) as u32, rng.between(30, 300));
        self.network.false_reports_every_ms = rng.between(500, 3_000);
        self.storage.slow_ms_max = rng.between(150, 300);
        self.weights.die_in_turn = 12;
        self.weights.pause = 0;
    }

    /// In some seeds, there are so many clients that turns, frames and log writes are shared.
    fn draw_density(&mut self) {
        let rng = &mut Rng::stream(self.seed, "density", 0);
        if rng.chance(150) {
            self.clients.clients = rng.between(DENSE_CLIENTS_MIN as u64, DENSE_CLIENTS_MIN as u64 + 20) as usize;
            self.clients.think_ms_max = rng.between(5, 30);
            if rng.chance(200) {
                let bytes_per_ms = rng.between(300, 3_000);
                // With large writes, a slow disk would not complete any write for seconds.
                if self.workloads.large_writes == 0 {
                    self.storage.log_bytes_per_ms = bytes_per_ms;
                }
            }
            // The states of these seeds are large.
            self.transfer.chunk_bytes = TransferLimits::default().chunk_bytes;
            self.transfer.bytes_per_second = 0;
            self.scrub.part_bytes = ScrubLimits::default().part_bytes;
            (self.timing.tick_ms, self.timing.election_ticks) = (100, 10);
            // A slower store cannot keep up with so many clients. After the faults, it would lag
            // for as long as they lasted.
            self.storage.job_ms_max = self.storage.job_ms_max.min(4);
            self.storage.slow_job = self.storage.slow_job.min(3);
            self.network.latency_ms_max = self.network.latency_ms_max.min(20);
            // Large pages and values are left to seeds with fewer requests.
            (self.workloads.tables, self.workloads.invalid_requests) = (0, 0);
            // A store that always purges cannot keep up, either.
            self.storage.purge_keys_max = usize::MAX;
        }
    }

    /// Returns whether this seed has many clients.
    pub fn is_dense(&self) -> bool {
        self.clients.clients >= DENSE_CLIENTS_MIN
    }

    /// Returns the interval between the indexes at which the states of replicas are compared.
    /// Hashing a large state takes longer than everything else, and a difference does not
    /// disappear.
    pub fn compare_every(&self) -> u64 {
        let has_large_workload = self.clients.floods + self.workloads.tables + self.workloads.large_writes > 0;
        if self.is_dense() || has_large_workload || self.drill.is_some_and(Drill::has_large_state) { 32 } else { 1 }
    }

    /// Returns the number of hosts of nodes. They are numbered from 1.
    pub fn hosts(&self) -> usize {
        self.nodes + self.spares
    }
}

/// In some seeds, links have small send queues, as slow ones do.
fn draw_outbox(seed: u64) -> usize {
    let rng = &mut Rng::stream(seed, "outbox", 0);
    if rng.chance(100) { rng.between(1 << 10, 64 << 10) as usize } else { OUTBOX_BYTES_MAX }
}

/// In some seeds, stores report errors.
fn draw_store_failures(seed: u64) -> u64 {
    let rng = &mut Rng::stream(seed, "store failures", 0);
    if rng.chance(50) { rng.between(50, 500) } else { 0 }
}

/// In most seeds, replicas are compared all the time.
fn draw_scrub(seed: u64) -> ScrubLimits {
    let rng = &mut Rng::stream(seed, "scrub", 0);
    let interval_ms = if rng.chance(600) { rng.between(1_000, 6_000) } else { 0 };
    ScrubLimits { interval_ms, part_bytes: *rng.pick(&[8 << 10, 64 << 10, ScrubLimits::default().part_bytes]) }
}

fn draw_transfer(seed: u64) -> TransferLimits {
    let rng = &mut Rng::stream(seed, "transfer", 0);
    let TransferLimits { append_bytes_max, chunk_bytes, .. } = TransferLimits::default();
    TransferLimits {
        append_bytes_max: *rng.pick(&[append_bytes_max, 4 << 10, 1]),
        chunk_bytes: *rng.pick(&[chunk_bytes, 64 << 10, 16 << 10, 2 << 10]),
        bytes_per_second: *rng.pick(&[0, 0, 1 << 20, 256 << 10]),
    }
}

/// Returns 0 in some seeds, and a rate up to `max` in the others.
fn sometimes(rng: &mut Rng, max: u64) -> u32 {
    if rng.chance(350) { 0 } else { rng.between(1, max) as u32 }
}
