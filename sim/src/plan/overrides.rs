//! Overrides of a seed's plan. Most of them reduce it, until nothing is left but what makes a run
//! fail. The command line and the reports use the same form, so that every command that a report
//! prints can be run.

use std::fmt;

use clap::{Args, ValueEnum};

use crate::plan::{Plan, TargetedFaultPlan};

/// A part of a plan that `--without` removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// Partitions between nodes.
    Partitions,
    /// Partitions between clients and a node.
    ClientCutOffs,
    /// Killed processes.
    Kills,
    /// Power cuts.
    PowerCuts,
    /// Processes that end between two effects of a turn.
    DeathsInTurns,
    /// Power cuts while a node starts.
    DeathsAtStart,
    /// Processes that end within the first writes after a crash.
    SecondCrashes,
    /// Suspended processes.
    Pauses,
    /// Disks that hang until their machines lose power.
    Stalls,
    /// Times in which all messages between some hosts are delayed.
    Clogs,
    /// Targeted faults, which wait for a certain moment or round.
    Hunts,
    /// Times of heavy loss.
    Storms,
    /// Lost datagrams.
    Loss,
    /// Datagrams that arrive twice.
    Duplication,
    /// Delayed datagrams.
    Delays,
    /// Network latency.
    Latency,
    /// Slow log writes.
    SlowDisks,
    /// Slow storage jobs.
    SlowStores,
    /// Syncs that fail.
    FailedSyncs,
    /// Stores that report an error.
    FailedStores,
    /// Wrong wall clocks.
    WallClocks,
    /// Restarts with another number of shards.
    Resharding,
    /// Nodes with an older version.
    OlderPrograms,
    /// Nodes that start at another address.
    Moves,
    /// Scrubs of replicas.
    Scrubs,
    /// Members that lose their disks.
    LostDisks,
    /// Synced bits that change.
    LostBits,
    /// More sessions than a group keeps.
    Floods,
    /// Writes that arrive again after they were answered.
    Strays,
    /// Reads right after a write, at a replica that lags.
    Rereads,
    /// Disks that fill up.
    FullDisks,
    /// Requests to a node to transfer its leadership.
    HandOvers,
    /// False reports that a peer's process has ended.
    Rumours,
    /// Keys with a TTL.
    TimedKeys,
    /// Writes with an id, which clients repeat.
    Ids,
    /// Transactions, and buckets with history.
    Txns,
    /// Buckets that are created and dropped.
    Drops,
    /// Deletions of ranges, and of all keys in a bucket.
    Clears,
    /// Reads of a node's own copy.
    LocalReads,
    /// Clients that increment shared counters, and witnesses.
    Counters,
    /// Clients that take locks, and keyspaces.
    Locks,
    /// Tables of several pages.
    Tables,
    /// Clients that append to a shared journal, and queues.
    Journals,
    /// Clients that transfer leadership.
    Movers,
    /// Clients that use drey's client library.
    Routing,
    /// Clients that fill a bucket beyond its limit.
    Hoards,
    /// Clients that fill buckets and drop them.
    DroppedBuckets,
    /// Clients that each have a bucket to themselves, and collections.
    Owners,
    /// Clients that write batches of the largest size.
    Giants,
    /// Clients that create and revoke identities.
    Registrars,
    /// Clients that send invalid requests.
    Misuse,
    /// The scenario after the faults.
    Trials,
    /// The minority that stays down after healing.
    MinorityDown,
}

