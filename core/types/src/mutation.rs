//! Mutations: bugs that can be switched on, one at a time, to test that the simulator finds them.
//!
//! They need the feature `mutations`. Without it, [`is_on`] is a constant, and the compiler removes
//! all of them. Each site is one expression, without an assertion beside it.
//!
//! No two mutations stand for the same invariant. `drey-sim mutations` has the invariant of each,
//! and `docs/mutations.md` explains the method.

macro_rules! mutations {
    ($($name:ident = $number:literal, $text:literal;)*) => {
        /// A mutation, named for the rule that it breaks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutation { $(#[doc = $text] $name = $number,)* }

        impl Mutation {
            /// All mutations, in the order of their declaration.
            pub const ALL: &'static [Mutation] = &[$(Mutation::$name,)*];

            /// The number that the simulator's commands take and print.
            pub fn number(self) -> u8 {
                self as u8
            }

            /// The description, for people.
            pub fn text(self) -> &'static str {
                match self { $(Mutation::$name => $text,)* }
            }
        }
    };
}

mutations! {
    ReplyBeforeSync = 1, "a follower confirms entries before its log is synced";
    VoteBeforeSync = 2, "a vote is sent before it is synced";
    ReadIndexKept = 6, "a repeated read index request keeps its old context, and includes reads that came since";
    LocalReadForLinearizable = 7, "a linearizable read is answered from the node's own state";
    TruncatedBeforeDurable = 14, "the log is truncated although the store was not persisted";
    MidLogDamageCut = 17, "damage in the middle of the log is cut off like a torn tail";
    HangingDiskLeads = 19, "a leader with a hanging disk keeps its leadership";
    ExpiryByOwnClock = 20, "a read uses the node's own wall clock to decide what has expired";
    SessionsNotInSnapshot = 24, "snapshots lack the sessions";
    EvictedSessionTakenForNew = 27, "a write of an expired session is applied as if it had no session";
    NoLeaderForProposed = 32, "a write that was proposed gets `no_leader` when its leader steps down";
    EveryoneMayGo = 36, "a member may be removed although the rest has no quorum";
    RemovedLeaderLeads = 42, "a leader that is no longer a member of its group continues to lead";
    NewcomersAreStrangers = 43, "a peer that knows of more membership changes is refused like a stranger";
    CarriedFasterThanWritten = 44, "the next segment is cleared before the entries of the last one are written again";
    RemovedCampaigns = 48, "a removed member campaigns after leader loss";
    OldMembersCount = 49, "a client accepts the members from the node that it asked last, though it knows newer ones";
    ServedOneEarly = 51, "a read is served one entry too early";
    PageSkipsLonger = 53, "a scan's next page skips all keys that have the last key as a prefix";
    FullDiskLeads = 59, "a leader without disk space keeps its leadership";
    ScrubSkipsValues = 62, "a scrub ignores values";
    BoundsIgnored = 64, "a full bucket accepts more";
    CommittedNotCompared = 69, "an append below the commit index is answered with that index, without comparing entries";
    NothingSetAside = 75, "what a replica had beyond its leader is not kept";
    TakenPlacesGivenUp = 76, "a member that is down for long is mistaken for one that never arrived";
    OutsidersAreMet = 77, "whoever dials first in the name of a founding member is remembered as that member";
    PurgeSkipsBucket = 79, "the position of a purge is used for another bucket that is dropped meanwhile";
    RaisedEarly = 80, "the cluster's format is raised though a member cannot read it";
    RangeLeavesLast = 82, "the last key of a range is not removed";
    NoLeaderForForwarded = 90, "a forwarded write gets `no_leader` when its leader is out of reach";
    LostStateLeads = 94, "a member that lost its state keeps its leadership";
    WatchSplitsVersion = 96, "the changes of one version are divided between two replies";
    ReplacedBucketStays = 102, "the keys of a replaced bucket are never removed";
    InboxCountsOn = 104, "requests still count against the limit after their turn";
    VersionsNotSkipped = 107, "restored keys get versions that the archived cluster may have used";
    PositionsMissInstallation = 111, "a start does not record a snapshot's voters";
    FailureTakenForDamage = 112, "a start takes any error of the store for damage";
    WritesProlongFalseMembers = 117, "each write starts the wait again after which a peer's false members are dropped";
    RetryCountsAsBlind = 121, "a shard applies a retry itself, although it must read the first reply";
    ChunksDoNotRenew = 124, "the receiver of a snapshot counts its idle time from the first chunk";
    FormatRaisedForever = 125, "a leader proposes the cluster's format again and again";
    ViewOnlyWithReplies = 129, "a new view is published only after entries with replies, so a read uses one below its index";
    ReceiptsNotKept = 130, "a round keeps no replies, so a task runs again after a change of the leader";
    FenceIgnored = 131, "writes pass the fence of a round that has scanned their keys";
    DoubtNotSettled = 132, "a node does not find out what became of a task whose leader was lost";
    ProgressOneEarly = 133, "a watcher of a history is told of progress one version early";
    CompactedVersionRemoved = 134, "a compaction also removes the changes of the first version that it keeps";
    HistoryOnlyFromMemory = 135, "a watcher of a history gets only the changes that its node has in memory";
    PastHasLaterKeys = 136, "a read of the past finds a key that was created later";
    RenewalIgnored = 137, "the renewal of a lease is acknowledged, but not stored";
    LeaseLeavesKey = 138, "the end of a lease leaves one of its keys";
    StoredEventsLackPrevious = 139, "the events of a keyspace lack their previous values if they come from the store";
    ReplacedCollectionStays = 140, "the pages of a deleted or replaced collection stay in the store";
    TurnsIgnored = 141, "a blocked client takes the element that is kept for an earlier one";
    WaitersNotWoken = 142, "a push wakes no blocked client";
    BufferNotRead = 144, "a read of elements ignores the changes that wait in a link";
    LargeWriteHalved = 145, "a write that has come in pieces lacks the second half of its operations";
    FailedPredecessorIgnored = 146, "a round is applied although the one on whose effects it ran has failed";
    VoterLeavesDuringCopy = 147, "a running voter is removed while its replacement still copies the group";
    StalledReplicaKeepsWatches = 148, "a replica that has stopped advancing keeps its watches open";
    SegmentLosesCommands = 149, "the last entry of a backup's segment is shipped without its commands";
    MissingSegmentIgnored = 150, "a restore takes the end of its segments for the end of the backup";
    RetentionIgnoresKeep = 151, "retention keeps only the newest full backup";
    TruncatedLogNeverShipped = 152, "a leader whose log lacks the next entry never begins a timeline";
    SecondWriterIgnored = 153, "a writer continues the manifests of another cluster";
    UnsavedProgressPromised = 154, "the status of a backup counts what no manifest has";
    ClockStepsIgnored = 155, "a restore to a time stops at the first stamp of a clock that was ahead";
    PredecessorTakenForRival = 156, "the manifest of a former leader makes the backup fork";
    JobsOfGroupReordered = 157, "after a slow storage job, those of one group change their order";
    ViewShowsLongJob = 158, "a view has the batches of a long job that has not ended";
    PersistWaitsForLongJob = 159, "a persist does not overtake a long job";
    ProtectionStays = 160, "a write that lifts the protection of a bucket changes nothing";
    ImportedKeysExpire = 161, "keys expire in a bucket that is importing";
    ImportTakesOtherWrites = 162, "a bucket that is importing takes the writes of other clients";
    ImportRepeatsSteps = 163, "a step of an import is applied whatever its sequence number is";
    DefaultTtlEvicted = 164, "a key is evicted although its time to live is the default of its bucket";
    HeldLockAcquired = 165, "a session acquires a lock that another one holds";
    LockDelayIgnored = 166, "a session acquires a lock within the lock delay of its last holder";
    RestartingVoterLeaves = 167, "a leaving voter that restarts is taken for dead, and removed before it is replaced";
    ChangeNeedsNoQuorum = 168, "the voters change although the leader reaches no quorum of the new ones";
    CopyRestoredByDefault = 169, "a restore takes the fork that was written last, even if a copy has written it";
    DeletionsNotNoted = 170, "the element of an undelivered pop goes back into a list that was deleted since";
    CollectionsNotAged = 171, "a restore does not count the age of its archive against the TTLs of collections";
    HeartbeatsWaitBehindData = 172, "a link has no flow control, so heartbeats wait behind large values";
    HeardLeaderIsInReach = 173, "a replica that hears its leader counts as served, although it has no link to it";
    UnsteadyLeaderStays = 174, "followers wait a whole election timeout for a leader whose links keep failing";
    LinksNotRelayed = 175, "a node that cannot connect to a peer asks no other member to relay the link";
    ReadJoinsAskedBatch = 176, "a read is served from a view that was requested before the read arrived";
    LeaderNeedsStandby = 177, "a leader steps down while a standby member is silent, as if it counted for the quorum";
    NobodyIsDemoted = 178, "the leader of a promoted region lets the voters of the former one stay";
    LagIgnoresAnswers = 179, "a standby counts a request for a read index as reached, although it has no answer";
    QuorumIgnoresFence = 180, "a node that still has a quorum goes on after it has heard of a forced promotion";
    StandbyNeedsNoQuorum = 181, "a member without a vote counts as in touch with its group, even while it is cut off";
    PromotionKeepsVersions = 182, "after a forced promotion, versions continue from those of the standby";
    RolledBackDeletionCounts = 183, "a deletion that its task has rolled back keeps an undelivered pop from going back";
}

