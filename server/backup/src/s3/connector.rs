//! Makes the HTTP clients of object_store, with the TLS that drey uses for all other products.

use drey_tls::{ForeignTls, OptionNames};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey, ClientOptions};

pub(super) const VARIABLES: OptionNames =
    OptionNames { ca: "AWS_CA_BUNDLE", server_name: "DREY_S3_SERVER_NAME", fingerprint: "DREY_S3_FINGERPRINT" };

#[derive(Debug)]
pub(super) struct Connector(rustls::ClientConfig);

impl Connector {
    pub(super) fn new(tls: &ForeignTls) -> Result<Connector, String> {
        tls.config().map(Connector).map_err(|error| format!("cannot verify S3 (see {}): {error}", VARIABLES.ca))
    }
}

impl HttpConnector for Connector {
    /// object_store sets other options for the services that hand out credentials.
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|value| value == "true");
        let timeout = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        let mut builder = reqwest::Client::builder()
            .user_agent("drey")
            .http1_only()
            .https_only(!allows_http)
            .tls_backend_preconfigured(self.0.clone());
        if let Some(timeout) = timeout.and_then(|text| humantime::parse_duration(&text).ok()) {
            builder = builder.connect_timeout(timeout);
        }
        builder
            .build()
            .map(HttpClient::new)
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}
