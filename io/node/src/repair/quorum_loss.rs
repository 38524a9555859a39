//! Recovery from the permanent loss of a majority: at its next start, the surviving node becomes
//! the only member of its cluster. New nodes can then join it.
//!
//! [`begin`] saves this decision (`recovery.json`), and changes nothing else. [`complete`] carries
//! it out when the node starts: it changes the store, then the log, then the identity. Each step
//! can be repeated, so after a crash the next start continues. In its new epoch, the node refuses
//! all former members.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use drey_core::log::{GroupLog, RecoveredLog, rewrite};
use drey_core::placement::all_groups;
use drey_core::recovery::quorum_loss::{RecoveredGroup, SoleMember};
use drey_core::store::{MemoryStore, Store};
use drey_core::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::inspect::NodeFiles;
use crate::error::StartError;
use crate::files::identity::fence::Fenced;
use crate::files::identity::{Identity, REPAIR_FILE, json_file};
use crate::files::lock::DirectoryLock;
use crate::files::{log_reader, private_files};
use crate::settings::Directories;
use crate::store::{AnyStore, without_panic};

const FILE: &str = "recovery.json";
/// The suffix is that of unfinished files in [`crate::files::log_files`], so the next start deletes
/// the file.
const UNFINISHED: &str = "recovery.new";

/// The content of `recovery.json`.
#[derive(Debug, Serialize, Deserialize)]
struct RecoveryPlan {
    /// The cluster's next epoch.
    epoch: u64,
    /// Whether the recovery may have changed files, so that it must be completed. Earlier versions
    /// do not write this field.
    #[serde(default = "may_have_begun")]
    begun: bool,
    done: bool,
    /// Whether the recovery is a forced promotion, which fences the former members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    fences: bool,
}

fn may_have_begun() -> bool {
    true
}

/// Saves the decision that this node becomes the only member of its cluster at its next start.
/// [`NodeFiles::survey`] tells in advance whether that is possible, and with which data.
///
/// # Errors
/// If the node runs, or was recovered at its last start.
pub fn begin(files: &NodeFiles) -> Result<(), StartError> {
    let _lock = DirectoryLock::acquire(files.data_dir())?;
    Fenced::check_absent(files.data_dir())?;
    let path = files.data_dir().join(FILE);
    match json_file::load::<RecoveryPlan>(&path)? {
        None => {
            // A pending repair would wait for the lost members forever.
            json_file::remove(&files.data_dir().join(REPAIR_FILE))?;
            let epoch = next_epoch(files.identity());
            Ok(json_file::save(&path, &RecoveryPlan { epoch, begun: false, done: false, fences: false })?)
        }
        Some(RecoveryPlan { done: false, .. }) => Ok(()),
        // The option `--recover` may have remained in a service file. The other members may only be
        // starting.
        Some(RecoveryPlan { done: true, .. }) => Err(StartError::QuorumLoss(
            "its last start has recovered it already, and it has had other members since: start it without \
             --recover. If these members are lost for good as well, start it with --recover after that"
                .to_owned(),
        )),
    }
}

/// Saves the decision that a running node is promoted by force. No start cancels it.
pub(crate) fn begin_promotion(data_dir: &Path, epoch: u64) -> Result<(), StartError> {
    let plan = RecoveryPlan { epoch, begun: true, done: false, fences: true };
    Ok(json_file::save(&data_dir.join(FILE), &plan)?)
}

/// Returns whether the next start of a node carries out its forced promotion.
pub fn is_promotion_pending(data_dir: &Path) -> bool {
    matches!(json_file::load(&data_dir.join(FILE)), Ok(Some(RecoveryPlan { fences: true, done: false, .. })))
}

/// Records that the node is started without a recovery, so that another one may begin. A recovery
/// that was requested and has not changed anything yet is cancelled: the node may have failed to
/// start then, and the other members may be back.
pub fn forget(data_dir: &Path) -> Result<(), StartError> {
    let path = data_dir.join(FILE);
    match json_file::load::<RecoveryPlan>(&path)? {
        Some(RecoveryPlan { begun: true, done: false, .. }) | None => Ok(()),
        Some(_) => Ok(json_file::remove(&path)?),
    }
}

/// Carries out the recovery that [`begin`] saved, if there is one. The caller has locked the
/// directory.
pub(crate) fn complete(directories: &Directories) -> Result<(), StartError> {
    let path = directories.data.join(FILE);
    let Some(RecoveryPlan { epoch, done: false, fences, .. }) = json_file::load(&path)? else { return Ok(()) };
    let identity = Identity::of(&directories.data)?
        .ok_or_else(|| StartError::QuorumLoss(format!("{} has no identity", directories.data.display())))?;
    identity.check_log_owner(&directories.log)?;
    tracing::warn!(epoch, "the other members are lost: this node becomes the only member of its cluster");
    let log = log_reader::scan(&identity, &log_reader::segments(&directories.log)?)?;
    json_file::save(&path, &RecoveryPlan { epoch, begun: true, done: false, fences })?;
    let store = AnyStore::open(identity.engine, &directories.store());
    let store = store.map_err(|error| StartError::QuorumLoss(error.to_string()))?;
    let groups = recover_groups(&identity, epoch, &log, store, fences)?;
    replace_log(&directories.log, &identity, log.next_epoch, groups)?;
    identity.continue_alone(&directories.data, epoch)?;
    Ok(json_file::save(&path, &RecoveryPlan { epoch, begun: true, done: true, fences })?)
}

