//! Backups and snapshots. They are for administrators only, because an archive has the data of all
//! buckets.

use drey_core::Error;
use drey_io::{Backup, RestoreOptions, Restored, Snapshot, Upload};

use crate::Backend;
use crate::members::Administration;

impl<B: Backend> Administration<'_, B> {
    /// Starts a backup of these buckets, or of all buckets if the list is empty.
    pub async fn backup(&self, buckets: Vec<String>) -> Result<Backup, Error> {
        let action = match buckets.as_slice() {
            [] => "back up all buckets".to_owned(),
            buckets => format!("back up {}", buckets.join(", ")),
        };
        self.audit(&action, self.node()?.backup(buckets).await)
    }

    /// Starts the upload of an archive, which is restored once it is complete.
    pub fn restore(&self, options: RestoreOptions) -> Result<Upload, Error> {
        self.audit("receive an archive", self.node()?.receive_archive(options))
    }

    /// Restores an archive that was uploaded completely.
    pub async fn finish_restore(&self, upload: Upload) -> Result<Restored, Error> {
        self.audit("restore an archive", upload.finish().await)
    }

    /// Makes a snapshot that the node keeps.
    pub async fn snapshot(&self, name: Option<&str>) -> Result<Snapshot, Error> {
        self.audit("create a snapshot", self.node()?.snapshot(name).await)
    }

    /// Lists the snapshots of the node.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>, Error> {
        self.node()?.snapshots()
    }

    /// Restores buckets from a snapshot of the node.
    pub async fn restore_snapshot(&self, name: &str, options: RestoreOptions) -> Result<Restored, Error> {
        self.audit(&format!("restore snapshot {name}"), self.node()?.restore_snapshot(name, options).await)
    }

    /// Deletes a snapshot of the node.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), Error> {
        self.audit(&format!("delete snapshot {name}"), self.node()?.delete_snapshot(name).await)
    }

    fn node(&self) -> Result<&drey_io::NodeHandle, Error> {
        self.call().backend().node()
    }
}
