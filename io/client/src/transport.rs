//! The gRPC transport: opens channels to nodes, and translates tonic's errors into outcomes for
//! [`crate::logic`].

use crate::causes::CLOSED_BEFORE_SENDING;
use crate::logic::{ClusterView, GroupView, Outcome};
use crate::pipeline::Pipeline;
use crate::proto::{self, cluster_client::ClusterClient, kv_client::KvClient};
use crate::same_cluster::{Check, ExpectedCluster, Probe};
use crate::tls::{self, Connector, LastRefusal, Refusal};
use crate::{Code, ERROR_METADATA_KEY, Error};
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Status, TimeoutExpired};

/// The interval of keep-alive pings on a connection with calls in progress, and the time limit for
/// their replies.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of bytes that a node may send on a connection before the client reads them. It is the
/// maximum of HTTP/2, so that a stream that nobody reads does not block the calls beside it. Each
/// stream has a limit of its own.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// The maximum size of a message from a server. A watcher gets all changes of a write at once.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// The gRPC stubs for one node. Clones are cheap and share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Stubs {
    pub(crate) kv: KvClient<Channel>,
    /// For the calls of [`crate::unary`].
    pub(crate) grpc: Grpc<Channel>,
    pub(crate) cluster: ClusterClient<Channel>,
    pub(crate) pipeline: Pipeline,
    /// No call may use the connection before this check has passed.
    pub(crate) check: Option<Arc<Check>>,
    pub(crate) refusal: LastRefusal,
}

impl Stubs {
    /// Creates stubs without a connection. The first call connects through `connector`, and so does
    /// the first call after the connection broke.
    pub(crate) fn lazy(address: &str, connector: &Connector) -> Result<Stubs, Error> {
        let refusal = LastRefusal::default();
        Ok(Stubs::of(connector.connect_lazy(&endpoint(address)?, None, refusal.clone()), None, refusal))
    }

    /// Creates stubs for a single connection, and begins to check which cluster it reaches.
    pub(crate) fn checked(
        address: &str,
        connector: &Connector,
        expected: Arc<ExpectedCluster>,
    ) -> Result<Stubs, Error> {
        let check = Arc::<Check>::default();
        let refusal = LastRefusal::default();
        let channel = connector.connect_lazy(&endpoint(address)?, Some(Arc::clone(&check)), refusal.clone());
        let stubs = Stubs::of(channel.clone(), Some(Arc::clone(&check)), refusal);
        check.begin(Probe { address: address.to_owned(), channel, expected });
        Ok(stubs)
    }

    fn of(channel: Channel, check: Option<Arc<Check>>, refusal: LastRefusal) -> Stubs {
        Stubs {
            kv: KvClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
            grpc: Grpc::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
            cluster: ClusterClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            pipeline: Pipeline::default(),
            check,
            refusal,
        }
    }
}

/// Returns a channel to any server of gRPC, which connects on its first use.
///
/// # Errors
/// [`Code::InvalidArgument`] if the address is not `host:port`.
pub fn channel(address: &str, credentials: Option<crate::Credentials>) -> Result<Channel, Error> {
    // etcd closes a connection that pings it every five seconds.
    let endpoint = endpoint(address)?.http2_keep_alive_interval(2 * KEEP_ALIVE_INTERVAL);
    Ok(Connector { credentials, insecure: false }.connect_lazy(&endpoint, None, LastRefusal::default()))
}

