//! Reads as much data as possible from the damaged files of a node that has no other members to
//! copy it from.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use drey_core::log::RecoveredLog;
use drey_core::machine::{Bucket, Machine};
use drey_core::name::BucketName;
use drey_core::operation::Entry;
use drey_core::placement::all_groups;
use drey_core::raft::Configuration;
use drey_core::recovery::salvage::{Replayed, Salvaged, replay, salvage};
use drey_core::storage_jobs::{DivergentData, visit_divergent_data};
use drey_core::store::{MemoryStore, Read, Store, StoreError, WriteSet};
use drey_core::{GroupId, INITIAL_LOG_POSITION, LogIndex, NodeId};

use super::histories::HistoryArchive;
use super::inspect::NodeFiles;
use crate::error::StartError;
use crate::files::damaged_store;
use crate::files::identity::fence::{Fenced, remember_region};
use crate::files::lock::DirectoryLock;
use crate::store::{AnyStore, Engine, LsmOptions, StoreCopy, Verify, cut_behind_damage, without_panic};

/// An entry that could be read from the files of a node.
#[derive(Clone, Debug)]
pub struct SalvagedEntry<'a> {
    /// The bucket.
    pub bucket: &'a BucketName,
    /// The key and its value.
    pub entry: Entry,
    /// The cluster does not have this entry. The node kept it when it copied the leader's data.
    pub is_divergent: bool,
    /// The last log entry that the state with this entry has applied. Divergent entries belong to no state.
    pub applied: Option<LogIndex>,
    /// The default time to live of its bucket.
    pub default_ttl_ms: Option<u64>,
    /// The quota of its bucket.
    pub max_bytes: Option<u64>,
}

/// The result of a salvage.
#[derive(Clone, Debug, Default)]
pub struct SalvageReport {
    /// What was read of each bucket, in the order of names.
    pub buckets: Vec<(BucketName, Salvaged)>,
    /// The entries that the cluster does not have, for each bucket.
    pub divergent: BTreeMap<BucketName, Salvaged>,
    /// The groups that were read, each with the last log entry that its state has applied.
    pub applied: BTreeMap<GroupId, LogIndex>,
    /// The number of the cluster's groups.
    pub groups: u32,
    /// Whether the cluster has further members.
    pub has_other_members: bool,
    /// What is or may be lost, each with the reason.
    pub lost: Vec<String>,
}

impl NodeFiles {
    /// Reads all readable data, and passes each entry to `visit`, in any order. The node must not
    /// run. This changes nothing: the store is opened in a temporary copy beside it, to which the
    /// readable part of the log is applied.
    ///
    /// # Errors
    /// If the node runs, or there is no space for the copy.
    pub fn salvage(&self, visit: &mut dyn FnMut(SalvagedEntry)) -> Result<SalvageReport, StartError> {
        self.salvage_with_histories(visit, &mut drop)
    }

    /// Like [`NodeFiles::salvage`]. If there are buckets with an undamaged history, also passes the
    /// parts of an archive of them to `archive`.
    ///
    /// # Errors
    /// As [`NodeFiles::salvage`].
    pub fn salvage_with_histories(
        &self,
        visit: &mut dyn FnMut(SalvagedEntry),
        archive: &mut dyn FnMut(Bytes),
    ) -> Result<SalvageReport, StartError> {
        let mut histories = HistoryArchive::new(archive);
        let _lock = DirectoryLock::acquire(self.data_dir())?;
        let mut report = SalvageReport { groups: self.identity().groups, ..SalvageReport::default() };
        let owned = self.identity().check_log_owner(self.log_dir()).map_err(StartError::from);
        let log = match owned.and_then(|()| self.recover_log()) {
            Ok(log) => Some(log),
            Err(error) => {
                report.lost.push(format!("the latest writes, which only the log has: {error}"));
                None
            }
        };
        let mut groups: Vec<GroupId> = all_groups(self.identity().groups).collect();
        if self.identity().engine == Engine::Memory {
            groups = self.each_group(&groups, MemoryStore::new(), log.as_ref(), &mut report, visit, &mut histories);
        } else {
            let store = self.data_dir().join("store");
            groups = self.salvage_store(&store, &groups, log.as_ref(), &mut report, visit, &mut histories)?;
            let damaged = damaged_store::path(self.data_dir());
            if !groups.is_empty() && damaged.exists() {
                groups = self.salvage_store(&damaged, &groups, log.as_ref(), &mut report, visit, &mut histories)?;
            }
        }
        if !groups.is_empty() {
            let groups: Vec<String> = groups.iter().map(GroupId::to_string).collect();
            report.lost.push(format!("all data of these groups, which no store here has: {}", groups.join(", ")));
        }
        histories.end();
        report.buckets.sort_by(|one, other| one.0.as_str().cmp(other.0.as_str()));
        Ok(report)
    }

