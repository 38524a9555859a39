//! Backups and snapshots. They are for administrators only, because an archive has the data of all
//! buckets.

use drey_core::Error;
use drey_core::printable::printable;
use drey_node::backup::{RestoreReport, RestoredIdentities, WithIdentities};
use drey_node::{Backup, RestoreOptions, Restored, Snapshot, Upload};

use crate::access::changes::LAG_MAX;
use crate::members::Administration;

/// How much of a list of names is logged.
const NAMES_CHARS_MAX: usize = 2_000;

type Restoration = Result<(Restored, RestoreReport), Error>;

impl Administration<'_> {
    /// Starts a backup of these buckets, or of all buckets if the list is empty.
    pub async fn backup(&self, buckets: Vec<String>) -> Result<Backup, Error> {
        let action = match buckets.as_slice() {
            [] => "back up all buckets".to_owned(),
            buckets => format!("back up {}", buckets.join(", ")),
        };
        self.audit(&action, self.node().backup(buckets).await)
    }

    /// Starts the upload of an archive, which is restored once it is complete.
    pub fn restore(&self, options: RestoreOptions) -> Result<Upload, Error> {
        self.restore_with(options, WithIdentities::InNewCluster)
    }

    pub fn restore_with(&self, options: RestoreOptions, with: WithIdentities) -> Result<Upload, Error> {
        let action = if options.replace { "start an upload that replaces buckets" } else { "start an upload" };
        self.audit(action, self.node().receive_archive_with(options, with))
    }

    /// Restores an archive that was uploaded completely.
    pub async fn finish_restore(&self, upload: Upload) -> Result<Restored, Error> {
        Ok(self.finish_restore_with_identities(upload).await?.0)
    }

    pub async fn finish_restore_with_identities(&self, upload: Upload) -> Restoration {
        self.conclude("restore an archive", upload.finish_with_identities().await).await
    }

    /// Makes a snapshot that the node keeps.
    pub async fn snapshot(&self, name: Option<&str>) -> Result<Snapshot, Error> {
        self.audit("create a snapshot", self.node().snapshot(name).await)
    }

    /// Lists the snapshots of the node.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>, Error> {
        self.node().snapshots()
    }

    /// Restores buckets from a snapshot of the node.
    pub async fn restore_snapshot(&self, name: &str, options: RestoreOptions) -> Result<Restored, Error> {
        Ok(self.restore_snapshot_with(name, options, WithIdentities::InNewCluster).await?.0)
    }

    pub async fn restore_snapshot_with(
        &self,
        name: &str,
        options: RestoreOptions,
        with: WithIdentities,
    ) -> Restoration {
        let restoration = self.node().restore_snapshot_with(name, options, with).await;
        self.conclude(&format!("restore snapshot {name}"), restoration).await
    }

    /// Writes a restore to the audit log, and waits until the members in reach accept the identities that it has added.
    async fn conclude(&self, action: &str, restoration: Restoration) -> Restoration {
        let Ok((_, RestoreReport { identities: RestoredIdentities { added, omitted, members }, .. })) = &restoration
        else {
            return self.audit(action, restoration);
        };
        let (mut action, members) = (action.to_owned(), members.clone());
        if *added > 0 {
            action.push_str(&format!(", and add identities: {added}"));
        }
        if !omitted.is_empty() {
            action.push_str(&format!(", without the identities {}", printable(&omitted.join(", "), NAMES_CHARS_MAX)));
        }
        let restoration = self.audit(&action, restoration);
        if let Some(members) = members {
            self.wait_until_known(members.changes(), LAG_MAX).await;
        }
        restoration
    }

    /// Deletes a snapshot of the node.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), Error> {
        self.audit(&format!("delete snapshot {name}"), self.node().delete_snapshot(name).await)
    }

    fn node(&self) -> &drey_node::NodeHandle {
        self.call().backend().node()
    }
}
