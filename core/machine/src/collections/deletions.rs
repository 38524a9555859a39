//! The latest deletions of a group's lists, sets and sorted sets.
//!
//! The element of a pop that has reached no client goes back, unless its key was deleted since. The
//! store cannot tell that, because a collection also ends with its last element. Nor can the feed, which
//! a busy queue fills in seconds, and which lacks the deletion of a key that the pop has emptied.
//!
//! A round reads a view of the store, and its entry is applied later. A deletion that is applied in
//! between is missing from that view, but the log puts it before the round's pops. So an applied
//! deletion counts only against the pops of the rounds that its bucket has applied before it.
//!
//! The deletions are only in memory, and differ between replicas. So only tasks may read them, never a
//! write that is being applied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use drey_types::collection::Kind;
use drey_types::collection::operation::TaskPosition;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::{Command, Reply, Write};
use drey_types::{LogIndex, Term, Version};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::absent_keys::AbsentKeys;
use crate::applier::{Applier, TargetBucket};
use crate::apply::Answer;
use crate::rounds::links::Link;

/// The length of each list of deletions.
pub const DELETIONS_MAX: usize = 2_048;
/// No round has such a number.
const AFTER_ALL_ROUNDS: u64 = 1 << 63;

/// Separates the pops before a deletion from those after it.
#[derive(Clone, Copy, Debug)]
struct Boundary {
    /// No pop before the deletion has a higher position.
    position: TaskPosition,
    /// Identifies the round that may have started while the last round before the deletion was still committing. Its
    /// pops come after the deletion, although their positions are lower. It has this number as its predecessor, and
    /// this entry in its view. The entry is needed because an earlier leader may have used the same number.
    overlapped: Option<(u64, LogIndex)>,
}

impl Boundary {
    const BEFORE_ALL_POPS: Boundary =
        Boundary { position: TaskPosition { applied: LogIndex(0), predecessor: 0, writes: 0 }, overlapped: None };

    fn at(position: TaskPosition) -> Boundary {
        Boundary { position, overlapped: None }
    }

    fn follows(self, pop: TaskPosition) -> bool {
        let is_of_successor = |(number, seen)| pop.predecessor == number && pop.applied >= seen;
        self.position >= pop && !self.overlapped.is_some_and(is_of_successor)
    }
}

/// Where the last applied round with collections has ended, for each bucket that had one since the machine was loaded.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastRounds {
    loaded_at: LogIndex,
    by_data_version: BTreeMap<Version, Boundary>,
}

impl LastRounds {
    pub(crate) fn after(loaded_at: LogIndex) -> LastRounds {
        LastRounds { loaded_at, by_data_version: BTreeMap::new() }
    }

    /// Returns the place of a deletion that is applied now.
    fn boundary(&self, data_version: Version) -> Boundary {
        let applied = LogIndex(self.loaded_at.0.saturating_sub(1));
        let at_load = Boundary::at(TaskPosition { applied, predecessor: u64::MAX, writes: 0 });
        self.by_data_version.get(&data_version).copied().unwrap_or(at_load)
    }

    pub(crate) fn forget(&mut self, data_version: Version) {
        self.by_data_version.remove(&data_version);
    }
}

/// What a deletion has found.
#[derive(Clone, Copy)]
pub enum Deleted<'a> {
    Collection(&'a [u8], Kind),
    MissingKey(&'a [u8]),
    /// A bucket with keys gets another data version instead.
    EmptyBucket,
}

impl Deleted<'_> {
    /// Returns None for a kind of collection whose pops never go back.
    pub fn identify(self, data_version: Version) -> Option<DeletedKey> {
        let (key, was_missing) = match self {
            Deleted::Collection(key, Kind::List | Kind::Set | Kind::SortedSet) => (Some(key), false),
            Deleted::Collection(..) => return None,
            Deleted::EmptyBucket => (None, false),
            Deleted::MissingKey(key) => (Some(key), true),
        };
        Some(DeletedKey { fingerprint: fingerprint(data_version, key), was_missing })
    }
}

/// Identifies what a deletion has found, without the memory of its key.
#[derive(Clone, Copy, Debug)]
pub struct DeletedKey {
    fingerprint: u64,
    was_missing: bool,
}

/// A machine shares its deletions with its views.
#[derive(Clone, Debug, Default)]
pub struct Deletions(Arc<Mutex<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    keys: KeyDeletions,
    of_buckets: VecDeque<Ending>,
}

#[derive(Debug, Default)]
pub(crate) struct KeyDeletions {
    of_collections: VecDeque<Note>,
    /// A cache deletes missing keys all the time, which must not push out the other deletions.
    of_missing_keys: VecDeque<Note>,
}

#[derive(Debug)]
struct Note {
    fingerprint: u64,
    boundary: Boundary,
    /// The round whose task made this deletion. A deletion that was noted while its entry was applied has no round.
    round: Option<Arc<RoundOutcome>>,
}

