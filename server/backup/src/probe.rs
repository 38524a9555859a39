//! Checks a place before a cluster backs itself up there. One member writes an object. Each member reads it,
//! which shows that all see the same place, and then tries each kind of request that it will need.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use drey_core::shipping::ObjectError;
use drey_node::NodeHandle;

use crate::place::Place;
use crate::store::Store;

const FOLDER: &str = "checks";

/// An object that exists until this is dropped.
pub struct Probe {
    store: Arc<dyn Store>,
    /// What the other members need to find it.
    pub number: u64,
}

impl Probe {
    /// Creates the folder of the node's cluster, and writes an object to it.
    pub fn write(node: &NodeHandle, place: &Place) -> Result<Probe, ObjectError> {
        if let (Place::Directory(path), Some(data)) = (place, node.data_directory())
            && data.canonicalize().is_ok_and(|data| path.starts_with(data))
        {
            return Err(ObjectError::Failed("a backup in the data directory would be lost with it".to_owned()));
        }
        let store = folder_of(node, place)?.open()?;
        store.create()?;
        let number = RandomState::new().hash_one(());
        store.put(&name(number), Bytes::new())?;
        Ok(Probe { store, number })
    }

    /// Checks that this node can use the place in which a member has written the probe with this number.
    pub fn check(node: &NodeHandle, place: &Place, number: u64) -> Result<(), ObjectError> {
        let folder = folder_of(node, place)?;
        let store = folder.open()?;
        let is_absent = matches!(&folder, Place::Directory(path) if !path.exists());
        if is_absent || matches!(store.get(&name(number)), Err(ObjectError::Missing(_))) {
            return Err(ObjectError::Failed(format!(
                "{place} is not the same destination for all members: use S3, or a file system that they share"
            )));
        }
        let own = name(RandomState::new().hash_one(()));
        store.put_new(&own, Bytes::new())?;
        let listed = store.get(&own).and_then(|_| store.list(FOLDER, ""));
        store.delete(std::slice::from_ref(&own))?;
        match listed?.contains(&own) {
            true => Ok(()),
            false => Err(ObjectError::Failed(
                "the backup destination does not list an object that it has just taken".to_owned(),
            )),
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        // An empty object does no harm.
        drop(self.store.delete(&[name(self.number)]));
    }
}

fn name(number: u64) -> String {
    format!("{FOLDER}/{number:016x}")
}

/// Each cluster has a folder of its own, so that several can share a place.
pub(crate) fn folder_of(node: &NodeHandle, place: &Place) -> Result<Place, ObjectError> {
    let why = "the cluster has no id yet: it gets one when all its founders have met";
    Ok(place.join(&node.cluster_id().ok_or_else(|| ObjectError::Failed(why.to_owned()))?))
}
