//! How far the state of a group is: all that a persist needs to know of its state machine.

use std::sync::Arc;

use crate::machine::Machine;
use crate::placement::SYSTEM_GROUP;
use crate::storage_jobs::SnapshotMeta;
use crate::system::Members;
use crate::types::GroupId;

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
