//! Recovery from a lost quorum: the state with which the only survivor continues.

use std::sync::Arc;

use bytes::Bytes;
use drey_types::NodeId;
use drey_types::error::Error;
use drey_types::format::FORMAT;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::WriteSet;

use crate::keys;
use crate::state::Machine;

impl Machine {
    /// Makes `node` the only voter of this group and the only member of the cluster. Changes
    /// nothing if the group has reached this epoch already. With `fences`, this is a forced promotion of its region.
    pub fn continue_alone(
        &mut self,
        node: NodeId,
        configuration: Bytes,
        epoch: u64,
        fences: bool,
    ) -> Result<WriteSet, Error> {
        let mut writes = WriteSet::default();
        let members_key = self.generation().members();
        if self.meta.epoch >= epoch {
            return Ok(writes);
        }
        if let Some(members) = &mut self.members {
            let members = Arc::make_mut(members);
            if fences {
                members.note_succession(node, self.meta.epoch);
            }
            members.keep_only(node)?;
            if fences {
                members.fence_epochs_before(epoch, node)?;
            }
            writes.changes.insert(members_key, Some(members.encode_for_store()));
        }
        if fences && is_on(Mutation::PromotionKeepsVersions) {
            self.meta.epoch = epoch;
        }
        // A sole member switches to the format of its program at once.
        self.enter_epoch(epoch, FORMAT, &mut writes);
        self.meta.configuration = configuration;
        // No node is left to send the rest of a snapshot. The next start removes its records.
        writes.changes.insert(keys::staged(self.group), None);
        self.put_meta(&mut writes);
        Ok(writes)
    }
}
