//! The options of `drey start` for the failover of Redis clients.

use clap::{Arg, value_parser};

use super::address;

/// The most services that `SENTINEL MASTERS` lists.
const NAMES_MAX: usize = 64;

/// The values of these options.
#[derive(Clone, Debug, Default)]
pub struct FailoverArgs {
    /// `--redis-advertise`.
    pub advertise: Option<String>,
    /// `--redis-cluster-port`.
    pub cluster_port: Option<u16>,
    /// `--redis-cluster-advertise`.
    pub cluster_advertise: Option<String>,
    /// `--sentinel-port`.
    pub sentinel_port: Option<u16>,
    /// `--sentinel-advertise`.
    pub sentinel_advertise: Option<String>,
    /// `--sentinel-names`.
    pub names: Vec<String>,
}

pub(super) fn options() -> [Arg; 6] {
    let option = |name: &'static str, variable: &'static str, help: &'static str| {
        Arg::new(name).long(name).env(variable).hide_env_values(true).help(help)
    };
    let address = |arg: Arg| arg.value_name("ADDR").value_parser(address::parse);
    let port = |arg: Arg| arg.value_name("PORT").value_parser(value_parser!(u16).range(1..));
    [
        address(option(
            "redis-advertise",
            "DREY_REDIS_ADVERTISE",
            "Address of this node that Sentinel's replies name, if Redis clients cannot use that of --advertise",
        )),
        option("sentinel-names", "DREY_SENTINEL_NAMES", "Services that SENTINEL MASTERS lists")
            .value_name("NAME[,NAME]")
            .default_value("mymaster")
            .value_parser(parse_names),
        port(option("sentinel-port", "DREY_SENTINEL_PORT", "Further port, on which the node is only a Sentinel")),
        address(option(
            "sentinel-advertise",
            "DREY_SENTINEL_ADVERTISE",
            "Address at which clients reach --sentinel-port [default: that port of the advertised host]",
        )),
        port(option("redis-cluster-port", "DREY_REDIS_CLUSTER_PORT", "Further port, for clients of Redis Cluster")),
        address(option(
            "redis-cluster-advertise",
            "DREY_REDIS_CLUSTER_ADVERTISE",
            "Address at which clients reach --redis-cluster-port [default: that port of the advertised host]",
        )),
    ]
}

fn parse_names(text: &str) -> Result<String, String> {
    let is_word = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split(',').all(is_word) && text.split(',').count() <= NAMES_MAX {
        true => Ok(text.to_owned()),
        false => Err(format!("write up to {NAMES_MAX} names without spaces, with commas between them")),
    }
}
