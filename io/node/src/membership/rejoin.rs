//! Repairs a node with damaged files, without an operator.
//!
//! With its files, the node may have lost votes and acknowledged entries. So it must never vote
//! again as the same member. The cluster removes that member, and the node deletes its files. Then
//! it joins again with its old name and address and a new id, and gets all data from the other
//! members. They only remove a member if a majority remains, so a cluster with too much damage
//! stays as it is.
//!
//! The progress is saved in `repair.json`, so that a repair continues if the process is killed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use drey_client::proto::{self, RemoveRequest};
use drey_client::{Client, Code};
use serde::{Deserialize, Serialize};
use thiserror::Error as ThisError;

use super::join::{JoinAttempt, JoinError};
use super::startup_client::{self, ClientAuth};
use crate::config::Config;
use crate::files::damaged_store;
use crate::files::identity::former::{self, FormerIdentity};
use crate::files::identity::{BeforeJoin, Identity, IdentityError, REPAIR_FILE, json_file};
use crate::files::lock::{DirectoryLock, LockError};
use crate::node::Node;
use crate::store::Engine;

/// The time limit of one request to the other members.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(300);
/// How often to report that the old member is not removed yet.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the node tries to join before it returns an error.
const JOIN_WITHIN: Duration = Duration::from_secs(60);

/// Why a node cannot be repaired, or cannot follow an invitation. Each message says what to do.
#[derive(Debug, ThisError)]
pub enum RepairError {
    /// The files do not identify the node any more.
    #[error(
        "the identity of this node is lost: remove it from its cluster, and start with an empty directory and --join"
    )]
    Unknown,
    /// No other member has a copy of the data.
    #[error("this node is the only member of its cluster: no other node has a copy of its data")]
    Alone,
    /// The members that answer belong to another cluster.
    #[error("the node at {seeds} belongs to cluster {found}, but this node to {own}")]
    AnotherCluster {
        /// The addresses that were asked.
        seeds: String,
        /// The id of their cluster.
        found: String,
        /// The id of this node's cluster.
        own: String,
    },
    /// The node is running.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// A file cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The damaged files cannot be removed.
    #[error("cannot {operation} {}: {source}", .path.display())]
    Io {
        /// The operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The old member was removed, but the node could not join again or start.
    #[error(transparent)]
    Join(#[from] JoinError),
}

/// The progress of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairAttempt {
    /// The cluster has not removed the old member yet, for this reason.
    WaitingForRemoval(String),
    /// The old member is removed, and its files are deleted.
    Cleared,
    /// The node could not join yet.
    Joining(JoinAttempt),
}

/// An unfinished repair, as it is saved in `repair.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The damage.
    pub reason: String,
    /// The founding id of the cluster.
    cluster: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unique_id: Option<String>,
    /// The id of the old member.
    node: u64,
    name: String,
    /// Empty if it is the address that the node listens on.
    address: String,
    engine: Option<Engine>,
    /// The addresses of the other members.
    pub(super) seeds: Vec<String>,
    /// Whether the new member must not vote, whatever the node's options say.
    #[serde(default)]
    pub(super) never_votes: bool,
    /// Whether the old member is removed, and its files are deleted.
    cleared: bool,
}

impl Repair {
    /// Returns the unfinished repair of a data directory, if there is one.
    pub fn pending(data_dir: &Path) -> Result<Option<Repair>, IdentityError> {
        let note = data_dir.join(REPAIR_FILE);
        let pending: Option<Repair> = json_file::load(&note)?;
        if pending.as_ref().is_some_and(Repair::is_mistaken) {
            tracing::warn!("an older version took the files of this node for damaged: they need no repair");
            json_file::remove(&note)?;
            return Ok(None);
        }
        Ok(pending)
    }

    /// Returns whether the repair was begun by an older version that could not read the cluster's
    /// data format. If that version ran on all nodes, each would wait for the others forever.
    fn is_mistaken(&self) -> bool {
        !self.cleared && self.reason.contains("unknown format of the members")
    }

