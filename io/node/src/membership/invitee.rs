//! The invited node's side of an invitation: a standalone node without data joins the cluster of
//! the member that invites it.
//!
//! The node pauses writes while it checks that nothing was ever written to it. Then it saves the
//! invitation (`invitation.json`), which ends its own cluster. The node stops, and
//! [`AcceptedInvitation::run`] deletes its files and joins the other cluster. If the process is
//! killed in between, its next start continues.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, Operation, ReadMode, ReadOp, Reply, ShardStatus};
use drey_core::placement::all_groups;
use drey_core::{Error, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use super::join::{JoinAttempt, JoinError};
use super::rejoin::{RepairError, clear};
use crate::ClientId;
use crate::calls::requests::FromReply;
use crate::config::Config;
use crate::files::damaged_store;
use crate::files::identity::{BeforeJoin, INVITATION_FILE, IdentityError, StandaloneNode, json_file};
use crate::node::Node;
use crate::node::handle::NodeHandle;
use crate::node::shared::StopReason;
use crate::runtime;
use crate::shard::handle::ShardHandle;
use crate::shard::mail::Mail;
use crate::threads::mailbox::{SendError, Sender, reply};

/// How long the node tries to join before it becomes a standalone node again.
const JOIN_WITHIN: Duration = Duration::from_secs(60);
/// The time limit for pending writes to complete.
const DRAIN_MS_MAX: u64 = 2_000;
const DRAIN_LOOK_MS: u64 = 5;
const CALL_TIMEOUT_MS: u64 = 1_000;
/// The delay before the node stops, so that it can reply to the invitation. Nothing depends on the
/// reply.
const END_AFTER: Duration = Duration::from_millis(50);
/// The maximum number of buckets that a refusal names.
const BUCKETS_NAMED_MAX: usize = 3;

/// An offer to a standalone node to join a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The node's name in the cluster.
    pub name: String,
    /// The address at which the members reach the node, `host:port`.
    pub address: String,
    /// The cluster's id.
    pub cluster: String,
    /// The addresses of members.
    pub seeds: Vec<String>,
}

/// An invitation that a node has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedInvitation {
    offer: Invitation,
    /// The node before it joined.
    former: StandaloneNode,
    incarnation: u64,
    /// Whether its files are deleted.
    cleared: bool,
}

impl AcceptedInvitation {
    /// Returns the invitation that the node of a data directory has accepted, if it has not joined
    /// yet.
    pub fn pending(data_dir: &Path) -> Result<Option<AcceptedInvitation>, IdentityError> {
        json_file::load(&data_dir.join(INVITATION_FILE))
    }

    /// Returns the invitation.
    pub fn invitation(&self) -> &Invitation {
        &self.offer
    }

    /// Joins the cluster, and starts the node as its member. Blocks for up to a minute. The process
    /// may be killed at any time.
    ///
    /// # Errors
    /// If the cluster refuses the node or does not answer ([`RepairError::Join`]), the invitation
    /// is void: [`Node::start_blocking`] then starts an empty standalone node again. After any
    /// other error, this call can be repeated.
    pub fn run(mut self, mut config: Config, tell: impl FnMut(&JoinAttempt) + Send) -> Result<Node, RepairError> {
        let note = config.data_dir.join(INVITATION_FILE);
        if !self.cleared {
            clear(&config, |identity| identity.incarnation == self.incarnation, damaged_store::discard)?;
            self.cleared = true;
            json_file::save(&note, &self)?;
        }
        config.name = Some(self.offer.name.clone());
        config.advertise = Some(self.offer.address.clone());
        config.engine = config.engine.or(Some(self.former.engine));
        (config.initial_members, config.groups) = (Vec::new(), None);
        let past = BeforeJoin { repaired: false, former: Some(self.former) };
        match Node::join_as(config, (&self.offer.cluster, &self.offer.seeds), JOIN_WITHIN, past, tell) {
            // The node is a member, even if it did not start.
            Err(JoinError::Start(error)) => Err(JoinError::Start(error).into()),
            outcome => {
                json_file::remove(&note)?;
                Ok(outcome?)
            }
        }
    }
}