impl Feature {
    /// Returns all parts.
    pub fn all() -> &'static [Feature] {
        Feature::value_variants()
    }

    fn disable_in(self, plan: &mut Plan) {
        let weights = &mut plan.weights;
        match self {
            Feature::Partitions => (weights.split, weights.one_way) = (0, 0),
            Feature::ClientCutOffs => weights.client_cut_off = 0,
            Feature::Kills => weights.kill = 0,
            Feature::PowerCuts => (weights.power_cut, weights.power_cut_of_all) = (0, 0),
            Feature::DeathsInTurns => weights.die_in_turn = 0,
            Feature::DeathsAtStart => plan.die_at_start = 0,
            Feature::SecondCrashes => plan.die_again = 0,
            Feature::Pauses => weights.pause = 0,
            Feature::Stalls => weights.stall = 0,
            Feature::Clogs => weights.clog = 0,
            Feature::Hunts => plan.targeted_faults = TargetedFaultPlan::default(),
            Feature::Storms => weights.storm = 0,
            Feature::Loss => plan.network.loss = 0,
            Feature::Duplication => plan.network.duplication = 0,
            Feature::Delays => plan.network.delay = 0,
            Feature::Latency => plan.network.latency_ms_max = 1,
            Feature::SlowDisks => (plan.storage.sync_ms_max, plan.storage.slow_sync) = (0, 0),
            Feature::SlowStores => (plan.storage.job_ms_max, plan.storage.slow_job) = (0, 0),
            Feature::FailedSyncs => plan.storage.one_fails_in = 0,
            Feature::FailedStores => plan.storage.job_fails_in = 0,
            Feature::WallClocks => plan.wall_clocks_every_ms = 0,
            Feature::Resharding => plan.reshard = 0,
            Feature::OlderPrograms => plan.older = 0,
            Feature::Moves => plan.moves = 0,
            Feature::Scrubs => plan.scrub.interval_ms = 0,
            Feature::LostDisks => plan.disks_are_lost = false,
            Feature::LostBits => plan.bits_are_lost = false,
            Feature::Floods => plan.clients.floods = 0,
            Feature::Strays => plan.clients.strays = 0,
            Feature::Rereads => plan.clients.rereads = 0,
            Feature::FullDisks => plan.full_disks_every_ms = 0,
            Feature::HandOvers => plan.hand_over_every_ms = 0,
            Feature::Rumours => plan.network.false_reports_every_ms = 0,
            Feature::TimedKeys => plan.clients.ttl_clients = 0,
            Feature::Ids => plan.workloads.ids_every = 0,
            Feature::Txns => plan.workloads.txns = 0,
            Feature::Drops => plan.workloads.drops = 0,
            Feature::Clears => plan.workloads.clears = 0,
            Feature::LocalReads => plan.workloads.local_reads = 0,
            Feature::Counters => plan.workloads.counters = 0,
            Feature::Locks => plan.workloads.locks = 0,
            Feature::Tables => plan.workloads.tables = 0,
            Feature::Journals => plan.workloads.journals = 0,
            Feature::Movers => plan.workloads.leadership_transfers = 0,
            Feature::Routing => plan.workloads.routed_every = 0,
            Feature::Hoards => plan.workloads.limited_buckets = 0,
            Feature::DroppedBuckets => plan.workloads.dropped_buckets = 0,
            Feature::Owners => plan.workloads.owned_buckets = 0,
            Feature::Giants => plan.workloads.large_writes = 0,
            Feature::Registrars => plan.workloads.identities = 0,
            Feature::Misuse => plan.workloads.invalid_requests = 0,
            Feature::Trials => (plan.scenarios, plan.drill) = (false, None),
            Feature::MinorityDown => plan.minority_stays_down = false,
        }
    }
}

/// Writes the name that the command line uses.
impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// Overrides of a plan.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Leave out these parts of the plan.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub without: Vec<Feature>,
    /// The most founding members.
    #[arg(long)]
    pub nodes: Option<usize>,
    /// The most hosts on which other nodes can join.
    #[arg(long)]
    pub spares: Option<usize>,
    /// The most groups besides the system group.
    #[arg(long)]
    pub groups: Option<u32>,
    /// The most shards of a node at its first start.
    #[arg(long)]
    pub shards: Option<u32>,
    /// The number of clients.
    #[arg(long)]
    pub clients: Option<usize>,
    /// The most objects in use at a time.
    #[arg(long)]
    pub objects: Option<usize>,
    /// The most operations of the clients.
    #[arg(long)]
    pub operations: Option<usize>,
    /// How long faults happen, in simulated milliseconds.
    #[arg(long)]
    pub faults_ms: Option<u64>,
    /// Use the plan of --seed, but take all other random choices from this seed.
    #[arg(long)]
    pub chance_of: Option<u64>,
    /// Make disks report writes as synced that are not, to see how the simulator finds a bug.
    #[arg(long)]
    pub disks_lie: bool,
    /// Plant the mutation with this number.
    #[cfg(feature = "mutations")]
    #[arg(long, value_parser = parse_mutation)]
    pub mutation: Option<u8>,
}

impl Overrides {
    /// Returns whether nothing is overridden.
    pub fn is_empty(&self) -> bool {
        *self == Overrides::default()
    }

    /// Returns whether the plan is reduced. A run with only a mutation must be the same as a run of
    /// `mutations`.
    fn is_reduced(&self) -> bool {
        #[cfg(feature = "mutations")]
        return Overrides { mutation: None, ..self.clone() } != Overrides::default();
        #[cfg(not(feature = "mutations"))]
        return !self.is_empty();
    }

    /// Returns a seed's plan with these overrides.
    pub fn plan(&self, seed: u64) -> Plan {
        self.apply(&Plan::draw(seed))
    }

