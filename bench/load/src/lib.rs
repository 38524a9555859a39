//! The load generator of `drey bench` and `drey-bench`. [`run`] measures a running cluster.
//!
//! drey and etcd are measured by the same code. Clients, connections, keys, values, clocks and
//! histograms are the same; only the messages differ. The load generator runs on the machine that
//! it measures, so it uses little CPU time: one thread, gRPC on the `h2` crate without a client
//! library, and one send per connection and poll.
//!
//! The public modules are the parts from which `drey-bench` builds its other measurements.

pub mod chart;
mod error;
mod figures;
pub mod generator;
pub mod grpc;
pub mod keys;
pub mod machine;
pub mod protocol;
mod report;

pub use error::Error;
pub use figures::grouped;
pub use generator::args::LoadArgs;
pub use generator::run;
pub use generator::summary::{Latency, Summary};
pub use grpc::Access;
pub use keys::Distribution;
pub use protocol::{Route, Target};
