//! Mutations: bugs that can be switched on, one at a time, to test that the simulator finds them.
//!
//! They need the feature `mutations`. Without it, [`is_on`] is a constant, and the compiler removes
//! all of them. Each site is one expression, without an assertion beside it. `docs/mutations.md`
//! shows which ones the simulator finds, and how soon.

macro_rules! mutations {
    ($($name:ident = $number:literal, $text:literal;)*) => {
        /// A mutation, named for the rule that it breaks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutation { $(#[doc = $text] $name = $number,)* }

        #[cfg(feature = "mutations")]
        impl Mutation {
            /// All mutations, in the order of their declaration.
            pub const ALL: &'static [Mutation] = &[$(Mutation::$name,)*];

            /// The number in `docs/mutations.md`.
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
    VoteForgottenOnStepDown = 3, "a member that becomes a follower again within a term forgets its vote";
    OlderTermCommitted = 4, "a leader commits entries of an older term by counting replicas";
    ReadBeforeFirstCommit = 5, "a new leader answers a read index before it has committed an entry in its term";
    ReadIndexKept = 6, "a repeated read index request keeps its old context, and includes reads that came since";
    LocalReadForLinearizable = 7, "a linearizable read is answered from the node's own state";
    CampaignWithUnappliedChange = 8, "a member campaigns although it has not applied a committed membership change";
    ChangeBeforeFirstCommit = 9, "a leader changes members before it has committed an entry in its term, and voters that know of a change vote for candidates that do not";
    JointLeftEarly = 10, "each member leaves a joint configuration as soon as it has entered it";
    SnapshotConfigurationAhead = 11, "a snapshot has its leader's current configuration, not that of its index";
    AppliedIndexApart = 12, "the applied index is stored in a separate batch, before the data";
    EntriesDuringInstallation = 13, "a replica accepts entries while it installs a snapshot";
    TruncatedBeforeDurable = 14, "the log is truncated although the store was not persisted";
    DirectoryEntryNotSynced = 15, "a new segment's directory entry is not synced (in the simulated disk)";
    FailedSyncTakenAsDone = 16, "a failed sync is repeated, and then considered done (in the simulated disk)";
    MidLogDamageCut = 17, "damage in the middle of the log is cut off like a torn tail";
    WipedNodeVotes = 18, "a node that lost its disk is accepted under its old id";
    HangingDiskLeads = 19, "a leader with a hanging disk keeps its leadership";
    ExpiryByOwnClock = 20, "a read uses the node's own wall clock to decide what has expired";
    ClockGoesBack = 21, "a new leader continues from the oldest stamp that is reported, and falling stamps are accepted";
    NoPreVote = 22, "there are no pre-votes";
    RetryAppliedTwice = 23, "a repeated write is applied again";
    SessionsNotInSnapshot = 24, "snapshots lack the sessions";
    LearnerCounts = 26, "a learner counts in the quorum that commits";
    EvictedSessionTakenForNew = 27, "a write of an expired session is applied as if it had no session";
    InstallationDoneEarly = 28, "the log records that a snapshot is installed before the store has it";
    OldRecordsReadAsNew = 30, "a segment's checksums and headers do not identify the segment";
    NoLeaderForProposed = 32, "a write that was proposed gets `no_leader` when its leader steps down";
    ChangeNotConfirmed = 33, "a change of voters counts before a majority has it on disk";
    ClockNeverStamped = 34, "a clock that nobody has counted keeps the value of its last stamp, or 0";
    HardStateNotWithEntries = 35, "the commit index is not written with the entries before it";
    EveryoneMayGo = 36, "a member may be removed although the rest has no quorum";
    RetentionForgets = 37, "entries that the store does not hold durably are lost when their segment is released";
    // Former bugs of drey.
    LeavingHearsLast = 41, "the system group releases a member before the other groups do";
    RemovedLeaderLeads = 42, "a leader that is no longer a member of its group continues to lead";
    NewcomersAreStrangers = 43, "a peer that knows of more membership changes is refused like a stranger";
    CarriedFasterThanWritten = 44, "the next segment is cleared before the entries of the last one are written again";
    WayNotCounted = 45, "the transit time of a wall clock's value is ignored";
    LoneVoterLeadsEarly = 46, "a lone voter leads before its vote for itself is synced";
    IdleLearnerWaits = 47, "a learner whose link broke is not promoted until something is written";
    RemovedCampaigns = 48, "a removed member campaigns after leader loss";
    OldMembersCount = 49, "a client accepts the members from the node that it asked last, though it knows newer ones";
    RepeatsWithoutId = 50, "a client repeats a write without an id as if it had one";
    OutdatedAreElected = 57, "voters that know of a change of voters vote for candidates that do not, and the next change does not wait";
    // Chosen by reading the code, without regard to the laws that the simulator checks.
    GoneJoinsAgain = 58, "a late join request adds a member again that has left";
    ServedOneEarly = 51, "a read is served one entry too early";
    FirstOfBatchStays = 52, "the first operation of a refused batch stays";
    PageSkipsLonger = 53, "a scan's next page skips all keys that have the last key as a prefix";
    AnswerForgottenEarly = 54, "the reply to a session's oldest unacknowledged write is forgotten";
    TransfersMixed = 55, "chunks of two snapshot transfers from one node are mixed";
    // Disk space, formats, scrubbing and bounds.
    FullDiskLeads = 59, "a leader without disk space keeps its leadership";
    RoomNotSeen = 60, "a node that was short of disk space does not notice that it has space again";
    UnreadableIsSent = 61, "a peer of an older version is sent messages that it does not know";
    ScrubSkipsValues = 62, "the comparison of replicas ignores values";
    ScrubOneLate = 63, "a follower reads a part to compare one entry too late";
    BoundsIgnored = 64, "a full bucket accepts more";
    StagedApart = 65, "the progress of a staged snapshot is stored in a separate batch, before the data";
    PeersReadIsLocal = 66, "a node that a peer takes for the leader answers its read from its own state";
    // Rolled-back disks, faulty peers and membership.
    AnyTermIsBelieved = 67, "a replica accepts any term from a peer, however high";
    TermsOnlyCount = 68, "a candidate takes the next term whatever the time, so a forgotten vote can elect a second leader in one term";
    CommittedNotCompared = 69, "an append below the commit index is answered with that index, without comparing entries";
    ForeignHistoryIsRead = 70, "a replica answers linearizable reads though its leader has another history";
    ForgetfulVotes = 71, "a replica that lost confirmed entries votes before it has them again";
    AnybodyLeads = 72, "a replica follows a second leader in the same term";
    AnyClockIsBelieved = 73, "a group's clock from a peer is accepted, however far ahead it is";
    NothingSetAside = 75, "what a replica had beyond its leader is not kept";
    HearsayStays = 74, "a peer's word about the members is believed even if the node's own state contradicts it";
    TakenPlacesGivenUp = 76, "a member that is down for long is mistaken for one that never arrived";
    OutsidersAreMet = 77, "whoever dials first in the name of a founding member is remembered as that member";
    TermLimitFollowsOwn = 78, "the highest term that a replica believes rises with its own term";
    PurgeSkipsBucket = 79, "the position of a purge is used for another bucket that is dropped meanwhile";
    RaisedEarly = 80, "the cluster's format is raised though a member cannot read it";
    EmptiedForgotten = 81, "that a bucket was emptied is not stored";
    RangeLeavesLast = 82, "the last key of a range is not removed";
    RemovedTogether = 83, "a member may be removed while it is open whether another one is";
    VersionsGoOnInNextEpoch = 84, "a cluster that lost its quorum continues with the versions that the survivor has seen";
    UnconfirmedIsDropped = 85, "the survivor of a lost quorum drops the entries that it does not know as committed";
    NoLeaderForForwarded = 90, "a forwarded write gets `no_leader` when its leader is out of reach";
    ReadReplicaVotes = 91, "a read replica votes without having a vote";
    // Outside of core: in the client and in the host.
    MovesUnheard = 92, "a member that says where it is now is looked for at its former address";
    RestoredLiveLonger = 93, "the time since a backup does not count against times to live";
    LostStateLeads = 94, "a member that lost its state keeps its leadership";
    // Watches.
    WatchFromForgotten = 95, "a watch from the last forgotten change misses it";
    WatchSplitsVersion = 96, "the changes of one version are divided between two replies";
    WatchMissesSnapshot = 97, "a watch continues across an installed snapshot, and misses its changes";
    WatchSeesRefused = 98, "a watch shows the changes of a refused batch";
    WatchProgressEarly = 99, "a watch that gets no changes continues one version too late";
    ClearNotWatched = 100, "a watch does not show that a bucket was emptied";
    // Buckets that get another name.
    RenameNotWatched = 101, "a watch continues across a bucket that replaces the watched one";
    ReplacedBucketStays = 102, "the keys of a replaced bucket are never removed";
    VersionsNotSkipped = 107, "restored keys get versions that the archived cluster may have used";
    // Reads at followers.
    AnyReaderIsAMajority = 103, "a leader answers a follower's read index alone, though the two are no majority";
    // Planted bugs that the simulator once missed.
    InboxCountsOn = 104, "requests still count against the limit after their turn";
    EndedTransferWaits = 105, "an ended snapshot transfer keeps its place in the queue";
    FailureBranchIsFree = 106, "a full bucket accepts the puts of a transaction whose conditions fail";
    OldOfferStaysOpen = 108, "a leader leaves the view of an outdated snapshot open";
    JobsFollowFailure = 109, "the store runs further jobs after a failed one";
    InstallationNotSyncedAtStart = 110, "a start does not sync an installed snapshot";
    PositionsMissInstallation = 111, "a start does not record a snapshot's voters";
    FailureTakenForDamage = 112, "a start takes any error of the store for damage";
    RangeDeletedInPart = 113, "a batch deletes only the beginning of a large range";
    ScanShowsExpired = 114, "a scan returns keys that have expired but are still stored";
    IdempotencyKeyStays = 115, "an idempotency key never expires";
    ActiveViewClosed = 116, "a new scan takes the view of an active one";
    WritesProlongHearsay = 117, "each write starts the wait again after which a peer's false members are dropped";
    WaitingMemberCounts = 118, "a member whose snapshot has not begun counts as one that takes entries";
    StatelessMemberLeads = 119, "the leadership is offered to a member that has lost its state";
    PersistCoversLaterEntries = 120, "entries count as durable that were applied while a persist was in progress";
    RetryCountsAsBlind = 121, "a shard applies a retry itself, although it must read the first reply";
    WallsMeasuredOnce = 122, "a leader compares the wall clocks with its group's clock only when its term begins";
    // Steady use, endless retries, second crashes, and reads at followers that lag.
    ViewNotRenewed = 123, "reading a page does not start the idle time of a view again";
    ChunksDoNotRenew = 124, "the receiver of a snapshot counts its idle time from the first chunk";
    FormatRaisedForever = 125, "a leader proposes the cluster's format again and again";
    OneShardCarriesAll = 126, "a start ignores earlier epochs of the log as soon as one shard has copied its part";
    ReadJoinsRound = 127, "a read joins the read index request that is under way";
    LateReadIsLocal = 128, "a follower that lags for an election timeout answers reads from its own state";
    LateMeansNotSent = 56, "a client treats a timeout as proof that nothing was sent";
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