impl ShardHandle {
    /// Accepts an invitation, if this is a standalone node and nothing was ever written to it. The
    /// node then stops with [`crate::EndError::Invited`].
    ///
    /// # Errors
    /// [`Error::Refused`] names the data that joining would delete. The node continues as before.
    pub async fn accept_invitation(&self, offer: Invitation) -> Result<(), Error> {
        let shared = &self.node.shared;
        let own = NodeId(shared.identity.node);
        let members = shared.roster.members();
        if !members.iter().map(|member| member.id).eq([own]) {
            return Err(Error::Refused(format!(
                "{} is one of {} members of cluster {}: run `drey leave` on it first",
                shared.identity.name,
                members.iter().count(),
                shared.identity.cluster(),
            )));
        }
        // An invitation must not disturb a node with data, so this check comes before the pause of
        // writes.
        if self.is_written_to().await? {
            return Err(self.refuse(&offer).await);
        }
        let paused = PausedWrites::begin(self).await?;
        if paused.find_writes().await? {
            drop(paused);
            return Err(self.refuse(&offer).await);
        }
        let identity = &shared.identity;
        let former = StandaloneNode {
            name: identity.name.clone(),
            address: shared.address.clone(),
            groups: identity.groups,
            engine: identity.engine,
        };
        let invitation = AcceptedInvitation { offer, former, incarnation: identity.incarnation, cleared: false };
        let Some(directories) = &shared.directories else {
            return Err(Error::Refused(format!(
                "{} keeps everything in memory, and cannot restart as a member: start a new node there that joins",
                shared.identity.name
            )));
        };
        let note = directories.data.join(INVITATION_FILE);
        if let Err(error) = json_file::save(&note, &invitation) {
            let why = format!("cannot save the invitation: {error}");
            // If a part of the file remains, the next start follows the invitation. So no write may
            // be accepted until then.
            if let Err(error) = json_file::remove(&note) {
                paused.keep();
                shared.end(StopReason::Failed(format!("{why}; cannot remove it either: {error}")));
                self.node.begin_stop();
            }
            return Err(Error::NotReady(why));
        }
        tracing::warn!(cluster = invitation.offer.cluster, name = invitation.offer.name, "joining a cluster");
        paused.keep();
        let node = self.node.clone();
        runtime::spawn_boxed(async move {
            runtime::sleep(END_AFTER).await;
            node.shared.end(StopReason::Invited);
            node.begin_stop();
        });
        Ok(())
    }

