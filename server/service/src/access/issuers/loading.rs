//! Loads the keys of an issuer from the place that an administrator has named. No token has a say in that.

use std::error::Error as _;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use drey_core::printable::printable;
use drey_core::system::access::{Issuer, KeySource};
use drey_tls::{CertificateFiles, ForeignTls, OptionNames};
use reqwest::{Client, Url, redirect};
use serde_json::Value;

use super::key_set::Published;

const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The time limit of each of the two requests. Both fit into the default timeout of the call that creates an issuer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const SHOWN_CHARS_MAX: usize = 600;
const OPTIONS: OptionNames = OptionNames { ca: "--ca-file", server_name: "", fingerprint: "" };

/// Returns the address or the path from which the keys of an issuer are loaded.
pub(super) fn place_of(issuer: &Issuer) -> String {
    match &issuer.source {
        KeySource::File(path) | KeySource::Web { url: Some(path), .. } => path.clone(),
        KeySource::Web { url: None, .. } => {
            format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'))
        }
    }
}

/// Why a document was not loaded.
enum LoadError {
    /// The node cannot tell which keys it lacks, so it counts as a key set without keys.
    TooLarge,
    Other(String),
}

impl<T: ToString> From<T> for LoadError {
    fn from(why: T) -> LoadError {
        LoadError::Other(why.to_string())
    }
}

/// Returns the present keys of an issuer, or why they cannot be loaded. It blocks for some seconds.
pub(super) fn load(issuer: &Issuer) -> Result<Published, String> {
    let set = match &issuer.source {
        KeySource::File(path) => read(Path::new(path)),
        KeySource::Web { authorities, .. } => download(&place_of(issuer), &issuer.url, authorities.as_deref()),
    };
    let published = match set {
        Ok(set) => Published::of(&set),
        Err(LoadError::TooLarge) => {
            Ok(Published { keys: Vec::new(), flaw: Some(format!("it has more than {DOCUMENT_BYTES_MAX} bytes")) })
        }
        Err(LoadError::Other(why)) => Err(why),
    };
    published.map_err(|why| cannot_load(issuer, &why))
}

/// Returns the message for a key set that is unusable, wholly or in part.
pub(super) fn cannot_load(issuer: &Issuer, why: &str) -> String {
    printable(&format!("cannot load the keys from {}: {why}", place_of(issuer)), SHOWN_CHARS_MAX)
}

/// No error repeats the content of the file, because an administrator can name any file of the node.
fn read(path: &Path) -> Result<Value, LoadError> {
    let metadata = path.metadata()?;
    // Opening a named pipe would block.
    if !metadata.is_file() {
        return Err("it is no regular file".into());
    }
    if metadata.len() > DOCUMENT_BYTES_MAX as u64 {
        return Err(LoadError::TooLarge);
    }
    let text = drey_text::read_file(path, DOCUMENT_BYTES_MAX)?;
    serde_json::from_str(&text).map_err(|_| "it is no JSON Web Key Set, because it is not JSON".into())
}

fn download(address: &str, issuer_url: &str, authorities: Option<&str>) -> Result<Value, LoadError> {
    let tls =
        ForeignTls { files: CertificateFiles::default(), server_name: None, fingerprints: None, options: OPTIONS };
    let tls = authorities.map_or_else(|| tls.config(), |pem| tls.config_with_authorities(pem));
    let builder = Client::builder()
        .user_agent("drey")
        .http1_only()
        .redirect(redirect::Policy::none())
        .timeout(REQUEST_TIMEOUT)
        .tls_backend_preconfigured(tls.map_err(|error| error.to_string())?);
    let url = Url::parse(address).map_err(|_| "it is no URL: name --keys-url or --keys-file")?;
    let builder = if is_loopback(&url) { builder.no_proxy() } else { builder };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|it| it.to_string())?;
    let set = runtime.block_on(async { discover(&builder.build().map_err(explain)?, url, issuer_url).await });
    // A lookup of the host's name may still hang.
    runtime.shutdown_background();
    set
}

/// Returns the key set at an address, or the one that the discovery document at that address names.
async fn discover(client: &Client, url: Url, issuer_url: &str) -> Result<Value, LoadError> {
    let is_local = is_loopback(&url);
    let document = get(client, url, is_local).await?;
    let Some(keys_url) = document["jwks_uri"].as_str() else { return Ok(document) };
    if document["issuer"] != issuer_url {
        return Err(
            format!("the document belongs to the issuer {}, and not to {issuer_url:?}", document["issuer"]).into()
        );
    }
    let set = async { get(client, Url::parse(keys_url)?, is_local).await };
    set.await.map_err(|error| match error {
        LoadError::TooLarge => LoadError::TooLarge,
        LoadError::Other(why) => format!("{keys_url}: {why}").into(),
    })
}

/// Without TLS, anybody on the way could add a key. So only an issuer on this machine may do without it.
async fn get(client: &Client, url: Url, is_issuer_local: bool) -> Result<Value, LoadError> {
    if url.scheme() != "https" && !(url.scheme() == "http" && is_issuer_local && is_loopback(&url)) {
        return Err("the address must begin with https://".into());
    }
    let mut response = client.get(url).send().await.map_err(explain)?;
    if !response.status().is_success() {
        return Err(format!("the server answers {}", response.status()).into());
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(explain)? {
        body.extend_from_slice(&chunk);
        if body.len() > DOCUMENT_BYTES_MAX {
            return Err(LoadError::TooLarge);
        }
    }
    serde_json::from_slice(&body).map_err(|_| "the document is not JSON".into())
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Returns the innermost cause. The outer ones only say that a request has failed.
fn explain(error: reqwest::Error) -> String {
    let innermost = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    let refused_certificate = innermost.and_then(|cause| drey_tls::explain_certificates(cause.downcast_ref()?));
    refused_certificate.or(innermost.map(ToString::to_string)).unwrap_or_else(|| error.to_string())
}
