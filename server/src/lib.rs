//! The library behind the `drey` binary: the command line, and the protocols that a node serves.
//!
//! # Where to start reading
//!
//! 1. [`drey_cli`] has the commands. [`start`] is `drey start`: it turns the settings into a node of
//!    `drey-io`, and serves clients until the node stops.
//! 2. [`listen`] takes a client's connection, detects its protocol from the first bytes, and passes
//!    it to [`drey_grpc`], [`drey_rest`] or [`drey_redis`]. These translate between bytes and calls.
//! 3. [`drey_service`] has the meaning of each call, for all protocols: who may make it, what it
//!    does, and what it returns.
//!
//! # Features
//!
//! Both are on by default.
//!
//! - `scripts`: Lua scripts in the Redis protocol. Their interpreter needs a C++ compiler.
//! - `terminal-ui`: `drey top`, and the line editor of `drey shell`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod listen;
pub mod reference;
pub mod start;