    async fn is_written_to(&self) -> Result<bool, Error> {
        for shard in (0..self.node.shared.shards).map(ShardId) {
            if let Reply::Status(status) = self.request_of_shard(shard, Operation::Status, CALL_TIMEOUT_MS).await?
                && status.is_written_to == Some(true)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a refusal that names the data of this node.
    async fn refuse(&self, offer: &Invitation) -> Error {
        let Invitation { name, address, seeds, .. } = offer;
        let holds = match self.buckets().await {
            Ok(buckets) => describe(&buckets),
            Err(error) => format!("data that cannot be listed now ({error})"),
        };
        Error::Refused(format!(
            "{} at {address} has {holds}, which joining would delete. Export the data that you need, stop the node, \
             and run there: drey start --name {name} --listen {address} --data-dir NEW --join {}",
            self.node.shared.identity.name,
            seeds.join(",")
        ))
    }

    async fn buckets(&self) -> Result<Vec<BucketInfo>, Error> {
        let mut buckets = Vec::new();
        for group in all_groups(self.groups()).skip(1) {
            let list = ReadOp::ListBuckets { prefix: String::new() };
            let answer = self
                .request(ClientId::default(), Operation::Read(group, ReadMode::Local, list), CALL_TIMEOUT_MS)
                .await?;
            if let Reply::Buckets(found) = answer {
                buckets.extend(found);
            }
        }
        Ok(buckets)
    }
}

/// Describes the contents of buckets for an error message.
fn describe(buckets: &[BucketInfo]) -> String {
    let is_used = |bucket: &&BucketInfo| bucket.name != BucketName::DEFAULT || bucket.keys_estimate > 0;
    let used: Vec<&BucketInfo> = buckets.iter().filter(is_used).collect();
    let named: Vec<String> = used
        .iter()
        .take(BUCKETS_NAMED_MAX)
        .map(|bucket| match bucket.keys_estimate {
            1 => format!("bucket {:?} with 1 key", bucket.name.as_str()),
            keys => format!("bucket {:?} with {keys} keys", bucket.name.as_str()),
        })
        .collect();
    match used.len().saturating_sub(BUCKETS_NAMED_MAX) {
        _ if used.is_empty() => "no keys, but traces of earlier writes".to_owned(),
        0 => named.join(", "),
        more => format!("{} and {more} more buckets", named.join(", ")),
    }
}

/// A pause of all writes to this node, until it is dropped.
struct PausedWrites<'a> {
    shard: &'a ShardHandle,
    resumes: bool,
}

impl<'a> PausedWrites<'a> {
    async fn begin(shard: &'a ShardHandle) -> Result<PausedWrites<'a>, Error> {
        if shard.node.shared.is_invited.swap(true, Ordering::AcqRel) {
            return Err(Error::Overloaded("another invitation is in progress: try again in a moment".into()));
        }
        let paused = PausedWrites { shard, resumes: true };
        paused.statuses().await?;
        Ok(paused)
    }

    /// Pauses the writes of all shards, and returns their statuses. Can be repeated.
    async fn statuses(&self) -> Result<Vec<ShardStatus>, Error> {
        let mut statuses = Vec::new();
        for shard in (0..self.shard.node.shared.shards).map(ShardId) {
            let reply = self.shard.node.call_shard(shard, Operation::PauseWrites(true), CALL_TIMEOUT_MS).await?;
            statuses.push(ShardStatus::from_reply(reply)?);
        }
        Ok(statuses)
    }

    /// Returns whether anything was ever written. Waits for pending writes, so that no later write
    /// can change the answer.
    async fn find_writes(&self) -> Result<bool, Error> {
        let until_ms = runtime::now().mono_ms + DRAIN_MS_MAX;
        loop {
            let written: Vec<Option<bool>> = self.statuses().await?.iter().map(|status| status.is_written_to).collect();
            if written.contains(&Some(true)) {
                return Ok(true);
            }
            if written.iter().all(|written| *written == Some(false)) {
                return Ok(false);
            }
            if runtime::now().mono_ms >= until_ms {
                return Err(Error::NotReady("earlier requests are still in progress".into()));
            }
            runtime::sleep(Duration::from_millis(DRAIN_LOOK_MS)).await;
        }
    }

    /// Leaves the writes paused until the node stops.
    fn keep(mut self) {
        self.resumes = false;
    }
}

impl Drop for PausedWrites<'_> {
    fn drop(&mut self) {
        if self.resumes {
            resume_writes(&self.shard.node);
        }
    }
}

/// Resumes the writes of all shards. The next invitation is accepted only after that, because this
/// message would otherwise end its pause.
fn resume_writes(node: &NodeHandle) {
    let nobody = || crate::shard::waiting::Caller::new(crate::ClientId::default(), reply().0);
    let mail = move || Mail::Call(Operation::PauseWrites(false), CALL_TIMEOUT_MS, nobody());
    let is_full = |mailbox: &&Sender<Mail>| matches!(mailbox.send(mail()), Err(SendError::Full(_)));
    let full: Vec<Sender<Mail>> = node.mailboxes.iter().filter(is_full).cloned().collect();
    let is_done = full.is_empty();
    let shared = Arc::clone(&node.shared);
    let resume = move || {
        full.iter().for_each(|mailbox| drop(mailbox.send_blocking(mail())));
        shared.is_invited.store(false, Ordering::Release);
    };
    if is_done { resume() } else { drop(thread::spawn(resume)) }
}
