//! Serves the connections of clients, with or without TLS, each with the protocol that it speaks.
//!
//! - [`protocol`] detects the protocol from the first bytes;
//! - [`monitors`] answers probes and scrapers that have neither TLS nor credentials;
//! - [`refuse`] tells a client why it is not served, in its own protocol.

mod monitors;
mod protocol;
mod refuse;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use drey_consul::ConsulApi;
use drey_node::node::instruments::deferred_admission;
use drey_node::{Admission, ShardHandle, Stream, TooManyConnections, metrics, runtime};
use drey_service::budgets::client::connect_deferred;
use drey_service::{Backend, Budgets, Caller, Reload};
use futures_lite::{AsyncRead, AsyncWrite};

use protocol::{Protocol, Rewound};

/// The time limit for the first bytes of a connection, which show its protocol.
const PROTOCOL_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for the authentication of a client, if the node requires it.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a node that requires no authentication checks whether this has changed.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Serves a client's connection to a node, if the node has room for it.
pub async fn serve(
    handle: Rc<ShardHandle>,
    budgets: Arc<Budgets>,
    stream: Stream,
    admitted: Result<(), TooManyConnections>,
) {
    serve_with(handle, Extras::default(), budgets, stream, admitted).await;
}

/// What only a node of `drey start` has.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extras {
    pub(crate) reload: Option<Reload>,
    pub(crate) metrics_port: Option<u16>,
    /// The ports for clients of Sentinel and of Redis Cluster, which serve no other protocol.
    pub(crate) redis_ports: [Option<u16>; 2],
}

/// Like [`serve`], with these extras.
pub(crate) async fn serve_with(
    handle: Rc<ShardHandle>,
    Extras { reload, metrics_port, redis_ports }: Extras,
    budgets: Arc<Budgets>,
    stream: Stream,
    admitted: Result<(), TooManyConnections>,
) {
    match admitted {
        Ok(()) if metrics_port == Some(stream.local_port()) => {
            Box::pin(monitors::serve_metrics_port(Backend::new(handle), &budgets, stream)).await;
        }
        Ok(()) if handle.requires_tls() && stream.proof().is_none() => {
            Box::pin(monitors::serve_without_tls(Backend::new(handle), &budgets, stream)).await;
        }
        Ok(()) => {
            let (backend, caller) = (Backend::new(handle).with_reload(reload), Caller::of(&stream));
            let late = detect_unauthenticated(backend.clone(), caller.clone());
            let is_only_redis = redis_ports.contains(&Some(stream.local_port()));
            let deferred = deferred_admission(&stream);
            let served =
                serve_protocols(backend, budgets, caller, stream, Stream::is_closed_by_peer, is_only_redis, deferred);
            futures_lite::future::or(served, late).await;
        }
        Err(why) => refuse::refuse(stream, &refuse::Reason::Full(why)).await,
    }
}

/// Serves a connection while the node waits for disk space.
pub(crate) async fn serve_on_full_disk(stream: Stream) {
    refuse::refuse(stream, &refuse::Reason::DiskFull).await;
}

/// Completes when the client must be disconnected: it has not authenticated in time, although the
/// node requires it, or its token is no longer valid. Otherwise, unauthenticated clients could use
/// up the connections for everybody else.
async fn detect_unauthenticated(backend: Backend, caller: Caller) {
    loop {
        // Tokens may be created while a connection is open.
        let period = if backend.access().is_open() { ACCESS_CHECK_INTERVAL } else { LOGIN_TIMEOUT };
        runtime::sleep(period).await;
        let rules = backend.access();
        if rules.is_certain && !rules.is_open() && !caller.is_served(&rules) {
            return tracing::debug!("closed a connection whose client did not authenticate");
        }
    }
}

/// Serves a connection until either side ends it. Whatever a client sends, it can only harm its own
/// connection.
pub async fn serve_client<S>(backend: Backend, budgets: Arc<Budgets>, caller: Caller, stream: S)
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    serve_protocols(backend, budgets, caller, stream, |_| false, false, None).await;
}

async fn serve_protocols<S>(
    backend: Backend,
    budgets: Arc<Budgets>,
    caller: Caller,
    stream: S,
    is_closed_by_peer: fn(&S) -> bool,
    is_only_redis: bool,
    deferred: Option<Admission>,
) where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let guard = |(protocol, stream)| (protocol, Rewound::ending_after_stalls(stream, is_closed_by_peer));
    let outcome = match protocol::detect(stream, PROTOCOL_TIMEOUT).await.map(guard) {
        detected @ Ok((Protocol::Http1 | Protocol::Http2, _)) if is_only_redis => {
            return Box::pin(refuse::refuse_as(detected, &refuse::Reason::NotRedis)).await;
        }
        Ok((protocol @ (Protocol::Http1 | Protocol::Http2), stream)) => {
            let (client, closed) = connect_deferred(&budgets, deferred);
            let closed = async {
                // An error means that the connection will never be closed from here.
                if closed.await.is_err() {
                    std::future::pending::<()>().await;
                }
                Ok(())
            };
            let _connected = backend.metrics().connect(match protocol {
                Protocol::Http1 => metrics::Protocol::Rest,
                _ => metrics::Protocol::Grpc,
            });
            let served = client.in_turns(async {
                let client = Rc::clone(&client);
                match protocol {
                    Protocol::Http1 => {
                        drey_rest::serve_with(
                            backend,
                            client,
                            caller,
                            Box::new(stream),
                            drey_etcd::route,
                            Some(&ConsulApi),
                        )
                        .await
                    }
                    _ => {
                        drey_grpc::serve(
                            backend,
                            client,
                            caller,
                            Box::new(stream),
                            |backend, client, caller, router, request| {
                                drey_rest::answer_request_with(
                                    backend,
                                    client,
                                    caller,
                                    router,
                                    Some(&ConsulApi),
                                    request,
                                )
                            },
                            drey_etcd::route,
                        )
                        .await
                    }
                }
            });
            futures_lite::future::or(served, closed).await
        }
        Ok((Protocol::Text, stream)) => {
            let _connected = backend.metrics().connect(metrics::Protocol::Redis);
            let client = connect_deferred(&budgets, deferred);
            if let Err(error) = drey_redis::serve_transport(backend, client, caller, Box::new(stream)).await {
                tracing::debug!(%error, "a Redis connection failed");
            }
            return;
        }
        Ok((Protocol::Unknown, _)) => return tracing::debug!("closed a connection with an unknown protocol"),
        Err(error) => return tracing::debug!(%error, "a connection ended before its protocol was known"),
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "a connection failed");
    }
}
