//! Makes sure that a connection reaches the expected cluster before a call uses it.
//!
//! Members report the addresses at which they reach each other. On the client's side of a tunnel or
//! a NAT, such an address may belong to another cluster. It may also get another owner at any time,
//! so a check holds for one connection only.

use crate::causes::SILENT;
use crate::proto::StatusResponse;
use crate::transport::{self};
use crate::{CLUSTER_SERVICE_PREFIX, Code, Error};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::SetOnce;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The time limit of a check. It continues if the call that began it goes to another node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl StatusResponse {
    /// Returns the id of the cluster: the unique one, or else the one that it was founded with.
    pub fn cluster_id(&self) -> &str {
        self.unique_id.as_deref().filter(|id| !id.is_empty()).unwrap_or(&self.cluster)
    }

    /// Returns whether the founders have yet to agree on the unique id.
    pub(crate) fn awaits_id(&self) -> bool {
        self.unique_id.as_deref() == Some("")
    }
}

/// The cluster that a connection must reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpectedCluster {
    id: String,
}

impl ExpectedCluster {
    /// Returns the cluster of the node that sent this status.
    pub(crate) fn of(status: &StatusResponse) -> ExpectedCluster {
        ExpectedCluster { id: status.cluster_id().to_owned() }
    }

    /// Returns whether this cluster has another unique id than that of the status. Only such an id
    /// distinguishes clusters that were founded with the same members.
    pub(crate) fn contradicts(&self, status: &StatusResponse) -> bool {
        self.id != status.cluster && status.cluster_id() != status.cluster && self.id != status.cluster_id()
    }

    /// Returns whether a status of the same cluster has its unique id, which is not known here.
    pub(crate) fn is_refined_by(&self, status: &StatusResponse) -> bool {
        self.id == status.cluster && status.cluster_id() != status.cluster
    }
}

/// The check of one connection.
#[derive(Debug, Default)]
pub(crate) struct Check {
    result: SetOnce<Result<(), Error>>,
    /// How often the channel has asked for a connection. It gets only one.
    connects: AtomicU32,
}

impl Check {
    /// Checks a connection in the background.
    pub(crate) fn begin(self: Arc<Self>, probe: Probe) {
        tokio::spawn(async move {
            let result = tokio::time::timeout(CHECK_TIMEOUT, probe.run()).await;
            let _ = self.result.set(result.unwrap_or_else(|_| Err(silent(&probe.address))));
        });
    }

    /// Returns whether the channel may connect.
    pub(crate) fn allow_connect(&self) -> bool {
        self.connects.fetch_add(1, Ordering::Relaxed) == 0
    }

    pub(crate) fn has_passed(&self) -> bool {
        matches!(self.result.get(), Some(Ok(())))
    }

    /// Returns whether the connection has closed, or reaches no member of the cluster.
    pub(crate) fn is_useless(&self) -> bool {
        self.connects.load(Ordering::Relaxed) > 1 || matches!(self.result.get(), Some(Err(_)))
    }

    /// Waits for the result. Every error has the code [`Code::Unreachable`].
    pub(crate) async fn wait(&self, within: Duration, address: &str) -> Result<(), Error> {
        tokio::time::timeout(within, self.result.wait()).await.map_or_else(|_| Err(silent(address)), Clone::clone)
    }
}

fn silent(address: &str) -> Error {
    Error::new(Code::Unreachable, format!("{address} {SILENT}")).at(address)
}

/// The questions to the node at the other end of a connection.
pub(crate) struct Probe {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    pub(crate) expected: Arc<ExpectedCluster>,
}

/// The messages of `grpc.health.v1.Health/Check`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

const SERVING: i32 = 1;

impl Probe {
    async fn run(&self) -> Result<(), Error> {
        let why = match self.ask_health().await {
            Ok(true) => return Ok(()),
            Ok(false) => format!("{} does not belong to cluster {}", self.address, self.expected.id),
            Err(status) => transport::classify(&status, &self.address).1.message,
        };
        Err(Error::new(Code::Unreachable, why).at(&self.address))
    }

    /// Asks the health service, which needs no token.
    async fn ask_health(&self) -> Result<bool, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let request = Request::new(HealthRequest { service: format!("{CLUSTER_SERVICE_PREFIX}{}", self.expected.id) });
        let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
        let response = grpc.unary::<_, HealthResponse, _>(request, path, tonic_prost::ProstCodec::default()).await?;
        Ok(response.get_ref().status == SERVING)
    }
}
