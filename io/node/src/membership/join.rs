//! Joins a node to an existing cluster: before it starts, it asks the members to accept it, and
//! repeats this until one does.
//!
//! It asks over gRPC like a client, on a separate thread.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use drey_client::Code;
use drey_client::proto::{self, JoinRequest, JoinResponse};
use drey_core::format::FORMAT;
use drey_core::system::{check_address, check_name};
use futures_lite::future::block_on;
use thiserror::Error as ThisError;

use super::startup_client::{self, ClientAuth};
use crate::auth::from_config;
use crate::config::Config;
use crate::error::StartError;
use crate::files::directories;
use crate::files::identity::{
    BeforeJoin, DataDir, IdentityError, JoinedCluster, Member, former, inspect_data_dir, random_u64,
};
use crate::net::listener::BoundListener;
use crate::net::resolve::{reachable_at, resolve};
use crate::node::Node;
use crate::node::start::check_engine_and_shards;

/// How long a node tries to join a cluster. All members may be starting.
const JOIN_WITHIN: Duration = Duration::from_secs(60);
/// The time limit of one round, in which the seeds are asked.
const ROUND_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How often to report that the node still tries to join.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Why a node did not join. Each message says what to do.
#[derive(Debug, ThisError)]
pub enum JoinError {
    /// The settings or the seeds are invalid.
    #[error("{0}")]
    Invalid(String),
    /// The data directory belongs to a node that formed its own cluster.
    #[error("{0}")]
    HasOwnCluster(String),
    /// The cluster refuses the node.
    #[error("the cluster refuses this node: {message}")]
    Refused {
        /// The kind of refusal.
        code: Code,
        /// The reason.
        message: String,
    },
    /// No member accepted the node in time.
    #[error("could not join within {} s: {why}", .within.as_secs())]
    NoAnswer {
        /// How long the members were asked.
        within: Duration,
        /// The members that were asked, and the last error.
        why: String,
    },
    /// The node did not start. It may already be a member.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl From<IdentityError> for JoinError {
    fn from(error: IdentityError) -> JoinError {
        JoinError::Start(error.into())
    }
}

/// A round in which no seed accepted the node. The node tries again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinAttempt {
    /// The addresses that were asked.
    pub seeds: Vec<String>,
    /// The last error.
    pub why: String,
    /// How long the node keeps trying.
    pub left: Duration,
}

impl fmt::Display for JoinAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left = self.left.as_secs();
        write!(f, "joining through {}: {}; retrying for {left} s", self.seeds.join(","), self.why)
    }
}

/// Joins the cluster that [`Config::join`] names, and starts the node.
pub(crate) fn join_and_start(config: Config) -> Result<Node, StartError> {
    let members = config.join.clone();
    let joined = Node::join_cluster(config, &members, JOIN_WITHIN, |attempt| tracing::info!("{attempt}"));
    joined.map_err(|error| match error {
        JoinError::Start(error) => error,
        error => StartError::NotJoined(error.to_string()),
    })
}

impl Node {
    /// Starts a node that joins a cluster through `seeds`, addresses of members. One running member
    /// is enough. If the data directory belongs to a node that has joined before, or that founded a
    /// cluster with one of these members, this is the same as [`Node::start_blocking`].
    ///
    /// Tries for up to `within`. Calls `tell` at the first failure, and then every few seconds.
    /// Blocks like [`Node::start_blocking`]. `config` needs a name, and either a listen address or
    /// an advertised one.
    ///
    /// # Errors
    /// See [`JoinError`]. The call can be repeated: the node remains the same member.
    pub fn join_cluster(
        config: Config,
        seeds: &[String],
        within: Duration,
        tell: impl FnMut(&JoinAttempt) + Send,
    ) -> Result<Node, JoinError> {
        Node::join_as(config, ("", seeds), within, BeforeJoin::default(), tell)
    }

    /// Like [`Node::join_cluster`], for a node with an earlier identity. An empty id means any
    /// cluster.
    pub(crate) fn join_as(
        mut config: Config,
        (cluster, seeds): (&str, &[String]),
        within: Duration,
        past: BeforeJoin,
        tell: impl FnMut(&JoinAttempt) + Send,
    ) -> Result<Node, JoinError> {
        config.join.clear();
        directories::prepare(&config).map_err(StartError::from)?;
        let data_dir = match config.in_memory {
            true => DataDir::Empty(random_u64()?),
            false => inspect_data_dir(&config.data_dir)?,
        };
        match data_dir {
            DataDir::Joined => {}
            // All nodes may be started with the same options, whether they founded the cluster or
            // joined later.
            DataDir::Founded if former::was_founded_with(&config.data_dir, seeds)? => {}
            DataDir::Founded => {
                return Err(JoinError::HasOwnCluster(format!(
                    "{} belongs to a node that formed its own cluster: only an empty directory can join. Export the \
                     data that you need, and start with a new --data-dir",
                    config.data_dir.display()
                )));
            }
            DataDir::Empty(incarnation) => {
                let Application { listen, request, seeds, auth } = Application::prepare(&config, seeds, incarnation)?;
                let request = JoinRequest { cluster: cluster.to_owned(), ..request };
                // A node that cannot start must not become a member.
                drop(listen.map(BoundListener::bind).transpose().map_err(StartError::from)?);
                let answer = startup_client::run(|| ask(&seeds, &auth, request, within, tell))?;
                config.joined = Some(joined(answer, incarnation, past));
            }
        }
        Ok(Node::start_blocking(config)?)
    }
}

