//! `INFO` and `CONFIG`: the information for Redis tools, as far as it exists in drey.

use std::fmt::Write;

use drey_core::name::BucketName;
use drey_core::operation::ReadMode;
use drey_core::system::Permission;
use drey_node::NodeStatus;
use drey_node::calls::states;
use drey_service::keys::counts::{self, KeyCount};
use drey_service::pattern::Pattern;
use drey_service::{Call, TimeSlice, buckets, status};

use super::clients::Counts;
use crate::commands::{REDIS_VERSION, is};
use crate::databases::{all_after, database_of, first_of};
use crate::failover::Mode;
use crate::node_state::NodeState;
use crate::refusal::Refusal;
use crate::value::Value;

/// `INFO`, with all sections or the named ones.
pub(crate) async fn info(
    call: &Call,
    mode: Mode,
    bucket: &BucketName,
    sections: &[bytes::Bytes],
) -> Result<Value, Refusal> {
    let wants = |name: &str| {
        let all = ["all", "everything", "default"];
        sections.is_empty()
            || sections.iter().any(|section| is(section, name) || all.iter().any(|all| is(section, all)))
    };
    // Libraries ask for all sections when they connect, so only a request that names this one can be refused.
    if sections.iter().any(|section| is(section, "keyspace")) {
        call.require(Permission::Read, bucket, "info keyspace")?;
    }
    let node = status::status(call).await?;
    // Only the numbers of keys need a quorum.
    let keyspace = if wants("keyspace") { keyspace(call, bucket).await } else { Vec::new() };
    let policy = if wants("memory") { eviction_policy(call, bucket).await } else { "" };
    let mut text = String::new();
    for (name, fields) in describe(&node, mode, policy, NodeState::of(call.backend()).clients.counts(), keyspace) {
        if wants(name) {
            // Writing to a string does not fail.
            let _ = write!(text, "{}# {name}\r\n", if text.is_empty() { "" } else { "\r\n" });
            for (field, value) in fields {
                let _ = write!(text, "{field}:{value}\r\n");
            }
        }
    }
    Ok(Value::Text(text))
}

/// Returns the fields of the section `Keyspace`. Further ones name the databases whose numbers are too low, and those
/// whose numbers the client does not get, so that these do not pass for empty.
async fn keyspace(call: &Call, selected: &BucketName) -> Vec<(String, String)> {
    let first = first_of(call);
    let database_of = |bucket: &BucketName| database_of(bucket, &first);
    let listed = buckets::list(call, if first == BucketName::DEFAULT { "d" } else { first.as_str() }).await;
    let is_unknown = |bucket: &BucketName| {
        let is_of_interest = bucket == selected || listed.iter().flatten().any(|it| it.name == *bucket);
        is_of_interest && (listed.is_err() || call.may(Permission::Read, bucket).is_err())
    };
    let unknown = all_after(&first).into_iter().filter(is_unknown);
    let unknown: Vec<String> = unknown.map(|bucket| format!("db{}", database_of(&bucket))).collect();
    let mut databases = listed.unwrap_or_default();
    // The other buckets of the list only matter for how far it has counted.
    for other in databases.iter_mut().filter(|bucket| database_of(&bucket.name) < 0) {
        other.keys_estimate = 0;
    }
    let (mut fields, mut estimated) = (Vec::new(), Vec::new());
    let counted = databases.iter().zip(counts::of_list(call, &databases, true).await);
    for (bucket, KeyCount { keys, expiring, ttl_sum_ms, is_lower_bound, .. }) in counted.filter(|(_, it)| it.keys > 0) {
        let (name, average_ms) = (format!("db{}", database_of(&bucket.name)), ttl_sum_ms / u128::from(expiring.max(1)));
        estimated.extend(is_lower_bound.then(|| name.clone()));
        fields.push((name, format!("keys={keys},expires={expiring},avg_ttl={average_ms}")));
    }
    fields.extend((!estimated.is_empty()).then(|| ("lower_bounds".to_owned(), estimated.join(" "))));
    fields.extend((!unknown.is_empty()).then(|| ("not_shown".to_owned(), unknown.join(" "))));
    fields
}

