//! Checks that a connection to an address that a node has reported reaches that node's cluster.
//! Behind a tunnel, the address may belong to another one.

use super::connection::{Connection, Link};
use super::status::CallError;
use http::header::AUTHORIZATION;

const HEALTH: &str = "/grpc.health.v1.Health/Check";
const SERVING: i32 = 1;

/// The ids of a cluster: the fields of drey's `StatusResponse` that have them.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ClusterIds {
    #[prost(string, tag = "3")]
    founding: String,
    #[prost(string, optional, tag = "22")]
    unique: Option<String>,
}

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

impl ClusterIds {
    /// Returns whether a connection reaches this cluster. The node gets no token.
    pub(super) async fn answers_on(&self, connection: &mut Connection, link: &Link) -> Result<bool, CallError> {
        let mut health = link.request(HEALTH);
        health.headers_mut().remove(AUTHORIZATION);
        let service = format!("drey.cluster/{}", self.unique.as_ref().unwrap_or(&self.founding));
        Ok(connection.ask::<HealthResponse>(health, &HealthRequest { service }).await?.status == SERVING)
    }
}
