//! The table of calls, which finds the call for a path and a method.
//!
//! Each module declares its own calls, next to the functions that serve them.
//! [`openapi`](crate::openapi) describes the same declarations.

use std::sync::LazyLock;

use drey_core::printable::printable;
use drey_service::Call;
use drey_service::budgets::in_transit::CallGuard;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use hyper::body::Incoming;
use matchit::Router;

use crate::calls::{
    batches, buckets, cluster, collections, dashboard, descriptions, history, keys, live, login, metrics, node,
    overview, probes, ranges, roles, sessions, simple, snapshots, tokens, watch,
};
use crate::events::ReplyBody;
use crate::hosts;
use crate::openapi::Document;
use crate::refusal::Refusal;
use crate::request::MatchedRequest;

/// The maximum length of an unknown path in an error message.
const PATH_CHARS_MAX: usize = 100;

/// Declares the calls of a module. Each call has a name, a method, a path and the function that
/// serves it. Its comment becomes its summary in the API's description.
macro_rules! calls {
    ($($(#[doc = $summary:literal])+ $name:ident: $method:ident $path:literal => $serve:path;)+) => {
        /// A call of this module.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(clippy::enum_variant_names, reason = "the names are also those of the calls in the API's description")]
        pub(crate) enum Route {
            $($name),+
        }

        impl Route {
            /// All calls, with their paths and methods.
            pub(crate) const ALL: &[(&str, http::Method, Route)] = &[$(($path, http::Method::$method, Route::$name)),+];

            pub(crate) async fn serve(
                self,
                request: $crate::request::MatchedRequest<'_>,
            ) -> $crate::routes::Served {
                match self {
                    $(Route::$name => request.serve($serve).await,)+
                }
            }

            pub(crate) fn describe_all(document: &mut $crate::openapi::Document) {
                $(document.add::<_, _, _, _, _, _>(
                    ($path, stringify!($method), stringify!($name), concat!($($summary),+)),
                    $serve,
                );)+
            }
        }
    };
}
pub(crate) use calls;

/// The response to a call.
pub(crate) type Served = Result<Response<ReplyBody>, Refusal>;

/// The modules that have calls.
macro_rules! modules {
    ($($name:ident: $module:ident;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum Route {
            $($name($module::Route)),+
        }

        fn routes() -> Vec<(&'static str, Method, Route)> {
            let mut routes = Vec::new();
            $(routes.extend(
                $module::Route::ALL.iter().map(|(path, method, route)| (*path, method.clone(), Route::$name(*route))),
            );)+
            routes
        }

        async fn serve(route: Route, request: MatchedRequest<'_>) -> Served {
            match route {
                $(Route::$name(route) => route.serve(request).await,)+
            }
        }

        /// Describes all calls.
        pub(crate) fn describe(document: &mut Document) {
            $($module::Route::describe_all(document);)+
        }
    };
}

modules! {
    Simple: simple;
    Keys: keys;
    Ranges: ranges;
    Batches: batches;
    Sessions: sessions;
    Buckets: buckets;
    History: history;
    Collections: collections;
    Descriptions: descriptions;
    Cluster: cluster;
    Snapshots: snapshots;
    Tokens: tokens;
    Roles: roles;
    Probes: probes;
    Node: node;
    Metrics: metrics;
    Live: live;
    Watch: watch;
    Dashboard: dashboard;
    Login: login;
    Overview: overview;
}

/// The calls of one path, by method.
#[derive(Default)]
struct Methods(Vec<(Method, Route)>);

impl Methods {
    /// Returns the call for a method. HEAD is served like GET, without a body.
    fn find(&self, method: &Method) -> Option<Route> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.0.iter().find(|(served, _)| served == method).map(|(_, route)| *route)
    }

    /// Returns the value of the header `Allow`.
    fn allowed(&self) -> HeaderValue {
        let mut allowed: Vec<&str> = self.0.iter().map(|(method, _)| method.as_str()).collect();
        if allowed.contains(&"GET") {
            allowed.push("HEAD");
        }
        allowed.push("OPTIONS");
        HeaderValue::from_str(&allowed.join(", ")).expect("methods are words")
    }
}

static ROUTER: LazyLock<Router<Methods>> = LazyLock::new(|| {
    let mut router: Router<Methods> = Router::new();
    let routes = routes();
    let mut paths: Vec<&str> = routes.iter().map(|(path, ..)| *path).collect();
    paths.sort_unstable();
    paths.dedup();
    for path in paths {
        let calls = routes.iter().filter(|(served, ..)| *served == path);
        let methods = Methods(calls.map(|(_, method, route)| (method.clone(), *route)).collect());
        router.insert(path, methods).expect("the table has no contradictions");
    }
    router
});

/// Serves a probe, or on the port for them the metrics, to anybody.
pub(crate) async fn answer_monitor(call: &Call, has_metrics: bool, head: &Parts, body: &mut Incoming) -> Served {
    let guard = call.client().begin()?;
    let found = ROUTER.at(head.uri.path()).ok().and_then(|found| Some((found.value.find(&head.method)?, found.params)));
    match found {
        Some((route @ Route::Probes(_), params)) => {
            serve(route, MatchedRequest { call, guard, head, params, body }).await
        }
        Some((route @ Route::Metrics(_), params)) if has_metrics => {
            hosts::check_for_anybody(call, head)?;
            serve(route, MatchedRequest { call, guard, head, params, body }).await
        }
        _ if has_metrics => {
            Err(Refusal::no_such_path("this port serves only /metrics, /health, /readyz and /livez".to_owned()))
        }
        _ => Err(Refusal::no_such_path("without TLS, this node serves only /health, /readyz and /livez".to_owned())),
    }
}

/// Returns whether a path is that of a probe, which tells nothing about the data.
pub(crate) fn is_probe(head: &Parts) -> bool {
    ROUTER.at(head.uri.path()).is_ok_and(|found| matches!(found.value.find(&Method::GET), Some(Route::Probes(_))))
}

/// Finds the call for a request, and serves it.
pub(crate) async fn answer(call: &Call, guard: CallGuard, head: &Parts, body: &mut Incoming) -> Served {
    let found = ROUTER.at(head.uri.path()).map_err(|_| no_such_path(head.uri.path()))?;
    let methods = found.value;
    if matches!(methods.find(&head.method), Some(Route::Login(_))) {
        call.await_access_rules().await;
    }
    let is_for_everybody = match methods.find(&head.method) {
        Some(Route::Probes(_)) => true,
        Some(Route::Node(route)) => route.is_for_everybody(head),
        Some(Route::Dashboard(_) | Route::Login(_)) => true,
        // This call authenticates its caller itself.
        Some(Route::Overview(_)) => true,
        _ => false,
    };
    if !is_for_everybody {
        if !matches!(methods.find(&head.method), Some(Route::Cluster(_) | Route::Node(_) | Route::Metrics(_))) {
            call.await_access_rules().await;
        }
        call.authenticate()?;
    }
    if let Some(route) = methods.find(&head.method) {
        if matches!(route, Route::Tokens(_) | Route::Roles(_) | Route::Snapshots(_)) {
            call.may_be_administrator()?;
        }
        return serve(route, MatchedRequest { call, guard, head, params: found.params, body }).await;
    }
    let allowed = methods.allowed();
    if head.method == Method::OPTIONS {
        let mut response = Response::new(ReplyBody::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        response.headers_mut().insert(header::ALLOW, allowed);
        return Ok(response);
    }
    let known = allowed.to_str().unwrap_or_default();
    let message = format!("{} is not served at {}: use {known}", head.method, shown(head.uri.path()));
    Err(Refusal::method_not_allowed(message, allowed))
}

fn no_such_path(path: &str) -> Refusal {
    if path.ends_with("/keys/") || path == "/kv/" {
        return Refusal::invalid("the key is empty");
    }
    if path.starts_with("/drey.v1.") || path.starts_with("/grpc.") {
        let message = format!(
            "{} is a call of gRPC: its method is POST, over HTTP/2, and its content type application/grpc or \
             application/grpc+proto",
            shown(path)
        );
        return Refusal::invalid_with(StatusCode::UNSUPPORTED_MEDIA_TYPE, message);
    }
    Refusal::no_such_path(format!("nothing is served at {}: /openapi.json lists what is", shown(path)))
}

fn shown(path: &str) -> String {
    printable(path, PATH_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(method: Method, path: &str) -> Option<Route> {
        ROUTER.at(path).ok().and_then(|found| found.value.find(&method))
    }

    #[test]
    fn a_key_includes_everything_that_follows() {
        for path in ["/kv/a", "/kv/a/b", "/kv//", "/kv/keys/", "/kv/%2F"] {
            assert_eq!(found(Method::GET, path), Some(Route::Simple(simple::Route::GetSimple)), "{path}");
            let long = format!("/v1/buckets/b/keys/{}", &path[4..]);
            assert_eq!(found(Method::HEAD, &long), Some(Route::Keys(keys::Route::GetKey)), "{long}");
        }
        assert_eq!(found(Method::DELETE, "/v1/buckets/b/keys"), Some(Route::Ranges(ranges::Route::DeleteKeys)));
        // An empty variable in a script must not delete a bucket's keys.
        assert_eq!(found(Method::DELETE, "/v1/buckets/b/keys/"), None);
    }
}
