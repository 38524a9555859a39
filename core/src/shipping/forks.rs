//! The forks of a backup. A copy of a data directory has the id of its cluster, and so the same folder. Nothing
//! tells it from a directory that was moved, as long as the original is stopped. So in any doubt, a cluster leaves
//! the objects alone, and ships to a folder of its own. Whether the parent fork goes on shows later which it was.
//!
//! ```text
//! group-…, manifests                     fork 0
//! fork-N/group-…, fork-N/manifests       fork N
//! fork-N/origin                          `Origin`, as `codec` describes; writing it reserves the number
//! ```

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use drey_types::Term;
use drey_types::codec::{Codec, Cursor, codec};
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::Destination;

use super::{Manifest, ObjectError, Objects, if_readable};

const ORIGIN_NAME: &str = "origin";
/// The most forks of one backup.
const FORKS_MAX: usize = 1_000;
/// How long an outdated copy must run at least, until it counts as the successor of its original.
const OUTDATED_MS_MIN: u64 = 7 * 24 * 3_600_000;

/// Why a cluster has left a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForkCause {
    /// Its data directory may not be the one that has shipped before.
    Copied,
    /// Its epoch is another one.
    Recovered,
    /// Its log lacks entries that the backup has.
    Diverged,
    /// Another cluster writes manifests.
    SecondWriter,
    /// It lacks entries that the backup has, and runs at other addresses than the cluster that wrote them.
    OutdatedCopy,
}

/// How a fork began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The fork that the cluster wrote before. It has a lower number.
    pub parent: u32,
    /// Why the cluster has left it.
    pub cause: ForkCause,
    /// When that was.
    pub began_ms: u64,
    /// The cluster's retention time then. For so long, it still needs the parent's objects.
    keep_ms: u64,
    /// The term and the number of the parent's last manifest when this fork got its first one.
    parent_term: Term,
    parent_sequence: u64,
}

codec! { enum ForkCause { 0: Copied, 1: Recovered, 2: Diverged, 3: SecondWriter, 4: OutdatedCopy } }
codec! { struct Origin { parent, cause, began_ms, keep_ms, parent_term, parent_sequence } }

impl fmt::Display for ForkCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ForkCause::Copied => "the data directory was copied or moved",
            ForkCause::OutdatedCopy => "the cluster started on an outdated copy of the data directory",
            ForkCause::Recovered => "the cluster was recovered from a lost quorum",
            ForkCause::Diverged => "a disk was rolled back, or a copy of it has run",
            ForkCause::SecondWriter => "a second writer uses the same backup",
        })
    }
}

impl Origin {
    /// Reserves the number of a new fork.
    pub fn reserve(root: &dyn Objects, from: &Destination, cause: ForkCause, now_ms: u64) -> Result<u32, ObjectError> {
        let origin = Origin {
            parent: from.fork,
            cause,
            began_ms: now_ms,
            keep_ms: from.setting.keep_ms,
            parent_term: Term(0),
            parent_sequence: 0,
        };
        let taken = numbers(root)?;
        let highest = taken.iter().copied().fold(from.fork, u32::max);
        if taken.len() >= FORKS_MAX || highest == u32::MAX {
            return Err(ObjectError::Failed("the backup has too many forks: delete the unused ones".to_owned()));
        }
        let fork = highest + 1;
        match (InFork { root, fork }).put_new(ORIGIN_NAME, origin.to_bytes())? {
            true => Ok(fork),
            false => Err(ObjectError::MustFork(cause)),
        }
    }

    /// Reads the origin of a fork, if its number is reserved.
    pub(super) fn read(root: &dyn Objects, fork: u32) -> Result<Option<Origin>, ObjectError> {
        let bytes = if_readable(InFork { root, fork }.get(ORIGIN_NAME))?;
        Ok(bytes.and_then(|bytes| Origin::take(&mut Cursor::new(bytes), 0).ok()))
    }

    /// Notes where the parent has come by now.
    pub(super) fn with_end_of_parent(self, root: &dyn Objects) -> Result<Origin, ObjectError> {
        let parent = Manifest::read_or_default(&InFork { root, fork: self.parent })?;
        Ok(Origin { parent_term: parent.term, parent_sequence: parent.sequence, ..self })
    }

    /// Returns whether the parent has ended where this fork began.
    fn succeeds(&self, parent: &Manifest) -> bool {
        let late = u64::from(match self.cause {
            // A group can find a divergence while its cluster's own manifest is under way.
            ForkCause::Diverged => true,
            // The last manifest of a lost leader can arrive after the recovery.
            ForkCause::Recovered => parent.written_ms < self.began_ms,
            _ => false,
        });
        self.cause != ForkCause::SecondWriter
            && parent.term <= self.parent_term
            && parent.sequence <= self.parent_sequence.saturating_add(late)
    }
}

/// Returns the number of the fork that has a folder of this name.
pub fn fork_of_folder(name: &str) -> Option<u32> {
    name.strip_prefix("fork-")?.parse().ok().filter(|fork| *fork > 0 && name == format!("fork-{fork}"))
}

