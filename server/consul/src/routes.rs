//! The table of calls, and the steps around each of them.

use bytes::Bytes;
use drey_core::Error;
use drey_core::limits::VALUE_BYTES_MAX;
use drey_core::name::BucketName;
use drey_service::Call;
use drey_service::http_api::{Answer, HttpApi};
use drey_service::keyspace::Keyspace;
use drey_service::keyspace::consul::{ConsulKeyspace, own_bucket};
use drey_service::live::records::Commands;
use http::header::{ALLOW, AUTHORIZATION, LOCATION};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::request::{Parameters, Request, decode_path};
use crate::response::{Failure, Served, text};
use crate::{agent, kv, sessions, txn};

/// The largest body of a transaction has the largest value in base64, and much beside it.
const TXN_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
const OTHER_BYTES_MAX: usize = 64 << 10;
const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The first segments of all paths of Consul below `/v1/`. REST would answer them with 404, which means "no such key".
const AREAS: [&str; 24] = [
    "kv",
    "session",
    "txn",
    "status",
    "agent",
    "acl",
    "catalog",
    "config",
    "connect",
    "coordinate",
    "discovery-chain",
    "event",
    "exported-services",
    "health",
    "internal",
    "namespace",
    "namespaces",
    "operator",
    "partition",
    "partitions",
    "peering",
    "peerings",
    "query",
    "snapshot",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Get,
    Put,
    Delete,
    Txn,
    CreateSession,
    DestroySession,
    RenewSession,
    SessionInfo,
    NodeSessions,
    ListSessions,
    Leader,
    Peers,
    Agent,
}

/// Each call has its method and its path. A path that ends with a slash continues with an argument.
const CALLS: [(&str, Route); 13] = [
    ("GET /v1/kv/", Route::Get),
    ("PUT /v1/kv/", Route::Put),
    ("DELETE /v1/kv/", Route::Delete),
    ("PUT /v1/txn", Route::Txn),
    ("PUT /v1/session/create", Route::CreateSession),
    ("PUT /v1/session/destroy/", Route::DestroySession),
    ("PUT /v1/session/renew/", Route::RenewSession),
    ("GET /v1/session/info/", Route::SessionInfo),
    ("GET /v1/session/node/", Route::NodeSessions),
    ("GET /v1/session/list", Route::ListSessions),
    ("GET /v1/status/leader", Route::Leader),
    ("GET /v1/status/peers", Route::Peers),
    ("GET /v1/agent/self", Route::Agent),
];

/// Returns the method and the path of each call.
pub fn call_names() -> impl Iterator<Item = &'static str> {
    CALLS.iter().map(|(name, _)| *name)
}

/// A call whose path matches.
struct Matched {
    name: &'static str,
    method: &'static str,
    route: Route,
    argument_at: usize,
}

fn calls_at(path: &[u8]) -> impl Iterator<Item = Matched> {
    CALLS.iter().filter_map(|&(name, route)| {
        let (method, start) = name.split_at(name.bytes().position(|byte| byte == b'/')?);
        let matches = path.strip_prefix(start.as_bytes())?.is_empty() || start.ends_with('/');
        matches.then(|| Matched { name, method: method.trim_ascii_end(), route, argument_at: start.len() })
    })
}

/// A call in the node's records of slow and failed requests.
struct Recorded {
    name: &'static str,
    waits: bool,
}

impl Commands for Recorded {
    fn words(&self, _: usize) -> Option<(&'static str, Vec<Bytes>)> {
        Some((self.name, Vec::new()))
    }

    fn wait(&self) -> bool {
        self.waits
    }
}

/// Consul's API.
pub struct ConsulApi;

impl HttpApi for ConsulApi {
    fn claims(&self, head: &mut Parts) -> bool {
        let mut segments = head.uri.path().split('/').filter(|segment| !segment.is_empty());
        let area = (segments.next() == Some("v1")).then(|| segments.next()?.split('%').next()).flatten();
        if !area.is_some_and(|area| AREAS.contains(&area)) {
            return false;
        }
        let in_query = Parameters::of(head).get("token");
        let in_header = head.headers.get("x-consul-token").map(HeaderValue::as_bytes);
        let token = in_query.as_deref().map(str::as_bytes).into_iter().chain(in_header).find(|token| !token.is_empty());
        if let Some(token) = token {
            let bearer = HeaderValue::try_from([b"Bearer ", token.trim_ascii()].concat());
            head.headers.insert(AUTHORIZATION, bearer.unwrap_or(HeaderValue::from_static("Bearer invalid")));
        }
        true
    }

