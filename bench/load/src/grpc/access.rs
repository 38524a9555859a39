//! The credentials of the load generator: TLS and a token.

use std::io;

use drey_tls::Credentials;
use http::HeaderValue;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::coalesce::{Reader, Writer};

/// TLS credentials and a token, for clusters that require them.
#[derive(Clone, Debug, Default)]
pub struct Access {
    credentials: Option<Credentials>,
    pub(super) authorization: Option<HeaderValue>,
}

impl Access {
    /// Returns an access with these credentials. A token that is not a valid header value is left
    /// out, and the nodes then refuse the calls.
    pub fn new(credentials: Option<Credentials>, token: Option<&str>) -> Access {
        let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
        Access { credentials, authorization: header }
    }

    /// Wraps a connection in TLS, if there are credentials.
    pub(super) async fn secure(&self, endpoint: &str, stream: TcpStream) -> io::Result<(Reader, Writer)> {
        let Some(credentials) = &self.credentials else {
            let (input, output) = stream.into_split();
            return Ok((Box::new(input), Box::new(output)));
        };
        let (config, name) = credentials.client(endpoint).map_err(io::Error::other)?;
        let connected = TlsConnector::from(config).connect(name, stream).await;
        let stream = connected.map_err(|error| io::Error::other(credentials.explain_handshake(&error)))?;
        let (input, output) = tokio::io::split(stream);
        Ok((Box::new(input), Box::new(output)))
    }
}