type Section = (&'static str, Vec<(String, String)>);

fn describe(
    node: &NodeStatus,
    mode: Mode,
    policy: &str,
    counts: Counts,
    keyspace: Vec<(String, String)>,
) -> Vec<Section> {
    let section = |name, fields: &[(&str, &dyn std::fmt::Display)]| {
        (name, fields.iter().map(|(field, value)| ((*field).to_owned(), value.to_string())).collect())
    };
    let address = node.members.iter().find(|member| member.id == node.node).map(|member| member.address.as_str());
    let port = address.and_then(|address| address.rsplit_once(':')).map_or("0", |(_, port)| port);
    let memory = node.memory_bytes;
    let (seconds, days) = (node.uptime_ms / 1_000, node.uptime_ms / 86_400_000);
    let [user, system] = drey_node::metrics::cpu_times().map(|time| format!("{:.6}", time.as_secs_f64()));
    let memory_human = format!("{:.2}M", memory as f64 / f64::from(1 << 20));
    vec![
        section(
            "Server",
            &[
                ("redis_version", &REDIS_VERSION),
                ("redis_mode", &mode.name()),
                ("drey_version", &node.version_of(node.node)),
                ("drey_node", &node.name),
                ("drey_cluster", &node.cluster),
                ("os", &std::env::consts::OS),
                ("arch_bits", &usize::BITS),
                ("process_id", &std::process::id()),
                ("run_id", &node.cluster),
                ("tcp_port", &port),
                ("uptime_in_seconds", &seconds),
                ("uptime_in_days", &days),
            ],
        ),
        section(
            "Clients",
            &[
                ("connected_clients", &counts.connected_now),
                ("blocked_clients", &crate::waiters::count()),
                ("cluster_connections", &0),
            ],
        ),
        section(
            "Memory",
            &[
                ("used_memory", &memory),
                ("used_memory_human", &memory_human),
                ("used_memory_rss", &memory),
                ("maxmemory", &0),
                ("maxmemory_policy", &policy),
            ],
        ),
        section(
            "Persistence",
            &[("loading", &0), ("async_loading", &0), ("aof_enabled", &1), ("rdb_bgsave_in_progress", &0)],
        ),
        section(
            "Stats",
            &[
                ("total_connections_received", &counts.connected),
                ("total_commands_processed", &counts.commands),
                ("keyspace_hits", &counts.hits),
                ("keyspace_misses", &counts.misses),
            ],
        ),
        section("Replication", &[("role", &"master"), ("connected_slaves", &0)]),
        section("CPU", &[("used_cpu_sys", &system), ("used_cpu_user", &user)]),
        section("Cluster", &[("cluster_enabled", &u8::from(mode == Mode::Cluster))]),
        ("Keyspace", keyspace),
    ]
}

/// The setting of Redis that enables notifications. In drey they are always enabled.
const NOTIFICATIONS: &str = "notify-keyspace-events";

const CLUSTER: &str = "cluster-enabled";

const POLICY: &str = "maxmemory-policy";

/// The events that this setting can name in Redis.
const NOTIFICATION_FLAGS: &[u8] = b"AKEg$lshzxetdmnoc";

/// Redis settings whose values describe the fixed behavior of drey.
const SETTINGS: &[(&str, &str)] = &[
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    (CLUSTER, "no"),
    ("cluster-require-full-coverage", "yes"),
    ("databases", "16"),
    ("loglevel", "notice"),
    ("maxmemory", "0"),
    (POLICY, "noeviction"),
    (NOTIFICATIONS, "AKE"),
    ("proto-max-bulk-len", "1572864"),
    ("replica-read-only", "no"),
    ("requirepass", ""),
    ("save", ""),
    ("slowlog-log-slower-than", "10000"),
    ("slowlog-max-len", "128"),
    ("timeout", "0"),
];

/// The maximum length of a pattern for the names of settings.
const PATTERN_BYTES_MAX: usize = 1 << 10;

/// Returns the name that Redis has for the policy of a bucket, as this node knows it.
pub(crate) async fn eviction_policy(call: &Call, bucket: &BucketName) -> &'static str {
    let policy = async { states::of_bucket(call.backend().node(), ReadMode::Local, bucket).await.map(|it| it?.policy) };
    let may_know = call.privileges().is_none_or(|privileges| privileges.uses(bucket.as_str()));
    if may_know && policy.await.is_ok_and(|policy| policy.is_some_and(|policy| policy.evicts)) {
        "volatile-ttl"
    } else {
        "noeviction"
    }
}

/// `CONFIG GET`.
pub(crate) async fn settings(
    call: &Call,
    mode: Mode,
    bucket: &BucketName,
    patterns: &[bytes::Bytes],
) -> Result<Value, Refusal> {
    if patterns.iter().any(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
        return Err(Refusal::limit(format_args!("a pattern for settings may have {PATTERN_BYTES_MAX} bytes")));
    }
    let longest = SETTINGS.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let (mut is_wanted, mut slice) = ([false; SETTINGS.len()], TimeSlice::begin());
    for pattern in patterns {
        let matcher = Pattern::new(pattern.to_ascii_lowercase().into()).matcher(longest);
        for (is_wanted, (name, _)) in is_wanted.iter_mut().zip(SETTINGS) {
            *is_wanted |= matcher.matches(name.as_bytes());
        }
        slice.yield_if_used().await;
    }
    let wanted = SETTINGS.iter().zip(is_wanted).filter(|(_, is_wanted)| *is_wanted);
    // A read makes the next writes of its shard slower, and many clients ask for other settings when they connect.
    let wants_policy = wanted.clone().any(|((name, _), _)| *name == POLICY);
    let policy = if wants_policy { eviction_policy(call, bucket).await } else { "" };
    let value_of = |name, value| match name {
        CLUSTER if mode == Mode::Cluster => "yes",
        POLICY => policy,
        _ => value,
    };
    Ok(Value::fields(wanted.map(|(&(name, value), _)| (name, Value::text(value_of(name, value))))))
}

/// `CONFIG SET`. Many clients enable notifications when they start, so this succeeds. It changes
/// nothing.
pub(crate) fn set(parameters: &[bytes::Bytes]) -> Result<Value, Refusal> {
    let (settings @ [_, ..], []) = parameters.as_chunks() else { return Err(Refusal::arity("CONFIG|SET")) };
    for [name, value] in settings {
        if !is(name, NOTIFICATIONS) {
            return Err(Refusal::limit(
                "only notify-keyspace-events can be set: the options of 'drey start' are the other settings",
            ));
        }
        if !value.iter().all(|flag| NOTIFICATION_FLAGS.contains(flag)) {
            return Err(Refusal::new(
                "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class \
                 character. Use 'Ag$lshzxeKEtmdnoc'.",
            ));
        }
    }
    Ok(Value::OK)
}
