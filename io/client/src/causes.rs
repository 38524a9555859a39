//! The causes for which [`Error`] has no field. Programs build that struct, so it cannot get one.
//! Each cause is known by words of its message, which nodes of all releases send. No other code
//! looks at these words.

use crate::error::{Code, Error};

/// Why a call or a connection failed, where its [`Code`] does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The bucket has not reached a version or a time.
    FutureVersion,
    /// The bucket has no history.
    NoHistory,
    /// The write was applied, but a repeated attempt cannot get its reply.
    ReplyLost,
    /// The first identity of a cluster must be an administrator.
    NoAdministrator,
    /// A range or a load touches too much data for one write.
    NeedsSteps,
    /// A member has the name of a new node.
    NameTaken,
    /// The node serves only under TLS.
    NeedsTls,
    /// The node does not use TLS.
    HasNoTls,
    /// The node has a cluster secret, and the client has none or another.
    NeedsSecret,
    /// The node has no cluster secret.
    HasNoSecret,
    /// The node serves only clients with a certificate.
    NeedsCertificate,
    /// The node does not accept the client's certificate.
    CertificateRefused,
    /// The node's certificate is from another CA.
    UnknownAuthority,
    /// The node's certificate is for another host.
    WrongHost,
    /// The node's certificate is not valid yet.
    ClocksDiffer,
    /// The node's certificate is invalid in another way.
    BadCertificate,
    /// The addresses are those of several clusters.
    OtherCluster,
    /// The other side speaks no HTTP/2, or has other services.
    OtherProgram,
    /// Nothing listens at the address.
    ConnectionRefused,
    /// The host has no address.
    UnknownHost,
    /// The node did not say in time which cluster it belongs to.
    Silent,
    /// The connection closed, for a reason that this attempt has not learned.
    ClosedBeforeSending,
    /// The node's host has accepted the connection, but the node is starting, busy or frozen.
    SlowHandshake,
}

pub(crate) const SILENT: &str = "did not tell its cluster in time";
pub(crate) const CLOSED_BEFORE_SENDING: &str = "closed before the request was sent";
pub(crate) const SLOW_HANDSHAKE: &str = "it did not complete the TLS handshake in time";

/// The causes that have a name of their own in the table of errors.
pub(crate) const NAMED_CAUSES: [(&str, Code, Cause); 3] = [
    ("future_version", Code::Refused, Cause::FutureVersion),
    ("no_history", Code::Refused, Cause::NoHistory),
    ("reply_lost", Code::DataLoss, Cause::ReplyLost),
];

/// The causes that a node tells in its answer.
const OF_ANSWERS: &[(Code, &str, Cause)] = &[
    (Code::Refused, "the bucket has not reached ", Cause::FutureVersion),
    (Code::Refused, "there is no history of ", Cause::NoHistory),
    (Code::Refused, "the first one must be an administrator", Cause::NoAdministrator),
    (Code::Refused, "give the new node another name", Cause::NameTaken),
    (Code::DataLoss, "reply was too large to ", Cause::ReplyLost),
    (Code::InvalidArgument, "in steps", Cause::NeedsSteps),
    (Code::Unauthenticated, "only clients with a certificate", Cause::NeedsCertificate),
    (Code::Unauthenticated, "need its secret", Cause::NeedsSecret),
    (Code::PermissionDenied, "need its secret", Cause::NeedsSecret),
];

/// The causes of failed connections. The first one that fits counts.
const OF_CONNECTIONS: &[(&str, Cause)] = &[
    ("frame with invalid size", Cause::OtherProgram),
    ("unknown service drey.", Cause::OtherProgram),
    (SILENT, Cause::Silent),
    (CLOSED_BEFORE_SENDING, Cause::ClosedBeforeSending),
    (SLOW_HANDSHAKE, Cause::SlowHandshake),
    ("serves clients only under TLS", Cause::NeedsTls),
    ("without a cluster secret", Cause::HasNoSecret),
    ("cluster secret", Cause::NeedsSecret),
    ("does not use TLS", Cause::HasNoTls),
    ("not from a CA", Cause::UnknownAuthority),
    ("this side's certificate", Cause::CertificateRefused),
    ("client certificate", Cause::NeedsCertificate),
    (", not for ", Cause::WrongHost),
    ("clocks differ", Cause::ClocksDiffer),
    ("its certificate", Cause::BadCertificate),
    ("another cluster", Cause::OtherCluster),
    ("Connection refused", Cause::ConnectionRefused),
    ("lookup address", Cause::UnknownHost),
];

impl Cause {
    /// Returns the cause of a failed call, if it has one of these.
    pub fn of(error: &Error) -> Option<Cause> {
        Cause::of_answer(error.code, &error.message).or_else(|| {
            let cause = Cause::of_connection(&error.message)?;
            // The messages of other codes can quote a user's key. The deadline can come during the
            // last of several attempts to connect.
            let is_of_connection = matches!(error.code, Code::Unreachable | Code::DeadlineExceeded);
            (is_of_connection || cause == Cause::OtherProgram).then_some(cause)
        })
    }

    /// Returns the cause that a node has told.
    pub fn of_answer(code: Code, message: &str) -> Option<Cause> {
        OF_ANSWERS.iter().find(|(of, words, _)| *of == code && message.contains(words)).map(|(.., cause)| *cause)
    }

    /// Returns the cause for which a connection of any protocol has failed.
    pub fn of_connection(why: &str) -> Option<Cause> {
        OF_CONNECTIONS.iter().find(|(words, _)| why.contains(words)).map(|(_, cause)| *cause)
    }
}
