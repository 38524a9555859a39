//! What can become of each kind of write. A run counts these outcomes, so that we know what it has judged.

use std::collections::BTreeMap;

use super::refusal::Why;
use super::rules::Outcome;
use crate::internal::Write;
use crate::operation::keyspace::KeyspaceWrite;
use crate::system::SystemWrite;

/// Lists each kind of write with the refusals that depend on its own rules. The match has no default arm.
macro_rules! kinds {
    ($($kind:ident = $pattern:pat => [$($why:ident),*],)*) => {
        const KINDS: &[(&str, &[Why])] = &[$((stringify!($kind), &[$(Why::$why),*]),)*];

        fn kind_of(write: &Write) -> (&'static str, &'static [Why]) {
            match write { $($pattern => (stringify!($kind), &[$(Why::$why),*]),)* }
        }
    };
}

kinds! {
    Put = Write::Put { .. } => [],
    Delete = Write::Delete { .. } => [],
    Expire = Write::Expire { .. } => [],
    DeleteRange = Write::DeleteRange { .. } => [Protected],
    Batch = Write::Batch { .. } => [Protected, NotANumber, WrongType],
    Txn = Write::Txn { .. } => [Protected, NotANumber, WrongType],
    Transaction = Write::Transaction(_) | Write::Keyspace(KeyspaceWrite::Transaction { .. }) => [
        Protected, NotANumber, WrongType, Compacted, FutureVersion, KeyNotFound, LeaseNotFound,
        TooManyKeys
    ],
    CreateBucket = Write::CreateBucket { .. } => [BucketExists],
    CreateWithHistory = Write::CreateWithHistory { .. } => [BucketExists],
    DropBucket = Write::DropBucket { .. } => [Protected],
    RenameBucket = Write::RenameBucket { .. } => [BucketExists, Protected, BadReplay],
    Protect = Write::Protect { .. } => [],
    SetLimits = Write::SetLimits(_) => [],
    Evict = Write::Evict { .. } => [],
    SetFunctions = Write::SetFunctions { .. } => [],
    SkipVersions = Write::SkipVersions { .. } => [],
    SetHistory = Write::SetHistory { .. } => [HistoryWithCollections, HistoryHasLeases],
    Compact = Write::Compact { .. } => [Compacted, FutureVersion, Restoring],
    Replay = Write::Replay { .. } => [BadReplay],
    CreateKeyspace = Write::Keyspace(KeyspaceWrite::Create { .. }) => [],
    CompactKeyspace = Write::Keyspace(KeyspaceWrite::Compact { .. }) => [Compacted, FutureVersion, Restoring],
    ImportKeyspace = Write::Keyspace(KeyspaceWrite::Import { .. }) => [BadImportStep],
    Grant = Write::Keyspace(KeyspaceWrite::Grant { .. }) => [LeaseExists],
    GrantSession = Write::Keyspace(KeyspaceWrite::GrantSession { .. }) => [LeaseExists],
    Renew = Write::Keyspace(KeyspaceWrite::Renew { .. }) => [],
    Revoke = Write::Keyspace(KeyspaceWrite::Revoke { .. }) => [LeaseNotFound],
    RevokeWithin = Write::Keyspace(KeyspaceWrite::RevokeWithin { .. }) => [LeaseNotFound, LeaseOfOthers],
    Edits = Write::Edits(_) => [WrongType, CollectionWithHistory],
    Load = Write::Load { .. } => [WrongType, CollectionWithHistory],
    LoggedRound = Write::LoggedRound(_) => [WrongType, CollectionWithHistory],
    Replicate = Write::Replicate { .. } => [
        BadImportStep, Protected, WrongType, CollectionWithHistory
    ],
    OpenSession = Write::OpenSession => [],
    Join = Write::System(SystemWrite::Join { .. }) => [Conflict],
    GiveVote = Write::System(SystemWrite::GiveVote { .. }) => [],
    Move = Write::System(SystemWrite::Move { .. }) => [],
    Leave = Write::System(SystemWrite::Leave { .. }) => [NotFound, Conflict],
    Left = Write::System(SystemWrite::Left { .. }) => [],
    RaiseFormat = Write::System(SystemWrite::RaiseFormat { .. }) => [],
    CreateIdentity = Write::System(SystemWrite::CreateIdentity { .. }) => [Conflict, LastAdministrator],
    RevokeIdentity = Write::System(SystemWrite::RevokeIdentity { .. }) => [LastAdministrator],
    ChangeAccess = Write::ChangeAccess(_) => [Outdated, NotFound, LastAdministrator],
    SetBackup = Write::SetBackup { .. } => [],
    ChangeBackup = Write::ChangeBackup(_) => [],
}

const ANY_WRITE: &str = "any write";
/// The refusals that one rule makes for many kinds.
const OF_ANY_WRITE: [Why; 8] = [
    Why::NoBucket,
    Why::Importing,
    Why::NoHistory,
    Why::HistoryFull,
    Why::SessionExpired,
    Why::AlreadyAcknowledged,
    Why::TooManyUnacknowledged,
    Why::IdReused,
];
/// The refusals that are not counted. A leader makes some before it proposes a write, and the others need the real
/// limits, which the simulator's drills reach.
const UNCOUNTED: [Why; 5] = [Why::Invalid, Why::OtherGroup, Why::DefaultBucket, Why::TooLarge, Why::TooMany];

fn name_of(kind: &str, outcome: Outcome) -> String {
    match outcome {
        Outcome::Applied => format!("{kind}: applied"),
        Outcome::Repeated => format!("{kind}: repeated"),
        Outcome::Refused(why) => format!("{kind}: {why:?}"),
    }
}

/// Returns the names of all outcomes that are counted.
pub fn all_outcomes() -> Vec<String> {
    let mut names = vec![name_of(ANY_WRITE, Outcome::Repeated)];
    names.extend(OF_ANY_WRITE.map(|why| name_of(ANY_WRITE, Outcome::Refused(why))));
    for (kind, refusals) in KINDS {
        names.push(name_of(kind, Outcome::Applied));
        names.extend(refusals.iter().map(|why| name_of(kind, Outcome::Refused(*why))));
    }
    names
}

/// How often each outcome has occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<(&'static str, Outcome), u64>);

impl Tally {
    /// Fails for an outcome that the table lacks, so that the table stays complete.
    pub(super) fn count(&mut self, write: &Write, outcome: Outcome) -> Result<(), String> {
        let (kind, refusals) = kind_of(write);
        let kind = match outcome {
            Outcome::Applied => kind,
            Outcome::Repeated => ANY_WRITE,
            Outcome::Refused(why) if refusals.contains(&why) => kind,
            Outcome::Refused(why) if OF_ANY_WRITE.contains(&why) => ANY_WRITE,
            Outcome::Refused(why) if UNCOUNTED.contains(&why) => return Ok(()),
            Outcome::Refused(_) => return Err(format!("the table of outcomes lacks `{}`", name_of(kind, outcome))),
        };
        *self.0.entry((kind, outcome)).or_default() += 1;
        Ok(())
    }

    /// Adds the counts of another group or run.
    pub fn add(&mut self, other: &Tally) {
        other.0.iter().for_each(|(outcome, count)| *self.0.entry(*outcome).or_default() += count);
    }

    /// Returns the outcomes that have occurred, by the names of [`all_outcomes`], with their numbers.
    pub fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        self.0.iter().map(|((kind, outcome), count)| (name_of(kind, *outcome), *count))
    }
}