    /// Returns a plan with these overrides.
    pub fn apply(&self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        self.without.iter().for_each(|feature| feature.disable_in(&mut plan));
        plan.nodes = self.nodes.unwrap_or(plan.nodes).clamp(1, plan.nodes);
        plan.spares = self.spares.unwrap_or(plan.spares).min(plan.spares);
        plan.shards.truncate(plan.hosts());
        plan.groups = self.groups.unwrap_or(plan.groups).clamp(1, plan.groups);
        let shards_max = self.shards.unwrap_or(u32::MAX).max(1);
        plan.shards.iter_mut().for_each(|shards| *shards = (*shards).min(shards_max));
        plan.clients.clients = self.clients.unwrap_or(plan.clients.clients);
        plan.clients.objects_max = self.objects.unwrap_or(plan.clients.objects_max).max(1);
        plan.clients.operations_max = self.operations.unwrap_or(plan.clients.operations_max);
        plan.faults_ms = self.faults_ms.unwrap_or(plan.faults_ms);
        plan.seed = self.chance_of.unwrap_or(plan.seed);
        plan.disks_lie |= self.disks_lie;
        if self.is_reduced() {
            // Such a run is meant to fail. It need not do enough to count.
            (plan.completed_min, plan.simulated_ms_min) = (0, 0);
        }
        plan.overrides = self.clone();
        plan
    }
}

/// Writes the overrides as command-line options, each with a leading space.
impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.without.is_empty() {
            let features: Vec<_> = self.without.iter().map(Feature::to_string).collect();
            write!(f, " --without {}", features.join(","))?;
        }
        let numbers = [
            ("nodes", self.nodes.map(|number| number as u64)),
            ("spares", self.spares.map(|number| number as u64)),
            ("groups", self.groups.map(u64::from)),
            ("shards", self.shards.map(u64::from)),
            ("clients", self.clients.map(|number| number as u64)),
            ("objects", self.objects.map(|number| number as u64)),
            ("operations", self.operations.map(|number| number as u64)),
            ("faults-ms", self.faults_ms),
            ("chance-of", self.chance_of),
        ];
        for (name, number) in numbers {
            if let Some(number) = number {
                write!(f, " --{name} {number}")?;
            }
        }
        if self.disks_lie {
            f.write_str(" --disks-lie")?;
        }
        #[cfg(feature = "mutations")]
        if let Some(number) = self.mutation {
            write!(f, " --mutation {number}")?;
        }
        Ok(())
    }
}

/// Refuses a number that no mutation has. Otherwise, the run would pass without a bug.
#[cfg(feature = "mutations")]
fn parse_mutation(text: &str) -> Result<u8, &'static str> {
    let is_planted = |number: &u8| crate::search::planted_bugs::with_number(*number).is_some();
    text.parse().ok().filter(is_planted).ok_or("no planted bug has this number")
}

/// Removes the mutation when it is dropped.
#[cfg(feature = "mutations")]
pub struct MutationGuard;

#[cfg(feature = "mutations")]
impl Drop for MutationGuard {
    fn drop(&mut self) {
        drey_core::mutation::set(None);
    }
}

#[cfg(feature = "mutations")]
impl Overrides {
    /// Plants the mutation, if there is one, for this thread, until the returned guard is dropped.
    pub fn mutate(&self) -> Option<MutationGuard> {
        let number = self.mutation?;
        let bug = crate::search::planted_bugs::with_number(number)?;
        drey_core::mutation::set(Some(bug.mutation));
        Some(MutationGuard)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        overrides: Overrides,
    }

    #[test]
    fn printed_overrides_can_be_parsed() {
        let overrides = Overrides {
            without: Feature::all().to_vec(),
            nodes: Some(3),
            spares: Some(0),
            groups: Some(1),
            shards: Some(2),
            clients: Some(2),
            objects: Some(1),
            operations: Some(40),
            faults_ms: Some(8_000),
            chance_of: Some(7),
            disks_lie: true,
            #[cfg(feature = "mutations")]
            mutation: Some(7),
        };
        let line = format!("run{overrides}");
        assert_eq!(Line::parse_from(line.split(' ')).overrides, overrides);
        assert_eq!(Overrides::default().to_string(), "");
    }

    #[test]
    fn each_feature_exists_in_some_seed_and_can_be_disabled() {
        for &feature in Feature::all() {
            let there = |seed| {
                let plan = Plan::draw(seed);
                let mut without = plan.clone();
                feature.disable_in(&mut without);
                format!("{plan:?}") != format!("{without:?}")
            };
            assert!((0..200).any(there), "{feature}");
        }
    }
}
