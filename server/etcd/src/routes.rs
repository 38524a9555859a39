//! The table of calls, with their paths in gRPC and in JSON.

use bytes::Bytes;
use drey_service::rpc::{Code, Format, Head, Method, Route, Status};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};

use crate::context::{streaming, unary};
use crate::{auth, cluster, errors, kv, leases, locks, snapshot, watch};

/// The [`Row`] of a call with one response.
macro_rules! unary {
    ([$name:literal $(, $other:literal)*], $serve:path) => {
        (&[$name $(, $other)*], Method::Unary(|call, head, request| unary($name, (call, head, request), $serve)))
    };
}

/// The [`Row`] of a call with a stream of responses.
macro_rules! streaming {
    ([$name:literal $(, $other:literal)*], $responder:ty) => {
        (&[$name $(, $other)*], Method::Stream(|call, head, requests| streaming::<$responder>($name, call, head, requests)))
    };
}

macro_rules! refused {
    ($code:ident, $text:expr) => {
        Method::Stream(|_, _, _| Err(Status::new(Code::$code, $text)))
    };
}

const MEMBERS: &str = "drey changes its members with `drey start --join ADDRESS` and `drey remove NAME`";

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
    unary!(["/version"], cluster::version),
    unary!(["Auth/AuthStatus", "auth/status"], auth::status),
    unary!(["Auth/Authenticate", "auth/authenticate"], auth::authenticate),
    unary!(["Cluster/MemberList", "cluster/member/list"], cluster::members),
];

const CALLS: &[Row] = &[
    unary!(["KV/Range", "kv/range"], kv::range),
    unary!(["KV/Txn", "kv/txn"], kv::txn),
    unary!(["KV/Put", "kv/put"], kv::put),
    unary!(["KV/DeleteRange", "kv/deleterange"], kv::delete_range),
    unary!(["KV/Compact", "kv/compaction"], kv::compact),
    streaming!(["KV/RangeStream"], kv::RangeStream),
    streaming!(["Watch/Watch", "watch"], watch::WatchStream),
    unary!(["Lease/LeaseGrant", "lease/grant"], leases::grant),
    unary!(["Lease/LeaseRevoke", "lease/revoke", "kv/lease/revoke"], leases::revoke),
    streaming!(["Lease/LeaseKeepAlive", "lease/keepalive"], leases::KeepAlive),
    unary!(["Lease/LeaseTimeToLive", "lease/timetolive", "kv/lease/timetolive"], leases::time_to_live),
    unary!(["Lease/LeaseLeases", "lease/leases", "kv/lease/leases"], leases::list),
    unary!(["Lock/Lock", "lock/lock"], locks::lock),
    unary!(["Lock/Unlock", "lock/unlock"], locks::unlock),
    unary!(["Election/Campaign", "election/campaign"], locks::campaign),
    unary!(["Election/Proclaim", "election/proclaim"], locks::proclaim),
    unary!(["Election/Leader", "election/leader"], locks::leader),
    streaming!(["Election/Observe", "election/observe"], locks::Observer),
    unary!(["Election/Resign", "election/resign"], locks::resign),
    unary!(["Maintenance/Status", "maintenance/status"], cluster::status),
    unary!(["Maintenance/Alarm", "maintenance/alarm"], cluster::alarm),
    unary!(["Maintenance/Defragment", "maintenance/defragment"], cluster::defragment),
    unary!(["Maintenance/HashKV", "maintenance/hashkv"], cluster::hash),
    unary!(["Maintenance/MoveLeader", "maintenance/transfer-leadership"], cluster::move_leader),
    streaming!(["Maintenance/Snapshot", "maintenance/snapshot"], snapshot::Snapshot),
    unary!(["Auth/AuthEnable", "auth/enable"], auth::enable),
    unary!(["Auth/AuthDisable", "auth/disable"], auth::disable),
    unary!(["Auth/UserAdd", "auth/user/add"], auth::users::add),
    unary!(["Auth/UserGet", "auth/user/get"], auth::users::get),
    unary!(["Auth/UserList", "auth/user/list"], auth::users::list),
    unary!(["Auth/UserDelete", "auth/user/delete"], auth::users::delete),
    unary!(["Auth/UserChangePassword", "auth/user/changepw"], auth::users::change_password),
    unary!(["Auth/UserGrantRole", "auth/user/grant"], auth::users::grant_role),
    unary!(["Auth/UserRevokeRole", "auth/user/revoke"], auth::users::revoke_role),
    unary!(["Auth/RoleAdd", "auth/role/add"], auth::roles::add),
    unary!(["Auth/RoleGet", "auth/role/get"], auth::roles::get),
    unary!(["Auth/RoleList", "auth/role/list"], auth::roles::list),
    unary!(["Auth/RoleDelete", "auth/role/delete"], auth::roles::delete),
    unary!(["Auth/RoleGrantPermission", "auth/role/grant"], auth::roles::grant),
    unary!(["Auth/RoleRevokePermission", "auth/role/revoke"], auth::roles::revoke),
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
    (name.starts_with("Cluster/") || name.starts_with("cluster/member/")).then_some(refused!(Unimplemented, MEMBERS))
}
