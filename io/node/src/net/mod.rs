//! The connections of a node, whoever is at the other end: it accepts them, limits their number,
//! resolves names, and adapts streams for TLS and HTTP.

pub mod admission;
pub mod coalesce;
pub mod hyper_io;
pub mod listener;
pub mod open_files;
pub(crate) mod placement;
pub mod resolve;
pub(crate) mod stream;
