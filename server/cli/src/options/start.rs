//! The options of `drey start` and `drey demo`.
//!
//! [`StartArgs`] defines all settings of a node. The environment variables, the keys of the
//! configuration file, and the documentation are derived from it: see [`mod@crate::config`].

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum, value_parser};
use drey_core::raft::LEADER_PRIORITY_DEFAULT;
use drey_core::system::regions::check_region;
use drey_node::MEMORY_BUDGET_MIN;
use drey_service::access::AccessSettings;
use drey_service::budgets::script_time::SCRIPT_TIME_MAX;
use drey_service::logging::{Levels, LogFormat};
use drey_service::text::duration::Interval;

use super::address;
use super::apis::ApiArgs;
use super::failover::FailoverArgs;
use super::security::SecurityArgs;
use crate::config::Origins;

/// The options of a node.
#[derive(Debug, Clone, Args)]
pub struct StartArgs {
    /// Configuration file in TOML or YAML; options and variables override it
    #[arg(long, env = "DREY_CONFIG", value_name = "FILE", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Name of a new node, needed with --join; it can never change
    #[arg(long, env = "DREY_NAME", value_name = "NAME", hide_env_values = true)]
    pub name: Option<String>,
    /// Address for clients and other nodes; :9000 means 127.0.0.1:9000
    #[arg(long, env = "DREY_LISTEN", value_name = "ADDR", default_value = "127.0.0.1:9000", hide_env_values = true)]
    #[arg(value_parser = address::parse)]
    pub listen: String,
    /// Address that clients and other nodes use, if it differs from --listen
    #[arg(long, env = "DREY_ADVERTISE", value_name = "ADDR", value_parser = address::parse, hide_env_values = true)]
    pub advertise: Option<String>,
    /// Data directory
    #[arg(long, env = "DREY_DATA_DIR", value_name = "DIR", default_value = "drey-data", hide_env_values = true)]
    pub data_dir: PathBuf,
    /// Directory of the write-ahead log, for example on another disk [default: the data directory]
    #[arg(long, env = "DREY_LOG_DIR", value_name = "DIR", hide_env_values = true)]
    pub log_dir: Option<PathBuf>,
    /// Storage engine of a new node; it can never change [default: lsm]
    #[arg(long, env = "DREY_ENGINE", value_enum, hide_env_values = true)]
    pub engine: Option<Engine>,
    /// Interface to the kernel for sockets and files
    #[arg(long, env = "DREY_RUNTIME", value_enum, default_value_t, hide_env_values = true)]
    pub runtime: Runtime,
    /// Number of worker threads [default: 1 below four cores, else one less than the cores; at most 32, and one per 384MiB]
    #[arg(long, env = "DREY_SHARDS", value_name = "N", hide_env_values = true)]
    pub shards: Option<NonZeroU32>,
    /// Form a new cluster of these nodes, including this one; each needs its --name
    #[arg(
        long,
        env = "DREY_INITIAL_MEMBERS",
        value_name = "NAME=ADDR,..",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub initial_members: Vec<InitialMember>,
    /// Join a running cluster; the address of any member
    #[arg(
        long,
        env = "DREY_JOIN",
        value_name = "ADDR[,ADDR]",
        value_delimiter = ',',
        value_parser = address::parse,
        conflicts_with_all = ["initial_members", "groups"],
        hide_env_values = true
    )]
    pub join: Vec<String>,
    /// Addresses where other members may be, if all of them have moved; a name may stand for
    /// several
    #[arg(
        long,
        env = "DREY_PEERS",
        value_name = "ADDR[,ADDR]",
        value_delimiter = ',',
        value_parser = address::parse,
        hide_env_values = true
    )]
    pub peers: Vec<String>,
    /// With --join: stay a read replica, which never votes; it can never change
    #[arg(long, env = "DREY_NON_VOTING", hide_env_values = true)]
    pub non_voting: bool,
    /// Number of Raft groups of a new cluster; it can never change [default: 16]
    #[arg(long, env = "DREY_GROUPS", value_name = "N", hide_env_values = true)]
    pub groups: Option<NonZeroU32>,
    /// Maximum number of client connections [default: 4096, or fewer with little memory or few open files]
    #[arg(long, env = "DREY_MAX_CONNECTIONS", value_name = "N", hide_env_values = true)]
    pub max_connections: Option<NonZeroU32>,
    /// Memory for the latest changes, which watches read; with more, a watch can continue later
    #[arg(long, env = "DREY_WATCH_MEMORY", value_name = "BYTES", default_value = "32MiB", value_parser = drey_service::text::size::parse, hide_env_values = true)]
    pub watch_memory: u64,
    /// Format of the log
    #[arg(long, env = "DREY_LOG_FORMAT", value_enum, default_value_t, hide_env_values = true)]
    pub log_format: LogFormat,
    /// Accept members without the cluster secret
    ///
    /// Their links are not encrypted then. Until the cluster has a token, everyone who can connect to
    /// this node can read, change and destroy all data.
    #[arg(long, env = "DREY_INSECURE", hide_env_values = true)]
    pub insecure: bool,
    /// With --tls-cert: serve clients without TLS as well, while they change over
    ///
    /// Without a cluster secret, a node on a loopback address accepts members without TLS, too.
    #[arg(long, env = "DREY_ALLOW_PLAINTEXT", hide_env_values = true)]
    pub allow_plaintext: bool,
    /// Serve clients without a token or certificate, too: they may use all buckets
    ///
    /// Anonymous clients keep these rights when the cluster has tokens. Use this option only while
    /// you introduce tokens.
    #[arg(long, env = "DREY_ALLOW_ANONYMOUS", hide_env_values = true)]
    pub allow_anonymous: bool,
    /// Serve clients without credentials until the cluster has a token
    ///
    /// A node on a loopback address or with --insecure does so anyway. Use it in a container whose
    /// port only its own machine can reach.
    #[arg(long, env = "DREY_ANONYMOUS_UNTIL_TOKEN", conflicts_with = "admin_token_file", hide_env_values = true)]
    pub anonymous_until_token: bool,
    /// File with the token of the first administrator, for a new cluster
    #[arg(
        long,
        env = "DREY_ADMIN_TOKEN_FILE",
        value_name = "FILE",
        conflicts_with = "allow_anonymous",
        hide_env_values = true
    )]
    pub admin_token_file: Option<PathBuf>,
    /// Stop if files are damaged, instead of copying the data from the other members again
    #[arg(long, env = "DREY_NO_REPAIR", hide_env_values = true)]
    pub no_repair: bool,
    /// With an empty data directory: take the place of the member with this --name, if it is dead
    ///
    /// For a machine or a pod that lost its disk. The node gets a new id, and a copy of the data
    /// from the others. They must agree that the former member does not run.
    #[arg(long, env = "DREY_REPLACE_LOST", hide_env_values = true)]
    pub replace_lost: bool,
    /// Continue as the only member of the cluster, after the majority was lost for good
    ///
    /// The node first lists what it has, and asks for confirmation. Then clean nodes can join it.
    /// Former members are refused. `drey recover plan` shows which survivor has most.
    #[arg(long)]
    pub recover: bool,
    /// With --recover: do not ask for confirmation
    #[arg(long, requires = "recover")]
    pub yes: bool,
    /// The settings that can change while the node runs.
    #[command(flatten)]
    pub live: LiveArgs,
    /// Limits for clients, which can change as well.
    #[command(flatten)]
    pub budgets: drey_service::Settings,
    /// Memory budget, into which all limits are fitted [default: the least of the cgroup, RLIMIT_DATA and the machine]
    #[arg(long, env = "DREY_MEMORY", value_name = "BYTES", value_parser = parse_memory, hide_env_values = true)]
    pub memory: Option<u64>,
    /// Time limit of a Redis script that a client sends to this node; from 100ms to 1m
    #[arg(long, env = "DREY_MAX_SCRIPT_TIME", value_name = "TIME", default_value = "5s", hide_env_values = true)]
    #[arg(value_parser = parse_script_time)]
    pub max_script_time: Duration,
    /// Further port, which serves only the metrics and the probes, without TLS or a token
    #[arg(long, env = "DREY_METRICS_PORT", value_name = "PORT", hide_env_values = true, help_heading = "Operation")]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub metrics_port: Option<u16>,
    /// Region of this node; after `drey promote`, only the members of that region vote
    #[arg(long, env = "DREY_REGION", value_name = "NAME", hide_env_values = true, help_heading = "Regions")]
    #[arg(value_parser = parse_region)]
    pub region: Option<String>,
    /// If a forced promotion has fenced this node, give up its data and join again as a standby member
    #[arg(long, env = "DREY_REJOIN", value_parser = BoolishValueParser::new(), hide_env_values = true)]
    #[arg(help_heading = "Regions")]
    pub rejoin: bool,
    /// The options for Sentinel and Redis Cluster.
    #[command(flatten)]
    pub failover: FailoverArgs,
    /// The options for the APIs of etcd and Consul.
    #[command(flatten)]
    pub apis: ApiArgs,
    /// The options for logins, admissions, the audit log and TLS.
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Stop when this process, the parent, ends
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
    /// Where each value comes from.
    #[arg(skip)]
    pub origins: Origins,
}

