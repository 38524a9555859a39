//! Drills: fixed series of requests with known replies. Each takes an idle cluster to limits or
//! into histories that random clients never reach. Some seeds run one after their last reads.
//!
//! Afterwards, a node loses power, and all replicas must become equal again. So whatever a drill
//! has built up is also replayed from a log, loaded from a store, and compared.
//!
//! `README.md` in this folder lists what each drill checks.

mod administration;
mod buckets;
mod cached_replies;
mod client;
mod clocks;
mod cluster_control;
mod damage;
mod divergence;
mod expiry;
mod forged_messages;
mod invalid_requests;
mod keys;
mod lagging_follower;
mod large_copy;
mod leader_ranks;
mod leases;
mod members;
mod overload;
mod rare_operations;
mod recovery;
mod replacement;
mod snapshots;
mod stalls;
mod steady_use;
mod values;

use clap::ValueEnum;
use drey_core::config::{LogLimits, ScrubLimits, TransferLimits};
use drey_core::wire::outbox::OUTBOX_BYTES_MAX;

use crate::checkers::Violation;
use crate::faults::Fault;
use crate::faults::disk_space::AMPLE;
use crate::faults::network::CLIENTS;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::World;
use client::{DrillClient, Stop};
use rare_operations::{access, large_operations, rare_operations, rare_refusals};

/// The memory for recent changes in drills with real sizes.
const CHANGES_BYTES_MAX: usize = 16 << 20;

/// A drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Drill {
    /// A bucket has more keys than one step deletes, or one request counts.
    ManyKeys,
    /// More keys expire at once than one entry removes.
    ManyExpiries,
    /// A group gets as many buckets as it can have.
    ManyBuckets,
    /// A cluster gets as many identities as it can have.
    ManyIdentities,
    /// More scans are open than a shard has views.
    ManyScans,
    /// More requests arrive than a shard can hold.
    ManyRequests,
    /// More watches wait than a shard can hold.
    ManyWatches,
    /// More bytes are written at once than a leader accepts.
    ManyBytes,
    /// More keys change at once than the store takes in one batch.
    ManyChanges,
    /// Values and replies reach their largest size.
    LargeValues,
    /// Kept replies reach the limits of sessions and idempotency keys.
    LargeReplies,
    /// Archived keys are restored, and their bucket gets another name.
    Restores,
    /// Requests are invalid in many ways.
    Mistakes,
    /// Settings and free space change while the nodes run.
    Settings,
    /// The cluster is without power for more than a day.
    NextDay,
    /// Nodes would have to start without some of their files.
    MissingFiles,
    /// A follower loses entries that it has acknowledged.
    ForgetfulFollower,
    /// All replicas differ from each other.
    NoMajority,
    /// Peers and new nodes make wrong claims about the members.
    FalseMembers,
    /// More nodes join than a leader waits for.
    ManyJoins,
    /// More buckets come and go than a group remembers.
    PassingBuckets,
    /// A bucket has more bytes than one request may delete.
    LargeBucket,
    /// Outdated messages arrive.
    LateMessages,
    /// Pages of scans arrive around their deadlines.
    LatePages,
    /// Leaders change while a store is stuck in a scrub.
    StalledComparison,
    /// A log disk hangs while a snapshot is installed.
    HangingInstallation,
    /// A member needs two large snapshots of one leader.
    TwoSnapshots,
    /// A snapshot takes more than ten minutes, while another member waits for its own.
    SlowHealing,
    /// All disks but one are rolled back, twice.
    LostHistories,
    /// A leader contradicts an entry of its own term.
    Contradiction,
    /// A store is lost after a lost quorum.
    TwoLosses,
    /// All wall clocks are set, and all nodes restart later.
    CorrectedClocks,
    /// A scan, a session and a watch are used for longer than they may be idle.
    SteadyUse,
    /// A snapshot takes longer than its timeouts. Another one takes longer than the log lasts.
    SlowSnapshot,
    /// Each write is read at once at a follower that lags.
    LaggingFollower,
}

/// The drills about everyday events. They are cheap, so each is drawn as often as all others
/// together, or twice as often.
const FREQUENT: &[Drill] =
    &[Drill::CorrectedClocks, Drill::SteadyUse, Drill::SlowSnapshot, Drill::LaggingFollower, Drill::LaggingFollower];

impl Drill {
    /// Draws a drill, or none. Those that move much data take long to simulate, and are rarer.
    pub fn draw(rng: &mut Rng) -> Option<Drill> {
        if !rng.chance(100) {
            return rng.chance(550).then(|| *rng.pick(FREQUENT));
        }
        let is_slow = rng.chance(200);
        let mut drills = Drill::value_variants().to_vec();
        drills.retain(|drill| drill.is_slow() == is_slow && !FREQUENT.contains(drill));
        Some(*rng.pick(&drills))
    }

    fn is_slow(self) -> bool {
        use Drill::*;
        matches!(self, ManyRequests | ManyWatches | ManyBytes | ManyChanges | LargeValues | LargeReplies)
            || matches!(self, PassingBuckets | LargeBucket | TwoSnapshots | SlowHealing)
    }

    /// Returns whether the drill needs the segments and messages of a real cluster.
    fn needs_real_sizes(self) -> bool {
        use Drill::*;
        !matches!(self, NextDay | MissingFiles | ForgetfulFollower | FalseMembers | LateMessages)
            && !FREQUENT.contains(&self)
    }

    /// Returns whether hashing the state after each entry would take long.
    pub fn has_large_state(self) -> bool {
        self.needs_real_sizes() || self == Drill::SteadyUse
    }

