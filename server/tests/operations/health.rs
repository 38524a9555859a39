//! Tests that readiness depends on a quorum, and liveness only on the process.

use std::time::{Duration, Instant};

use drey_grpc::proto::health::health_check_response::ServingStatus;
use drey_grpc::proto::health::{HealthCheckRequest, HealthCheckResponse};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use super::node::TIMEOUT;
use crate::support::processes::Cluster;

fn named(service: &str) -> Request<HealthCheckRequest> {
    Request::new(HealthCheckRequest { service: service.to_owned() })
}

async fn check(channel: &Channel, service: &str) -> ServingStatus {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    grpc.unary(named(service), path, codec).await.unwrap().into_inner().status()
}

async fn watch(channel: &Channel, service: &str) -> Streaming<HealthCheckResponse> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Watch");
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    grpc.server_streaming(named(service), path, codec).await.unwrap().into_inner()
}

/// Reads from a watch until it reports this status.
async fn until(watched: &mut Streaming<HealthCheckResponse>, wanted: ServingStatus, cluster: &Cluster) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let next = tokio::time::timeout(left, watched.message()).await;
        let next = next.unwrap_or_else(|_| panic!("the status does not become {wanted:?}\n{}", cluster.logs()));
        if next.unwrap().unwrap().status() == wanted {
            return;
        }
    }
}

#[test]
fn a_node_without_a_quorum_is_live_but_not_ready() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_reachable(0, TIMEOUT).await;
        let address = format!("http://{}", cluster.address(0));
        let channel = Endpoint::from_shared(address).unwrap().connect().await.unwrap();
        let mut watched = watch(&channel, "drey.v1.Kv").await;
        until(&mut watched, ServingStatus::Serving, &cluster).await;
        cluster.kill(1);
        cluster.kill(2);
        until(&mut watched, ServingStatus::NotServing, &cluster).await;
        assert_eq!(check(&channel, "").await, ServingStatus::NotServing);
        assert_eq!(check(&channel, "liveness").await, ServingStatus::Serving);
        cluster.start_node(2);
        until(&mut watched, ServingStatus::Serving, &cluster).await;
    });
}
