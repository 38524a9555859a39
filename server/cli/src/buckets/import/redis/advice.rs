//! What the owner of a Redis must know before the switch, and after it.

use bytes::Bytes;
use drey_core::system::access::KeyGrant;
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString};

use super::databases::Databases;
use super::link::{Link, words};
use super::topology::Topology;
use crate::output::printable;
use crate::resp::database_of_bucket;
use crate::{Context, Failure};

/// Replicas, Sentinels and this import send these, and no program.
const OF_REPLICATION: [&str; 7] = ["psync", "sync", "replconf", "replicaof", "slaveof", "restore-asking", "function"];

pub(super) fn unknown_databases(topology: &Topology) -> Option<String> {
    topology.databases.is_none().then(|| "other databases may have keys: INFO is not allowed".to_owned())
}

pub(super) fn other_databases(topology: &Topology, databases: &Databases) -> Vec<String> {
    let others =
        topology.databases.iter().flatten().filter(|(number, _)| matches!(databases.bucket_of(**number), Ok(None)));
    others
        .map(|(number, keys)| format!("keys in database {number}, which redis://HOST/{number} copies: {keys}"))
        .collect()
}

/// Returns what a Redis does, and drey would not.
pub(super) fn differences(context: &Context, link: &mut Link) -> Result<Vec<String>, Failure> {
    let (info, mut notes) = (link.info("INFO all")?.unwrap_or_default(), Vec::new());
    if !matches!(info.get("maxmemory"), "" | "0") && info.get("maxmemory_policy") != "noeviction" {
        notes.push(
            "Redis evicts keys, and drey only those with a TTL, after `drey update BUCKET --max-bytes SIZE --evict`"
                .to_owned(),
        );
    }
    if let Array(users) = link.try_ask("ACL USERS")? {
        let names =
            users.iter().filter_map(|user| if let BulkString(name) = user { Some(printable(name)) } else { None });
        let names: Vec<String> = names.filter(|name| name != "default" || !link.server.login.is_empty()).collect();
        if !names.is_empty() {
            notes.push(format!("users are not copied without --users: {}", names.join(", ")));
        }
    }
    let served = info.0.keys().filter_map(|name| name.strip_prefix("cmdstat_")?.split('|').next());
    let mut served: Vec<&str> = served.filter(|name| !OF_REPLICATION.contains(name)).collect();
    served.dedup();
    let question =
        words("COMMAND INFO").into_iter().chain(served.iter().map(|name| Bytes::copy_from_slice(name.as_bytes())));
    match context.redis_connection().run(&Vec::from_iter(question)) {
        Ok(Array(known)) if !served.is_empty() => {
            let lacking = served.iter().zip(known).filter(|(_, known)| *known == OwnedFrame::Null);
            let lacking: Vec<String> = lacking.map(|(name, _)| printable(name.to_uppercase().as_bytes())).collect();
            if !lacking.is_empty() {
                notes.push(format!(
                    "commands that Redis has served since its start, and drey lacks: {}",
                    lacking.join(", ")
                ));
            }
        }
        _ => notes.push("its commands were not checked: that needs INFO, and a node of drey".to_owned()),
    }
    Ok(notes)
}

/// Says how programs reach the buckets, and who cannot. Only an administrator sees the identities.
pub(super) async fn settings(context: &Context, targets: &[(u32, String)]) -> Vec<String> {
    let tokens = context.client.list_tokens().await.unwrap_or_default();
    let scheme = if context.login.credentials.is_some() { "rediss" } else { "redis" };
    let login = if tokens.is_empty() && context.login.token.is_none() { "" } else { "NAME:PASSWORD@" };
    let url = format!("{scheme}://{login}{}", context.servers.first().map_or("HOST:PORT", String::as_str));
    let mut lines = Vec::new();
    for (_, bucket) in targets {
        lines.push(match database_of_bucket(bucket) {
            Some(number) => format!("programs find bucket `{bucket}` at {url}/{number}"),
            None => format!("programs find bucket `{bucket}` at {url}, after `SELECT {bucket}`"),
        });
        let may_write =
            |grant: &String| grant.parse().is_ok_and(|it: KeyGrant| it.level.writes() && it.buckets.contains(bucket));
        let others = tokens.iter().filter(|token| {
            !token.admin && token.roles.is_empty() && !token.grants.is_empty() && !token.grants.iter().any(may_write)
        });
        lines.extend(
            others.map(|token| format!("`{}` lacks the grant `{bucket}:write`", printable(token.name.as_bytes()))),
        );
    }
    lines
}
