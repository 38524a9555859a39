//! All settings of a node, each with a field.
//!
//! Programs may build [`StartArgs`] from all its fields, so it gets no new ones. Newer options reach a node as text
//! in its origins, and are converted here, once.

use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use drey_core::raft::LEADER_PRIORITY_DEFAULT;
use drey_service::access::AccessSettings;
use drey_service::budgets::etcd_limits::EtcdLimits;
use drey_service::budgets::script_time::SCRIPT_TIME_DEFAULT;
use drey_service::keyspace::consul::DEFAULT_DATACENTER;

use super::etcd_limits::{REQUEST_BYTES, TXN_OPS, parse_bytes, parse_ops};
use super::failover::FailoverArgs;
use super::security::{
    AUDIT_LOG, AUDIT_READS, AUDIT_WRITES, LOGIN_TTL, REQUIRE_ADMISSION, TLS_MIN_VERSION, is_tls13, parse_buckets,
    parse_login_ttl,
};
use super::start::{CONSUL_DATACENTER, LEADER_PRIORITY, MAX_SCRIPT_TIME, METRICS_PORT, StartArgs, parse_script_time};
use super::{address, regions};
use crate::config::Origin;

/// The options of `drey start`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Those of the first release.
    pub args: StartArgs,
    /// `--memory`.
    pub memory: Option<u64>,
    /// `--max-script-time`.
    pub max_script_time: Duration,
    /// `--metrics-port`.
    pub metrics_port: Option<u16>,
    /// `--leader-priority`.
    pub leader_priority: u8,
    /// `--region`.
    pub region: Option<String>,
    /// `--rejoin`.
    pub rejoins: bool,
    /// Those for Sentinel and Redis Cluster.
    pub failover: FailoverArgs,
    /// Those that raise the limits of etcd's API.
    pub etcd_limits: EtcdLimits,
    /// `--consul-datacenter`.
    pub consul_datacenter: String,
    /// `--login-ttl`, `--audit-writes` and `--audit-reads`.
    pub access: AccessSettings,
    /// `--audit-log`.
    pub audit_log: Option<PathBuf>,
    /// `--require-admission`.
    pub requires_admission: bool,
    /// `--tls-min-version`.
    pub requires_tls13: bool,
}

impl From<StartArgs> for Settings {
    fn from(args: StartArgs) -> Settings {
        let address = |key| args.value(key, address::parse);
        let port = |key| args.value(key, str::parse);
        let names = args.value("sentinel-names", str::parse).unwrap_or("mymaster".to_owned());
        let for_redis = ["redis-advertise", "redis-cluster-advertise", "sentinel-advertise"].map(address);
        let addresses = [Some(args.listen.clone()), args.advertise.clone()].into_iter().chain(for_redis).flatten();
        Settings {
            memory: args.memory(),
            max_script_time: args.value(MAX_SCRIPT_TIME, parse_script_time).unwrap_or(SCRIPT_TIME_DEFAULT),
            metrics_port: port(METRICS_PORT),
            leader_priority: args.value(LEADER_PRIORITY, str::parse).unwrap_or(LEADER_PRIORITY_DEFAULT),
            region: args.value(regions::REGION, regions::parse),
            rejoins: args.value(regions::REJOIN, str::parse).unwrap_or(false),
            failover: FailoverArgs {
                advertise: address("redis-advertise"),
                cluster_port: port("redis-cluster-port"),
                cluster_advertise: address("redis-cluster-advertise"),
                sentinel_port: port("sentinel-port"),
                sentinel_advertise: address("sentinel-advertise"),
                names: names.split(',').map(str::to_owned).collect(),
            },
            etcd_limits: EtcdLimits {
                txn_ops: args.value(TXN_OPS, parse_ops).unwrap_or(EtcdLimits::DEFAULT.txn_ops),
                request_bytes: args.value(REQUEST_BYTES, parse_bytes).unwrap_or(EtcdLimits::DEFAULT.request_bytes),
            },
            consul_datacenter: args.value(CONSUL_DATACENTER, str::parse).unwrap_or(DEFAULT_DATACENTER.to_owned()),
            access: AccessSettings {
                login_ttl_ms: args.value(LOGIN_TTL, parse_login_ttl),
                audited: args.value(AUDIT_WRITES, parse_buckets).unwrap_or_default(),
                audited_reads: args.value(AUDIT_READS, parse_buckets).unwrap_or_default(),
                addresses: addresses.collect(),
            },
            audit_log: args.value(AUDIT_LOG, str::parse),
            requires_admission: args.value(REQUIRE_ADMISSION, str::parse).unwrap_or(false),
            requires_tls13: args.value(TLS_MIN_VERSION, is_tls13).unwrap_or(false),
            args,
        }
    }
}

impl Settings {
    /// Returns the ports that the node opens beside that of `--listen`, with their options.
    pub fn further_ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let ports = [
            ("--sentinel-port", self.failover.sentinel_port),
            ("--redis-cluster-port", self.failover.cluster_port),
            ("--metrics-port", self.metrics_port),
        ];
        ports.into_iter().filter_map(|(option, port)| Some((option, port?)))
    }
}

impl Deref for Settings {
    type Target = StartArgs;

    fn deref(&self) -> &StartArgs {
        &self.args
    }
}

impl StartArgs {
    /// Returns the value of an option without a field, if it is set. The command line has checked it.
    pub(super) fn value<T, E>(&self, key: &str, parse: impl FnOnce(&str) -> Result<T, E>) -> Option<T> {
        let value = self.origins.values.iter().find(|value| value.key == key && value.origin != Origin::Default)?;
        parse(&value.text).ok()
    }
}
