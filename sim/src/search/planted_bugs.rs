//! The invariant that each planted bug breaks, and the invariants that have no planted bug.

use drey_core::mutation::Mutation;

use crate::checkers::judges::{CONTENTS, ENTRIES};

/// A planted bug, and what finds it.
#[derive(Clone, Copy, Debug)]
pub struct PlantedBug {
    /// The switch that plants it.
    pub mutation: Mutation,
    /// The invariant that it breaks.
    pub invariant: &'static str,
    /// A seed that finds it on the queue driver.
    pub seed: u64,
}

const fn bug(mutation: Mutation, invariant: &'static str, seed: u64) -> PlantedBug {
    PlantedBug { mutation, invariant, seed }
}

/// The planted bugs of each [`Mutation`], in the order of their numbers.
pub const PLANTED_BUGS: &[PlantedBug] = &[
    bug(Mutation::ReplyBeforeSync, "what was confirmed stays on disk", 0),
    bug(Mutation::VoteBeforeSync, "one leader per term", 87),
    bug(Mutation::ReadIndexKept, "a read shows each acknowledged write", 8),
    bug(Mutation::LocalReadForLinearizable, "versions never fall", 52),
    bug(Mutation::TruncatedBeforeDurable, "a node starts from what its disk kept", 0),
    bug(Mutation::MidLogDamageCut, "the log's rules for its files", 3),
    bug(Mutation::HangingDiskLeads, "progress while a leader's disk hangs", 105),
    bug(Mutation::ExpiryByOwnClock, "nothing expires early", 1),
    bug(Mutation::SessionsNotInSnapshot, "equal states at equal indexes", 1),
    bug(Mutation::EvictedSessionTakenForNew, ENTRIES, 15),
    bug(Mutation::NoLeaderForProposed, "answers fit their questions", 3),
    bug(Mutation::EveryoneMayGo, "every group follows the members", 0),
    bug(Mutation::RemovedLeaderLeads, "no more is waiting than there may be", 165),
    bug(Mutation::NewcomersAreStrangers, "peers understand each other", 65),
    bug(Mutation::CarriedFasterThanWritten, "new entries wait for the copies of one segment at most", 6),
    bug(Mutation::RemovedCampaigns, "nothing panics", 445),
    bug(Mutation::OldMembersCount, "a client finds its way", 661),
    bug(Mutation::ServedOneEarly, "linearizability", 4),
    bug(Mutation::PageSkipsLonger, "a scan shows one state", 3),
    bug(Mutation::FullDiskLeads, "progress while a leader's disk is full", 321),
    bug(Mutation::ScrubSkipsValues, "a replica that differs is healed", 6),
    bug(Mutation::BoundsIgnored, "a bucket stays near its bound", 106),
    bug(Mutation::CommittedNotCompared, "progress after a disk was rolled back", 156),
    bug(Mutation::NothingSetAside, "what the cluster has forgotten is set aside", 130),
    bug(Mutation::TakenPlacesGivenUp, "progress after healing", 15),
    bug(Mutation::OutsidersAreMet, "strangers are sent away", 9),
    bug(Mutation::PurgeSkipsBucket, "a purge leaves nothing behind", 12),
    bug(Mutation::RaisedEarly, "the cluster's format is one that all members speak", 1),
    bug(Mutation::RangeLeavesLast, ENTRIES, 0),
    bug(Mutation::NoLeaderForForwarded, "acknowledged implies durable", 29),
    bug(Mutation::LostStateLeads, "progress after stores were lost", 218),
    bug(Mutation::WatchSplitsVersion, "a watch returns every change once, in order", 1),
    bug(Mutation::ReplacedBucketStays, "a replica remembers what its store holds", 0),
    bug(Mutation::InboxCountsOn, "a calm cluster comes to rest", 0),
    bug(Mutation::VersionsNotSkipped, CONTENTS, 0),
    bug(Mutation::PositionsMissInstallation, "a log is enough to remain a member", 30),
    bug(Mutation::FailureTakenForDamage, "a store is given up if it is damaged, and only then", 27),
    bug(Mutation::WritesProlongFalseMembers, "limits hold as they are documented", 824),
    bug(Mutation::RetryCountsAsBlind, "no shard waits for its store's disk", 4),
    bug(Mutation::ChunksDoNotRenew, "what is used does not time out", 24),
    bug(Mutation::FormatRaisedForever, "retries end in a calm cluster", 0),
    bug(Mutation::ViewOnlyWithReplies, "a read uses no view below its index", 0),
    bug(Mutation::ReceiptsNotKept, CONTENTS, 0),
    bug(Mutation::FenceIgnored, "no increment is lost", 7),
    bug(Mutation::DoubtNotSettled, "a node finds out what became of its calls", 0),
    bug(Mutation::ProgressOneEarly, "progress never precedes its changes", 16),
    bug(Mutation::CompactedVersionRemoved, ENTRIES, 0),
    bug(Mutation::HistoryOnlyFromMemory, "a watch of a history has no silent gap", 0),
    bug(Mutation::PastHasLaterKeys, CONTENTS, 0),
    bug(Mutation::RenewalIgnored, CONTENTS, 0),
    bug(Mutation::LeaseLeavesKey, ENTRIES, 0),
    bug(Mutation::StoredEventsLackPrevious, "all watchers of a keyspace get the same events", 3),
    bug(Mutation::ReplacedCollectionStays, "each page belongs to a collection", 0),
    bug(Mutation::TurnsIgnored, "blocked clients are served in their order", 0),
    bug(Mutation::WaitersNotWoken, "a push wakes the first blocked client", 0),
    bug(Mutation::BufferNotRead, "a collection has the elements of its model", 4),
    bug(Mutation::LargeWriteHalved, ENTRIES, 28),
    bug(Mutation::FailedPredecessorIgnored, ENTRIES, 16),
    bug(Mutation::VoterLeavesDuringCopy, "a running voter stays until its replacement has the data", 7),
    bug(Mutation::StalledReplicaKeepsWatches, "a watch gets each change, or ends", 8),
    bug(Mutation::SegmentLosesCommands, "a restore to an index has the group's state at that index", 10),
    bug(Mutation::MissingSegmentIgnored, "a restore skips no object in silence", 81),
    bug(Mutation::RetentionIgnoresKeep, "retention removes nothing that is needed or foreign", 6),
    bug(Mutation::TruncatedLogNeverShipped, "the backup of a calm cluster becomes complete", 106),
    bug(Mutation::SecondWriterIgnored, "a fork of the backup has one writer at a time", 5),
    bug(Mutation::UnsavedProgressPromised, "each time that the status calls restorable is restorable", 6),
    bug(Mutation::ClockStepsIgnored, "a wrong clock cuts no restore short in silence", 8),
    bug(Mutation::PredecessorTakenForRival, "the backup of an undisturbed cluster does not fork", 5),
    bug(Mutation::JobsOfGroupReordered, "the storage jobs of a group keep their order", 1),
    bug(Mutation::ViewShowsLongJob, "no view shows a part of a long job", 0),
    bug(Mutation::PersistWaitsForLongJob, "a persist does not wait for a long job", 0),
    bug(Mutation::ProtectionStays, ENTRIES, 0),
    bug(Mutation::ImportedKeysExpire, "an importing bucket has the data of its offset", 0),
    bug(Mutation::ImportTakesOtherWrites, ENTRIES, 0),
    bug(Mutation::ImportRepeatsSteps, ENTRIES, 0),
    bug(Mutation::DefaultTtlEvicted, ENTRIES, 8),
    bug(Mutation::HeldLockAcquired, ENTRIES, 37),
    bug(Mutation::LockDelayIgnored, ENTRIES, 0),
    bug(Mutation::RestartingVoterLeaves, "a leaving voter that restarts is not taken for dead", 12),
    bug(Mutation::ChangeNeedsNoQuorum, "a change of the voters leaves a quorum that has the data", 14),
    bug(Mutation::CopyRestoredByDefault, "a restore takes the fork of the original by default, or asks", 5),
    bug(Mutation::DeletionsNotNoted, "no undelivered pop goes back into a deleted key", 13),
    bug(Mutation::CollectionsNotAged, CONTENTS, 8),
    bug(Mutation::HeartbeatsWaitBehindData, "neither load nor an election makes a node unready", 23),
    bug(Mutation::HeardLeaderIsInReach, "a ready node serves every group that has a quorum", 64),
    bug(Mutation::UnsteadyLeaderStays, "a leader whose links keep failing is replaced", 37),
    bug(Mutation::LinksNotRelayed, "a node that reaches a quorum and has caught up is ready", 27),
    bug(Mutation::ReadJoinsAskedBatch, "a read uses no view that was requested before it arrived", 0),
    bug(Mutation::LeaderNeedsStandby, "a standby member never delays a write", 92),
    bug(Mutation::NobodyIsDemoted, "a planned promotion completes once its faults have ended", 309),
    bug(
        Mutation::LagIgnoresAnswers,
        "a standby has every write that was acknowledged before the time that it states",
        160,
    ),
    bug(Mutation::QuorumIgnoresFence, "a node of the former region stops when it hears of a forced promotion", 92),
    bug(Mutation::StandbyNeedsNoQuorum, "a standby member is not ready without a quorum", 309),
    bug(Mutation::PromotionKeepsVersions, "new versions exceed those of the lost members", 92),
    bug(Mutation::RolledBackDeletionCounts, "an undelivered pop goes back unless its key was deleted", 47),
];

