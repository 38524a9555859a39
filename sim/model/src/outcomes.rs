//! What can become of each kind of write. A run counts these outcomes, so that we know what it has judged.

use std::collections::BTreeMap;

use drey_types::operation::Write;
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::system::SystemWrite;

use super::refusal::Why;
use super::rules::Outcome;

/// Lists each kind of write with its refusals. The match has no default arm.
macro_rules! kinds {
    ($($kind:ident = $pattern:pat => [$($why:ident),*],)*) => {
        const KINDS: &[(&str, &[Why])] = &[$((stringify!($kind), &[$(Why::$why),*]),)*];

        fn kind_of(write: &Write) -> (&'static str, &'static [Why]) {
            match write { $($pattern => (stringify!($kind), &[$(Why::$why),*]),)* }
        }
    };
}

kinds! {
    Put = Write::Put { .. } => [NoBucket, Importing],
    Delete = Write::Delete { .. } => [NoBucket, Importing],
    Expire = Write::Expire { .. } => [NoBucket, Importing],
    DeleteRange = Write::DeleteRange { .. } => [NoBucket, Importing, Protected],
    Batch = Write::Batch { .. } => [NoBucket, Importing, Protected, NotANumber, WrongType],
    Txn = Write::Txn { .. } => [NoBucket, Importing, Protected, NotANumber, WrongType],
    Transaction = Write::Transaction(_) | Write::Keyspace(KeyspaceWrite::Transaction { .. }) => [
        NoBucket, Importing, NoHistory, Protected, NotANumber, WrongType, Compacted, FutureVersion, KeyNotFound,
        LeaseNotFound, TooManyKeys
    ],
    CreateBucket = Write::CreateBucket { .. } => [Importing, BucketExists],
    CreateWithHistory = Write::CreateWithHistory { .. } => [Importing, BucketExists],
    DropBucket = Write::DropBucket { .. } => [Protected],
    RenameBucket = Write::RenameBucket { .. } => [NoBucket, Importing, BucketExists, Protected, BadReplay],
    Protect = Write::Protect { .. } => [NoBucket],
    SetLimits = Write::SetLimits(_) => [NoBucket, Importing],
    Evict = Write::Evict { .. } => [NoBucket, Importing],
    SetFunctions = Write::SetFunctions { .. } => [NoBucket, Importing],
    SkipVersions = Write::SkipVersions { .. } => [Importing],
    SetHistory = Write::SetHistory { .. } => [NoBucket, Importing, HistoryWithCollections, HistoryHasLeases],
    Compact = Write::Compact { .. } => [NoBucket, Importing, NoHistory, Compacted, FutureVersion, Restoring],
    Replay = Write::Replay { .. } => [NoBucket, Importing, NoHistory, BadReplay],
    CreateKeyspace = Write::Keyspace(KeyspaceWrite::Create { .. } | KeyspaceWrite::CreateYielding { .. }) => [
        Importing, NoHistory, HistoryWithCollections
    ],
    CompactKeyspace = Write::Keyspace(KeyspaceWrite::Compact { .. }) => [
        NoBucket, Importing, NoHistory, Compacted, FutureVersion, Restoring
    ],
    ImportKeyspace = Write::Keyspace(KeyspaceWrite::Import { .. }) => [
        NoBucket, Importing, NoHistory, BadImportStep, Protected
    ],
    Grant = Write::Keyspace(KeyspaceWrite::Grant { .. }) => [NoBucket, Importing, NoHistory, LeaseExists],
    GrantSession = Write::Keyspace(KeyspaceWrite::GrantSession { .. }) => [NoBucket, Importing, NoHistory, LeaseExists],
    Renew = Write::Keyspace(KeyspaceWrite::Renew { .. }) => [NoBucket, Importing, NoHistory],
    Revoke = Write::Keyspace(KeyspaceWrite::Revoke { .. }) => [NoBucket, Importing, NoHistory, LeaseNotFound],
    RevokeWithin = Write::Keyspace(KeyspaceWrite::RevokeWithin { .. }) => [
        NoBucket, Importing, NoHistory, LeaseNotFound, LeaseOfOthers
    ],
    Edits = Write::Edits(_) => [NoBucket, Importing, WrongType, CollectionWithHistory],
    Load = Write::Load { .. } => [NoBucket, Importing, WrongType, CollectionWithHistory],
    LoggedRound = Write::LoggedRound(_) => [NoBucket, Importing, WrongType, CollectionWithHistory],
    Replicate = Write::Replicate { .. } => [
        NoBucket, Importing, BadImportStep, Protected, WrongType, CollectionWithHistory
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
    ChangeRegions = Write::ChangeRegions(_) => [NotFound, Conflict],
}

const ANY_WRITE: &str = "any write";
/// The refusals that do not depend on the kind of a write. drey checks its id before it looks at the write. A leader
/// refuses the writes for a full history itself, so few reach the log.
const OF_ANY_WRITE: [Why; 5] =
    [Why::HistoryFull, Why::SessionExpired, Why::AlreadyAcknowledged, Why::TooManyUnacknowledged, Why::IdReused];
/// The refusals that are not counted. A leader makes some before it proposes a write, and the others need the real
/// limits on sizes and counts. Unit tests reach those, and the simulator's drills reach some of them.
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

/// Returns the name of the kind under which an outcome is counted, or None if it is not counted. Fails for an outcome
/// that the table lacks, so that the table stays complete.
fn row_of(write: &Write, outcome: Outcome) -> Result<Option<&'static str>, String> {
    let (kind, refusals) = kind_of(write);
    match outcome {
        Outcome::Applied => Ok(Some(kind)),
        Outcome::Repeated => Ok(Some(ANY_WRITE)),
        Outcome::Refused(why) if refusals.contains(&why) => Ok(Some(kind)),
        Outcome::Refused(why) if OF_ANY_WRITE.contains(&why) => Ok(Some(ANY_WRITE)),
        Outcome::Refused(why) if UNCOUNTED.contains(&why) => Ok(None),
        Outcome::Refused(_) => Err(format!("the table of outcomes lacks `{}`", name_of(kind, outcome))),
    }
}

impl Tally {
    pub(super) fn count(&mut self, write: &Write, outcome: Outcome) -> Result<(), String> {
        if let Some(kind) = row_of(write, outcome)? {
            *self.0.entry((kind, outcome)).or_default() += 1;
        }
        Ok(())
    }

    /// Returns how often a kind of write has had an outcome. One that is not counted is never wanted.
    pub(super) fn times(&self, write: &Write, outcome: Outcome) -> u64 {
        let kind = row_of(write, outcome).ok().flatten();
        kind.map_or(u64::MAX, |kind| self.0.get(&(kind, outcome)).copied().unwrap_or(0))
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
