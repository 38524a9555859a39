//! The library behind the `drey` binary: the command line, and the protocols that a node serves.
//!
//! # Where to start reading
//!
//! 1. [`cli`] has the commands. [`start`] is `drey start`: it turns the settings of [`config`] into
//!    a node of `drey-io`, and serves clients until the node stops.
//! 2. [`listen`] takes a client's connection, detects its protocol from the first bytes, and passes
//!    it to [`grpc`], [`rest`] or [`redis`]. These translate between bytes and calls.
//! 3. [`service`] has the meaning of each call, for all protocols: who may make it, what it does,
//!    and what it returns.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cli;
pub mod config;
mod dashboard;
pub mod demo;
pub mod grpc;
pub mod json;
mod limited_input;
pub mod listen;
mod live;
pub mod logging;
pub mod proto;
pub mod redis;
pub mod reference;
pub mod rest;
pub mod service;
pub mod start;
mod top;
