//! Compares a state machine in memory with its store. After a restart, a replica has only its
//! store, so a difference would change its behavior.

use drey_types::Version;
use drey_types::store::{Read, StoreError};

use crate::state::Machine;

impl Machine {
    /// Returns the first difference between this machine and one that is loaded from the store. For
    /// tests and the simulator: this reads as much as a start does.
    ///
    /// After [`Machine::bootstrap`], the two differ until the first entry is applied.
    pub fn differs_from_store(&self, reader: &dyn Read) -> Result<Option<String>, StoreError> {
        let mut stored = Machine::load(reader, self.group, self.groups)?;
        let same = [
            ("what is applied", self.meta == stored.meta),
            ("the buckets", self.buckets == stored.buckets),
            ("the schedule of the histories", self.schedule == stored.schedule),
            ("the former keyspaces", self.former_names == stored.former_names),
            ("where expiry is paused", self.due.paused == stored.due.paused),
            ("the staged pieces", self.pieces == stored.pieces),
            ("the rounds", self.has_rounds == stored.has_rounds),
            ("the dropped buckets", self.dropped == stored.dropped),
            ("the heaps", self.heaps == stored.heaps),
            ("the sessions", self.sessions == stored.sessions),
            ("the idempotency keys", self.idempotency == stored.idempotency),
            // The founding members are only in memory until they change.
            ("the members", stored.members.is_none() || self.members == stored.members),
            (
                "when something is due",
                self.due.covers(&stored.due) && self.due.has_only(|bucket| self.has_data_version(bucket)),
            ),
            ("which buckets are counted", self.sizes.are_of(&self.bounded_data_versions())),
        ];
        if let Some((what, _)) = same.iter().find(|(_, same)| !same) {
            return Ok(Some(format!("{what}\n  in memory: {self:?}\n  in the store: {stored:?}")));
        }
        while stored.needs_count() {
            stored.count_some(reader, u64::MAX)?;
        }
        for bucket in self.buckets.records.values() {
            let (known, counted) = (self.sizes.of(bucket), stored.sizes.of(bucket));
            if known.is_some() && known != counted {
                return Ok(Some(format!("the size of {bucket:?}, which is {counted:?} and not {known:?}")));
            }
        }
        Ok(None)
    }

    fn has_data_version(&self, version: Version) -> bool {
        self.buckets.records.values().any(|bucket| bucket.data_version() == version)
    }
}
