//! Tests the REST interface of a real node on a real socket.

mod conditions;
mod dashboard;
mod descriptions;
mod elements;
mod history;
mod keys;
mod listings;
mod live;
mod metrics;
mod openapi;
mod ranges;
mod refused;
mod sessions;
mod watch;
mod wire;
