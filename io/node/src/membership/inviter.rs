//! The member's side of an invitation: it checks a standalone node, invites it, and waits until it
//! is a member.
//!
//! It talks to the node over gRPC like a client, on a separate thread.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use drey_client::logic::RetryPolicy;
use drey_client::proto::{InviteRequest, StatusResponse};
use drey_client::{Client, Code, Credentials};
use drey_core::Error;
use drey_core::printable::printable;

use super::invitee::Invitation;
use super::startup_client::is_of_cluster;
use crate::node::handle::NodeHandle;
use crate::shard::handle::ShardHandle;
use crate::threads;
use crate::threads::mailbox::{Reply, reply};

/// The maximum number of nodes that a process invites at the same time. Each needs a thread.
const INVITING_MAX: usize = 4;
/// The time limit of one request to the node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum length of the node's messages that are passed on.
const TEXT_CHARS_MAX: usize = 1_000;
/// How often to check whether the node is a member.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

static INVITING: AtomicUsize = AtomicUsize::new(0);

/// A node that was invited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvitedMember {
    /// Its id in the cluster.
    pub id: u64,
    /// Whether it was already a member before this call.
    pub already_member: bool,
}

impl NodeHandle {
    /// Invites the node at the offer's address to this cluster, and waits up to `within` until it
    /// has joined.
    ///
    /// # Errors
    /// [`Error::Refused`] if no node answers there, or if it belongs to another cluster or has
    /// data. The message says what to do.
    pub(crate) async fn invite(&self, offer: Invitation, within: Duration) -> Result<InvitedMember, Error> {
        let answer = self.start_invitation(offer, within)?;
        answer.await.unwrap_or_else(|_| Err(Error::NotReady("the thread of the invitation panicked".into())))
    }

    /// Starts the thread of an invitation. This is not `async`, because each crate that awaits an
    /// `async` function compiles it again, and with it the gRPC client.
    fn start_invitation(
        &self,
        offer: Invitation,
        within: Duration,
    ) -> Result<Reply<Result<InvitedMember, Error>>, Error> {
        let permit = Permit::take()?;
        let (credentials, insecure) = self.shared.trust.as_client();
        if credentials.is_none() && !self.shared.roster.members().identities().is_empty() {
            return Err(Error::Refused(format!(
                "this cluster has tokens and no cluster secret, so a node needs the token of an administrator to join: \
                 {} --token-file FILE",
                start_command(&offer)
            )));
        }
        // The node names the founding id when it asks to join.
        let offer = Invitation { cluster: self.founding_id(), ..offer };
        let unique_id = self.cluster_id();
        let (sender, answer) = reply();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let invitation = Inviter { offer, unique_id, credentials, insecure, until: Instant::now() + within };
            let outcome = match runtime {
                Ok(runtime) => runtime.block_on(invitation.run()),
                Err(error) => Err(Error::NotReady(format!("cannot start a client for the node: {error}"))),
            };
            drop(permit);
            // The caller may no longer wait.
            drop(sender.send(outcome));
        };
        let started = threads::spawn("drey-invites", work);
        started.map_err(|error| Error::NotReady(format!("cannot start a thread for the invitation: {error}")))?;
        Ok(answer)
    }
}

impl ShardHandle {
    /// Like [`NodeHandle::join`], but with a complete offer.
    ///
    /// # Errors
    /// [`Error::Refused`] if no node answers there, or if it belongs to another cluster or has
    /// data. The message says what to do.
    pub async fn invite(&self, offer: Invitation, within: Duration) -> Result<InvitedMember, Error> {
        self.node.invite(offer, within).await
    }
}

/// Counts an invitation as in progress until it is dropped.
struct Permit;

impl Permit {
    fn take() -> Result<Permit, Error> {
        let permit = Permit;
        if INVITING.fetch_add(1, Ordering::AcqRel) < INVITING_MAX {
            return Ok(permit);
        }
        Err(Error::Overloaded(format!("{INVITING_MAX} nodes are being invited: try again in a moment")))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        INVITING.fetch_sub(1, Ordering::AcqRel);
    }
}

/// An invitation in progress.
struct Inviter {
    offer: Invitation,
    unique_id: Option<String>,
    credentials: Option<Credentials>,
    insecure: bool,
    until: Instant,
}

