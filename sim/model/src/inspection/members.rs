//! Shows the members to the reference model.

use drey_types::system::Members;

use crate::state::Cluster;

/// What the model reads of [`Members`].
pub(crate) trait InspectMembers {
    fn contents(&self) -> Cluster;
}

impl InspectMembers for Members {
    fn contents(&self) -> Cluster {
        Cluster {
            changes: self.changes,
            format: self.format(),
            members: self.iter().map(|member| (member.id, member.clone())).collect(),
            next_id: self.next_id,
            removed: self.removed.iter().copied().collect(),
            is_enforced: !self.identities.is_empty(),
            records: self.identities.records().map(|record| (record.name(), record)).collect(),
            backup: self.last_backup().cloned(),
            backup_state: self.backup_state.clone(),
            regions: self.regions.placements.iter().map(|placed| (placed.member, placed.region.clone())).collect(),
            keys: self.fencing.keys.iter().map(|stored| (stored.member, stored.key.clone())).collect(),
            primary_region: self.regions.primary.clone(),
            promotions: self.regions.promotions,
        }
    }
}
