//! What etcd's API needs beyond a history: see [`drey_types::operation::keyspace`].
//!
//! - `writes` and `reads` are the tables of operations.
//! - `leases` grants, renews and ends leases, whose records `lease_records` describes.
//! - `lock_sessions` makes sessions of them, for Consul's API.
//! - `query` reads ranges, and `counts` counts their keys.
//! - `import` copies another store.
//! - `former_names` keeps versions from repeating under one name.
//! - `audit` checks that the records of leases fit each other.

mod audit;
mod counts;
mod former_names;
mod import;
pub mod lease_records;
mod leases;
mod lock_sessions;
mod query;
mod reads;
mod writes;

pub(super) use counts::KeyCounts;
pub(super) use lease_records::LeaseTimes;
pub use lease_records::check_lease_record;
pub(super) use query::Allowance;

use drey_types::codec::{Trailing, codec};
use drey_types::error::Error;
use drey_types::limits::HISTORY_MS_MAX;
use drey_types::name::BucketName;
use drey_types::operation::keyspace::{FIRST_VERSION, ImportState};
use drey_types::{Term, Version};

use crate::applier::Applier;
use crate::history::{History, Position};

/// The part of a [`History`] that only the writes of keyspaces create.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keyspace {
    /// The version of the last requested compaction. The history may still have earlier ones.
    pub compacted: Version,
    /// The number of leases, and of all that there ever were.
    leases: u64,
    pub granted: u64,
    /// No lease has an earlier expiry time.
    first_expiry_ms: Option<u64>,
    /// No lease is ended before this time.
    pub paused_until_ms: u64,
    /// The last term in which leases were paused for the change of the leader.
    pub(super) term: Term,
    pub import: Option<ImportState>,
    /// The end of the last outage. From then on, each lease lasts at least its whole time.
    restarted_ms: Trailing<u64>,
    /// See [`History::yields`]. It can only be stored behind `restarted_ms`.
    yields: Trailing<bool>,
}

codec! {
    struct Keyspace { compacted, leases, granted, first_expiry_ms, paused_until_ms, term, import, restarted_ms, yields }
}

impl History {
    /// Returns the history of a new keyspace, whose first state has this version.
    fn of_keyspace(name: &BucketName, id: Version, first: Version, clock_ms: u64) -> History {
        let mut history = History::new(name, id, HISTORY_MS_MAX, clock_ms);
        history.first_change = if first == FIRST_VERSION { first } else { first.next() };
        (history.first, history.named_since, history.last.position) = (first, first, Position::end_of(first));
        history
    }

    /// Returns the first version that the clients of a keyspace can read and watch, as far as their own
    /// compactions decide that.
    pub(super) fn first_visible(&self) -> Version {
        self.keyspace.0.map_or(Version(0), |keyspace| keyspace.compacted)
    }

    /// Fails if the clients of a keyspace cannot read the state at a version.
    pub(super) fn check_visible(&self, version: Version) -> Result<(), Error> {
        self.check_readable(version)?;
        match self.first_visible() {
            first if version < first => Err(Error::Compacted(format!("a client has compacted to version {first}"))),
            _ => Ok(()),
        }
    }

    pub(super) fn has_leases(&self) -> bool {
        self.keyspace.0.is_some_and(|keyspace| keyspace.leases > 0)
    }

    pub(super) fn import(&self) -> Option<ImportState> {
        self.keyspace.0?.import
    }

    /// Returns whether it gives up its oldest changes when it is full. Any other history refuses writes then.
    pub fn yields(&self) -> bool {
        self.keyspace.0.is_some_and(|keyspace| keyspace.yields.0.is_some())
    }

    pub(super) fn set_yielding(&mut self, yields: bool) {
        if yields != self.yields() {
            let keyspace = self.keyspace.0.get_or_insert_default();
            keyspace.restarted_ms.0.get_or_insert(0);
            keyspace.yields = Trailing(yields.then_some(true));
        }
    }

    /// Returns the last version of which it has all changes. There is none during the first copy of an import.
    pub(super) fn complete_version(&self) -> Option<Version> {
        self.import().map_or(Some(self.version()), |import| import.complete)
    }

    /// Fails while an import has written only a part of the current state.
    pub fn check_complete(&self) -> Result<(), Error> {
        self.check_complete_at(self.version())
    }

    /// Fails unless an import has written all of the state at a version.
    pub(super) fn check_complete_at(&self, version: Version) -> Result<(), Error> {
        match self.import().is_some_and(|import| import.complete < Some(version)) {
            true => Err(Error::NotReady("the keyspace is being copied".to_owned())),
            false => Ok(()),
        }
    }
}

impl Applier<'_> {
    /// Returns the state of a keyspace, whose history must exist, in order to change it.
    fn keyspace_mut(&mut self, name: &BucketName) -> &mut Keyspace {
        self.history_mut(name).keyspace.0.get_or_insert_default()
    }
}