#[cfg(feature = "mutations")]
mod switch {
    use std::cell::{Cell, RefCell};
    use std::panic::Location;

    use super::Mutation;

    /// The number of possible mutation numbers.
    const NUMBERS: usize = u8::MAX as usize + 1;

    thread_local! {
        static ON: Cell<Option<Mutation>> = const { Cell::new(None) };
        /// The reached sites of each mutation. Few mutations have more than one.
        static REACHED: RefCell<[Vec<Reached>; NUMBERS]> = const { RefCell::new([const { Vec::new() }; NUMBERS]) };
    }

    /// A site that was reached. The simulator cannot find a mutation whose sites it does not reach.
    #[derive(Clone, Copy, Debug)]
    pub struct Reached {
        /// The mutation.
        pub mutation: Mutation,
        /// The place in the code.
        pub site: &'static Location<'static>,
        /// The number of times.
        pub times: u64,
    }

    /// Returns the sites that this thread has reached since the last call.
    pub fn take_reached() -> Vec<Reached> {
        REACHED.with_borrow_mut(|reached| reached.iter_mut().flat_map(std::mem::take).collect())
    }

    fn reach(mutation: Mutation, site: &'static Location<'static>) {
        REACHED.with_borrow_mut(|reached| {
            let Some(sites) = reached.get_mut(usize::from(mutation.number())) else { return };
            // Comparing the names of files takes long.
            match sites.iter_mut().find(|reached| std::ptr::eq(reached.site, site) || reached.site == site) {
                Some(reached) => reached.times += 1,
                None => sites.push(Reached { mutation, site, times: 1 }),
            }
        });
    }

    /// Switches this mutation on for this thread, or all of them off.
    pub fn set(mutation: Option<Mutation>) {
        ON.set(mutation);
    }

    /// Returns whether this mutation is on. Only for the sites of mutations.
    #[track_caller]
    pub fn is_on(mutation: Mutation) -> bool {
        reach(mutation, Location::caller());
        ON.get() == Some(mutation)
    }
}

#[cfg(feature = "mutations")]
pub use switch::{Reached, is_on, set, take_reached};

/// Returns false, because the feature `mutations` is off.
#[cfg(not(feature = "mutations"))]
#[inline(always)]
pub const fn is_on(_: Mutation) -> bool {
    false
}
