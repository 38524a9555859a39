//! The options of a node for the APIs of etcd and Consul.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use drey_core::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX};
use drey_service::budgets::etcd_limits::EtcdLimits;
use drey_service::keyspace::consul::DEFAULT_DATACENTER;

/// These options. Those for etcd have the names of its flags.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "The APIs of etcd and Consul")]
pub struct ApiArgs {
    /// Maximum operations in a transaction of etcd's API; more than 250000 count as that
    #[arg(long, env = "DREY_MAX_TXN_OPS", value_name = "N", default_value = "128", hide_env_values = true)]
    #[arg(value_parser = parse_ops)]
    max_txn_ops: usize,
    /// Maximum size of a write through etcd's API; more than 64MiB count as that
    #[arg(long, env = "DREY_MAX_REQUEST_BYTES", value_name = "BYTES", default_value = "1536KiB")]
    #[arg(value_parser = parse_bytes, hide_env_values = true)]
    max_request_bytes: usize,
    /// Datacenter of Consul's API; calls for any other are refused
    #[arg(long, env = "DREY_CONSUL_DATACENTER", value_name = "NAME", default_value = DEFAULT_DATACENTER)]
    #[arg(value_parser = NonEmptyStringValueParser::new(), hide_env_values = true)]
    pub consul_datacenter: String,
}

impl ApiArgs {
    /// Returns the limits of etcd's API.
    pub fn etcd_limits(&self) -> EtcdLimits {
        EtcdLimits { txn_ops: self.max_txn_ops, request_bytes: self.max_request_bytes }
    }
}

/// etcd has no upper limits, and a value that worked there must not keep a node from starting.
fn within(number: u64, max: usize) -> Result<usize, String> {
    if number == 0 { Err("write at least 1".to_owned()) } else { Ok(number.min(max as u64) as usize) }
}

fn parse_ops(text: &str) -> Result<usize, String> {
    within(text.parse().map_err(|_| "write a number, such as 1024".to_owned())?, BATCH_OPS_MAX)
}

fn parse_bytes(text: &str) -> Result<usize, String> {
    within(drey_service::text::size::parse(text)?, BATCH_BYTES_MAX)
}