impl Inviter {
    async fn run(&self) -> Result<InvitedMember, Error> {
        let offer = &self.offer;
        let found = self.client()?.status().await.map_err(|error| no_answer(offer, &error))?;
        if let Some(member) = existing_member(offer, self.unique_id.as_deref(), &found)? {
            return Ok(InvitedMember { id: member, already_member: true });
        }
        let Invitation { name, address, cluster, seeds } = offer.clone();
        match self.client()?.invite(InviteRequest { name, address, cluster, seeds }).await {
            // The node may have accepted, and stopped before it could reply.
            Err(error) if error.code.outcome_is_unknown() && error.code != Code::Internal => {}
            Err(error) if error.code == Code::Unimplemented => {
                let address = &offer.address;
                return Err(Error::Refused(format!(
                    "the node at {address} runs version {} of drey, which cannot join while it runs: stop it, and {}",
                    sanitize(&found.version),
                    start_command(offer)
                )));
            }
            Err(error) if error.code == Code::Refused => return Err(Error::Refused(sanitize(&error.message))),
            Err(error) => {
                return Err(Error::NotReady(format!("the node at {}: {}", offer.address, sanitize(&error.message))));
            }
            Ok(_) => {}
        }
        self.wait_for_member(&found.cluster).await
    }

    /// Waits until the node has restarted as a member. It answers at the same address.
    async fn wait_for_member(&self, former_cluster: &str) -> Result<InvitedMember, Error> {
        let offer = &self.offer;
        while Instant::now() < self.until {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Ok(found) = self.client()?.status().await else { continue };
            if found.cluster == offer.cluster {
                return Ok(InvitedMember { id: found.node, already_member: false });
            }
            if found.cluster != former_cluster {
                let address = &offer.address;
                return Err(Error::Refused(format!(
                    "the node at {address} could not join, and is a standalone node again: see its log, then invite \
                     it again"
                )));
            }
        }
        let why = format!(
            "the node at {} has accepted the invitation, but is not a member yet: `drey cluster` shows when it has \
             joined",
            offer.address
        );
        Err(Error::Explained { error: Box::new(Error::DeadlineExceeded), why })
    }

    fn client(&self) -> Result<Client, Error> {
        let timeout = self.until.saturating_duration_since(Instant::now()).min(ANSWER_TIMEOUT);
        let policy = RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() };
        let client = Client::builder([self.offer.address.clone()])
            .credentials(self.credentials.clone())
            .insecure(self.insecure)
            .retry_policy(policy)
            .timeout(timeout)
            .discover(false)
            .sessions(false);
        client.connect().map_err(|error| Error::invalid(error.message))
    }
}

/// Returns the node's id if it is already a member. Fails if it belongs to another cluster, or has
/// another name.
fn existing_member(offer: &Invitation, unique_id: Option<&str>, found: &StatusResponse) -> Result<Option<u64>, Error> {
    let Invitation { name, address, cluster, .. } = offer;
    let is_of_cluster = is_of_cluster(found, cluster, unique_id);
    if !is_of_cluster && found.members.len() > 1 {
        return Err(Error::Refused(format!(
            "the node at {address} is {}, one of {} members of another cluster ({}): run `drey leave --server \
             {address}` first, and {}",
            sanitize(&found.name),
            found.members.len(),
            sanitize(found.cluster_id()),
            start_command(offer)
        )));
    }
    if !is_of_cluster {
        return Ok(None);
    }
    if found.name != *name {
        return Err(Error::Refused(format!("the node at {address} is already a member, {}", sanitize(&found.name))));
    }
    Ok(Some(found.node))
}

fn no_answer(offer: &Invitation, error: &drey_client::Error) -> Error {
    let (address, why) = (&offer.address, &error.message);
    Error::Refused(format!("no node answers at {address} ({why}): {}", start_command(offer)))
}

/// Makes text from an unknown node safe to print.
fn sanitize(text: &str) -> String {
    printable(text, TEXT_CHARS_MAX)
}

/// Returns the command to run on the other machine.
fn start_command(offer: &Invitation) -> String {
    let Invitation { name, address, seeds, .. } = offer;
    format!("run there: drey start --name {name} --listen {address} --join {}", seeds.join(","))
}