impl StartArgs {
    /// Returns the ports that the node opens beside that of `--listen`, with their options.
    pub fn further_ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let ports = [
            ("--sentinel-port", self.failover.sentinel_port),
            ("--redis-cluster-port", self.failover.cluster_port),
            ("--metrics-port", self.metrics_port),
        ];
        ports.into_iter().filter_map(|(option, port)| Some((option, port?)))
    }

    /// Returns the settings of the service for logins, audits and the node's own addresses.
    pub fn access(&self) -> AccessSettings {
        let FailoverArgs { advertise, cluster_advertise, sentinel_advertise, .. } = &self.failover;
        let advertised = [&self.advertise, advertise, cluster_advertise, sentinel_advertise].into_iter().flatten();
        AccessSettings {
            login_ttl_ms: self.security.login_ttl_ms,
            audited: self.security.audit_writes.clone().unwrap_or_default(),
            audited_reads: self.security.audit_reads.clone().unwrap_or_default(),
            addresses: [&self.listen].into_iter().chain(advertised).cloned().collect(),
        }
    }
}

pub(crate) fn parse_region(text: &str) -> Result<String, String> {
    check_region(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

fn parse_memory(text: &str) -> Result<u64, String> {
    match drey_service::text::size::parse(text)? {
        bytes if bytes < MEMORY_BUDGET_MIN => Err(format!("write at least {}MiB", MEMORY_BUDGET_MIN >> 20)),
        bytes => Ok(bytes),
    }
}

/// The lowest time limit of scripts. Their compilation counts, too.
const SCRIPT_TIME_MIN: Duration = Duration::from_millis(100);

fn parse_script_time(text: &str) -> Result<Duration, String> {
    match drey_service::text::duration::parse(text)? {
        time if (SCRIPT_TIME_MIN..=SCRIPT_TIME_MAX).contains(&time) => Ok(time),
        _ => Err("write a time from 100ms to 1m".to_owned()),
    }
}

/// The options that a running node takes over when it reads its configuration file again, besides
/// the limits for clients.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Operation")]
pub struct LiveArgs {
    /// What to log: error, warn, info, debug, trace or off; also for parts: info,drey_io=debug
    #[arg(long, env = "DREY_LOG_LEVEL", value_name = "LEVEL", default_value = "info", value_parser = Levels::parse, hide_env_values = true)]
    pub log_level: Levels,
    /// Maximum number of similar log lines per minute
    #[arg(long, env = "DREY_LOG_LINES_PER_MINUTE", value_name = "N", default_value = "100", hide_env_values = true)]
    pub log_lines_per_minute: u64,
    /// Disk space that the node keeps free; 0 lets it fill the disk
    ///
    /// With less free space, the node transfers its leadership to other members. The cluster
    /// refuses writes unless a majority of its nodes has enough.
    #[arg(long, env = "DREY_MIN_FREE_DISK", value_name = "BYTES", default_value = "256MiB", value_parser = drey_service::text::size::parse, hide_env_values = true)]
    pub min_free_disk: u64,
    /// Bytes per second for snapshots to members that are far behind; 0 means no limit
    #[arg(long, env = "DREY_SNAPSHOT_RATE", value_name = "BYTES", default_value = "64MiB", value_parser = drey_service::text::size::parse_rate, hide_env_values = true)]
    pub snapshot_rate: u64,
    /// Time between two scrubs, which compare all replicas, such as 24h or 30m, or `never`
    #[arg(long, env = "DREY_SCRUB_INTERVAL", value_name = "TIME", default_value = "24h", value_parser = drey_service::text::duration::parse_interval, hide_env_values = true)]
    pub scrub_interval: Interval,
    /// Time that the cluster waits for a new member to start
    #[arg(long, env = "DREY_JOIN_TIMEOUT", value_name = "TIME", default_value = "10m", value_parser = parse_join_timeout, hide_env_values = true)]
    pub join_timeout: Duration,
    /// The healthy voters with the highest priority lead the groups; from 0 to 255
    #[arg(long, env = "DREY_LEADER_PRIORITY", value_name = "NUMBER", default_value_t = LEADER_PRIORITY_DEFAULT, hide_env_values = true)]
    pub leader_priority: u8,
}

/// The shortest timeout for a new member to start.
const JOIN_TIMEOUT_MIN: Duration = Duration::from_secs(1);

fn parse_join_timeout(text: &str) -> Result<Duration, String> {
    match drey_service::text::duration::parse(text)? {
        timeout if timeout < JOIN_TIMEOUT_MIN => Err("write at least 1s: a new member needs time to start".to_owned()),
        timeout => Ok(timeout),
    }
}

/// The storage engine of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Engine {
    /// Log-structured merge tree: fast writes
    #[value(aliases = ["leveldb", "levels"])]
    Lsm,
    /// B-tree in one file: fast reads
    #[value(aliases = ["bolt", "boltdb"])]
    Btree,
    /// Main memory, for tests; only the log is on disk
    Memory,
}

/// How a node waits for sockets and files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Runtime {
    /// io_uring if it is available, otherwise epoll
    #[default]
    Auto,
    /// io_uring; without it, the node does not start
    #[value(name = "io_uring")]
    IoUring,
    /// epoll, which every container allows
    Epoll,
}

