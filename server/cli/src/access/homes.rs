//! The options that choose a home, and how lists show it.

use clap::Args;
use drey_client::proto;
use drey_core::system::access::{CONSUL_BUCKET, ETCD_BUCKET};
use serde::Serialize;

/// The home of an identity, or of the tokens that a rule matches.
#[derive(Debug, Args)]
pub(super) struct HomeArgs {
    /// The bucket that its clients of etcd and Consul use
    ///
    /// Without this option, the first grants that name a bucket decide. A later change of grants or roles never does.
    #[arg(long, value_name = "BUCKET")]
    pub home: Option<String>,
    /// Make the home, or this bucket, its only Redis database; `default` gives it the shared ones
    #[arg(long, value_name = "BUCKET", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub redis_home: Option<String>,
}

/// A home in JSON.
#[derive(Serialize)]
pub(super) struct HomeLine<'a> {
    etcd: &'a str,
    consul: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    redis: Option<&'a str>,
}

impl<'a> From<&'a proto::Home> for HomeLine<'a> {
    fn from(home: &'a proto::Home) -> HomeLine<'a> {
        HomeLine { etcd: &home.etcd, consul: &home.consul, redis: home.redis.as_deref() }
    }
}

/// Returns the cell of a home in a table. The usual buckets of the protocols need no mention.
pub(super) fn cell(home: Option<&proto::Home>) -> String {
    let Some(proto::Home { etcd, consul, redis }) = home else { return "-".to_owned() };
    let buckets = match (etcd.as_str(), consul.as_str()) {
        (ETCD_BUCKET, CONSUL_BUCKET) => "-".to_owned(),
        _ if etcd == consul => etcd.clone(),
        _ => format!("etcd: {etcd}, Consul: {consul}"),
    };
    match redis {
        None => buckets,
        Some(redis) if *redis == buckets => format!("{buckets}, also for Redis"),
        Some(redis) if buckets == "-" => format!("Redis: {redis}"),
        Some(redis) => format!("{buckets}, Redis: {redis}"),
    }
}