fn numbers(root: &dyn Objects) -> Result<Vec<u32>, ObjectError> {
    Ok(root.children("")?.iter().filter_map(|name| fork_of_folder(name)).take(FORKS_MAX).collect())
}

/// The forks of a backup.
#[derive(Clone, Debug, Default)]
pub struct Forks {
    /// The last manifest of each fork that has objects.
    pub manifests: BTreeMap<u32, Manifest>,
    /// The highest number that is reserved.
    pub(super) highest: u32,
}

impl Forks {
    /// Reads them.
    pub fn read(root: &dyn Objects) -> Result<Forks, ObjectError> {
        let mut forks = Forks::default();
        for fork in numbers(root)?.into_iter().chain([0]) {
            let objects = InFork { root, fork };
            let manifest = Manifest::read_or_default(&objects)?;
            if manifest.written_ms > 0 || objects.children("")?.iter().any(|name| super::has_user_data(name)) {
                forks.manifests.insert(fork, manifest);
            }
            forks.highest = forks.highest.max(fork);
        }
        Ok(forks)
    }

    /// Returns a fork, its parent, and so on, as far as they exist.
    pub fn lineage(&self, fork: u32) -> impl Iterator<Item = u32> {
        let parent = |fork: &u32| Some(self.manifests.get(fork)?.origin?.parent).filter(|parent| parent < fork);
        std::iter::successors(Some(fork), parent).filter(|fork| self.manifests.contains_key(fork))
    }

    fn children(&self, fork: u32) -> impl Iterator<Item = Origin> {
        self.manifests.values().filter_map(|manifest| manifest.origin).filter(move |origin| origin.parent == fork)
    }

    /// Returns the forks that no other one has succeeded. Several mean that two clusters have run side by side.
    pub(super) fn heads(&self) -> impl Iterator<Item = (u32, &Manifest)> {
        let all = self.manifests.iter().map(|(fork, manifest)| (*fork, manifest));
        all.filter(|(fork, manifest)| !self.children(*fork).any(|origin| origin.succeeds(manifest)))
    }

    /// Returns the fork that a restore takes by default: the only head, or an original that has outlived its copies.
    pub fn obvious(&self) -> Option<u32> {
        let (last, manifest) = self.heads().max_by_key(|(_, manifest)| manifest.written_ms)?;
        let origins = |fork| self.lineage(fork).filter_map(|fork| self.manifests[&fork].origin);
        let is_outlived = |(fork, other): (u32, &Manifest)| {
            origins(fork).find(|origin| origin.parent == last).is_some_and(|origin| match origin.cause {
                ForkCause::OutdatedCopy => true,
                // After a move, the old machine may start once more.
                ForkCause::Copied => {
                    manifest.written_ms - other.written_ms > other.written_ms.saturating_sub(origin.began_ms)
                }
                _ => false,
            })
        };
        // The original of an outdated copy has writes that the copy lacks, until they are too old to be kept.
        let lacks_writes = origins(last).any(|origin| {
            origin.cause == ForkCause::OutdatedCopy
                && self.manifests.contains_key(&origin.parent)
                && manifest.written_ms < origin.began_ms.saturating_add(origin.keep_ms.max(OUTDATED_MS_MIN))
        });
        let is_obvious = !lacks_writes && self.heads().filter(|(fork, _)| *fork != last).all(is_outlived);
        (is_obvious || is_on(Mutation::CopyRestoredByDefault)).then_some(last)
    }

    /// Returns how far back the objects of a fork are needed by clusters that another writer has displaced from it.
    pub(super) fn needed_ms(&self, fork: u32, now_ms: u64) -> u64 {
        let is_needed = |it: &Origin| it.cause != ForkCause::Copied && now_ms < it.began_ms.saturating_add(it.keep_ms);
        self.children(fork).filter(is_needed).map(|origin| origin.keep_ms).max().unwrap_or(0)
    }
}

/// The objects of one fork.
#[derive(Clone, Copy)]
pub struct InFork<'a> {
    /// The objects of the cluster.
    pub root: &'a dyn Objects,
    /// The fork.
    pub fork: u32,
}

impl InFork<'_> {
    /// Returns the name of an object within the cluster's folder.
    pub fn path(&self, name: &str) -> String {
        if self.fork == 0 { name.to_owned() } else { format!("fork-{}/{name}", self.fork) }
    }
}

impl Objects for InFork<'_> {
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.root.put(&self.path(name), content)
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        self.root.put_new(&self.path(name), content)
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.root.get(&self.path(name)).map_err(|error| match error {
            ObjectError::Missing(_) => ObjectError::Missing(name.to_owned()),
            ObjectError::Damaged { why, .. } => ObjectError::Damaged { name: name.to_owned(), why },
            error => error,
        })
    }

    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError> {
        let prefix = self.path("");
        let paths = self.root.list(&self.path(folder), first)?;
        Ok(paths.into_iter().filter_map(|path| path.strip_prefix(&prefix).map(str::to_owned)).collect())
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        self.root.children(self.path(folder).trim_end_matches('/'))
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        self.root.delete(&names.iter().map(|name| self.path(name)).collect::<Vec<_>>())
    }
}