/// One of the nodes that form a new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// Its name.
    pub name: String,
    /// The address that the other nodes use.
    pub address: String,
}

impl FromStr for InitialMember {
    type Err = String;

    fn from_str(text: &str) -> Result<InitialMember, String> {
        match text.split_once('=') {
            Some((name, address)) if !name.is_empty() && !address.is_empty() => {
                let Ok(address) = address::parse(address);
                Ok(InitialMember { name: name.to_owned(), address })
            }
            _ => Err("write NAME=HOST:PORT".to_owned()),
        }
    }
}

/// The options of `drey demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Fail and restart nodes automatically for this time, instead of waiting for keys
    #[arg(long, value_name = "N", value_parser = parse_seconds, allow_hyphen_values = true)]
    pub seconds: Option<Duration>,
    /// Keep the data when the demo ends
    #[arg(long)]
    pub keep: bool,
    /// Directory for the data of the nodes [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Parses a number of seconds, or a duration with a unit.
fn parse_seconds(text: &str) -> Result<Duration, String> {
    let has_unit = text.bytes().any(|byte| !byte.is_ascii_digit());
    let time = if has_unit {
        drey_service::text::duration::parse(text)
    } else {
        drey_service::text::duration::parse(&format!("{text}s"))
    };
    match time {
        Ok(time) if time >= Duration::from_secs(1) => Ok(time),
        _ => Err("write a number of seconds, at least 1, or a time such as 30s or 2m".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cli, Command};
    use clap::Parser;

    fn start(options: &str) -> Result<StartArgs, clap::Error> {
        let line = format!("drey start {options}");
        match Cli::try_parse_from(line.split_whitespace())?.command {
            Command::Start(args) => Ok(*args),
            command => panic!("{command:?}"),
        }
    }

    #[test]
    fn a_node_needs_no_options() {
        let args = start("").expect("no option is needed");
        assert_eq!((args.listen.as_str(), args.data_dir.to_str()), ("127.0.0.1:9000", Some("drey-data")));
        assert_eq!((args.engine, args.shards, args.groups), (None, None, None));
        assert!(args.initial_members.is_empty());
    }

    #[test]
    fn engines_have_the_names_of_other_systems() {
        for (name, engine) in [("bolt", Engine::Btree), ("leveldb", Engine::Lsm), ("levels", Engine::Lsm)] {
            assert_eq!(start(&format!("--engine {name}")).expect(name).engine, Some(engine));
        }
    }

    #[test]
    fn members_are_names_with_addresses() {
        let args = start("--name n1 --initial-members n1=:1,n2=[::1]:2").expect("two members");
        let member = |name: &str, address: &str| InitialMember { name: name.into(), address: address.into() };
        assert_eq!(args.initial_members, [member("n1", "127.0.0.1:1"), member("n2", "[::1]:2")]);
        for bad in ["n1", "=127.0.0.1:1", "n1="] {
            assert!(start(&format!("--initial-members {bad}")).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_demo_takes_seconds_with_and_without_a_unit() {
        let seconds = |text| parse_seconds(text).map(|time| time.as_secs()).ok();
        assert_eq!(
            ["5", "5s", "2m", "0", "0s", "500ms", "", "-5"].map(seconds),
            [Some(5), Some(5), Some(120), None, None, None, None, None]
        );
    }

    #[test]
    fn shards_and_groups_cannot_be_zero() {
        assert!(start("--shards 0").is_err());
        assert!(start("--groups 0").is_err());
    }
}
