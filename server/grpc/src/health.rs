//! The standard gRPC health service, for load balancers and orchestrators.
//!
//! Most service names mean *readiness*: whether the node can serve clients now, which takes a
//! quorum. The name `liveness` means that the process responds. An orchestrator that restarts nodes
//! must check `liveness`, because a restart does not help a node that waits for the others.
//!
//! The name `drey.cluster/ID` means that the node belongs to the cluster with this id.

use std::time::Duration;

use drey_client::CLUSTER_SERVICE_PREFIX;
use drey_core::printable::printable;
use drey_node::runtime;
use drey_service::{Backend, Call, Outgoing};
use futures_lite::{StreamExt, stream};

use crate::body::Messages;
use crate::message::frame;
use crate::proto::health::health_check_response::ServingStatus;
use crate::proto::health::{HealthCheckRequest, HealthCheckResponse};
use crate::refusal::Refusal;

/// How often a watch checks for changes. A check costs nothing but the timer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// No service has a longer name.
const SERVICE_CHARS_MAX: usize = 256;

/// `Health.Check`.
pub(crate) async fn check(call: &Call, request: HealthCheckRequest) -> Result<HealthCheckResponse, Refusal> {
    match status(call.backend(), &request.service) {
        ServingStatus::ServiceUnknown => {
            Err(Refusal::not_found(format!("there is no service {:?}", printable(&request.service, SERVICE_CHARS_MAX))))
        }
        status => Ok(HealthCheckResponse { status: status.into() }),
    }
}

/// `Health.Watch`. Sends the current status, and then each change, until the connection ends.
pub(crate) async fn watch(call: &Call, request: HealthCheckRequest) -> Result<Messages, Refusal> {
    let (backend, permit) = (call.backend().clone(), call.client().begin_watch()?);
    // The watch keeps the name, and needs no credentials.
    let service = printable(&request.service, SERVICE_CHARS_MAX);
    let changes = stream::unfold(None, move |last_status| {
        let (backend, service) = (backend.clone(), service.clone());
        async move {
            let status = loop {
                let status = status(&backend, &service);
                if last_status != Some(status) {
                    break status;
                }
                runtime::sleep(CHECK_INTERVAL).await;
            };
            Some((frame(&HealthCheckResponse { status: status.into() }), Some(status)))
        }
    });
    Ok(Box::pin(changes.map(move |change| {
        // The watch counts as long as the stream exists.
        let _ = &permit;
        change.map(Outgoing::uncounted)
    })))
}

/// Returns the status of a service. The empty name means the whole node.
fn status(backend: &Backend, service: &str) -> ServingStatus {
    let ready = backend.readiness();
    let serves = match service {
        "" => ready.is_ready(),
        "drey.v1.Kv" | "drey.v1.Buckets" => ready.buckets && !ready.is_catching_up,
        "drey.v1.Cluster" => ready.cluster,
        "liveness" | "grpc.health.v1.Health" => true,
        _ => match service.strip_prefix(CLUSTER_SERVICE_PREFIX) {
            Some(id) => backend.node().cluster_id().as_deref() == Some(id),
            None => return ServingStatus::ServiceUnknown,
        },
    };
    if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
}
