//! Finds the continuous backup of a cluster in a place, and reads its objects.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::thread;

use bytes::Bytes;
use drey_core::GroupId;
use drey_core::internal::shipping::{GroupFolder, Inventory, ObjectError, Objects, SavedProgress, Span};

use crate::envelope::Envelopes;
use crate::format_time;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::place::Place;

/// How many objects are fetched at the same time.
const FETCHED_MAX: usize = 4;
/// How many clusters of a place are looked at.
const CLUSTERS_MAX: usize = 100;

/// The continuous backup of one cluster.
pub struct Source {
    pub(crate) objects: Envelopes,
    /// The id of the cluster.
    pub cluster: String,
    /// How many of its groups hold buckets.
    pub(crate) groups: u32,
    pub(crate) progress: SavedProgress,
    /// Why the progress is unknown. A restore can do without it.
    pub warning: Option<String>,
}

impl Source {
    /// Returns None if the place has no continuous backup. If it has those of several clusters, only that of
    /// `preferred` is taken. A place can also be the folder of one cluster.
    pub fn find(place: &Place, preferred: Option<&str>, keys: &PrivateKeys) -> Result<Option<Source>, ObjectError> {
        if let Some(source) = Source::open(place, keys)? {
            return Ok(Some(source));
        }
        let mut clusters = place.open()?.children("")?;
        clusters.retain(|name| is_cluster_id(name));
        clusters.sort_by_key(|name| Some(name.as_str()) != preferred);
        let mut found = Vec::new();
        for cluster in clusters.iter().take(CLUSTERS_MAX) {
            found.extend(Source::open(&place.join(cluster), keys)?);
            if found.first().is_some_and(|first| Some(first.cluster.as_str()) == preferred) {
                break;
            }
        }
        if found.len() <= 1 {
            return Ok(found.pop());
        }
        found.sort_by_key(|source| source.progress.written_ms);
        let line = |source: &Source| {
            format!("{} (last written {})", place.join(&source.cluster), format_time(source.progress.written_ms))
        };
        let lines: Vec<_> = found.iter().map(line).collect();
        Err(ObjectError::Failed(format!("several clusters back up there, so name one: {}", lines.join(", "))))
    }

    fn open(folder: &Place, keys: &PrivateKeys) -> Result<Option<Source>, ObjectError> {
        let store = folder.open()?;
        let Some(GroupFolder { groups, .. }) = store.children("")?.iter().find_map(|name| GroupFolder::parse(name))
        else {
            return Ok(None);
        };
        let objects = Envelopes { store, public: PublicKeys::default(), private: keys.clone() };
        let cluster = folder.split().map(|(_, name)| name.to_owned()).unwrap_or_default();
        let mut source = Source { objects, cluster, groups, progress: SavedProgress::default(), warning: None };
        source.read_progress().map(|()| Some(source))
    }

    pub(crate) fn read_progress(&mut self) -> Result<(), ObjectError> {
        match SavedProgress::read(&self.objects) {
            Ok(progress) => (self.progress, self.warning) = (progress, None),
            Err(error @ ObjectError::Failed(_)) => return Err(error),
            Err(error) => self.warning = Some(format!("{error}, so it is unknown whether the last writes are there")),
        }
        Ok(())
    }

    pub(crate) fn folder(&self, group: GroupId) -> GroupFolder {
        GroupFolder { group, groups: self.groups }
    }

    /// Lists the objects of a group, without those that cannot be read.
    pub(crate) fn inventory(&self, group: GroupId, unreadable: &[String]) -> Result<Inventory, ObjectError> {
        let reaches = self.progress.of(group).map(|progress| progress.reaches.clone()).unwrap_or_default();
        let mut inventory = Inventory::list(&self.objects, self.folder(group), reaches)?;
        unreadable.iter().for_each(|name| inventory.forget(name));
        Ok(inventory)
    }

    /// Returns the times to which all these groups can be restored.
    pub(crate) fn spans(&self, groups: &[GroupId], unreadable: &[String]) -> Result<Vec<Span>, ObjectError> {
        groups.iter().try_fold(vec![Span { from_ms: 0, until_ms: u64::MAX }], |common, group| {
            Ok(Span::common(&common, &self.inventory(*group, unreadable)?.spans()))
        })
    }

    /// Visits objects in order, while the next ones are fetched.
    pub(crate) fn fetch<T>(
        &self,
        names: &[String],
        mut visit: impl FnMut(&str, Result<Bytes, ObjectError>) -> ControlFlow<T>,
    ) -> ControlFlow<T> {
        thread::scope(|scope| {
            let fetch = |name| thread::Builder::new().spawn_scoped(scope, move || self.objects.get(name)).ok();
            let mut next = names.iter().map(String::as_str);
            let mut fetching: VecDeque<_> = next.by_ref().take(FETCHED_MAX).map(fetch).collect();
            names.iter().try_for_each(|name| {
                let fetched = fetching.pop_front().flatten().and_then(|thread| thread.join().ok());
                fetching.extend(next.next().map(fetch));
                visit(name, fetched.unwrap_or_else(|| self.objects.get(name)))
            })
        })
    }
}

fn is_cluster_id(name: &str) -> bool {
    name.len() >= 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}
