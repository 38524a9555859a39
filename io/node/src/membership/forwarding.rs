//! Forwards requests of clients to other members, so that a client only needs to reach one node.
//!
//! The node sends these requests like a client, with the credentials of the cluster. drey-client
//! needs tokio, so they have a thread of their own, from the first request until the node stops.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use drey_client::logic::RetryPolicy;
use drey_client::proto::StatusResponse;
use drey_client::{Client, Code};
use drey_core::printable::printable;
use drey_core::{Error, NodeId};
use futures_channel::oneshot;
use tokio::runtime::{Builder, Handle};

use crate::node::handle::NodeHandle;
use crate::node::shared::Shared;
use crate::threads;
use crate::threads::mailbox::reply;

/// The time limit of a request to another member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of requests that a node forwards at the same time.
const REQUESTS_MAX: usize = 256;

/// The maximum length of a member's error message that is passed on.
const TEXT_CHARS_MAX: usize = 1_000;

/// The clients of a node for requests to other members.
#[derive(Default)]
pub(crate) struct OtherMembers {
    clients: Mutex<Option<Clients>>,
    /// Each request in progress holds a clone, which counts it.
    requests: Arc<()>,
}

/// Created with the first request.
struct Clients {
    runtime: Handle,
    by_member: BTreeMap<NodeId, KnownClient>,
    /// Dropping the sender ends the thread.
    _stop: oneshot::Sender<()>,
}

/// A client that can be reused while the member's address, the id of the cluster and the caller's
/// token stay the same.
struct KnownClient {
    address: String,
    cluster: Option<StatusResponse>,
    token: Option<String>,
    client: Client,
}

impl Clients {
    fn start() -> std::io::Result<Clients> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        threads::spawn("drey-forward", move || {
            // This completes when the sender is dropped.
            let _ = runtime.block_on(stopped);
        })?;
        Ok(Clients { runtime: handle, by_member: BTreeMap::new(), _stop: stop })
    }
}

impl NodeHandle {
    /// Returns the member with this name, to forward requests to it. Returns `None` if it is this
    /// node, or if the name is empty.
    ///
    /// The caller must check the permissions of the client, because the other member trusts this
    /// node. If the members have no credentials, the client's token is passed on.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such member.
    pub fn other_member(&self, name: &str, token: Option<&str>) -> Result<Option<OtherMember>, Error> {
        let shared = &self.shared;
        if name.is_empty() || name == shared.identity.name {
            return Ok(None);
        }
        shared.other_members.find(name, shared, token).map(Some)
    }
}

impl OtherMembers {
    /// Returns the member with this name. See [`NodeHandle::other_member`].
    fn find(&self, name: &str, shared: &Shared, token: Option<&str>) -> Result<OtherMember, Error> {
        let (members, (credentials, insecure)) = (shared.roster.members(), shared.trust.as_client());
        let member = members.iter().find(|member| member.name == name).ok_or_else(|| {
            Error::NotFound(format!("there is no member named {:?}", printable(name, TEXT_CHARS_MAX)))
        })?;
        let cluster = cluster_as_told_by(member.id, shared);
        let token = if credentials.is_none() { token } else { None };
        if token.is_some() && !shared.reach().has(member.id) {
            // Another program may listen at the address of a stopped member.
            let why = format!("no answer from {name}: this node has no link to it");
            return Err(Error::Explained { error: Box::new(Error::DeadlineExceeded), why });
        }
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let clients = match &mut *clients {
            Some(clients) => clients,
            none => none.insert(Clients::start().map_err(|error| {
                Error::NotReady(format!("cannot start a thread for requests to other members: {error}"))
            })?),
        };
        let known = clients.by_member.get(&member.id);
        let known = known.filter(|known| {
            known.address == member.address && known.cluster == cluster && known.token.as_deref() == token
        });
        let client = match known {
            Some(known) => known.client.clone(),
            None => {
                let policy = RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() };
                let mut builder = Client::builder([member.address.clone()])
                    .credentials(credentials)
                    .insecure(insecure)
                    .retry_policy(policy)
                    .timeout(ANSWER_TIMEOUT)
                    .discover(false)
                    .sessions(false);
                if let Some(cluster) = &cluster {
                    builder = builder.cluster_of(cluster);
                }
                if let Some(token) = token {
                    builder = builder.token(token).map_err(|error| Error::invalid(error.message))?;
                }
                let client = builder.connect().map_err(|error| Error::invalid(error.message))?;
                clients.by_member.retain(|id, _| members.get(*id).is_some());
                let (address, token) = (member.address.clone(), token.map(str::to_owned));
                clients.by_member.insert(member.id, KnownClient { address, cluster, token, client: client.clone() });
                client
            }
        };
        let (runtime, requests) = (clients.runtime.clone(), Arc::clone(&self.requests));
        Ok(OtherMember { name: name.to_owned(), client, runtime, requests })
    }
}

