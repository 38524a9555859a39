//! How a client or a member authenticates itself to the nodes that it connects to, and verifies
//! them.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::certificates::Certificates;
use crate::keyring::{Keyring, TlsError};

/// The credentials of the side that connects.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// The cluster secret.
    Secret(Arc<Keyring>),
    /// Certificates of the operator.
    Certificates(Arc<Certificates>),
}

impl Credentials {
    /// Returns the settings for a connection to `address` (`host:port`) as a client, and the name
    /// that the node's certificate must have.
    pub fn client(&self, address: &str) -> Result<(Arc<ClientConfig>, ServerName<'static>), TlsError> {
        match self {
            Credentials::Secret(keyring) => Ok((keyring.client(), Keyring::member_name())),
            Credentials::Certificates(certificates) => {
                let config = certificates.client().ok_or_else(|| TlsError::Files(NO_CA.to_owned()))?;
                Ok((config, certificates.server_name.clone().map_or_else(|| host(address), Ok)?))
            }
        }
    }

    /// Returns the same for a connection as a member.
    pub fn peer(&self, address: &str) -> Result<(Arc<ClientConfig>, ServerName<'static>), TlsError> {
        match self {
            Credentials::Secret(keyring) => Ok((keyring.peer(), Keyring::member_name())),
            Credentials::Certificates(certificates) => {
                let config = certificates.peer().ok_or_else(|| TlsError::Files(NO_CA.to_owned()))?;
                Ok((config, host(address)?))
            }
        }
    }

    /// Reads the files again. Returns whether they have changed.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        match self {
            Credentials::Secret(keyring) => keyring.refresh(),
            Credentials::Certificates(certificates) => certificates.refresh(),
        }
    }

    /// Explains in words why a connection with these credentials failed, if TLS was the reason.
    pub fn explain(&self, error: &std::io::Error) -> Option<String> {
        match self {
            Credentials::Secret(_) => crate::explain(error).map(str::to_owned),
            Credentials::Certificates(_) => crate::explain_certificates(error),
        }
    }

    /// Explains in words why a handshake failed. A program without TLS ends it by closing the
    /// connection.
    pub fn explain_handshake(&self, error: &std::io::Error) -> String {
        match self {
            Credentials::Secret(_) => crate::explain_handshake(error),
            Credentials::Certificates(_) => match self.explain(error) {
                Some(why) => why,
                None if crate::error::is_closed(error) => crate::error::CLOSED.to_owned(),
                None => error.to_string(),
            },
        }
    }
}

const NO_CA: &str = "set --tls-ca to the CA that the nodes' certificates are from";

fn host(address: &str) -> Result<ServerName<'static>, TlsError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned())
        .map_err(|_| TlsError::Files(format!("{host} is not a valid name for a certificate")))
}