/// Returns the planted bug with this number.
pub fn with_number(number: u8) -> Option<&'static PlantedBug> {
    PLANTED_BUGS.iter().find(|bug| bug.mutation.number() == number)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::checkers::false_replies::FalseReply;

    /// The invariants that neither a planted bug nor a [`FalseReply`] breaks, by reason.
    const WITHOUT_BUG: &[(&str, &[&str])] = &[
        (
            "the unit tests of its checker break it with fixed histories",
            &[
                "a history has each committed write once, and no other",
                "a journal has each entry once, and none that was refused",
                "a journal only grows, at its end",
                "a keyspace runs its transactions one after the other",
                "a blocked client waits only for those before it",
                "a lease has the time of its grant, until it ends for good",
                "a task takes effect in the state that it has read",
                "a time names the state that was current then",
                "no entry is lost",
                "no more time is left than was given",
            ],
        ),
        (
            "`finish_tasks` checks it, as it does \"progress after healing\": the name only says when",
            &[
                "progress after a leader was lost",
                "progress after a quorum was lost",
                "progress after an outage",
                "progress though peers lie",
                "progress while a minority is away",
                "progress while a replica heals",
                "progress with a leader that was cut off",
                "reads need no writes",
                "writes go on after a pause",
            ],
        ),
        (
            "the reference model objects to its planted bug first",
            &[
                "a history keeps what is neither old nor compacted",
                "a lease ends with all its keys, in one version",
                "a lease lasts as long as its last renewal says",
                "a past state is an older one with the changes since",
                "a restored bucket is the archived one",
                "a round takes effect only after its predecessor",
                "an importing bucket refuses other writers",
                "an importing bucket takes only the next step of its import",
                "an owner finds what it wrote",
                "no lock has two sessions",
            ],
        ),
        (
            "it is about the simulation itself",
            &["linearizability can be decided", "the network works", "the same inputs give the same outputs"],
        ),
        (
            "a gap: no known seed of a planted bug breaks it before any other invariant",
            &[
                "a calm cluster keeps its leaders",
                "a disk that works is not taken for one that hangs",
                "a full bucket lets go of what it has",
                "a member that came keeps its place",
                "a node does not start without its data",
                "a session that is used stays",
                "a shard serves while nothing failed",
                "a survivor can continue alone",
                "a store has the records that it refers to, and no others",
                "a task sees each acknowledged write",
                "after the faults, whoever waits is served",
                "all take over their leader's history",
                "an error of the store fails its job",
                "an id belongs to one disk",
                "an identity exists from its creation until it is revoked",
                "each element of a queue is taken once",
                "each request is answered once",
                "large values are as they were written",
                "leaders are spread evenly",
                "load never costs a leader",
                "other writes starve no task",
                "queues are bounded",
                "replicas agree though peers lie",
                "replicas converge",
                "replicas that hold the same are not told apart",
                "somebody can administer the cluster",
                "tasks starve no other write",
                "the cluster uses what all members speak",
                "the log is bounded",
                "the store takes what core gives it",
                "there is one history",
                "what is refused for want of room has none",
                "what was dropped is purged",
                "who comes back deposes nobody",
                "who has lost entries elects nobody without them",
                "who lost its state gets it again",
                "whoever votes has the log",
            ],
        ),
    ];

    /// The code that precedes the name of an invariant. A name that reaches a violation in another
    /// way, such as through a `match`, must be entered by hand.
    const BEFORE_NAME: &[&str] = &["Violation::new(", "finish_tasks(world,", ": &str ="];

    /// Returns the source code of the simulator, without tests and without the folders that check
    /// nothing.
    fn checking_code(path: &Path) -> String {
        if ["search", "tests", "timeline"].iter().any(|skipped| path.ends_with(skipped)) {
            return String::new();
        }
        if path.is_dir() {
            let entries = fs::read_dir(path).expect("a folder");
            return entries.map(|entry| checking_code(&entry.expect("an entry").path())).collect();
        }
        let text = fs::read_to_string(path).expect("a text file");
        text.split("\nmod tests {").next().unwrap_or_default().to_owned()
    }

    #[test]
    fn each_mutation_is_listed_with_an_invariant_of_its_own() {
        let listed: Vec<Mutation> = PLANTED_BUGS.iter().map(|bug| bug.mutation).collect();
        assert_eq!(listed, Mutation::ALL);
        // The reference model judges all data, so its two invariants find many bugs.
        let others = || {
            PLANTED_BUGS.iter().map(|bug| bug.invariant).filter(|invariant| ![ENTRIES, CONTENTS].contains(invariant))
        };
        assert_eq!(others().collect::<BTreeSet<_>>().len(), others().count());
    }

    #[test]
    fn each_invariant_has_a_planted_bug_or_a_reason() {
        let mut listed: BTreeSet<&str> = PLANTED_BUGS.iter().map(|bug| bug.invariant).collect();
        listed.extend(FalseReply::ALL.iter().map(|reply| reply.law()));
        for (reason, invariants) in WITHOUT_BUG {
            for invariant in *invariants {
                assert!(listed.insert(invariant), "{invariant:?} is covered, and needs no reason: {reason}");
            }
        }

        let code = checking_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
        let checked: BTreeSet<&str> = (BEFORE_NAME.iter().flat_map(|before| code.split(before).skip(1)))
            .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
            .collect();
        assert!(checked.len() > PLANTED_BUGS.len(), "the search finds too few names: {checked:?}");
        let missing: Vec<_> = checked.difference(&listed).collect();
        assert!(missing.is_empty(), "enter these in PLANTED_BUGS or WITHOUT_BUG: {missing:?}");
        let gone: Vec<_> = listed.iter().filter(|name| !code.contains(&format!("\"{name}\""))).collect();
        assert!(gone.is_empty(), "nothing checks these: {gone:?}");
    }
}
