//! The flags of etcd's server that `drey start` does not have, with what drey does instead.

/// The beginnings of names, the reason, and a command to try. The first match counts.
const FLAGS: &[(&[&str], &str, &str)] = &[
    (
        &["initial-cluster", "discovery", "listen-peer-urls", "initial-advertise-peer-urls"],
        "members reach each other on the port for clients: --initial-members names those of a new cluster, and --join a running one",
        "drey start --name n1 --listen HOST1:2379 --initial-members n1=HOST1:2379,n2=HOST2:2379,n3=HOST3:2379",
    ),
    (
        &["listen-", "advertise-client-urls", "metrics", "enable-grpc-gateway"],
        "one address serves gRPC, JSON, /metrics and other members: --listen sets it, and --advertise names it to others",
        "drey start --listen 0.0.0.0:2379 --advertise HOST:2379",
    ),
    (
        &["peer-", "client-", "auto-tls", "self-signed-", "cipher-suites", "tls-max-version"],
        "--tls-cert and --tls-key serve clients and members with TLS 1.2 or 1.3, and --tls-ca requires their certificates",
        "drey cert --help",
    ),
    (
        &["auth-token", "bcrypt-cost"],
        "an identity of drey has a token, and can have a password; --login-ttl limits the lifetime of logins",
        "drey token create --help",
    ),
    (
        &["auto-compaction-"],
        "each keyspace has its own time for which it keeps revisions",
        "drey history etcd --keep 1h",
    ),
    (
        &["quota-backend-bytes"],
        "drey needs no quota: --min-free-disk protects the disk, and a bucket can have a maximum size",
        "drey create --help",
    ),
    (&["force-new-cluster"], "--recover continues alone after the loss of the majority", "drey start --recover"),
    (&["max-concurrent-streams"], "--max-calls-per-client limits the calls of a connection", "drey reference limits"),
    (
        &["logger", "log-outputs", "log-rotation-", "enable-log-rotation"],
        "drey logs to stderr, as --log-level and --log-format say",
        "drey start --log-format json",
    ),
    (&["unsafe-no-fsync"], "drey syncs each write, unless --engine memory keeps nothing", "drey start --engine memory"),
    (
        &["enable-v2", "v2-", "proxy"],
        "drey has only the v3 API, and --non-voting instead of proxies",
        "drey start --help",
    ),
    (
        &[
            "experimental-initial-corrupt",
            "experimental-corrupt",
            "experimental-compact-hash",
            "corrupt-check",
            "compact-hash",
        ],
        "drey always compares its replicas, as often as --scrub-interval says",
        "drey start --help",
    ),
    (&["host-whitelist"], "--cors-origin names the web pages that may call a node", "drey start --help"),
    (
        &[
            "backend-",
            "bootstrap-defrag",
            "compaction-",
            "election-timeout",
            "enable-pprof",
            "experimental-",
            "feature-gates",
            "grpc-keepalive-",
            "heartbeat-interval",
            "initial-election-",
            "max-learners",
            "max-snapshots",
            "max-wals",
            "pre-vote",
            "raft-read-",
            "raft-write-",
            "snapshot-catchup-",
            "snapshot-count",
            "socket-reuse-",
            "strict-reconfig-check",
            "warning-",
            "watch-progress-",
        ],
        "drey needs no such setting: leave it out",
        "drey start --help",
    ),
];

/// Returns why there is no such flag, and a command to try.
pub(super) fn explain(name: &str) -> Option<(&'static str, &'static str)> {
    let found = FLAGS.iter().find(|(beginnings, ..)| beginnings.iter().any(|beginning| name.starts_with(beginning)));
    found.map(|(_, why, next)| (*why, *next))
}

/// Returns the address in the value of a flag with URLs, or why there is none, and a command to try.
pub(super) fn address(urls: &str) -> Result<&str, (&'static str, &'static str)> {
    const NEXT: &str = "drey start --listen 0.0.0.0:2379 --advertise HOST:2379";
    if urls.contains(',') {
        return Err((
            "a node has one address: name one URL, or listen on 0.0.0.0, which has all of this machine",
            NEXT,
        ));
    }
    let address = urls.strip_prefix("http://").or_else(|| urls.strip_prefix("https://"));
    address.map(|address| address.trim_end_matches('/')).ok_or(("a URL begins with http:// or https://", NEXT))
}
