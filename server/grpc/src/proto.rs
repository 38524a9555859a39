//! The generated code for gRPC: the traits of the services that a node offers, and gRPC's standard
//! services.
//!
//! The messages are those of [`drey_client::proto`], so that the server and the client library
//! share one set of types.

#![allow(missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used, clippy::large_futures)]

pub use drey_client::proto::*;

tonic::include_proto!("drey.v1");

/// `grpc.health.v1`.
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}

/// `grpc.reflection.v1`.
pub mod reflection {
    tonic::include_proto!("grpc.reflection.v1");
}
