//! How far the state of a group is: all that a persist needs to know of its state machine.

use std::sync::Arc;

use drey_machine::Machine;
use drey_types::GroupId;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::system::Members;

use crate::storage_jobs::SnapshotMeta;

#[derive(Clone)]
pub(super) struct Progress {
    pub group: GroupId,
    /// The last applied entry.
    pub position: SnapshotMeta,
    /// Only the system group has them.
    pub members: Option<Arc<Members>>,
    pub is_lost: bool,
}

impl Progress {
    pub(super) fn of(machine: &Machine) -> Progress {
        let (group, index, term) = (machine.group(), machine.applied(), machine.applied_term());
        Progress {
            group,
            position: SnapshotMeta { index, term, configuration: machine.configuration().clone() },
            members: machine.members().filter(|_| group == SYSTEM_GROUP).cloned(),
            is_lost: machine.is_lost(),
        }
    }
}
