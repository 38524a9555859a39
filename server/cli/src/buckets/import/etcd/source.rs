//! The connection to a running etcd: `etcd://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]]`. No message
//! quotes that URL, because of the password.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use drey_etcd_api::{
    AuthenticateRequest, AuthenticateResponse, Header, KeyValue, RangeRequest, RangeResponse, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use futures_lite::{StreamExt, stream};
use futures_util::TryFutureExt;
use percent_encoding::percent_decode_str;
use prost::Message;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::Failure;
use crate::buckets::import::{BATCH_ROWS_MAX, SourceArgs};

pub(super) const USAGE: &str = "drey import [BUCKET] etcd://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]]";

/// The lowest key. As the end of a range, it means that there is none.
pub(super) const ALL: Bytes = Bytes::from_static(&[0]);

/// The time limit of a call. A page of a large etcd counts all its keys.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response: a page of the largest values.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

pub(super) struct Source {
    members: Vec<(String, Channel)>,
    current: Cell<usize>,
    login: Option<AuthenticateRequest>,
    token: RefCell<Option<AsciiMetadataValue>>,
}

/// Returns whether a call can succeed at another member, or later.
pub(super) fn is_temporary(status: &Status) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, ResourceExhausted, Unauthenticated, Unavailable, Unknown};
    matches!(
        status.code(),
        Cancelled | DeadlineExceeded | Internal | ResourceExhausted | Unauthenticated | Unavailable | Unknown
    )
}

/// Returns whether a message of etcd asks for a new login. etcd's own client knows the same three.
pub(super) fn is_about_token(message: &str) -> bool {
    ["invalid auth token", "revision of auth store is old", "user name is empty"]
        .iter()
        .any(|end| message.ends_with(end))
}

impl Source {
    /// `url` is the part behind the scheme. As for etcdctl, `ETCDCTL_USER` and `ETCDCTL_PASSWORD` can
    /// have the login.
    pub(super) fn new(url: &str, has_tls: bool, args: &SourceArgs) -> Result<Source, Failure> {
        let (login, hosts) = url.rsplit_once('@').unwrap_or(("", url));
        let has_tls = has_tls || hosts.contains("https://") || args.has_tls_options();
        let credentials = has_tls.then(|| args.source_credentials()).transpose()?;
        let member = |host: &str| {
            let host = host.rsplit("://").next().unwrap_or_default().trim().trim_end_matches('/');
            let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "2379"));
            let address = format!("{}:{}", if host.is_empty() { "127.0.0.1" } else { host }, port.parse::<u16>().ok()?);
            drey_client::channel(&address, credentials.clone()).ok().map(|channel| (address, channel))
        };
        let members = hosts.split(',').map(member).collect::<Option<_>>();
        let members = members
            .ok_or_else(|| Failure::usage("cannot import from this URL", "an address is not HOST:PORT", USAGE))?;
        let variable = |name| std::env::var(name).unwrap_or_default();
        let login = if login.is_empty() {
            variable("ETCDCTL_USER")
        } else {
            percent_decode_str(login).decode_utf8_lossy().into()
        };
        let password = variable("ETCDCTL_PASSWORD");
        let (name, password) = login.split_once(':').unwrap_or((&login, &password));
        let login =
            (!name.is_empty()).then(|| AuthenticateRequest { name: name.to_owned(), password: password.to_owned() });
        Ok(Source { members, current: Cell::new(0), login, token: RefCell::default() })
    }

    /// Returns the address of the member in use.
    pub(super) fn address(&self) -> &str {
        &self.members[self.current.get()].0
    }

    /// Finds a member that answers, beginning with the next one, and logs in. Returns its header.
    pub(super) async fn connect(&self) -> Result<Header, Status> {
        let mut connected = Err(Status::unavailable("there is no address"));
        for _ in &self.members {
            if connected.as_ref().is_err_and(is_temporary) {
                self.current.set((self.current.get() + 1) % self.members.len());
                connected = self.log_in().and_then(|()| self.header_at(0)).await;
            }
        }
        connected
    }

    async fn log_in(&self) -> Result<(), Status> {
        self.token.take();
        if let Some(login) = self.login.clone() {
            match self.call_once("/etcdserverpb.Auth/Authenticate", login).await {
                Ok(AuthenticateResponse { token, .. }) => drop(self.token.replace(token.parse().ok())),
                // Its authentication is not enabled.
                Err(status) if status.code() == Code::FailedPrecondition => {}
                Err(status) => return Err(status),
            }
        }
        Ok(())
    }

    /// Returns the current header. Fails if this revision cannot be read.
    pub(super) async fn header_at(&self, revision: i64) -> Result<Header, Status> {
        Ok(self.range(RangeRequest { key: ALL, revision, ..RangeRequest::default() }).await?.header.unwrap_or_default())
    }

    /// Returns the keys of a revision from one on, as far as they fit into a page.
    pub(super) async fn page(&self, revision: i64, start: Bytes) -> Result<(Vec<KeyValue>, Option<Bytes>), Status> {
        let request =
            RangeRequest { key: start, range_end: ALL, limit: BATCH_ROWS_MAX as i64, revision, ..Default::default() };
        let page = self.range(request).await?;
        let next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat().into());
        Ok((page.kvs, next))
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.call("/etcdserverpb.KV/Range", request).await
    }

    /// Watches all keys, without fragments: for those, etcd takes the square of the number of events.
    pub(super) async fn watch(&self, start_revision: i64) -> Result<Streaming<WatchResponse>, Status> {
        let create = WatchCreateRequest { key: ALL, range_end: ALL, start_revision, ..Default::default() };
        let create = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
        self.send("/etcdserverpb.Watch/Watch", stream::once(create).chain(stream::pending()).boxed()).await
    }

    /// Makes a call. If the token has ended, it logs in and repeats the call.
    pub(super) async fn call<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + Clone + 'static,
    ) -> Result<A, Status> {
        match self.call_once(path, request.clone()).await {
            Err(status) if self.login.is_some() && is_about_token(status.message()) => self.log_in().await?,
            answer => return answer,
        }
        // Calls beside this one may be logging in, too.
        let answer = self.call_once(path, request).await;
        answer.map_err(|status| {
            if is_about_token(status.message()) { Status::unauthenticated(status.message()) } else { status }
        })
    }

    async fn call_once<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        let mut responses = self.send(path, stream::once(request).boxed()).await?;
        let response = in_time(responses.message()).await?;
        in_time(responses.trailers()).await?;
        response.ok_or_else(|| Status::internal("it has sent no response"))
    }

    async fn send<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        requests: stream::Boxed<impl Message + 'static>,
    ) -> Result<Streaming<A>, Status> {
        let mut request = Request::new(requests);
        request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        if let Some(token) = self.token.borrow().clone() {
            request.metadata_mut().insert("token", token);
        }
        let mut grpc =
            Grpc::new(self.members[self.current.get()].1.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(in_time(grpc.streaming(request, PathAndQuery::from_static(path), ProstCodec::default())).await?.into_inner())
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("it has not answered in time"))?
}
