//! The generated code for gRPC: the traits of the services that a node offers, and gRPC's standard
//! services.
//!
//! The messages are those of [`drey_client::proto`], so that the server and the client library
//! share one set of types.

#![allow(missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used, clippy::large_futures)]

pub use drey_client::proto::*;

include!("generated/drey.v1.rs");

/// `grpc.health.v1`.
pub mod health {
    include!("generated/grpc.health.v1.rs");
}

/// `grpc.reflection.v1`.
pub mod reflection {
    include!("generated/grpc.reflection.v1.rs");
}