    fn admit(&self, call: &Call, head: &Parts) -> Result<usize, Error> {
        let route = calls_at(head.uri.path().as_bytes()).find(|it| it.method == head.method).map(|it| it.route);
        if !matches!(route, Some(Route::Leader | Route::Peers)) {
            call.authenticate()?;
        }
        Ok(match route {
            Some(Route::Put) => VALUE_BYTES_MAX,
            Some(Route::Txn) => TXN_BYTES_MAX,
            _ => OTHER_BYTES_MAX,
        })
    }

    fn may_block(&self, head: &Parts) -> bool {
        head.method == Method::GET && Parameters::of(head).has("index")
    }

    fn answer<'a>(&self, call: &'a Call, head: &'a Parts, body: Bytes) -> Answer<'a> {
        Box::pin(async { answer(call, head, body).await.unwrap_or_else(Response::from) })
    }

    fn refuse(&self, status: StatusCode, message: String) -> Response<Bytes> {
        Response::from(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Failure::denied(message),
            StatusCode::PAYLOAD_TOO_LARGE => Failure::too_large(message),
            StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE => Failure::bad(message),
            _ => Failure::internal(message),
        })
    }
}

async fn answer(call: &Call, head: &Parts, body: Bytes) -> Served {
    let path = decode_path(head.uri.path())?;
    let Some(matched) = calls_at(&path).find(|it| it.method == head.method && is_clean(&path)) else {
        return Ok(unmatched(head, &path));
    };
    let name = match head.headers.get("drey-bucket").filter(|name| !name.is_empty()) {
        Some(name) => BucketName::new(name.as_bytes().to_vec())?,
        None => own_bucket(call)?,
    };
    let keyspace = match matched.route {
        Route::Leader | Route::Peers | Route::Agent => ConsulKeyspace(Keyspace { call, name: &name }),
        _ => ConsulKeyspace::open(call, &name).await?,
    };
    let request = &Request::parse(keyspace, head, path.slice(matched.argument_at..))?;
    let began = call.begin_request();
    let served = match matched.route {
        Route::Get => Box::pin(kv::get(request)).await,
        Route::Put => Box::pin(kv::put(request, body)).await,
        Route::Delete => Box::pin(kv::delete(request)).await,
        Route::Txn => Box::pin(txn::run(request, body)).await,
        Route::CreateSession => Box::pin(sessions::create(request, &body)).await,
        Route::DestroySession => Box::pin(sessions::destroy(request)).await,
        Route::RenewSession => Box::pin(sessions::renew(request)).await,
        Route::SessionInfo => Box::pin(sessions::info(request)).await,
        Route::NodeSessions if request.argument.is_empty() => Err(Failure::bad("Missing node name")),
        Route::NodeSessions | Route::ListSessions => Box::pin(sessions::list(request)).await,
        Route::Leader => Box::pin(agent::leader(request)).await,
        Route::Peers => Box::pin(agent::peers(request)).await,
        Route::Agent => Box::pin(agent::describe(request)).await,
    };
    call.end_request(began, &Recorded { name: matched.name, waits: request.index > 0 }, served.is_err());
    served
}

/// Returns whether a path has no empty or relative segment. Consul redirects any other.
fn is_clean(path: &[u8]) -> bool {
    let segments = path.strip_suffix(b"/").unwrap_or(path).split(|byte| *byte == b'/');
    !segments.skip(1).any(|segment| matches!(segment, b"" | b"." | b".."))
}

fn cleaned(path: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    for segment in path.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    kept.extend(path.ends_with(b"/").then_some(&b""[..]));
    [b"/", &kept.join(&b'/')[..]].concat()
}

/// Answers a request that is no call: with a redirect, with the allowed methods, or with an error.
fn unmatched(head: &Parts, path: &[u8]) -> Response<Bytes> {
    let methods: Vec<_> = calls_at(path).map(|it| it.method).collect();
    let target = if is_clean(path) { [path, b"/"].concat() } else { cleaned(path) };
    let (mut response, name, value) = if is_clean(path) && !methods.is_empty() {
        let response = match head.method {
            Method::OPTIONS => Response::default(),
            _ => text(StatusCode::METHOD_NOT_ALLOWED, format!("method {} not allowed", head.method).into()),
        };
        (response, ALLOW, format!("OPTIONS,{}", methods.join(",")))
    } else if calls_at(&target).next().is_some() {
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let location = format!("{}{query}", percent_encode(&target, ESCAPED_IN_PATHS));
        (text(StatusCode::MOVED_PERMANENTLY, Bytes::new()), LOCATION, location)
    } else {
        return Failure::unsupported("this call").into();
    };
    response.headers_mut().extend(HeaderValue::try_from(value).ok().map(|value| (name, value)));
    response
}