/// Returns the ids that a member reports in its status. A node of another cluster may have taken
/// its address. A cluster without an id has no tokens and no data yet.
fn cluster_as_told_by(member: NodeId, shared: &Shared) -> Option<StatusResponse> {
    let id = shared.cluster_id.agreed()?;
    let unique_id = (!shared.cluster_id.is_unknown_to(member)).then(|| id.to_string());
    Some(StatusResponse { cluster: shared.identity.cluster().to_string(), unique_id, ..StatusResponse::default() })
}

/// A member other than this node, to which requests can be forwarded.
#[derive(Clone, Debug)]
pub struct OtherMember {
    name: String,
    client: Client,
    runtime: Handle,
    requests: Arc<()>,
}

impl OtherMember {
    /// Sends a request to the member, on the thread for that. The reply can be awaited on any
    /// runtime.
    ///
    /// # Errors
    /// The errors of the member. If it does not answer, [`Error::DeadlineExceeded`].
    pub async fn ask<T, A>(&self, request: impl FnOnce(Client) -> A) -> Result<T, Error>
    where
        T: Send + 'static,
        A: Future<Output = Result<T, drey_client::Error>> + Send + 'static,
    {
        // The node itself, and each `OtherMember`, also hold a clone.
        if Arc::strong_count(&self.requests) > REQUESTS_MAX {
            return Err(Error::Overloaded(
                "this node already forwards too many requests to other members: try again later".to_owned(),
            ));
        }
        let place = Arc::clone(&self.requests);
        let (sender, answer) = reply();
        let asked = request(self.client.clone());
        self.spawn(Box::pin(async move {
            // The caller may no longer wait.
            drop(sender.send(asked.await));
            drop(place);
        }));
        let answer = answer.await.map_err(|_| Error::NotReady("the node is stopping".to_owned()))?;
        answer.map_err(|error| self.refused(&error))
    }

    /// Runs a request on the clients' thread. All types of requests share this one type of task.
    fn spawn(&self, request: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.runtime.spawn(request);
    }

    /// Converts an error of the member to one of this node.
    fn refused(&self, error: &drey_client::Error) -> Error {
        let name = &self.name;
        let why = format!("{name}: {}", printable(&error.message, TEXT_CHARS_MAX));
        match error.code {
            Code::InvalidArgument => Error::InvalidArgument(why),
            Code::Unauthenticated | Code::PermissionDenied => Error::PermissionDenied(why),
            Code::Overloaded | Code::QuotaExceeded => Error::Overloaded(why),
            Code::Refused | Code::NotFound => Error::Refused(why),
            Code::Unimplemented => {
                Error::Refused(format!("{name} runs an older version of drey, which does not know this"))
            }
            _ => Error::Explained { error: Box::new(Error::DeadlineExceeded), why: format!("no answer from {why}") },
        }
    }
}
