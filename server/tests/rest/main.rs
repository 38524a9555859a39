//! Tests the REST interface of a real node on a real socket.

#![allow(clippy::unwrap_used)]

mod conditions;
mod dashboard;
mod http;
#[allow(dead_code, reason = "the tests of gRPC use more of it")]
#[path = "../grpc/instrumented.rs"]
mod instrumented;
mod keys;
mod live;
mod metrics;
mod openapi;
mod ranges;
mod refused;
#[allow(dead_code, reason = "the tests of gRPC use more of it")]
#[path = "../grpc/server.rs"]
mod server;
mod watch;
mod wire;