    /// Returns whether another region can have been promoted by force, even if this node has not heard of it. No quorum
    /// will decide about its last entries then, which may have been acknowledged. So, like a recovery, a salvage takes them.
    fn may_be_replaced_by_force(&self) -> bool {
        Fenced::of(self.data_dir()).is_ok_and(|fenced| fenced.is_some())
            || remember_region(self.data_dir(), None).is_ok_and(|region| region.is_some())
    }

    /// Reads groups from one store. Returns those whose data is not in it.
    fn salvage_store(
        &self,
        path: &Path,
        groups: &[GroupId],
        log: Option<&RecoveredLog>,
        report: &mut SalvageReport,
        visit: &mut dyn FnMut(SalvagedEntry),
        histories: &mut HistoryArchive,
    ) -> Result<Vec<GroupId>, StartError> {
        let engine = self.identity().engine;
        let copy = StoreCopy::of(path)
            .map_err(|source| StartError::Io { operation: format!("copy {} to look at", path.display()), source })?;
        let (store, cut) = match open(engine, copy.path()) {
            Ok(opened) => opened,
            Err(error) => {
                let path = path.display();
                report.lost.push(format!("all data in {path}, which the engine {engine} cannot open: {error}"));
                return Ok(groups.to_vec());
            }
        };
        // If the log begins no later than the store ends, it contains these bytes as well.
        if cut > 0 && log.is_none() {
            report.lost.push(format!("{cut} bytes at the end of the store's journal: an unfinished write, or damage"));
        }
        Ok(match store {
            AnyStore::Lsm(store) => self.each_group(groups, store, log, report, visit, histories),
            AnyStore::Btree(store) => self.each_group(groups, store, log, report, visit, histories),
            AnyStore::Memory => Vec::new(),
        })
    }

    /// Reads groups from an open store. Returns those whose data is not in it.
    fn each_group<S: Store>(
        &self,
        groups: &[GroupId],
        store: S,
        log: Option<&RecoveredLog>,
        report: &mut SalvageReport,
        visit: &mut dyn FnMut(SalvagedEntry),
        histories: &mut HistoryArchive,
    ) -> Vec<GroupId> {
        let identity = self.identity();
        let founders = if identity.joined { Vec::new() } else { identity.first_members() };
        let configuration = Configuration::of(founders.iter().map(|founder| founder.id)).encode();
        let mut store = CatchPanics(store);
        let mut missing = Vec::new();
        for &group in groups {
            let mut machine = match Machine::recover(&mut store, group, identity.groups) {
                Ok(machine) => machine,
                Err(error) => {
                    report.lost.push(format!("group {group}: the list of buckets cannot be read: {error}"));
                    continue;
                }
            };
            if machine.is_lost() {
                missing.push(group);
                continue;
            }
            if !founders.is_empty() {
                machine.bootstrap(INITIAL_LOG_POSITION, configuration.clone(), &founders);
            }
            let mut is_consistent = true;
            report.lost.extend(log.and_then(|log| {
                let Some(log) = log.groups.get(&group) else {
                    return (machine.applied() > INITIAL_LOG_POSITION.0)
                        .then(|| format!("group {group}: the latest writes, which are not in the log"));
                };
                let mut log = Cow::Borrowed(log);
                if self.may_be_replaced_by_force() {
                    log.to_mut().hard_state.commit = log.last();
                }
                let lost = match replay(&mut store, &mut machine, &log, NodeId(identity.node)) {
                    Replayed::Whole => return None,
                    Replayed::Unsure(index) => format!(
                        "the log entries after {index}, up to {}, which may or may not have been acknowledged",
                        log.last()
                    ),
                    Replayed::Gap(index) => format!(
                        "all writes after entry {index}: the store ends there, and the log starts after entry {}. \
                         The data in the store may be old",
                        log.truncated.0
                    ),
                    Replayed::Failed(index, error) => {
                        is_consistent = false;
                        format!("the log entries after {index}: {error}")
                    }
                };
                Some(format!("group {group}: {lost}"))
            }));
            report.has_other_members |= identity.joined || machine.members().is_some_and(|it| it.iter().count() > 1);
            let applied = Some(machine.applied());
            if is_consistent {
                report.applied.insert(group, machine.applied());
            }
            for (name, bucket) in machine.buckets().iter() {
                let name = name.clone();
                let Bucket { default_ttl_ms, max_bytes, .. } = *bucket;
                let mut found = |entry| {
                    visit(SalvagedEntry {
                        bucket: &name,
                        entry,
                        is_divergent: false,
                        applied,
                        default_ttl_ms,
                        max_bytes,
                    });
                };
                let salvaged = salvage(&store, &machine, &name, &mut found);
                let unreadable = histories.add(&store, &machine, &name).err();
                report.lost.extend(unreadable.map(|error| format!("the history of bucket {name}: {error}")));
                report.lost.extend(
                    machine.has_functions(&name).then(|| format!("the functions of bucket {name}: load them again")),
                );
                report.buckets.extend(salvaged.map(|salvaged| (name, salvaged)));
            }
            report.lost.extend(read_divergent(&store, group, &mut report.divergent, visit));
        }
        missing
    }
}

