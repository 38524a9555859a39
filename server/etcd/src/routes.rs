//! The table of calls, with their paths in gRPC and in JSON.

use bytes::Bytes;
use drey_service::rpc::{Code, Format, Head, Method, Route, Status};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};

use crate::context::{streaming, unary};
use crate::{auth, cluster, errors, kv, leases, locks, snapshot, watch};

macro_rules! unary {
    ($serve:path) => {
        Method::Unary(|call, head, request| unary((call, head, request), $serve))
    };
}

macro_rules! refused {
    ($code:ident, $text:expr) => {
        Method::Stream(|_, _, _| Err(Status::new(Code::$code, $text)))
    };
}

const MEMBERS: &str = "drey changes its members with `drey start --join ADDRESS` and `drey remove NAME`";
const USERS: &str = "drey has no users and roles: `drey token create NAME --grant etcd:admin --password-file \
                     FILE` makes an identity; see also `drey token list`";

/// Finds a call of etcd's API: see [`drey_service::rpc::Router`].
pub fn route(format: Format, path: &str, headers: &mut HeaderMap) -> Option<Route> {
    let prefixes = match format {
        Format::Grpc => ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."],
        Format::Json => ["/v3/", "/v3beta/", "/v3alpha/"],
    };
    let name = prefixes.iter().find_map(|prefix| path.strip_prefix(prefix)).or((path == "/version").then_some(path))?;
    let public = find(PUBLIC_CALLS, name);
    let method = public.or_else(|| find(CALLS, name)).or_else(|| replaced(name)).unwrap_or(match format {
        Format::Grpc => refused!(Unimplemented, "drey does not have this call of etcd"),
        Format::Json => refused!(NotFound, "Not Found"),
    });
    let metadata = |name: &str| match format {
        Format::Grpc => headers.get(name),
        Format::Json => headers.get(name).or_else(|| headers.get(format!("grpc-metadata-{name}"))),
    };
    let bucket =
        metadata("drey-bucket").filter(|name| !name.is_empty()).map(|name| Bytes::copy_from_slice(name.as_bytes()));
    let needs_leader = metadata("hasleader").is_some_and(|value| value == "true");
    let token = metadata("token").or(headers.get(AUTHORIZATION)).map(HeaderValue::as_bytes);
    if let Some(bearer) = token.filter(|token| !token.is_empty() && !token.contains(&b' ')).and_then(auth::bearer) {
        headers.insert(AUTHORIZATION, bearer);
    }
    Some(Route {
        method,
        head: Head { format, bucket, needs_leader },
        is_public: public.is_some(),
        refuse: errors::refuse,
    })
}

/// The names of a call, in gRPC first, and its function.
type Row = (&'static [&'static str], Method);

/// The calls that clients make before they authenticate.
const PUBLIC_CALLS: &[Row] = &[
    (&["/version"], unary!(cluster::version)),
    (&["Auth/AuthStatus", "auth/status"], unary!(auth::status)),
    (&["Auth/Authenticate", "auth/authenticate"], unary!(auth::authenticate)),
    (&["Cluster/MemberList", "cluster/member/list"], unary!(cluster::members)),
];

const CALLS: &[Row] = &[
    (&["KV/Range", "kv/range"], unary!(kv::range)),
    (&["KV/Txn", "kv/txn"], unary!(kv::txn)),
    (&["KV/Put", "kv/put"], unary!(kv::put)),
    (&["KV/DeleteRange", "kv/deleterange"], unary!(kv::delete_range)),
    (&["KV/Compact", "kv/compaction"], unary!(kv::compact)),
    (&["KV/RangeStream"], Method::Stream(streaming::<kv::RangeStream>)),
    (&["Watch/Watch", "watch"], Method::Stream(streaming::<watch::WatchStream>)),
    (&["Lease/LeaseGrant", "lease/grant"], unary!(leases::grant)),
    (&["Lease/LeaseRevoke", "lease/revoke", "kv/lease/revoke"], unary!(leases::revoke)),
    (&["Lease/LeaseKeepAlive", "lease/keepalive"], Method::Stream(streaming::<leases::KeepAlive>)),
    (&["Lease/LeaseTimeToLive", "lease/timetolive", "kv/lease/timetolive"], unary!(leases::time_to_live)),
    (&["Lease/LeaseLeases", "lease/leases", "kv/lease/leases"], unary!(leases::list)),
    (&["Lock/Lock", "lock/lock"], unary!(locks::lock)),
    (&["Lock/Unlock", "lock/unlock"], unary!(locks::unlock)),
    (&["Election/Campaign", "election/campaign"], unary!(locks::campaign)),
    (&["Election/Proclaim", "election/proclaim"], unary!(locks::proclaim)),
    (&["Election/Leader", "election/leader"], unary!(locks::leader)),
    (&["Election/Observe", "election/observe"], Method::Stream(streaming::<locks::Observer>)),
    (&["Election/Resign", "election/resign"], unary!(locks::resign)),
    (&["Maintenance/Status", "maintenance/status"], unary!(cluster::status)),
    (&["Maintenance/Alarm", "maintenance/alarm"], unary!(cluster::alarm)),
    (&["Maintenance/Defragment", "maintenance/defragment"], unary!(cluster::defragment)),
    (&["Maintenance/HashKV", "maintenance/hashkv"], unary!(cluster::hash)),
    (&["Maintenance/MoveLeader", "maintenance/transfer-leadership"], unary!(cluster::move_leader)),
    (&["Maintenance/Snapshot", "maintenance/snapshot"], Method::Stream(streaming::<snapshot::Snapshot>)),
    (
        &["Maintenance/Hash", "maintenance/hash"],
        refused!(Unimplemented, "drey compares its replicas by itself: `drey node` shows the scrubs"),
    ),
    (
        &["Maintenance/Downgrade", "maintenance/downgrade"],
        refused!(Unimplemented, "drey needs no such call: `drey cluster` shows the versions and the data format"),
    ),
];

/// Returns the first name of each call.
pub fn call_names() -> impl Iterator<Item = &'static str> {
    PUBLIC_CALLS.iter().chain(CALLS).map(|(names, _)| names[0])
}

fn find(table: &[Row], name: &str) -> Option<Method> {
    table.iter().find(|(names, _)| names.contains(&name)).map(|(_, method)| *method)
}

/// Returns the refusal of a call that drey has another command for.
fn replaced(name: &str) -> Option<Method> {
    if name.starts_with("Cluster/") || name.starts_with("cluster/member/") {
        return Some(refused!(Unimplemented, MEMBERS));
    }
    (name.starts_with("Auth/") || name.starts_with("auth/")).then_some(refused!(Unimplemented, USERS))
}
