//! Benchmarks that start clusters of drey and etcd, and measure them with [`drey_load`].
//!
//! [`compare()`] measures throughput and latency, [`kills()`] the loss of a leader, and
//! [`watches()`] the cost of watchers. [`plots()`] draws the results of a comparison. [`run`],
//! [`library()`] and [`kubernetes()`] measure a cluster that is already running.

mod cluster;
mod compare;
mod kills;
mod kubernetes;
mod library;
mod plots;
mod statistics;
mod watches;

pub use cluster::SystemsArgs;
pub use compare::{CompareArgs, compare};
pub use drey_load::{Access, Distribution, Error, Latency, LoadArgs, Route, Summary, Target, grouped, run};
pub use kills::{Kill, KillsArgs, Nodes, kill_leaders, kills};
pub use kubernetes::{KubernetesArgs, KubernetesSummary, kubernetes, kubernetes_summary};
pub use library::{LibraryArgs, LibrarySummary, library};
pub use plots::{PlotsArgs, plots};
pub use watches::{WatchesArgs, watches};