/// Parses the address of a node: `host:port`, optionally with `http://` in front.
pub(crate) fn endpoint(address: &str) -> Result<Endpoint, Error> {
    if let Some((_, host)) = address.rsplit_once('@') {
        // The message must not repeat a password.
        let why = format!("invalid address `…@{host}`: use host:port without a login, and pass a token separately");
        return Err(Error::new(Code::InvalidArgument, why));
    }
    let bad = |why: &str| Error::new(Code::InvalidArgument, format!("invalid address `{address}`: {why}"));
    let authority = address.strip_prefix("http://").unwrap_or(address);
    if authority.contains("://") {
        return Err(bad("use host:port without a scheme"));
    }
    let endpoint = Endpoint::from_shared(format!("http://{authority}")).map_err(|_| bad("use host:port"))?;
    if endpoint.uri().port_u16().is_none() {
        return Err(bad("the port is missing"));
    }
    Ok(endpoint
        .tcp_nodelay(true)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .user_agent(concat!("drey-client/", env!("CARGO_PKG_VERSION")))
        .expect("a constant that is a valid header"))
}

/// Returns the outcome of a failed attempt, and its error.
pub(crate) fn classify(status: &Status, address: &str) -> (Outcome, Error) {
    let mut cause = status.source();
    let Some(first) = cause else { return refused(status, address) };
    while let Some(error) = cause {
        if let Some(why) = refused_by_tls(error) {
            // A server refuses a certificate before it reads any request.
            return (Outcome::NotSent, error_of(&Refusal::Certificate(why), address));
        }
        if is_refused_without_tls(error) {
            return (Outcome::NotSent, error_of(&Refusal::NeedsTls, address));
        }
        if error.downcast_ref().is_some_and(hyper::Error::is_canceled) {
            // The request was waiting for a connection that closed.
            let message = format!("the connection to {address} {CLOSED_BEFORE_SENDING}");
            return (Outcome::NotSent, Error::new(Code::Unreachable, message).at(address));
        }
        if error.is::<ConnectError>() {
            let message = format!("cannot connect to {address}: {}", root_cause(error));
            return (Outcome::NotSent, Error::new(Code::Unreachable, message).at(address));
        }
        if error.is::<TimeoutExpired>() {
            return timed_out(address);
        }
        cause = error.source();
    }
    let message = format!("lost the connection to {address} before it replied: {}", root_cause(first));
    (Outcome::Lost, Error::new(Code::Unavailable, message).at(address))
}

/// Returns the error of an attempt whose connection a node has refused.
pub(crate) fn error_of(refusal: &Refusal, address: &str) -> Error {
    let message = match refusal {
        Refusal::Certificate(why) => format!("cannot connect to {address}: {why}"),
        Refusal::NeedsTls => format!("{address} serves clients only under TLS"),
    };
    Error::new(Code::Unreachable, message).at(address)
}

/// Returns why a node refused the client's certificate, if it did.
fn refused_by_tls(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let http2: Option<&h2::Error> = error.downcast_ref();
    let error = http2.and_then(h2::Error::get_io).or_else(|| error.downcast_ref())?;
    (error.kind() == tls::CERTIFICATE_REFUSED).then(|| error.to_string())
}

/// Returns whether a node closed the connection because it requires TLS. It does so before it reads
/// any request.
fn is_refused_without_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    let error: Option<&h2::Error> = error.downcast_ref();
    error.is_some_and(|error| error.is_go_away() && error.reason() == Some(h2::Reason::INADEQUATE_SECURITY))
}

/// Returns the outcome and the error of an attempt that timed out.
pub(crate) fn timed_out(address: &str) -> (Outcome, Error) {
    let error = Error::new(Code::DeadlineExceeded, format!("{address} did not reply in time")).at(address);
    (Outcome::TimedOut, error)
}

/// Returns the outcome and the error for a status that a server sent. If the metadata has a code,
/// it takes precedence over the gRPC status.
fn refused(status: &Status, address: &str) -> (Outcome, Error) {
    let named = status
        .metadata()
        .get(ERROR_METADATA_KEY)
        .and_then(|value| value.to_str().ok())
        .and_then(Code::from_name)
        .filter(|code| !matches!(code, Code::Unreachable | Code::Unavailable));
    // The client has not cancelled the call, so the server did. Its timer for `grpc-timeout` was
    // slightly faster than the client's own.
    if named.is_none() && status.code() == tonic::Code::Cancelled {
        return timed_out(address);
    }
    let code = named.unwrap_or_else(|| code_of_status(status.code()));
    let message = match status.message() {
        "" => format!("{address} answered {}", status.code().description()),
        message => message.to_owned(),
    };
    (Outcome::Refused { code, named: named.is_some() }, Error::new(code, message).at(address))
}

