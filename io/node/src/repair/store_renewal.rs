//! Repairs a node whose store is damaged but whose log is intact: see
//! [`drey_core::recovery::lost_store`].

use drey_core::NodeId;
use drey_core::recovery::lost_store::LostStore;

use super::inspect::NodeFiles;
use crate::error::StartError;
use crate::files::identity::json_file;
use crate::files::lock::DirectoryLock;
use crate::files::{damaged_store, positions};
use crate::store::{AnyStore, move_store, without_panic};

/// The new store, until it is complete.
const RENEWED: &str = "store.renewed";

impl NodeFiles {
    /// Replaces a damaged store by an empty one. The node remains a member of its cluster, and gets
    /// its data from the other members. It keeps the damaged store until then, if the disk has
    /// space for both. The node must not run.
    ///
    /// # Errors
    /// If this is impossible, for instance because the log is damaged as well. Nothing is changed
    /// then.
    pub fn renew_store(&self) -> Result<(), StartError> {
        let _lock = DirectoryLock::acquire(self.data_dir())?;
        let identity = self.identity();
        identity.check_log_owner(self.log_dir())?;
        let log = self.recover_log()?;
        let positions = positions::load(self.data_dir(), log.next_epoch).unwrap_or_default();
        let lost = LostStore {
            node: NodeId(identity.node),
            groups: identity.groups,
            is_founder: !identity.joined,
            log: &log,
            positions: &positions,
        };
        let (directory, renewed) = (self.data_dir().join("store"), self.data_dir().join(RENEWED));
        let failed = |source| StartError::Io { operation: format!("replace {}", directory.display()), source };
        if damaged_store::is_store_mounted(self.data_dir()) {
            let reason = "it is a mount point, so no other store can take its place".to_owned();
            return Err(StartError::DamagedStore { path: directory.display().to_string(), reason });
        }
        damaged_store::remove(&renewed).map_err(failed)?;
        let begun = without_panic(|| match AnyStore::open(identity.engine, &renewed) {
            Ok(AnyStore::Lsm(mut store)) => lost.begin_again(&mut store),
            Ok(AnyStore::Btree(mut store)) => lost.begin_again(&mut store),
            Ok(AnyStore::Memory) => Err("the engine memory keeps no data on disk".to_owned()),
            Err(error) => Err(error.to_string()),
        });
        if let Err(reason) = begun.map_err(|error| error.to_string()).flatten() {
            damaged_store::remove(&renewed).map_err(failed)?;
            return Err(StartError::DamagedStore { path: directory.display().to_string(), reason });
        }
        // If the process is killed in between, the next start finds no store, and repeats this.
        damaged_store::set_aside(self.data_dir()).and_then(|()| move_store(&renewed, &directory)).map_err(failed)?;
        Ok(json_file::sync_parent(&directory)?)
    }
}
