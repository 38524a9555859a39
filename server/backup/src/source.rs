//! Finds the continuous backup of a cluster in a place, and reads its objects.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use drey_core::GroupId;
use drey_core::printable::printable;
use drey_core::shipping::{
    Forks, GroupFolder, InFork, Inventory, Manifest, ObjectError, Objects, Span, fork_of_folder,
};

use crate::downloads::Downloads;
use crate::envelope::Envelopes;
use crate::format_time;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::place::Place;

/// How many objects are fetched at the same time.
const FETCHED_MAX: usize = 4;
/// How many clusters of a place are looked at.
const CLUSTERS_MAX: usize = 100;
/// How many clusters or forks a message lists.
const LISTED_MAX: usize = 10;
const WRITER_CHARS_MAX: usize = 100;

/// Which backup to take if a place has several.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choice<'a> {
    /// The id of the cluster.
    pub cluster: Option<&'a str>,
    /// The fork that this cluster writes.
    pub own_fork: Option<u32>,
    /// The fork that the operator has named.
    pub fork: Option<u32>,
}

/// One fork of the continuous backup of one cluster.
#[derive(Clone)]
pub struct Source {
    root: Envelopes,
    /// The folder of the cluster.
    pub place: Place,
    /// The id of the cluster.
    pub cluster: String,
    /// The fork.
    pub fork: u32,
    forks: Forks,
    /// How many of its groups hold buckets.
    pub(crate) groups: u32,
    pub(crate) manifest: Manifest,
    /// Why the last manifest is unknown. A restore can do without it.
    pub warning: Option<String>,
    /// Names the other clusters and forks that the place has.
    pub alternatives: Vec<String>,
}

impl Source {
    /// Returns None if the place has no continuous backup. It can also be the folder of one cluster, or of one fork.
    pub fn find(place: &Place, choice: Choice<'_>, keys: &PrivateKeys) -> Result<Option<Source>, ObjectError> {
        if let Some((folder, name)) = place.split()
            && let fork @ Some(_) = fork_of_folder(name)
            && let Some(source) = Source::open(&folder, keys)?
        {
            return source.choose_fork(Choice { fork, ..choice }).map(Some);
        }
        if let Some(source) = Source::open(place, keys)? {
            return source.choose_fork(choice).map(Some);
        }
        let mut clusters = place.open()?.children("")?;
        clusters.retain(|name| is_cluster_id(name));
        clusters.sort_by_key(|name| Some(name.as_str()) != choice.cluster);
        let mut found = Vec::new();
        for cluster in clusters.iter().take(CLUSTERS_MAX) {
            found.extend(Source::open(&place.join(cluster), keys)?);
            if let Some(mut own) = found.pop_if(|source| Some(source.cluster.as_str()) == choice.cluster) {
                let others: Vec<_> =
                    clusters[1..].iter().take(LISTED_MAX).map(|it| place.join(it).to_string()).collect();
                own.alternatives.extend((!others.is_empty()).then(|| {
                    format!("this is the cluster's own backup; to read that of another, name it: {}", others.join(", "))
                }));
                return own.choose_fork(choice).map(Some);
            }
        }
        if found.len() <= 1 {
            return found.pop().map(|source| source.choose_fork(choice)).transpose();
        }
        let written_ms = |source: &Source| source.forks.manifests.values().map(|it| it.written_ms).max().unwrap_or(0);
        found.sort_by_key(written_ms);
        let line = |source: &Source| format!("{} (last written {})", source.place, format_time(written_ms(source)));
        let lines: Vec<_> = found.iter().map(line).collect();
        Err(ObjectError::Failed(format!("several clusters back up there, so name one: {}", lines.join(", "))))
    }

    fn open(folder: &Place, keys: &PrivateKeys) -> Result<Option<Source>, ObjectError> {
        let root =
            Envelopes { store: folder.open()?, public: PublicKeys::default(), private: keys.clone(), downloads: None };
        let mut names = root.children("")?;
        let mut forks: Vec<String> = names.extract_if(.., |name| fork_of_folder(name).is_some()).collect();
        let groups = loop {
            match (names.iter().find_map(|name| GroupFolder::parse(name)), forks.pop()) {
                (Some(folder), _) => break folder.groups,
                (None, Some(fork)) => names = root.children(&fork)?,
                (None, None) => return Ok(None),
            }
        };
        Ok(Some(Source {
            place: folder.clone(),
            cluster: folder.split().map(|(_, name)| name.to_owned()).unwrap_or_default(),
            fork: 0,
            forks: Forks::read(&root)?,
            root,
            groups,
            manifest: Manifest::default(),
            warning: None,
            alternatives: Vec::new(),
        }))
    }