/// Returns the closest code for a status without `drey-error`, which a proxy or an older server may
/// send.
fn code_of_status(code: tonic::Code) -> Code {
    match code {
        tonic::Code::NotFound => Code::BucketNotFound,
        tonic::Code::AlreadyExists => Code::BucketExists,
        tonic::Code::InvalidArgument => Code::InvalidArgument,
        tonic::Code::FailedPrecondition => Code::ConditionFailed,
        tonic::Code::Unavailable => Code::Unavailable,
        tonic::Code::Aborted => Code::OutcomeUnknown,
        tonic::Code::ResourceExhausted => Code::Overloaded,
        tonic::Code::DeadlineExceeded | tonic::Code::Cancelled => Code::DeadlineExceeded,
        tonic::Code::Unauthenticated => Code::Unauthenticated,
        tonic::Code::PermissionDenied => Code::PermissionDenied,
        tonic::Code::DataLoss => Code::DataLoss,
        tonic::Code::Unimplemented => Code::Unimplemented,
        tonic::Code::Ok | tonic::Code::Unknown | tonic::Code::OutOfRange | tonic::Code::Internal => Code::Internal,
    }
}

/// Returns the innermost cause, which is the most helpful one, such as `Connection refused (os
/// error 111)`.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

impl From<&proto::StatusResponse> for ClusterView {
    fn from(status: &proto::StatusResponse) -> ClusterView {
        ClusterView {
            cluster: status.cluster.clone(),
            node: status.node,
            member_changes: status.member_changes,
            members: status.members.iter().map(|member| (member.id, member.address.clone())).collect(),
            groups: status
                .groups
                .iter()
                .map(|group| GroupView { id: group.id, leader: group.leader, term: group.term })
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked_before_anything_is_sent() {
        for good in ["127.0.0.1:9000", "localhost:9000", "[::1]:9000", "http://node-1:9000"] {
            assert!(endpoint(good).is_ok(), "{good}");
        }
        for bad in ["", "localhost", "https://node-1:9000", "ftp://x:1", "a b:9000", "node:port"] {
            let error = endpoint(bad).expect_err(bad);
            assert_eq!(error.code, Code::InvalidArgument, "{bad}");
        }
    }

    #[test]
    fn the_code_in_the_metadata_takes_precedence() {
        let mut status = Status::unavailable("election under way");
        status.metadata_mut().insert(ERROR_METADATA_KEY, "no_leader".parse().expect("ascii"));
        let (outcome, error) = classify(&status, "n1:1");
        assert_eq!(outcome, Outcome::Refused { code: Code::NoLeader, named: true });
        assert_eq!(error.to_string(), "election under way (no_leader)");
        assert_eq!(error.endpoint.as_deref(), Some("n1:1"));
    }

    #[test]
    fn a_timeout_at_the_server_counts_as_a_timeout() {
        let (outcome, error) = classify(&Status::cancelled("Timeout expired"), "n1:1");
        assert_eq!((outcome, error.code), (Outcome::TimedOut, Code::DeadlineExceeded));
    }

    #[test]
    fn codes_that_only_clients_report_are_ignored_from_servers() {
        let mut status = Status::unavailable("");
        status.metadata_mut().insert(ERROR_METADATA_KEY, "unreachable".parse().expect("ascii"));
        let (outcome, _) = classify(&status, "n1:1");
        assert_eq!(outcome, Outcome::Refused { code: Code::Unavailable, named: false });
    }
}
