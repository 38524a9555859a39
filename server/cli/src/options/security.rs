//! The options of a node for logins, the admission of members, its audit log and the version of TLS.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args};
use drey_core::system::access::{Buckets, KeyGrant};
use drey_service::text::duration;

/// These options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// Oldest version of TLS that the node accepts: 1.2 or 1.3
    #[arg(id = "tls_min_version", long = "tls-min-version", env = "DREY_TLS_MIN_VERSION", value_name = "VERSION")]
    #[arg(action = ArgAction::Set, default_value = "1.2", value_parser = is_tls13, hide_env_values = true)]
    pub requires_tls13: bool,
    /// Lifetime of dashboard sessions and of all login tokens of etcd's API, such as 15m
    #[arg(id = "login_ttl", long = "login-ttl", env = "DREY_LOGIN_TTL", value_name = "TIME", hide_env_values = true)]
    #[arg(value_parser = parse_login_ttl)]
    pub login_ttl_ms: Option<u64>,
    /// Log who writes which keys of these buckets, such as config,app-*
    #[arg(long, env = "DREY_AUDIT_WRITES", value_name = "BUCKETS[,BUCKETS]", hide_env_values = true)]
    #[arg(value_parser = parse_buckets)]
    pub audit_writes: Option<BucketList>,
    /// Log who reads which keys of these buckets
    #[arg(long, env = "DREY_AUDIT_READS", value_name = "BUCKETS[,BUCKETS]", hide_env_values = true)]
    #[arg(value_parser = parse_buckets)]
    pub audit_reads: Option<BucketList>,
    /// Write the audit log to this file as JSON lines, instead of the node's log
    #[arg(long, env = "DREY_AUDIT_LOG", value_name = "FILE", hide_env_values = true)]
    pub audit_log: Option<PathBuf>,
    /// Refuse to start if members would need neither the cluster secret nor an admitted certificate
    #[arg(long, env = "DREY_REQUIRE_ADMISSION", value_parser = BoolishValueParser::new(), hide_env_values = true)]
    pub require_admission: bool,
}

/// A list that is one value of its option. clap would take a plain `Vec` for an option that can be repeated.
type BucketList = Vec<Buckets>;

/// It also takes etcd's spelling.
fn is_tls13(text: &str) -> Result<bool, &'static str> {
    match text.trim_start_matches("TLS") {
        "1.2" => Ok(false),
        "1.3" => Ok(true),
        _ => Err("write 1.2 or 1.3"),
    }
}

fn parse_login_ttl(text: &str) -> Result<u64, &'static str> {
    duration::parse_ttl_ms(text).ok().filter(|ms| *ms >= 1_000).ok_or("write a time of at least 1s, such as 15m")
}

fn parse_buckets(text: &str) -> Result<Vec<Buckets>, &'static str> {
    let parse = |name: &str| format!("{}:admin", name.trim()).parse().map(|grant: KeyGrant| grant.buckets).ok();
    text.split(',').map(parse).collect::<Option<_>>().ok_or("write names of buckets, or prefixes followed by *")
}
