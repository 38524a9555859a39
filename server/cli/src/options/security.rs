//! The options of a node for logins, the admission of members, its audit log and the version of TLS.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};
use drey_core::system::access::{Buckets, KeyGrant};
use drey_service::text::duration;

pub(super) const LOGIN_TTL: &str = "login-ttl";
pub(super) const AUDIT_WRITES: &str = "audit-writes";
pub(super) const AUDIT_READS: &str = "audit-reads";
pub(super) const AUDIT_LOG: &str = "audit-log";
pub(super) const REQUIRE_ADMISSION: &str = "require-admission";
pub(super) const TLS_MIN_VERSION: &str = "tls-min-version";

pub(super) fn options() -> [Arg; 6] {
    let option = |name, variable| Arg::new(name).long(name).env(variable).hide_env_values(true);
    [
        option(TLS_MIN_VERSION, "DREY_TLS_MIN_VERSION")
            .value_name("VERSION")
            .default_value("1.2")
            .value_parser(is_tls13)
            .help("Oldest version of TLS that the node accepts: 1.2 or 1.3"),
        option(LOGIN_TTL, "DREY_LOGIN_TTL")
            .value_name("TIME")
            .value_parser(parse_login_ttl)
            .help("Lifetime of dashboard sessions and of all login tokens of etcd's API, such as 15m"),
        option(AUDIT_WRITES, "DREY_AUDIT_WRITES")
            .value_name("BUCKETS[,BUCKETS]")
            .value_parser(parse_buckets)
            .help("Log who writes which keys of these buckets, such as config,app-*"),
        option(AUDIT_READS, "DREY_AUDIT_READS")
            .value_name("BUCKETS[,BUCKETS]")
            .value_parser(parse_buckets)
            .help("Log who reads which keys of these buckets"),
        option(AUDIT_LOG, "DREY_AUDIT_LOG")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("Write the audit log to this file as JSON lines, instead of the node's log"),
        option(REQUIRE_ADMISSION, "DREY_REQUIRE_ADMISSION")
            .action(ArgAction::SetTrue)
            .value_parser(BoolishValueParser::new())
            .help("Refuse to start if members would need neither the cluster secret nor an admitted certificate"),
    ]
}

/// It also takes etcd's spelling.
pub(super) fn is_tls13(text: &str) -> Result<bool, &'static str> {
    match text.trim_start_matches("TLS") {
        "1.2" => Ok(false),
        "1.3" => Ok(true),
        _ => Err("write 1.2 or 1.3"),
    }
}

pub(super) fn parse_login_ttl(text: &str) -> Result<u64, &'static str> {
    duration::parse_ttl_ms(text).ok().filter(|ms| *ms >= 1_000).ok_or("write a time of at least 1s, such as 15m")
}

pub(super) fn parse_buckets(text: &str) -> Result<Vec<Buckets>, &'static str> {
    let parse = |name: &str| format!("{}:admin", name.trim()).parse().map(|grant: KeyGrant| grant.buckets).ok();
    text.split(',').map(parse).collect::<Option<_>>().ok_or("write names of buckets, or prefixes followed by *")
}
