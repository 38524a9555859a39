//! Serves probes and scrapers. A kubelet or a load balancer has no certificate and no token.

use std::sync::Arc;
use std::time::Duration;

use drey_node::{Stream, runtime};
use drey_service::{Backend, Budgets, Caller, Socket};
use futures_lite::future;

use super::protocol::{self, Protocol};
use super::refuse::{CLIENT_TIMEOUT, Reason, refuse_as};

/// The time limit for the whole exchange. It is Prometheus' default for a scrape.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection to `--metrics-port`.
pub(super) async fn serve_metrics_port(backend: Backend, budgets: &Arc<Budgets>, stream: Stream) {
    serve(backend, budgets, Caller::of(&stream), Box::new(stream), true).await;
}

/// Serves a plain connection to a node that requires TLS: answers a probe, and refuses all else.
pub(super) async fn serve_without_tls(backend: Backend, budgets: &Arc<Budgets>, stream: Stream) {
    let caller = Caller::of(&stream);
    let is_probe = |first: &[u8]| ["/health", "/readyz", "/livez"].iter().any(|path| protocol::requests(first, path));
    match protocol::detect(stream, CLIENT_TIMEOUT).await {
        Ok((Protocol::Http1, stream)) if is_probe(stream.first_bytes()) => {
            serve(backend, budgets, caller, Box::new(stream), false).await;
        }
        detected => refuse_as(detected, &Reason::NoTls).await,
    }
}

async fn serve(backend: Backend, budgets: &Arc<Budgets>, caller: Caller, stream: Socket, has_metrics: bool) {
    let (client, _closed) = budgets.connect();
    let late = async {
        runtime::sleep(EXCHANGE_TIMEOUT).await;
        Ok(())
    };
    let served = drey_rest::serve_monitor(backend, client, caller, stream, has_metrics);
    if let Err(error) = future::or(served, late).await {
        tracing::debug!(%error, "the connection of a probe failed");
    }
}
