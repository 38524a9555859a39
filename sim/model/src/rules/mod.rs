//! What each entry of the log means. Read `entries` first, then `writes`, which is the table of all
//! writes, and then the file of each subject.
//!
//! These files use drey's types of requests and replies, but none of the code that applies them.

mod buckets;
mod collections;
mod entries;
mod history;
mod ids;
mod imports;
mod keys;
mod leases;
mod regions;
mod replay;
mod sweeps;
mod system;
mod tables;
mod transactions;
mod writes;

pub(crate) use system::FORMER_USERS;

use bytes::Bytes;
use drey_machine::choices::Choice;
use drey_types::collection::operation::Returned;
use drey_types::name::BucketName;
use drey_types::operation::Reply;
use drey_types::{GroupId, NodeId, Term, Version};
use imbl::{OrdMap, OrdSet, Vector};

use super::refusal::Why;
use super::state::{Bucket, Event, KeyedReply, Rounds, State};
pub(crate) use entries::Outcome;

/// The model of one group.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub group: GroupId,
    pub groups: u32,
    pub state: State,
    /// The number of recoveries from a lost quorum.
    pub epoch: u64,
    /// How far wall clocks are ahead of the group's clock.
    pub walls_ahead_ms: i64,
    /// The term of the last entry with a stamp.
    pub term: Term,
    /// The names of the keyspaces that were dropped, renamed or turned into plain buckets.
    former_keyspaces: OrdSet<BucketName>,
    /// The names of all users since drey remembers revoked ones.
    pub user_names: OrdSet<String>,
    keyed_replies: OrdMap<u64, KeyedReply>,
    rounds: Rounds,
    /// The size of all entries so far. Until that is large, no limit on sizes can be reached.
    logged_bytes: usize,

    /// The format of the entry that is being applied.
    pub format: u16,
    /// The decisions that drey has made in that entry, as far as the model has not followed them yet.
    choices: Vector<Choice>,
    /// The size of the bucket's history before the write that is being applied.
    history_bytes_before: u64,
    /// The time of the change that a restore is replaying.
    replayed_ms: Option<u64>,
    /// What watchers learn from the entry.
    pub events: Vector<Event>,
    /// The rules that drey has broken in the entry.
    pub objections: Vector<String>,
}

/// The reply that the model expects.
#[derive(Debug)]
enum Expected {
    Reply(Reply),
    /// The reply has this member, and the members as they are afterwards.
    Members(NodeId),
    /// The reply has what each operation of each task returns. A pop that has taken an element also
    /// names the time to live that its list had.
    Round {
        has_effects: bool,
        tasks: Vec<Vec<(Returned, Option<Option<u64>>)>>,
    },
}

impl Model {
    /// Returns the model of a group before its first entry.
    pub(crate) fn new(group: GroupId, groups: u32, state: State) -> Model {
        Model {
            group,
            groups,
            state,
            epoch: 0,
            walls_ahead_ms: 0,
            term: Term(0),
            former_keyspaces: OrdSet::new(),
            user_names: OrdSet::new(),
            keyed_replies: OrdMap::new(),
            rounds: Rounds::new(),
            logged_bytes: 0,
            format: 0,
            choices: Vector::new(),
            history_bytes_before: 0,
            replayed_ms: None,
            events: Vector::new(),
            objections: Vector::new(),
        }
    }

    fn bucket(&self, name: &BucketName) -> Result<&Bucket, Why> {
        self.state.buckets.get(name).ok_or(Why::NoBucket)
    }

    fn bucket_mut(&mut self, name: &BucketName) -> Result<&mut Bucket, Why> {
        self.state.buckets.get_mut(name).ok_or(Why::NoBucket)
    }

    /// Returns whether no import and no restore is writing a bucket. A random one may also have ended without the
    /// leases of its keys, which a real one never does.
    pub(crate) fn is_at_rest(&self, name: &BucketName) -> bool {
        let Ok(bucket) = self.bucket(name) else { return false };
        let has_lease = |key: &Bytes, id: u64| {
            self.keyspace(name)
                .is_some_and(|it| it.leases.contains_key(&id) && it.attached.contains(&(id, key.clone())))
        };
        !self.is_importing(name)
            && bucket.history.as_ref().is_none_or(|history| history.replaying.is_none())
            && bucket.keys.iter().all(|(key, value)| value.lease == 0 || has_lease(key, value.lease))
    }

    /// Uses the group's next version.
    fn take_version(&mut self) -> Version {
        self.state.version = self.state.version.next();
        self.state.version
    }

    /// Returns the version of a bucket: its own if it has a history, and otherwise the group's.
    pub(crate) fn version_of(&self, name: &BucketName) -> Version {
        self.history(name).map_or(self.state.version, |history| history.version)
    }

    /// Objects to drey's behavior unless it follows a rule.
    fn insist(&mut self, holds: bool, rule: impl FnOnce() -> String) {
        if !holds {
            self.objections.push_back(rule());
        }
    }

    /// Takes drey's next decision, if it is of the kind that `read` knows.
    fn follow<T>(&mut self, read: impl FnOnce(Choice) -> Option<T>) -> Option<T> {
        let found = read(self.choices.front()?.clone())?;
        self.choices.pop_front();
        Some(found)
    }
}