/// Returns the epoch after a recovery. It contains the time, so that two survivors that are both
/// recovered by mistake get different epochs, and refuse each other's members.
pub(crate) fn next_epoch(identity: &Identity) -> u64 {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    now_s.max(identity.epoch + 1)
}

/// Recovers all groups in a store, and closes it.
pub(crate) fn recover_groups(
    identity: &Identity,
    epoch: u64,
    log: &RecoveredLog,
    store: AnyStore,
    fences: bool,
) -> Result<BTreeMap<GroupId, RecoveredGroup>, StartError> {
    let survivor = SoleMember {
        node: NodeId(identity.node),
        epoch,
        groups: identity.groups,
        founders: if identity.joined { Vec::new() } else { identity.first_members() },
    };
    let recovered = without_panic(|| match store {
        AnyStore::Lsm(store) => recover_in(&survivor, log, store, fences),
        AnyStore::Btree(store) => recover_in(&survivor, log, store, fences),
        AnyStore::Memory => recover_in(&survivor, log, MemoryStore::new(), fences),
    });
    recovered.map_err(|error| StartError::QuorumLoss(error.to_string()))?.map_err(StartError::QuorumLoss)
}

fn recover_in<S: Store>(
    survivor: &SoleMember,
    log: &RecoveredLog,
    mut store: S,
    fences: bool,
) -> Result<BTreeMap<GroupId, RecoveredGroup>, String> {
    let mut groups = BTreeMap::new();
    for group in all_groups(survivor.groups) {
        groups.insert(group, survivor.recover_and_fence(group, log.groups.get(&group).cloned(), &mut store, fences)?);
    }
    store.persist().map_err(|error| error.to_string())?;
    Ok(groups)
}

/// Writes a new log that replaces all present files. The next start deletes them.
fn replace_log(
    log_dir: &Path,
    identity: &Identity,
    epoch: u32,
    groups: BTreeMap<GroupId, RecoveredGroup>,
) -> Result<(), StartError> {
    let groups: BTreeMap<GroupId, GroupLog> = groups.into_iter().map(|(group, found)| (group, found.log)).collect();
    let (segment, bytes) = rewrite(identity.cluster(), NodeId(identity.node), epoch, &groups);
    let (unfinished, path) = (log_dir.join(UNFINISHED), log_dir.join(segment.to_string()));
    let written = private_files::replace(&path, &unfinished, &bytes);
    written.map_err(|source| StartError::Io { operation: format!("write {}", path.display()), source })?;
    Ok(json_file::sync_parent(&path)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use drey_core::Version;

    use super::*;
    use crate::config::Config;
    use crate::{Node, Read, block_on};

    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            let target = to.join(entry.file_name());
            if entry.path().is_dir() {
                copy(&entry.path(), &target);
            } else {
                fs::copy(entry.path(), target).unwrap();
            }
        }
    }

    /// Starts the node, checks the key that was written before, and returns the version of another
    /// write.
    fn run(data_dir: &Path) -> Version {
        let node = Node::start_blocking(Config::new(data_dir).groups(2)).unwrap();
        let bucket = node.bucket("default");
        assert_eq!(block_on(bucket.get("k", Read::Linearizable)).unwrap().unwrap().value, "v");
        let version = block_on(bucket.put("next", "v")).unwrap();
        node.close_blocking().unwrap();
        version
    }

    #[test]
    fn a_killed_recovery_continues_from_any_step() {
        let directory = tempfile::tempdir().unwrap();
        let (before, after) = (directory.path().join("before"), directory.path().join("after"));
        let node = Node::start_blocking(Config::new(&before).groups(2)).unwrap();
        block_on(node.bucket("default").put("k", "v")).unwrap();
        node.close_blocking().unwrap();
        let files = NodeFiles::open(&before, None).unwrap();
        assert_eq!(files.survey().unwrap().groups.len(), 3);
        begin(&files).unwrap();
        copy(&before, &after);
        let (regretted, note) = (directory.path().join("regretted"), Path::new(FILE));
        copy(&before, &regretted);
        forget(&regretted).unwrap();
        assert!(!regretted.join(note).exists(), "nothing has changed yet");
        json_file::save(&regretted.join(note), &RecoveryPlan { epoch: 1, begun: true, done: false, fences: false })
            .unwrap();
        forget(&regretted).unwrap();
        assert!(regretted.join(note).exists(), "it must be completed");
        let log = after.join("log");
        complete(&Directories { data: after.clone(), log }).unwrap();
        for done in [&[][..], &["store"], &["store", "log"], &["store", "log", "identity.json"]] {
            let killed = directory.path().join(format!("killed-{}", done.len()));
            copy(&before, &killed);
            for part in done {
                let (from, to) = (after.join(part), killed.join(part));
                if from.is_dir() {
                    fs::remove_dir_all(&to).unwrap();
                    copy(&from, &to);
                } else {
                    fs::copy(from, to).unwrap();
                }
            }
            assert_eq!(run(&killed), Version(Version(1).of_next_epoch().0 + 1), "after {done:?}");
        }
        assert!(begin(&NodeFiles::open(&after, None).unwrap()).is_err(), "it was recovered at its last start");
        forget(&after).unwrap();
        begin(&NodeFiles::open(&after, None).unwrap()).unwrap();
    }
}