    /// Changes a plan, so that its cluster suits the drill.
    pub fn prepare(self, plan: &mut Plan) {
        if self.needs_real_sizes() {
            (plan.log, plan.transfer) = (LogLimits::default(), TransferLimits::default());
            plan.network.outbox_bytes_max = OUTBOX_BYTES_MAX;
            plan.scrub.part_bytes = ScrubLimits::default().part_bytes;
            plan.storage.purge_keys_max = usize::MAX;
            plan.storage.changes_bytes_max = CHANGES_BYTES_MAX;
        }
        if matches!(self, Drill::TwoSnapshots | Drill::SlowHealing) {
            // The log is short, and all transfers of a node share one rate.
            (plan.log.segment_bytes, plan.log.segments_kept, plan.workloads.large_writes) = (256 << 10, 1, 0);
            (plan.shards, plan.reshard) = (vec![1; plan.hosts()], 0);
            plan.timing.snapshot_resume_timeout_ms = 20_000;
            plan.transfer.chunk_bytes = 4 << 10;
        }
        if matches!(self, Drill::SteadyUse | Drill::SlowSnapshot) {
            plan.network.outbox_bytes_max = OUTBOX_BYTES_MAX;
        }
        if self == Drill::SlowSnapshot {
            (plan.log.segment_bytes, plan.log.segments_kept, plan.workloads.large_writes) = (32 << 10, 1, 0);
            (plan.log.catch_up_bytes_max, plan.transfer.chunk_bytes) = (64 << 10, steady_use::CHUNK_BYTES);
            plan.timing.snapshot_ack_timeout_ms = steady_use::TIMEOUT_MS;
            plan.timing.snapshot_resume_timeout_ms = steady_use::TIMEOUT_MS;
        }
        if self == Drill::PassingBuckets {
            plan.storage.changes_bytes_max = 3_000;
        }
    }

    /// Runs the drill. All members are up, and there are no faults.
    pub fn run(self, world: &mut World, plan: &Plan) -> Result<(), Violation> {
        world.stop_disturbances();
        let client = &mut DrillClient::new(world, plan);
        match self.perform(client) {
            Ok(()) => world.shared.borrow_mut().record_fault(CLIENTS, Fault::Drilled, format_args!("{self:?}")),
            Err(Stop::Broken(violation)) => return Err(violation),
            Err(Stop::Interrupted) => {
                // The drill may have ended before it could undo its changes.
                client.change_settings(plan.transfer.bytes_per_second, plan.scrub.interval_ms);
                for host in world.member_hosts() {
                    world.set_disk_space(host, AMPLE);
                }
                world.start_all();
                world.shared.borrow_mut().record_fault(CLIENTS, Fault::DrillInterrupted, format_args!("{self:?}"));
            }
        }
        let host = [*Rng::stream(plan.seed, "drills", 2).pick(&world.member_hosts())];
        world.stop(&host);
        world.start(&host);
        Ok(())
    }

    fn perform(self, client: &mut DrillClient<'_>) -> Result<(), Stop> {
        match self {
            Drill::ManyKeys => keys::many_keys(client),
            Drill::ManyExpiries => expiry::many_expiries(client),
            Drill::ManyBuckets => buckets::many_buckets(client),
            Drill::ManyIdentities => administration::many_identities(client),
            Drill::ManyScans => keys::many_scans(client),
            Drill::ManyRequests => overload::many_requests(client),
            Drill::ManyWatches => overload::many_watches(client),
            Drill::ManyBytes => overload::many_bytes(client),
            Drill::ManyChanges => overload::many_changes(client),
            Drill::LargeValues => values::large_values(client),
            Drill::LargeReplies => cached_replies::large_replies(client),
            Drill::Restores => buckets::restores(client).and_then(|()| large_operations(client)),
            Drill::Mistakes => {
                invalid_requests::invalid_requests(client).and_then(|()| access::users_and_roles(client))
            }
            Drill::Settings => administration::settings(client).and_then(|()| leader_ranks::leader_ranks(client)),
            Drill::NextDay => expiry::next_day(client),
            Drill::MissingFiles => damage::missing_files(client),
            Drill::ForgetfulFollower => damage::forgetful_follower(client),
            Drill::NoMajority => damage::no_majority(client),
            Drill::FalseMembers => members::false_members(client),
            Drill::ManyJoins => members::many_joins(client),
            Drill::PassingBuckets => buckets::passing_buckets(client),
            Drill::LargeBucket => values::large_bucket(client),
            Drill::LateMessages => forged_messages::late_messages(client),
            Drill::LatePages => stalls::late_pages(client),
            Drill::StalledComparison => stalls::stalled_scrub(client),
            Drill::HangingInstallation => snapshots::hanging_installation(client),
            Drill::TwoSnapshots => snapshots::two_snapshots(client),
            Drill::SlowHealing => snapshots::slow_healing(client),
            Drill::LostHistories => divergence::lost_histories(client),
            Drill::Contradiction => divergence::contradiction(client),
            Drill::TwoLosses => recovery::two_losses(client),
            Drill::CorrectedClocks => clocks::corrected_clocks(client).and_then(|()| leases::unrenewed_leases(client)),
            Drill::SteadyUse => steady_use::steady_use(client),
            Drill::SlowSnapshot => {
                steady_use::slow_snapshot(client)?;
                large_copy::large_copy(client)?;
                replacement::slow_replacement(client)
            }
            Drill::LaggingFollower => {
                lagging_follower::lagging_follower(client)?;
                rare_operations(client)?;
                stalls::stalled_watch(client)?;
                rare_refusals(client)
            }
        }
    }
}
