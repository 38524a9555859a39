//! Imports from Consul: `consul://[TOKEN@]HOST[:PORT][/PREFIX]`, and the flags of its exports. No message quotes that
//! URL, because of the token.
//!
//! One consistent read returns all keys. It goes to a temporary file, which is then read like an export.

use std::error::Error;
use std::fs::File;
use std::io::{Seek, Write};
use std::sync::Arc;
use std::time::Duration;

use drey_service::keyspace::consul::DEFAULT_BUCKET;
use drey_tls::Credentials;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::binary::Pipe;
use super::{Losses, SourceArgs, failed};
use crate::output::printable;
use crate::{Context, Exit, Failure};

const USAGE: &str = "drey import [BUCKET] consul://[TOKEN@]HOST[:PORT][/PREFIX], or consuls:// for TLS";
/// The time limit for each step of the download. Consul encodes all keys before it sends the first.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The most bytes of an error that a message quotes.
const QUOTED_BYTES_MAX: usize = 200;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The keys of a running Consul.
pub(super) struct Download {
    /// The arguments with which to read them as a file.
    pub args: SourceArgs,
    pub pipe: Pipe,
    pub prefix: Vec<u8>,
    pub losses: Losses,
}

/// Returns the part of the source's URL behind its scheme, and whether that asks for TLS.
pub(super) fn url(args: &SourceArgs) -> Option<(&str, bool)> {
    match args.file.to_str()?.split_once("://")? {
        ("consul", rest) => Some((rest, false)),
        ("consuls", rest) => Some((rest, true)),
        _ => None,
    }
}

pub(super) async fn download(args: &SourceArgs, (url, has_tls): (&str, bool)) -> Result<Download, Failure> {
    if url.contains(['?', '#']) || args.database.is_some() {
        return Err(Failure::usage("cannot read from this URL", "it takes no parameters and no database", USAGE));
    }
    let (authority, prefix) = url.split_once('/').unwrap_or((url, ""));
    let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let default_port = if has_tls { 8501 } else { 8500 };
    let address = match host {
        "" => format!("127.0.0.1:{default_port}"),
        _ if host.contains(':') && !host.ends_with(']') => host.to_owned(),
        _ => format!("{host}:{default_port}"),
    };
    let credentials = (has_tls || args.has_tls_options()).then(|| args.source_credentials()).transpose()?;
    let prefix: Vec<u8> = percent_decode_str(prefix).collect();
    let fetched = async {
        let request = Request::get(format!("/v1/kv/{}?recurse&consistent", percent_encode(&prefix, NON_ALPHANUMERIC)));
        let request =
            request.header("host", &address).header("x-consul-token", token(login)?.trim()).body(String::new())?;
        save(timeout(TIMEOUT, send(&address, credentials, request)).await??).await
    };
    let (file, losses) = fetched.await.map_err(|error| {
        Failure::new(
            Exit::Unavailable,
            format!("cannot read the keys of Consul at {address}"),
            error.to_string(),
            USAGE,
        )
    })?;
    let mut args = args.clone();
    args.file = format!("consul://{address}").into();
    args.bucket.get_or_insert_with(|| DEFAULT_BUCKET.to_owned());
    Ok(Download { args, pipe: Pipe { start: Vec::new(), rest: file }, prefix, losses })
}

/// Takes the token from the URL, or from the variables that Consul's own command reads.
fn token(login: &str) -> Outcome<String> {
    Ok(match std::env::var_os("CONSUL_HTTP_TOKEN_FILE") {
        _ if !login.is_empty() => {
            percent_decode_str(login.rsplit(':').next().unwrap_or(login)).decode_utf8_lossy().into()
        }
        Some(path) if !path.is_empty() => {
            drey_text::decode(&std::fs::read(path).map_err(|error| format!("CONSUL_HTTP_TOKEN_FILE: {error}"))?)?
        }
        _ => std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default(),
    })
}

async fn send(
    address: &str,
    credentials: Option<Credentials>,
    request: Request<String>,
) -> Outcome<Response<Incoming>> {
    trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
    impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

    let mut stream: Box<dyn Stream> = Box::new(TcpStream::connect(address).await?);
    if let Some(credentials) = credentials {
        let (mut config, name) = credentials.client(address)?;
        Arc::make_mut(&mut config).alpn_protocols.clear();
        let connected = tokio_rustls::TlsConnector::from(config).connect(name, stream).await;
        stream = Box::new(connected.map_err(|error| credentials.explain_handshake(&error))?);
    }
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

/// Returns a file with the keys, and what Consul has left out of it.
async fn save(response: Response<Incoming>) -> Outcome<(File, Losses)> {
    let (head, mut body) = response.into_parts();
    let is_of_consul =
        head.headers.contains_key("x-consul-index") && matches!(head.status, StatusCode::OK | StatusCode::NOT_FOUND);
    let mut file = tempfile::tempfile()?;
    let mut quoted = String::new();
    while let Some(frame) = timeout(TIMEOUT, body.frame()).await? {
        let data = frame?.into_data().unwrap_or_default();
        if !is_of_consul {
            quoted = format!(": {}", printable(&data[..data.len().min(QUOTED_BYTES_MAX)]));
            break;
        }
        file.write_all(&data)?;
    }
    if !is_of_consul {
        return Err(format!("the reply is {}, without a list of keys{quoted}", head.status).into());
    }
    file.rewind()?;
    // Without a token, that is also the reply of a Consul that has keys.
    if head.status == StatusCode::NOT_FOUND {
        return Err("it shows no keys there; if it has ACLs, set CONSUL_HTTP_TOKEN".into());
    }
    let is_filtered = head.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true");
    let loss = is_filtered.then(|| "the keys that Consul does not let this token read".to_owned());
    Ok((file, Losses::of_lines(Vec::from_iter(loss))))
}

/// Creates a bucket as Consul's API would.
pub(super) async fn create_bucket(context: &Context, bucket: &str) -> Result<(), Failure> {
    let created = context.client.bucket(bucket).put_with_flags(Vec::new()).await;
    created.map_err(|error| failed(context, bucket, format!("cannot create bucket `{bucket}`"), &error))
}