impl Note {
    fn follows(&self, pop: TaskPosition, executor_term: Option<Term>) -> bool {
        let counts =
            |round: &RoundOutcome| round.has_won.get().copied().unwrap_or(round.executor_term == executor_term);
        self.boundary.follows(pop) && self.round.as_deref().is_none_or(counts)
    }
}

/// The executor and the result of a round. All notes of the round share this value.
#[derive(Debug)]
struct RoundOutcome {
    /// Tells the executors of a bucket apart. A node can run a stand-in, which has no term, beside the leader's executor.
    executor_term: Option<Term>,
    /// Whether the round has succeeded. The cell is empty while the round is in flight.
    has_won: OnceLock<bool>,
}

/// Ties the deletions of a round's tasks to the outcome of that round.
///
/// For the later tasks of the same executor, a deletion counts as soon as it is noted. Those tasks run before the round
/// is applied, and fail if the round fails. For the tasks of other executors, a deletion counts only after
/// [`RoundDeletions::keep`]. Without that call, dropping this value withdraws the deletions.
#[derive(Debug, Default)]
pub struct RoundDeletions {
    outcome: Option<Arc<RoundOutcome>>,
    /// The keys that a task has created and deleted again, of which the log has nothing.
    passing_keys: Vec<(AbsentKeys, u64)>,
}

impl RoundDeletions {
    pub fn note(&mut self, all: &Deletions, key: DeletedKey, position: TaskPosition, executor_term: Option<Term>) {
        let outcome =
            self.outcome.get_or_insert_with(|| Arc::new(RoundOutcome { executor_term, has_won: OnceLock::new() }));
        all.lock().keys.note(key, Boundary::at(position), Some(Arc::clone(outcome)));
    }

    pub fn note_passing_key(&mut self, watched: &AbsentKeys, fingerprint: u64) {
        self.passing_keys.push((watched.clone(), fingerprint));
    }

    /// Lets the deletions stand, because their round has succeeded.
    pub fn keep(mut self) {
        self.passing_keys.iter().for_each(|(watched, fingerprint)| watched.touch(|| *fingerprint));
        self.end(true);
    }

    fn end(&mut self, has_won: bool) {
        if let Some(outcome) = self.outcome.take() {
            outcome.has_won.get_or_init(|| has_won);
        }
    }
}

impl Drop for RoundDeletions {
    fn drop(&mut self) {
        self.end(false);
    }
}

/// The moment at which a bucket has lost its keys as a whole: it was emptied, dropped, replaced or renamed.
#[derive(Debug)]
struct Ending {
    name_hash: u64,
    data_version: Version,
    boundary: Boundary,
}

fn push<T>(list: &mut VecDeque<T>, deletion: T) {
    if list.len() == DELETIONS_MAX {
        list.pop_front();
    }
    list.push_back(deletion);
}

impl KeyDeletions {
    fn note(&mut self, key: DeletedKey, boundary: Boundary, round: Option<Arc<RoundOutcome>>) {
        let list = if key.was_missing { &mut self.of_missing_keys } else { &mut self.of_collections };
        push(list, Note { fingerprint: key.fingerprint, boundary, round });
    }
}

impl Deletions {
    /// Takes the deletions of a command that can no longer be rolled back.
    pub(crate) fn extend(&self, new: KeyDeletions) {
        if new.of_collections.is_empty() && new.of_missing_keys.is_empty() {
            return;
        }
        let keys = &mut self.lock().keys;
        new.of_collections.into_iter().for_each(|note| push(&mut keys.of_collections, note));
        new.of_missing_keys.into_iter().for_each(|note| push(&mut keys.of_missing_keys, note));
    }

    /// Returns whether a key was deleted after a pop. Takes the data version that the pop has seen, and the present one.
    pub fn has_since(
        &self,
        bucket: &BucketName,
        [seen, present]: [Version; 2],
        key: &[u8],
        pop: TaskPosition,
        executor_term: Option<Term>,
    ) -> bool {
        let lists = self.lock();
        if seen != present {
            // The pop has taken effect in the present keys only if it follows all endings since its view.
            let name_hash = name_hash(bucket);
            let endings = lists.of_buckets.iter().filter(|ending| ending.name_hash == name_hash);
            let mut endings = endings.skip_while(|ending| ending.data_version != seen).peekable();
            if endings.peek().is_none() || endings.any(|ending| ending.boundary.follows(pop)) {
                return true;
            }
        }
        let wanted = [seen, present].map(|version| [Some(key), None].map(|key| fingerprint(version, key)));
        let mut all = lists.keys.of_collections.iter().chain(&lists.keys.of_missing_keys);
        all.any(|note| wanted.as_flattened().contains(&note.fingerprint) && note.follows(pop, executor_term))
            && !is_on(Mutation::DeletionsNotNoted)
    }