    fn choose_fork(mut self, choice: Choice<'_>) -> Result<Source, ObjectError> {
        let all = &self.forks.manifests;
        let listed: Vec<String> = all.iter().skip(all.len().saturating_sub(LISTED_MAX)).map(describe_fork).collect();
        let listed = listed.join("; ");
        let own = choice.own_fork.filter(|own| choice.cluster == Some(&self.cluster) && all.contains_key(own));
        // A new fork has nothing to restore until all groups have shipped a base.
        let is_complete = |fork: &u32| all[fork].complete_ms(self.groups).is_some();
        let usual =
            own.or_else(|| self.forks.obvious()).map(|it| self.forks.lineage(it).find(is_complete).unwrap_or(it));
        self.fork = match (choice.fork, usual) {
            (Some(fork), _) if all.contains_key(&fork) => fork,
            (Some(fork), _) => {
                return Err(ObjectError::Failed(format!("the backup has no fork {fork}, only: {listed}")));
            }
            (None, Some(fork)) => fork,
            (None, None) => {
                let why =
                    format!("several clusters with this id have written forks, so choose one with --fork: {listed}");
                return Err(ObjectError::Failed(why));
            }
        };
        if choice.fork.is_none() && all.len() > 1 {
            self.alternatives
                .push(format!("this is fork {} of the backup, and --fork takes another: {listed}", self.fork));
        }
        self.manifest = all[&self.fork].clone();
        self.read_manifest().map(|()| self)
    }

    /// Returns the forks that the cluster has written before this one, newest first.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = Source> {
        let of = |fork| Source { fork, manifest: self.forks.manifests[&fork].clone(), ..self.clone() };
        self.forks.lineage(self.fork).skip(1).map(of)
    }

    /// Keeps the objects from S3 below a directory, and takes those that an earlier attempt has left there.
    pub fn keep_downloads(&mut self, parent: &Path) -> Option<Arc<Downloads>> {
        if matches!(self.place, Place::S3 { .. }) {
            self.root.downloads = Downloads::open(parent, &self.place).map(Arc::new);
        }
        self.root.downloads.clone()
    }

    pub(crate) fn objects(&self) -> InFork<'_> {
        InFork { root: &self.root, fork: self.fork }
    }

    pub(crate) fn read_manifest(&mut self) -> Result<(), ObjectError> {
        self.warning = None;
        match Manifest::read(&self.objects()) {
            Ok(manifest) => self.manifest = manifest,
            Err(error @ (ObjectError::Missing(_) | ObjectError::Damaged { .. })) => {
                self.warning = Some(format!("{error}, so it is unknown whether the last writes are there"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn folder(&self, group: GroupId) -> GroupFolder {
        GroupFolder { group, groups: self.groups }
    }

    /// Lists the objects of a group, without those that cannot be read.
    pub(crate) fn inventory(&self, group: GroupId, unreadable: &[String]) -> Result<Inventory, ObjectError> {
        let reaches = self.manifest.of(group).map(|progress| progress.reaches.clone()).unwrap_or_default();
        let mut inventory = Inventory::list(&self.objects(), self.folder(group), reaches)?;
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
            let fetch = |name| thread::Builder::new().spawn_scoped(scope, move || self.objects().get(name)).ok();
            let mut next = names.iter().map(String::as_str);
            let mut fetching: VecDeque<_> = next.by_ref().take(FETCHED_MAX).map(fetch).collect();
            names.iter().try_for_each(|name| {
                let fetched = fetching.pop_front().flatten().and_then(|thread| thread.join().ok());
                fetching.extend(next.next().map(fetch));
                visit(name, fetched.unwrap_or_else(|| self.objects().get(name)))
            })
        })
    }
}

fn describe_fork((fork, manifest): (&u32, &Manifest)) -> String {
    let mut facts = Vec::new();
    facts.extend(manifest.origin.map(|origin| {
        format!("left fork {} at {} because {}", origin.parent, format_time(origin.began_ms), origin.cause)
    }));
    facts.extend((manifest.written_ms > 0).then(|| format!("last written {}", format_time(manifest.written_ms))));
    facts
        .extend((!manifest.writer.is_empty()).then(|| format!("by {}", printable(&manifest.writer, WRITER_CHARS_MAX))));
    if facts.is_empty() { format!("fork {fork}") } else { format!("fork {fork} ({})", facts.join(", ")) }
}

fn is_cluster_id(name: &str) -> bool {
    name.len() >= 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}
