//! Explains failed TLS handshakes.

use std::io::{Error, ErrorKind};

use rustls::{AlertDescription as Alert, CertificateError};

const NO_TLS: &str = "it does not use TLS: does it run without a cluster secret?";
/// A node that stops closes the connections that it has not accepted yet. The client library recognizes this cause by
/// the words "does not use TLS".
pub(crate) const CLOSED: &str = "it closed the connection, so it is stopping or does not use TLS";
const BREAKS_RULES: &str = "its certificate breaks a rule of X.509, which openssl verify -x509_strict may name";
const OTHER_SECRET: &str = "it has another cluster secret";

/// Explains in words why a connection between members failed. Returns `None` if TLS was not the
/// reason.
pub fn explain(error: &Error) -> Option<&'static str> {
    let cause = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(match cause {
        rustls::Error::InvalidCertificate(_)
        | rustls::Error::AlertReceived(
            Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate | Alert::CertificateUnknown,
        ) => OTHER_SECRET,
        rustls::Error::NoCertificatesPresented | rustls::Error::AlertReceived(Alert::CertificateRequired) => {
            "it needs the cluster secret"
        }
        rustls::Error::InvalidMessage(_) => NO_TLS,
        _ => "it uses an incompatible version of TLS",
    })
}

/// Returns whether a handshake failed because the other side does not use TLS.
pub fn is_without_tls(error: &Error) -> bool {
    explain(error) == Some(NO_TLS) || is_closed(error)
}

pub(crate) fn is_closed(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
}

/// Like [`explain`], for an error of the handshake. A program without TLS ends it by closing the
/// connection.
pub fn explain_handshake(error: &Error) -> String {
    match explain(error) {
        Some(why) => why.to_owned(),
        None if is_closed(error) => format!("{CLOSED}: does it run without a cluster secret?"),
        None => error.to_string(),
    }
}

/// Explains in words why a connection with an operator's certificates failed. Returns `None` if TLS
/// was not the reason. "It" is the other side.
pub fn explain_certificates(error: &Error) -> Option<String> {
    let cause = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let why = match cause {
        rustls::Error::InvalidCertificate(wrong) => return Some(explain_certificate(wrong)),
        rustls::Error::Other(other) if other.0.is::<crate::foreign::Rejection>() => return Some(other.to_string()),
        rustls::Error::AlertReceived(alert) => match alert {
            Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate | Alert::CertificateUnknown => {
                "it does not accept this side's certificate: is that from the CA in its --tls-ca?"
            }
            Alert::CertificateExpired => "it does not accept this side's certificate, which has expired",
            Alert::UnsupportedCertificate | Alert::AccessDenied => {
                "it does not accept this side's certificate, which is for another purpose"
            }
            Alert::CertificateRequired => "it needs a client certificate: set --tls-cert and --tls-key",
            Alert::HandshakeFailure => "it uses an incompatible version of TLS, or wants --tls-cert and --tls-key",
            Alert::NoApplicationProtocol => "it speaks another protocol inside TLS",
            _ => "it uses an incompatible version of TLS",
        },
        rustls::Error::NoCertificatesPresented => "it showed no certificate",
        rustls::Error::InvalidMessage(_) => "it does not use TLS",
        rustls::Error::PeerIncompatible(_) => "it has no version or cipher of TLS in common with this side",
        rustls::Error::NoApplicationProtocol => "it speaks another protocol inside TLS",
        _ => "it does not follow the rules of TLS, or its data was changed on the way",
    };
    Some(why.to_owned())
}

pub(crate) fn explain_certificate(wrong: &CertificateError) -> String {
    let why = match wrong {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not from a CA in --tls-ca"
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "its certificate has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet: do the clocks differ?"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // webpki names each as `DnsName("n1")` or `IpAddress(10.0.0.1)`.
            let names = presented.iter().filter_map(|name| Some(name.split_once('(')?.1.trim_matches(['"', ')'])));
            let names = names.collect::<Vec<_>>();
            let names =
                if names.is_empty() { "no host (it has no subjectAltName)".to_owned() } else { names.join(", ") };
            return format!("its certificate is for {names}, not for {}", expected.to_str());
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is for another purpose"
        }
        CertificateError::BadEncoding => "its certificate is damaged",
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its certificate is signed with an unsupported algorithm, such as SHA-1"
        }
        CertificateError::Other(other) => other.0.downcast_ref().map_or(BREAKS_RULES, explain_rule),
        _ => BREAKS_RULES,
    };
    why.to_owned()
}

fn explain_rule(broken: &webpki::Error) -> &'static str {
    match broken {
        webpki::Error::CaUsedAsEndEntity => {
            "its certificate is that of a CA, which may only issue others: make a self-signed one with \
             openssl req -x509 -addext basicConstraints=CA:FALSE"
        }
        webpki::Error::UnsupportedCertVersion => {
            "its certificate has version 1 of X.509, without extensions: issue it with a subjectAltName \
             (openssl x509 -extfile)"
        }
        webpki::Error::EndEntityUsedAsCa => "its certificate was issued with one that is not a CA's",
        webpki::Error::PathLenConstraintViolated => "its certificate has more issuers than their CA allows",
        webpki::Error::NameConstraintViolation => "its certificate has a name that its CA may not certify",
        webpki::Error::UnsupportedCriticalExtension => "its certificate has an unknown critical extension",
        webpki::Error::ExtensionValueInvalid => "its certificate has an extension twice, or an invalid one",
        _ => BREAKS_RULES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_connection_may_also_be_that_of_a_node_that_stops() {
        for kind in [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset] {
            let closed = Error::from(kind);
            assert!(is_without_tls(&closed));
            assert!(explain_handshake(&closed).contains("is stopping or does not use TLS"));
        }
        let plain_reply = Error::other(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType));
        assert!(is_without_tls(&plain_reply));
        assert_eq!(explain_handshake(&plain_reply), NO_TLS);
        assert!(!is_without_tls(&ErrorKind::TimedOut.into()));
    }
}