/// What a new node needs to ask a cluster to accept it.
pub(crate) struct Application {
    listen: Option<SocketAddr>,
    request: JoinRequest,
    seeds: Vec<String>,
    auth: ClientAuth,
}

impl Application {
    /// Fails if the settings would let the node neither join nor start afterwards. Sends nothing.
    pub(crate) fn prepare(config: &Config, seeds: &[String], incarnation: u64) -> Result<Application, JoinError> {
        check_engine_and_shards(config)?;
        let listen = config.listen_address().map_err(StartError::Invalid)?;
        let request = request(config, listen, incarnation)?;
        let seeds = others(listen, &request, seeds)?;
        from_config::trust(config, listen)?;
        let auth = ClientAuth::of(config)?;
        // A client checks its addresses when it is created, and connects only for a call.
        startup_client::client(&seeds, &auth)?;
        Ok(Application { listen, request, seeds, auth })
    }
}

/// Returns the request to join.
fn request(config: &Config, listen: Option<SocketAddr>, incarnation: u64) -> Result<JoinRequest, JoinError> {
    let invalid = |why: String| Err(JoinError::Invalid(why));
    let Some(name) = config.name.clone() else {
        return invalid("--join needs --name, with a name that no member has".to_owned());
    };
    let Some(address) = config.advertise.clone().or_else(|| listen.map(reachable_at)) else {
        return invalid("--join needs --listen, since the members connect to each other".to_owned());
    };
    let lacks_address = |address: &SocketAddr| address.ip().is_unspecified() || address.port() == 0;
    if address.parse().is_ok_and(|address| lacks_address(&address)) {
        return invalid(format!("other nodes cannot connect to {name} at {address}: set --advertise"));
    }
    // Each member would refuse the request for these reasons.
    if let Err(error) = check_name(&name).and_then(|()| check_address(&address)) {
        return invalid(error.to_string());
    }
    let (cluster, non_voting) = (String::new(), config.non_voting);
    Ok(JoinRequest { name, address, incarnation, cluster, non_voting, format: FORMAT.into() })
}

/// Returns the seeds without this node itself: all nodes may be started with the same list.
fn others(listen: Option<SocketAddr>, request: &JoinRequest, seeds: &[String]) -> Result<Vec<String>, JoinError> {
    let seeds: Vec<String> = seeds.iter().map(|seed| seed.trim().to_owned()).filter(|seed| !seed.is_empty()).collect();
    let others: Vec<String> = seeds.iter().filter(|seed| !is_own(listen, request, seed)).cloned().collect();
    match (seeds.first(), others.is_empty()) {
        (None, _) => Err(JoinError::Invalid("--join needs the address of a member".to_owned())),
        (Some(own), true) => Err(JoinError::Invalid(format!(
            "--join {own} is this node's own address: set --join to the address of a running member"
        ))),
        (Some(_), false) => Ok(others),
    }
}

fn is_own(listen: Option<SocketAddr>, request: &JoinRequest, seed: &str) -> bool {
    let seed = seed.strip_prefix("http://").unwrap_or(seed);
    if seed == request.address {
        return true;
    }
    let Some(own) = listen else { return false };
    let here = |address: &SocketAddr| {
        *address == own
            || address.port() == own.port()
                && own.ip().is_unspecified()
                && (address.ip().is_loopback() || address.ip().is_unspecified())
    };
    // A name that cannot be resolved now is reported as unreachable later.
    block_on(resolve(seed)).is_ok_and(|addresses| addresses.iter().any(here))
}

async fn ask(
    seeds: &[String],
    auth: &ClientAuth,
    request: JoinRequest,
    within: Duration,
    mut tell: impl FnMut(&JoinAttempt),
) -> Result<JoinResponse, JoinError> {
    let client = startup_client::cluster_client(seeds, auth)?;
    let begun = Instant::now();
    let mut reported: Option<Instant> = None;
    loop {
        let left = within.saturating_sub(begun.elapsed());
        let round = client.with_timeout(left.min(ROUND_TIMEOUT));
        let error = match round.join(request.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(error) if may_work_later(error.code) => error,
            Err(error) if error.code == Code::InvalidArgument => return Err(JoinError::Invalid(error.message)),
            Err(error) => return Err(JoinError::Refused { code: error.code, message: error.message }),
        };
        let left = within.saturating_sub(begun.elapsed());
        let attempt = JoinAttempt { seeds: seeds.to_vec(), why: error.message, left };
        if left <= ROUND_PAUSE {
            let why = format!("asking {}: {}", seeds.join(","), attempt.why);
            return Err(JoinError::NoAnswer { within, why });
        }
        if reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
            reported = Some(Instant::now());
            tell(&attempt);
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Returns whether to ask again: the seeds may be starting, or electing a leader.
fn may_work_later(code: Code) -> bool {
    code.is_safe_to_retry() || code.outcome_is_unknown() && code != Code::Internal
}

fn joined(answer: JoinResponse, incarnation: u64, past: BeforeJoin) -> JoinedCluster {
    let member = |member: proto::Member| Member { id: member.id, name: member.name, address: member.address };
    let pin = |key: &proto::MemberKey| Some((key.id, key.key.as_ref().try_into().ok()?));
    JoinedCluster {
        cluster: answer.cluster,
        epoch: answer.epoch,
        groups: answer.groups,
        node: answer.id,
        incarnation,
        members: answer.members.into_iter().map(member).collect(),
        member_keys: answer.member_keys.iter().filter_map(pin).collect(),
        past,
    }
}
