//! The flags of etcd that raise the limits of its API.

use clap::Arg;
use drey_core::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX};

pub(super) const TXN_OPS: &str = "max-txn-ops";
pub(super) const REQUEST_BYTES: &str = "max-request-bytes";

pub(super) fn options() -> [Arg; 2] {
    let option = |name, variable| Arg::new(name).long(name).env(variable).hide_env_values(true);
    [
        option(TXN_OPS, "DREY_MAX_TXN_OPS")
            .value_name("N")
            .default_value("128")
            .value_parser(parse_ops)
            .help("Maximum operations in a transaction of etcd's API; more than 250000 count as that"),
        option(REQUEST_BYTES, "DREY_MAX_REQUEST_BYTES")
            .value_name("BYTES")
            .default_value("1536KiB")
            .value_parser(parse_bytes)
            .help("Maximum size of a write through etcd's API; more than 64MiB count as that"),
    ]
}

/// etcd has no upper limits, and a value that worked there must not keep a node from starting.
fn within(number: u64, max: usize) -> Result<usize, String> {
    if number == 0 { Err("write at least 1".to_owned()) } else { Ok(number.min(max as u64) as usize) }
}

pub(super) fn parse_ops(text: &str) -> Result<usize, String> {
    within(text.parse().map_err(|_| "write a number, such as 1024".to_owned())?, BATCH_OPS_MAX)
}

pub(super) fn parse_bytes(text: &str) -> Result<usize, String> {
    within(drey_service::text::size::parse(text)?, BATCH_BYTES_MAX)
}
