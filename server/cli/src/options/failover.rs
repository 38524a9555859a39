//! The options of `drey start` for the failover of Redis clients.

use clap::{Args, value_parser};

use super::address;

/// The most services that `SENTINEL MASTERS` lists.
const NAMES_MAX: usize = 64;

/// These options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Failover for Redis clients")]
pub struct FailoverArgs {
    /// Address of this node that Sentinel's replies name, if Redis clients cannot use that of --advertise
    #[arg(id = "redis_advertise", long = "redis-advertise", env = "DREY_REDIS_ADVERTISE", value_name = "ADDR")]
    #[arg(value_parser = address::parse, hide_env_values = true)]
    pub advertise: Option<String>,
    /// Services that SENTINEL MASTERS lists
    #[arg(id = "sentinel_names", long = "sentinel-names", env = "DREY_SENTINEL_NAMES", value_name = "NAME[,NAME]")]
    #[arg(default_value = "mymaster", value_parser = parse_names, hide_env_values = true)]
    pub names: Names,
    /// Further port, on which the node is only a Sentinel
    #[arg(long, env = "DREY_SENTINEL_PORT", value_name = "PORT", hide_env_values = true)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub sentinel_port: Option<u16>,
    /// Address at which clients reach --sentinel-port [default: that port of the advertised host]
    #[arg(long, env = "DREY_SENTINEL_ADVERTISE", value_name = "ADDR", hide_env_values = true)]
    #[arg(value_parser = address::parse)]
    pub sentinel_advertise: Option<String>,
    /// Further port, for clients of Redis Cluster
    #[arg(
        id = "redis_cluster_port",
        long = "redis-cluster-port",
        env = "DREY_REDIS_CLUSTER_PORT",
        value_name = "PORT"
    )]
    #[arg(value_parser = value_parser!(u16).range(1..), hide_env_values = true)]
    pub cluster_port: Option<u16>,
    /// Address at which clients reach --redis-cluster-port [default: that port of the advertised host]
    #[arg(id = "redis_cluster_advertise", long = "redis-cluster-advertise", env = "DREY_REDIS_CLUSTER_ADVERTISE")]
    #[arg(value_name = "ADDR", value_parser = address::parse, hide_env_values = true)]
    pub cluster_advertise: Option<String>,
}

/// A list that is one value of its option. clap would take a plain `Vec` for an option that can be repeated.
type Names = Vec<String>;

fn parse_names(text: &str) -> Result<Names, String> {
    let is_word = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split(',').all(is_word) && text.split(',').count() <= NAMES_MAX {
        true => Ok(text.split(',').map(str::to_owned).collect()),
        false => Err(format!("write up to {NAMES_MAX} names without spaces, with commas between them")),
    }
}
