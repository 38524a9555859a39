//! drey's deterministic simulator: whole clusters, their faults and their checkers, from one seed.
//!
//! Real are the shards of `drey-core`, driven by core's own `turn`, the log records on the disks,
//! the handshakes and frames between nodes, and core's memory store behind its storage worker.
//! Simulated are time, the network ([`faults::network`], on one of two [drivers](driver)), the
//! disks ([`node::disk`]), the clients ([`clients`]) and the faults ([`faults`],
//! [`faults::schedule`]). All random choices come from the seed ([`rng`], [`plan`]).
//!
//! A run ([`run`]) has these phases:
//!
//! 1. Clients work for about thirty seconds while faults happen. They read and write random objects
//!    ([`workloads::keyspace`]) and keys with a TTL ([`workloads::ttl_keys`]), and in some seeds
//!    run further [`workloads`]. Some seeds wait for rare moments with [`faults::targeted`].
//! 2. All faults end, except that in some seeds a minority of the nodes stays down. Within a time
//!    limit, every group must answer through every node, and every waiting client must be served.
//! 3. Some seeds run one more scenario ([`scenarios`]), such as a quorum that loses its disks.
//! 4. All replicas must become equal, and every key is read a last time.
//! 5. Some seeds run one of the [`drills`]. Then the cluster must fall silent
//!    ([`checkers::quiescence`]).
//!
//! The invariants in [`checkers`] must hold in every run. [`checkers::false_replies`] proves that
//! the checkers notice violations. A run counts only if it completed enough operations and had
//! enough kinds of faults. A fault is counted where it takes effect. Two runs of a seed must not
//! differ in any input, output or synced byte ([`trace`]).
//!
//! ```text
//! cargo run --release -p drey-sim -- run --seed 42           # runs one seed twice
//! cargo run --release -p drey-sim -- explore --seeds 10000   # searches for a seed that fails
//! cargo run --release -p drey-sim -- trace --seed 42         # prints all events of a run
//! cargo run --release -p drey-sim -- shrink --seed 42        # reduces a failing run
//! ```
//!
//! For runs to repeat, the simulator never reads a clock, never uses the system's randomness, and
//! runs no concurrent tasks within a host (tokio's `select!` makes random choices of its own).

mod backups;
pub mod checkers;
pub mod clients;
pub mod drills;
pub mod driver;
pub mod faults;
pub mod node;
pub mod plan;
pub mod rng;
pub mod run;
pub mod scenarios;
pub mod search;
pub mod timeline;
pub mod trace;
pub mod workloads;
pub mod world;
