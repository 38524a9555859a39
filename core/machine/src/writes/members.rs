//! Writes to the system group: changes of the cluster's members and of what belongs to them.

use std::sync::Arc;

use drey_types::codec::Codec;
use drey_types::error::Error;
use drey_types::operation::Reply;
use drey_types::placement::all_groups;
use drey_types::system::access::{AccessChange, RecordName};
use drey_types::system::regions::RegionChange;
use drey_types::system::{Identity, Members, SystemWrite};
use drey_types::{NodeId, Version};

use crate::applier::{Applier, Outcome};

impl Applier<'_> {
    pub(super) fn change_members(&mut self, write: &SystemWrite) -> Outcome {
        let mut members = self.copy_members()?;
        let id = match write {
            SystemWrite::Join { name, address, incarnation, never_votes } => {
                let id = members.join(name, address, *incarnation)?;
                if *never_votes {
                    members.exclude_from_votes(id);
                }
                id
            }
            SystemWrite::GiveVote { member, changes } => {
                members.give_vote(*member, *changes);
                *member
            }
            SystemWrite::Move { member, address } => {
                members.relocate(*member, address);
                *member
            }
            SystemWrite::Leave { member } => {
                members.leave(*member, all_groups(self.machine.groups))?;
                *member
            }
            SystemWrite::Left { member, group } => {
                members.left(*member, *group);
                *member
            }
            SystemWrite::RaiseFormat { format, changes } => {
                members.raise_format(*format, *changes);
                NodeId(0)
            }
            SystemWrite::CreateIdentity { identity, only_first } => {
                members.create_identity(identity, *only_first)?;
                NodeId(0)
            }
            SystemWrite::RevokeIdentity { name } => {
                members.revoke_identity(name)?;
                NodeId(0)
            }
        };
        if let SystemWrite::CreateIdentity { identity: Identity { name, .. }, .. }
        | SystemWrite::RevokeIdentity { name } = write
            && members.identities().has_records()
        {
            self.store_record(&members, &RecordName::User(name.clone()));
        }
        self.store_members(id, members)
    }

    /// The reply has only the version of the members, because these can be large.
    pub(super) fn change_access(&mut self, change: &AccessChange) -> Outcome {
        let mut members = self.copy_members()?;
        let changed = members.change_access(change)?;
        changed.iter().for_each(|name| self.store_record(&members, name));
        let applied = !changed.is_empty() || change.restored_names().is_some();
        let reply = Reply::Put { applied, version: Version(members.changes()), previous: None };
        self.store_members(NodeId(0), members).and(Ok(reply))
    }

    pub(super) fn change_regions(&mut self, change: &RegionChange) -> Outcome {
        let mut members = self.copy_members()?;
        members.change_regions(change)?;
        self.store_members(NodeId(0), members)
    }

    fn store_record(&mut self, members: &Members, name: &RecordName) {
        let key = [self.machine.generation().members(), name.to_bytes()].concat();
        self.writes.insert(key.into(), members.identities().record(name).map(|record| record.to_bytes()));
    }

    pub(super) fn edit_members(&mut self, edit: impl FnOnce(&mut Members)) -> Outcome {
        let mut members = self.copy_members()?;
        edit(&mut members);
        self.store_members(NodeId(0), members)
    }

    fn copy_members(&self) -> Result<Members, Error> {
        self.machine.members.as_deref().cloned().ok_or_else(|| Error::invalid("this is not the system group"))
    }

    fn store_members(&mut self, id: NodeId, members: Members) -> Outcome {
        if self.machine.members.as_ref().is_some_and(|known| known.changes() != members.changes()) {
            self.machine.meta.version = self.next_version();
            self.writes.insert(self.machine.generation().members(), Some(members.encode_for_store()));
            self.machine.members = Some(Arc::new(members));
        }
        let members = self.machine.members.clone().unwrap_or_default();
        Ok(Reply::Members { id, members })
    }
}
