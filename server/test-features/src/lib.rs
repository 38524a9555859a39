//! Gives `cargo run` the features of the tests, so that both share one build.
//!
//! Cargo unifies the features of all selected packages. If the demo and the tests differed in one feature of
//! tokio or core, the tests would compile most crates again. This empty crate is a default member of the
//! workspace, and no crate depends on it. So it has no effect on `cargo install` or `cargo build -p`.
