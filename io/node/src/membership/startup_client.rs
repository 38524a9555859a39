//! Requests to members of a cluster, from a node that does not run yet.

use std::future::Future;
use std::thread;

use drey_client::logic::RetryPolicy;
use drey_client::proto::StatusResponse;
use drey_client::{Client, Credentials};

use super::join::JoinError;
use crate::auth::from_config;
use crate::auth::trust::choose_credentials;
use crate::config::Config;
use crate::error::StartError;

/// How a node that does not run yet authenticates itself to the members of a cluster.
pub(crate) struct ClientAuth {
    pub credentials: Option<Credentials>,
    /// Whether it also connects without TLS.
    pub insecure: bool,
    pub token: Option<String>,
}

impl ClientAuth {
    /// Reads the secret and the certificates that the settings name.
    pub(crate) fn of(config: &Config) -> Result<ClientAuth, StartError> {
        let credentials = choose_credentials(from_config::keyring(config)?, from_config::certificates(config)?);
        // A token would limit the rights that the secret or a certificate gives.
        let token = config.join_token.clone().filter(|_| credentials.is_none());
        Ok(ClientAuth { credentials, insecure: config.insecure, token })
    }
}

/// Runs a future that sends requests, and blocks until it completes. It runs on a separate thread,
/// because the caller may be on a runtime, and a thread cannot have two.
pub(crate) fn run<T, E, F>(requests: impl FnOnce() -> F + Send) -> Result<T, E>
where
    T: Send,
    E: Send + From<JoinError>,
    F: Future<Output = Result<T, E>>,
{
    let on_thread = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| {
            let operation = "start a client for the other members".to_owned();
            JoinError::Start(StartError::Io { operation, source })
        })?;
        runtime.block_on(requests())
    };
    thread::scope(|scope| {
        let panicked = |_| Err(JoinError::Invalid("the thread that asks the other members panicked".to_owned()).into());
        scope.spawn(on_thread).join().unwrap_or_else(panicked)
    })
}

/// Returns a client of the cluster of these members. It also asks other members that it learns of.
pub(crate) fn cluster_client(addresses: &[String], auth: &ClientAuth) -> Result<Client, JoinError> {
    connect(addresses, auth, true)
}

/// Returns a client that only asks these members.
pub(crate) fn client(addresses: &[String], auth: &ClientAuth) -> Result<Client, JoinError> {
    connect(addresses, auth, false)
}

/// Returns whether a status is that of the cluster with this founding id and this unique id. Older
/// versions, and members that have just joined, report only the founding id.
pub(crate) fn is_of_cluster(status: &StatusResponse, founding_id: &str, unique_id: Option<&str>) -> bool {
    let found = status.cluster_id();
    status.cluster == founding_id && (found == founding_id || unique_id.is_none_or(|id| id == found))
}

/// Creates a client whose calls fail at once if no member can be reached.
fn connect(addresses: &[String], auth: &ClientAuth, discover: bool) -> Result<Client, JoinError> {
    let policy = RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() };
    let mut client = Client::builder(addresses.iter().cloned())
        .credentials(auth.credentials.clone())
        .insecure(auth.insecure)
        .retry_policy(policy)
        .discover(discover)
        .sessions(false);
    if let Some(token) = &auth.token {
        client = client.token(token).map_err(|error| JoinError::Invalid(error.message))?;
    }
    client
        .connect()
        .map_err(|error| JoinError::Invalid(format!("cannot ask {}: {}", addresses.join(","), error.message)))
}
