//! The options of a client.

use super::{Client, Shared, State};
use crate::logic::{RetryPolicy, Router};
use crate::pool::CONNECTIONS_DEFAULT;
use crate::proto::StatusResponse;
use crate::same_cluster::ExpectedCluster;
use crate::sessions::Sessions;
use crate::tls::Connector;
use crate::{Code, Error, transport};
use drey_tls::{CertificateFiles, Certificates, Credentials, Keyring, TlsError};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

/// The default time limit of a call, including its retries.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The options of a client. Made by [`Client::builder`].
#[derive(Debug, Clone)]
pub struct Builder {
    endpoints: Vec<String>,
    timeout: Duration,
    policy: RetryPolicy,
    discover: bool,
    sessions: bool,
    pipeline: Option<bool>,
    seed: Option<u64>,
    connections: usize,
    connector: Connector,
    token: Option<AsciiMetadataValue>,
    cluster: Option<Arc<ExpectedCluster>>,
}

impl Builder {
    /// Returns the default options.
    pub(super) fn new(endpoints: Vec<String>) -> Builder {
        Builder {
            endpoints,
            timeout: TIMEOUT_DEFAULT,
            policy: RetryPolicy::default(),
            discover: true,
            sessions: true,
            pipeline: None,
            seed: None,
            connections: CONNECTIONS_DEFAULT,
            connector: Connector::default(),
            token: None,
            cluster: None,
        }
    }

    /// Connects over TLS, with the cluster secret as proof of identity. If a cluster has a secret,
    /// only clients that have it, or an administrator's token, can change its members and leaders.
    #[must_use]
    pub fn cluster_secret(self, keyring: Option<Arc<Keyring>>) -> Builder {
        self.credentials(keyring.map(Credentials::Secret))
    }

    /// Connects over TLS to nodes whose certificate was issued by the CA in `files`. If `files` has
    /// a certificate for the client, the client presents it. Changed files are read again.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if a file cannot be used.
    pub fn tls(self, files: CertificateFiles) -> Result<Builder, Error> {
        let invalid = |error: TlsError| Error::new(Code::InvalidArgument, error.to_string());
        let certificates = Certificates::open_for_client(files).map_err(invalid)?;
        Ok(self.credentials(Some(Credentials::Certificates(Arc::new(certificates)))))
    }

    /// Connects over TLS with these credentials, or without TLS if there are none.
    #[must_use]
    pub fn credentials(mut self, credentials: Option<Credentials>) -> Builder {
        self.connector.credentials = credentials;
        self
    }

    /// Sends this token with every call. `drey token create` makes tokens.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if `token` has characters that no token has.
    pub fn token(mut self, token: &str) -> Result<Builder, Error> {
        let header = format!("Bearer {}", token.trim()).parse();
        let mut header: AsciiMetadataValue =
            header.map_err(|_| Error::new(Code::InvalidArgument, "a token is one line of printable characters"))?;
        header.set_sensitive(true);
        self.token = Some(header);
        Ok(self)
    }

    /// Uses a given address only if the cluster that sent this status answers there. This is for
    /// addresses from the status: on your side of a tunnel or a NAT, they may mean other nodes. An
    /// address of another cluster counts as unreachable, and gets no token and no request.
    #[must_use]
    pub fn cluster_of(mut self, status: &StatusResponse) -> Builder {
        self.cluster = Some(Arc::new(ExpectedCluster::of(status)));
        self
    }

    /// Sets whether the client, although it has credentials, also connects to nodes that do not use
    /// TLS yet. The default is false.
    #[must_use]
    pub fn insecure(mut self, insecure: bool) -> Builder {
        self.connector.insecure = insecure;
        self
    }

    /// Sets the time limit of each call, including retries and the pauses between them. The default
    /// is ten seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.timeout = timeout;
        self
    }

    /// Sets the maximum number of connections to each node. The default is four. A node handles
    /// each connection on one core, so a busy client opens several.
    #[must_use]
    pub fn connections(mut self, max: usize) -> Builder {
        self.connections = max.max(1);
        self
    }

    /// Sets the timeouts and intervals of the routing and retry logic.
    #[must_use]
    pub fn retry_policy(mut self, policy: RetryPolicy) -> Builder {
        self.policy = policy;
        self
    }

    /// Sets whether the client requests the leaders and members of the cluster in the background.
    /// The default is true. Without discovery, the client uses only the given endpoints, which is
    /// enough for a program that makes one call and exits. It then looks for other members only if
    /// a node reports that a bucket has no leader.
    #[must_use]
    pub fn discover(mut self, discover: bool) -> Builder {
        self.discover = discover;
        self
    }

    /// Sets whether writes have ids, which make them safe to retry. The default is true. Opening a
    /// session costs one additional write for each bucket, which is a lot for a program that makes
    /// one call and exits.
    #[must_use]
    pub fn sessions(mut self, sessions: bool) -> Builder {
        self.sessions = sessions;
        self
    }

    /// Sets whether small reads and writes share one stream on each connection (`Kv.Pipeline`).
    /// This saves CPU time on both ends if many calls run at once.
    ///
    /// By default, they share it while several calls run at once, except for writes without a
    /// session. If a proxy ends the stream, its calls are made again, one by one. Pass false if a
    /// proxy must see or balance each call.
    #[must_use]
    pub fn pipeline(mut self, pipeline: bool) -> Builder {
        self.pipeline = Some(pipeline);
        self
    }

    /// Sets the seed of the jitter between retries. The default is a random seed.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Builder {
        self.seed = Some(seed);
        self
    }

    /// Creates the client. The first calls open the connections.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if there is no endpoint, or if one is not `host:port`.
    pub fn connect(self) -> Result<Client, Error> {
        for address in &self.endpoints {
            transport::endpoint(address)?;
        }
        if self.endpoints.is_empty() {
            return Err(Error::new(Code::InvalidArgument, "no node address was given"));
        }
        let seed = self.seed.unwrap_or_else(|| RandomState::new().hash_one("jitter"));
        let router = Router::new(self.policy, self.endpoints, seed);
        let connections_max = self.connections;
        let state = Mutex::new(State {
            router,
            pools: Vec::new(),
            connections_max,
            connector: self.connector,
            checks_given: self.cluster.is_some(),
            cluster: self.cluster,
        });
        let sessions = self.sessions.then(Sessions::default);
        let shared = Shared {
            state,
            sessions,
            started: Instant::now(),
            discover: self.discover,
            pipeline: self.pipeline,
            token: self.token,
        };
        Ok(Client { shared: Arc::new(shared), timeout: self.timeout })
    }
}