    /// A snapshot can hide the ending that follows a pop, so the earlier ones prove nothing any more.
    pub(crate) fn forget_endings(&self) {
        self.lock().of_buckets.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Identifies a key, or else its whole bucket.
fn fingerprint(data_version: Version, key: Option<&[u8]>) -> u64 {
    key.map_or(data_version.0, |key| xxh3_64_with_seed(key, data_version.0))
}

fn name_hash(bucket: &BucketName) -> u64 {
    xxh3_64(bucket.as_str().as_bytes())
}

impl Applier<'_> {
    pub(crate) fn note_deletion(&mut self, target: &TargetBucket, deleted: Deleted<'_>) {
        let last_rounds = &self.machine.last_rounds;
        // Without a known round, it is doubtful that a pop has emptied the key, and a doubt must not cost an element.
        if (matches!(deleted, Deleted::Collection(..))
            || last_rounds.by_data_version.contains_key(&target.data_version))
            && let Some(key) = deleted.identify(target.data_version)
        {
            let boundary = last_rounds.boundary(target.data_version);
            match &mut self.undo {
                Some(undo) => undo.deletions.note(key, boundary, None),
                None => self.machine.deletions.lock().keys.note(key, boundary, None),
            }
        }
    }

    /// Notes that a bucket loses the keys of this data version.
    pub(crate) fn note_ending(&self, bucket: &BucketName, data_version: Version) {
        let boundary = self.machine.last_rounds.boundary(data_version);
        let ending = Ending { name_hash: name_hash(bucket), data_version, boundary };
        push(&mut self.machine.deletions.lock().of_buckets, ending);
    }

    /// Applies a command, and notes it if it is a round that uses collections.
    ///
    /// The write of a round does not tell whether its deletions came before or after its pops. They count as earlier
    /// here, which loses no element. The node that ran the round has noted their exact positions.
    pub(crate) fn apply_and_note_round(&mut self, command: &Command, link: Option<Link>) -> Answer {
        let bucket = matches!(command.write, Write::Edits(_)).then(|| self.machine.bucket(&command.bucket));
        let Some(Ok(bucket)) = bucket else { return self.apply_command(command) };
        let data_version = bucket.data_version();
        let position = self.position(self.next_version(), 0);
        let former = self.machine.last_rounds.by_data_version.get(&data_version).copied();
        if former.is_none() {
            // The view of this round may be older than the load, so the load does not separate its pops from earlier ones.
            self.machine.last_rounds.by_data_version.insert(data_version, Boundary::BEFORE_ALL_POPS);
        }
        let answer = self.apply_command(command);
        let last_rounds = &mut self.machine.last_rounds.by_data_version;
        if matches!(answer, Ok(Ok(Reply::Txn { succeeded: true, .. }))) {
            // At most two rounds are in flight, so the successor of this one has seen the one before.
            let seen = former.map_or(0, |former| former.position.applied.0 + 1);
            let overlapped = link.map(|link| (link.number, LogIndex(seen)));
            last_rounds.insert(data_version, Boundary { position, overlapped });
        } else if former.is_none() {
            last_rounds.remove(&data_version);
        }
        answer
    }

    /// Notes the end of a logged round that had effects.
    pub(super) fn note_logged_round(&mut self, target: &TargetBucket, end: TaskPosition) {
        self.machine.last_rounds.by_data_version.insert(target.data_version, Boundary::at(end));
    }

    /// Returns a position within the write of a version. It follows all rounds whose views lack this entry.
    pub(super) fn position(&self, version: Version, writes: u64) -> TaskPosition {
        TaskPosition { applied: LogIndex(self.index.0 - 1), predecessor: AFTER_ALL_ROUNDS | version.0, writes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_of_missing_keys_push_out_only_each_other() {
        let at = |index| TaskPosition { applied: LogIndex(index), predecessor: 0, writes: 0 };
        let deletions = Deletions::default();
        let note = |deleted: Deleted<'_>, index| {
            deletions.lock().keys.note(deleted.identify(Version(1)).unwrap(), Boundary::at(at(index)), None);
        };
        note(Deleted::Collection(b"queue", Kind::List), 5);
        note(Deleted::MissingKey(b"first"), 6);
        assert!(deletions.has_since(&BucketName::DEFAULT, [Version(1); 2], b"first", at(4), None));
        for _ in 0..DELETIONS_MAX {
            note(Deleted::MissingKey(b"cached"), 7);
        }
        assert!(!deletions.has_since(&BucketName::DEFAULT, [Version(1); 2], b"first", at(4), None));
        assert!(deletions.has_since(&BucketName::DEFAULT, [Version(1); 2], b"queue", at(4), None));
        assert!(!deletions.has_since(&BucketName::DEFAULT, [Version(1); 2], b"queue", at(6), None));
        assert!(!deletions.has_since(&BucketName::DEFAULT, [Version(2); 2], b"queue", at(4), None));
    }
}