/// Reads the divergent entries of a group. Returns an explanation of what cannot be read or was
/// left out.
fn read_divergent(
    store: &dyn Read,
    group: GroupId,
    buckets: &mut BTreeMap<BucketName, Salvaged>,
    visit: &mut dyn FnMut(SalvagedEntry),
) -> Option<String> {
    let read = visit_divergent_data(store, group, &mut |bucket, entry| {
        let sum = buckets.entry(bucket.clone()).or_default();
        sum.keys += u64::from(entry.collection_part().is_none_or(|part| part.position == 0));
        sum.bytes += (entry.key.len() + entry.value.len()) as u64;
        visit(SalvagedEntry {
            bucket,
            entry,
            is_divergent: true,
            applied: None,
            default_ttl_ms: None,
            max_bytes: None,
        });
    });
    match read.and_then(|()| DivergentData::of(store, group)) {
        Ok(DivergentData { left_out: 0, .. }) => None,
        Ok(DivergentData { left_out, .. }) => Some(format!(
            "group {group}: {left_out} keys that the leader did not have, because they exceeded the limit for such \
             keys"
        )),
        Err(error) => Some(format!("group {group}: the keys that the leader did not have cannot be read: {error}")),
    }
}

/// Opens the copy of the store. Also returns how many bytes of its journals follow damage or the
/// last complete batch.
fn open(engine: Engine, path: &Path) -> Result<(AnyStore, u64), StoreError> {
    let cut = match engine {
        Engine::Lsm => cut_behind_damage(path).map_err(|error| StoreError::Failed(error.to_string()))?,
        Engine::Btree | Engine::Memory => 0,
    };
    Ok((AnyStore::open_verified(engine, path, LsmOptions::default(), Verify::Needed)?, cut))
}

/// A store whose engine may panic on damaged files. Its panics are returned as errors.
struct CatchPanics<S>(S);

impl<S: Read> Read for CatchPanics<S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        without_panic(|| self.0.get(key)).flatten()
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        without_panic(|| self.0.scan(start, end, reverse, visit)).flatten()
    }
}

impl<S: Store> Store for CatchPanics<S> {
    type View = S::View;

    fn view(&self) -> S::View {
        self.0.view()
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        without_panic(|| self.0.write(batch)).flatten()
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        without_panic(|| self.0.persist()).flatten()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use drey_core::recovery::lost_store::{LostStore, Positions};
    use drey_core::storage_jobs::SnapshotMeta;
    use drey_core::system::Members;
    use drey_core::{LogIndex, Term};

    use super::*;
    use crate::{Config, Node, block_on};

    /// Returns the salvaged keys, and what is reported as lost.
    fn salvaged(data_dir: &Path) -> (Vec<Bytes>, Vec<String>) {
        let mut keys = Vec::new();
        let files = NodeFiles::open(data_dir, None).unwrap();
        let report = files.salvage(&mut |found| keys.push(found.entry.key)).unwrap();
        (keys, report.lost)
    }

    #[test]
    fn data_that_the_new_store_lacks_is_read_from_the_damaged_one() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path();
        let node = Node::start_blocking(Config::new(data_dir).groups(2)).unwrap();
        block_on(node.bucket("default").put("k", "v")).unwrap();
        node.close_blocking().unwrap();
        damaged_store::set_aside(data_dir).unwrap();
        let AnyStore::Lsm(mut store) = AnyStore::open(Engine::Lsm, &data_dir.join("store")).unwrap() else {
            panic!("another engine");
        };
        let configuration = Configuration::of([NodeId(1), NodeId(2)]).encode();
        let position = SnapshotMeta { index: LogIndex(1), term: Term(1), configuration };
        let positions = Positions {
            groups: all_groups(2).map(|group| (group, position.clone())).collect(),
            members: Some(Members::bootstrap(&[]).into()),
        };
        let log = NodeFiles::open(data_dir, None).unwrap().recover_log().unwrap();
        let lost = LostStore { node: NodeId(1), groups: 2, is_founder: false, log: &log, positions: &positions };
        lost.begin_again(&mut store).unwrap();
        drop(store);
        assert_eq!(salvaged(data_dir), (vec![Bytes::from("k")], Vec::new()));

        fs::write(data_dir.join("store/keyspaces/1/current"), "?").unwrap();
        let (keys, lost) = salvaged(data_dir);
        assert_eq!((keys, lost.len()), (vec![Bytes::from("k")], 1), "{lost:?}");

        fs::remove_dir_all(damaged_store::path(data_dir)).unwrap();
        let (keys, lost) = salvaged(data_dir);
        assert!(keys.is_empty() && lost.last().unwrap().ends_with("0, 1, 2"), "{lost:?}");
    }
}
