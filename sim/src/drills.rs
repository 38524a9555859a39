//! Drills: fixed series of requests with known replies. Each takes a calm cluster to limits that
//! random clients never reach. Some seeds run one after their last reads.
//!
//! Afterwards, a node loses power, and all replicas must become equal again. So whatever a drill
//! has built up is also replayed from a log, loaded from a store, and compared.

mod buckets;
mod damage;
mod driller;
mod keys;
mod members;
mod mistakes;
mod operations;
mod overload;
mod replies;
mod time;
mod values;

use clap::ValueEnum;

use crate::checkers::Violation;
use crate::faults::Fault;
use crate::network::CLIENTS;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::world::World;
use driller::{Driller, Stop};

/// A drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Drill {
    /// A bucket has more keys than one request may delete or count.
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
}

impl Drill {
    /// Draws a drill. Those that move much data take long to simulate, and are rarer.
    pub fn draw(rng: &mut Rng) -> Drill {
        let is_slow = rng.chance(200);
        let mut drills = Drill::value_variants().to_vec();
        drills.retain(|drill| drill.is_slow() == is_slow);
        *rng.pick(&drills)
    }

    fn is_slow(self) -> bool {
        use Drill::{LargeReplies, LargeValues, ManyBytes, ManyChanges, ManyRequests, ManyWatches};
        matches!(self, ManyRequests | ManyWatches | ManyBytes | ManyChanges | LargeValues | LargeReplies)
    }

    /// Returns whether the drill needs the segments and messages of a real cluster.
    pub fn needs_real_sizes(self) -> bool {
        use Drill::{FalseMembers, ForgetfulFollower, MissingFiles, NextDay};
        !matches!(self, NextDay | MissingFiles | ForgetfulFollower | FalseMembers)
    }

    /// Runs the drill. All members are up, and there are no faults.
    pub fn run(self, world: &mut World, plan: &Plan) -> Result<(), Violation> {
        world.stop_disturbances();
        let driller = &mut Driller::new(world, plan);
        match self.perform(driller) {
            Ok(()) => world.shared.borrow_mut().record_fault(CLIENTS, Fault::Drilled, format_args!("{self:?}")),
            Err(Stop::Broken(violation)) => return Err(violation),
            Err(Stop::Interrupted) => {
                world.shared.borrow_mut().record_fault(CLIENTS, Fault::DrillInterrupted, format_args!("{self:?}"));
            }
        }
        let host = [*Rng::stream(plan.seed, "drills", 2).pick(&world.member_hosts())];
        world.stop(&host);
        world.start(&host);
        Ok(())
    }

    fn perform(self, driller: &mut Driller<'_>) -> Result<(), Stop> {
        match self {
            Drill::ManyKeys => keys::many_keys(driller),
            Drill::ManyExpiries => time::many_expiries(driller),
            Drill::ManyBuckets => buckets::many_buckets(driller),
            Drill::ManyIdentities => operations::many_identities(driller),
            Drill::ManyScans => keys::many_scans(driller),
            Drill::ManyRequests => overload::many_requests(driller),
            Drill::ManyWatches => overload::many_watches(driller),
            Drill::ManyBytes => overload::many_bytes(driller),
            Drill::ManyChanges => overload::many_changes(driller),
            Drill::LargeValues => values::large_values(driller),
            Drill::LargeReplies => replies::large_replies(driller),
            Drill::Restores => buckets::restores(driller),
            Drill::Mistakes => mistakes::mistakes(driller),
            Drill::Settings => operations::settings(driller),
            Drill::NextDay => time::next_day(driller),
            Drill::MissingFiles => damage::missing_files(driller),
            Drill::ForgetfulFollower => damage::forgetful_follower(driller),
            Drill::NoMajority => damage::no_majority(driller),
            Drill::FalseMembers => members::false_members(driller),
        }
    }
}
