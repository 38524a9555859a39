//! The integration tests of core, as one program. `cluster` is the harness; the other modules have
//! the tests.

mod cluster;
mod log;
mod malformed_messages;
mod raft_protobuf;
mod text;