    /// Begins a repair: from now on, the node of this directory gives up its membership.
    ///
    /// # Errors
    /// If the node cannot be repaired. Nothing is changed then.
    pub fn begin(config: &Config, reason: &str) -> Result<Repair, RepairError> {
        let repair = Repair::of_own_member(config, reason)?;
        if repair.seeds.is_empty() {
            return Err(RepairError::Alone);
        }
        repair.save(config)
    }

    pub(super) fn save(self, config: &Config) -> Result<Repair, RepairError> {
        json_file::save(&config.data_dir.join(REPAIR_FILE), &self)?;
        Ok(self)
    }

    /// Returns the repair that replaces the member in a data directory.
    pub(super) fn of_own_member(config: &Config, reason: &str) -> Result<Repair, RepairError> {
        if config.in_memory {
            return Err(RepairError::Unknown);
        }
        let former = FormerIdentity::of(&config.data_dir, &log_dir(config)).ok_or(RepairError::Unknown)?;
        let own = former.members.iter().find(|member| member.id == former.node).ok_or(RepairError::Unknown)?;
        let others = former.members.iter().filter(|member| member.id != former.node);
        let seeds: Vec<String> = others.map(|member| member.address.clone()).collect();
        Ok(Repair {
            reason: reason.to_owned(),
            cluster: former.cluster,
            unique_id: former.unique_id,
            node: former.node,
            name: own.name.clone(),
            address: own.address.clone(),
            engine: former.engine,
            seeds,
            never_votes: false,
            cleared: false,
        })
    }

    pub(super) fn is_of_own_cluster(&self, status: &proto::StatusResponse) -> bool {
        startup_client::is_of_cluster(status, &self.cluster, self.unique_id.as_deref())
    }

    /// Begins to replace a member that lost its disk. This node has none of its files.
    pub(crate) fn replace_member(
        config: &Config,
        status: &proto::StatusResponse,
        former: &proto::Member,
        seeds: Vec<String>,
    ) -> Result<Repair, RepairError> {
        let founder = config.initial_members.iter().find(|founder| founder.name == former.name);
        let address = config.advertise.clone().or_else(|| founder.map(|founder| founder.address.clone()));
        let repair = Repair {
            reason: "its data directory is empty".to_owned(),
            cluster: status.cluster.clone(),
            unique_id: status.unique_id.clone().filter(|id| !id.is_empty()),
            node: former.id,
            name: former.name.clone(),
            address: address.unwrap_or_default(),
            engine: None,
            seeds,
            never_votes: false,
            cleared: false,
        };
        repair.save(config)
    }

    /// Continues the repair until the node runs as a member again. Blocks for as long as the other
    /// members take. The process may be killed at any time.
    ///
    /// # Errors
    /// See [`RepairError`]. The call can be repeated.
    pub fn run(mut self, mut config: Config, mut tell: impl FnMut(&RepairAttempt) + Send) -> Result<Node, RepairError> {
        let note = config.data_dir.join(REPAIR_FILE);
        if !self.cleared {
            let auth = ClientAuth::of(&config).map_err(JoinError::from)?;
            startup_client::run(|| self.request_removal(&auth, &mut tell))?;
            // The files must stay if they belong to another member by now.
            clear(&config, |identity| identity.node == self.node, damaged_store::set_aside)?;
            self.cleared = true;
            json_file::save(&note, &self)?;
            tell(&RepairAttempt::Cleared);
        }
        config.name = Some(self.name.clone());
        config.advertise = Some(self.address.clone()).filter(|address| !address.is_empty());
        config.engine = config.engine.or(self.engine);
        config.non_voting |= self.never_votes;
        (config.initial_members, config.groups) = (Vec::new(), None);
        let tell = |attempt: &JoinAttempt| tell(&RepairAttempt::Joining(attempt.clone()));
        let node = Node::join_as(
            config,
            (&self.cluster, &self.seeds),
            JOIN_WITHIN,
            BeforeJoin { repaired: true, former: None },
            tell,
        )?;
        json_file::remove(&note)?;
        Ok(node)
    }

