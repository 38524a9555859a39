//! The credentials of commands and nodes: the options for TLS and tokens.

use std::path::{Path, PathBuf};

use clap::Args;
use drey_client::{Builder, CertificateFiles, Certificates, Client, Credentials};

use crate::{CommonArgs, Failure};

/// The environment variable that holds a token itself. There is no such option, because every user
/// of a machine can see the arguments of its processes.
const VARIABLE: &str = "DREY_TOKEN";

/// The maximum size of a file with a token. No request can have a larger header.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The files for TLS. They mean the same for a node and for the commands that ask one.
#[derive(Debug, Clone, Default, Args)]
pub struct TlsArgs {
    /// Use TLS, and accept certificates from the CA in this file
    ///
    /// A node that has it wants certificates from its clients. A cluster without a secret uses it
    /// for its members, too.
    #[arg(long, global = true, value_name = "FILE", env = "DREY_TLS_CA", hide_env_values = true)]
    pub tls_ca: Option<PathBuf>,
    /// File with the certificate of this node or client
    #[arg(long, global = true, value_name = "FILE", env = "DREY_TLS_CERT", hide_env_values = true)]
    pub tls_cert: Option<PathBuf>,
    /// File with the private key of --tls-cert
    #[arg(long, global = true, value_name = "FILE", env = "DREY_TLS_KEY", hide_env_values = true)]
    pub tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// Returns the files for TLS.
    pub fn files(&self) -> CertificateFiles {
        CertificateFiles { certificate: self.tls_cert.clone(), key: self.tls_key.clone(), ca: self.tls_ca.clone() }
    }
}

/// The token of a command.
#[derive(Debug, Clone, Default, Args)]
pub struct TokenArgs {
    /// File with a token, for clusters that need one
    ///
    /// DREY_TOKEN can hold the token itself. `drey token create` makes tokens.
    #[arg(long, global = true, value_name = "FILE", env = "DREY_TOKEN_FILE", hide_env = true)]
    pub token_file: Option<PathBuf>,
}

impl TokenArgs {
    /// Returns the token, if the user set one.
    pub(crate) fn token(&self) -> Result<Option<String>, Failure> {
        match &self.token_file {
            Some(path) => read_token(path).map(Some).map_err(|why| {
                Failure::usage(
                    "cannot use the token",
                    &why,
                    "--token-file FILE, with a file that has the token and nothing else",
                )
            }),
            None if crate::contexts::replaces_variables() => Ok(None),
            None => Ok(std::env::var(VARIABLE).ok().map(|token| token.trim().to_owned()).filter(|it| !it.is_empty())),
        }
    }
}

/// Reads a file that holds one token.
pub fn read_token(path: &Path) -> Result<String, String> {
    let text = drey_text::read_file(path, TOKEN_BYTES_MAX)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    match text.trim() {
        "" => Err(format!("{} is empty", path.display())),
        token if token.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(token.to_owned()),
        _ => Err(format!("{} has more than one word: a token is one", path.display())),
    }
}

/// The credentials of a client.
#[derive(Debug, Clone, Default)]
pub(crate) struct Login {
    pub(crate) credentials: Option<Credentials>,
    pub(crate) token: Option<String>,
}

impl Login {
    /// Creates a client with these credentials for the nodes at these addresses.
    pub(crate) fn client<A: Into<String>>(&self, addresses: impl IntoIterator<Item = A>) -> Result<Builder, Failure> {
        let builder = Client::builder(addresses).credentials(self.credentials.clone());
        match &self.token {
            None => Ok(builder),
            Some(token) => builder.token(token).map_err(|error| {
                Failure::usage("cannot use the token", &error.message, "drey token create NAME --grant BUCKET:write")
            }),
        }
    }
}

impl CommonArgs {
    /// Reads the credentials of a client.
    pub(crate) fn login(&self) -> Result<Login, Failure> {
        Ok(Login { credentials: self.credentials()?, token: self.token.token()? })
    }

    /// Returns the cluster secret if there is one, otherwise the certificates.
    fn credentials(&self) -> Result<Option<Credentials>, Failure> {
        if let Some(keyring) = self.secret.keyring()? {
            return Ok(Some(Credentials::Secret(keyring)));
        }
        let files = self.tls.files();
        if files.is_empty() {
            return Ok(None);
        }
        let certificates = Certificates::open_for_client(files).map_err(|error| {
            Failure::usage(
                "cannot use TLS",
                &error.to_string(),
                "drey cert --help, which explains --tls-ca, --tls-cert and --tls-key",
            )
        })?;
        Ok(Some(Credentials::Certificates(certificates.into())))
    }
}