    /// Asks the cluster to remove the old member, and waits until it has.
    async fn request_removal(
        &self,
        auth: &ClientAuth,
        tell: &mut impl FnMut(&RepairAttempt),
    ) -> Result<(), RepairError> {
        let client = startup_client::cluster_client(&self.seeds, auth)?.with_timeout(ASK_TIMEOUT);
        let mut reported: Option<Instant> = None;
        loop {
            let why = match self.is_removed(&client).await? {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(why) => Some(why),
            };
            if let Some(why) = why
                && reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL)
            {
                reported = Some(Instant::now());
                tell(&RepairAttempt::WaitingForRemoval(why));
            }
            tokio::time::sleep(PAUSE).await;
            // The secret may change while the others cannot be reached.
            let _ = auth.credentials.as_ref().map(|credentials| credentials.refresh());
        }
    }

    /// Requests the removal, and returns whether it is complete. The inner error means that the
    /// cluster cannot remove the member now, but may do so later.
    async fn is_removed(&self, client: &Client) -> Result<Result<bool, String>, RepairError> {
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) => return Ok(Err(error.message)),
        };
        if !self.is_of_own_cluster(&status) {
            let (found, own) =
                (status.cluster_id().to_owned(), self.unique_id.as_ref().unwrap_or(&self.cluster).clone());
            return Err(RepairError::AnotherCluster { seeds: self.seeds.join(","), found, own });
        }
        match client.remove(RemoveRequest { id: self.node, name: String::new() }).await {
            Ok(answer) => Ok(Ok(answer.members.iter().all(|member| member.id != self.node))),
            Err(error) if error.code == Code::NotFound => Ok(Ok(true)),
            Err(error) => Ok(Err(error.message)),
        }
    }
}

/// Deletes the files of a node. Keeps them if the directory belongs to another node by now, which
/// `former` does not recognise. `remove_store` gets the data directory.
pub(crate) fn clear(
    config: &Config,
    former: impl Fn(&Identity) -> bool,
    remove_store: fn(&Path) -> io::Result<()>,
) -> Result<(), RepairError> {
    let _lock = DirectoryLock::acquire(&config.data_dir)?;
    let log_dir = log_dir(config);
    if Identity::of(&config.data_dir).ok().flatten().is_some_and(|identity| !former(&identity)) {
        return Ok(());
    }
    let failed = |source| RepairError::Io { operation: "remove", path: config.data_dir.join("store"), source };
    remove_store(&config.data_dir).map_err(failed)?;
    for file in log_files(&log_dir)? {
        fs::remove_file(&file).map_err(|source| RepairError::Io { operation: "remove", path: file, source })?;
    }
    Ok(former::delete(&config.data_dir, &log_dir)?)
}

pub(crate) fn log_dir(config: &Config) -> PathBuf {
    config.log_dir.clone().unwrap_or_else(|| config.data_dir.join("log"))
}

/// Returns the segments of a log, including released and unfinished ones.
fn log_files(log_dir: &Path) -> Result<Vec<PathBuf>, RepairError> {
    let failed = |source| RepairError::Io { operation: "list", path: log_dir.to_owned(), source };
    let entries = match fs::read_dir(log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        if path.file_name().and_then(|name| name.to_str()).is_some_and(crate::files::log_files::is_own) {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_format_that_was_too_new_needs_no_repair() {
        let directory = tempfile::tempdir().unwrap();
        let pending_after = |reason: &str, cleared| {
            let repair = Repair {
                reason: reason.to_owned(),
                cluster: "7".to_owned(),
                unique_id: None,
                node: 1,
                name: "n1".to_owned(),
                address: "h:1".to_owned(),
                engine: None,
                seeds: vec!["h:2".to_owned()],
                never_votes: false,
                cleared,
            };
            json_file::save(&directory.path().join(REPAIR_FILE), &repair).unwrap();
            Repair::pending(directory.path()).unwrap().is_some()
        };
        let too_old = "a damaged record at key m: unknown format of the members";
        assert!(pending_after("a hole in the log", false));
        assert!(pending_after(too_old, true), "its files are gone");
        assert!(!pending_after(too_old, false));
        assert_eq!(Repair::pending(directory.path()).unwrap(), None);
    }
}
