//! Parses the URLs of Redis. No message quotes one, because of the password.

use std::time::Duration;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

use super::link::Server;
use crate::Failure;
use crate::buckets::import::SourceArgs;

pub(super) const USAGE: &str = "drey import [BUCKET] redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]";
pub(super) const SENTINEL_USAGE: &str =
    "drey import [BUCKET] redis+sentinel://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]]/SERVICE[/DATABASE]";
pub(crate) const SENTINEL_PASSWORD_VARIABLE: &str = "DREY_SENTINEL_PASSWORD";

#[derive(Clone)]
pub(in crate::buckets::import) struct RedisUrl {
    /// At least one. Each leads to the same data.
    pub(super) servers: Vec<Server>,
    pub(super) is_sentinel: bool,
    /// The name by which Sentinels know the primary.
    pub(super) service: Option<String>,
    pub(super) database: Option<u32>,
}

impl RedisUrl {
    /// Returns `None` if the source is a file.
    pub(in crate::buckets::import) fn parse(args: &SourceArgs, timeout: Duration) -> Result<Option<RedisUrl>, Failure> {
        let invalid = |why: &str| Failure::usage("cannot use this URL", why, USAGE);
        if args.bucket.as_ref().is_some_and(|bucket| bucket.contains("://")) {
            return Err(invalid("the bucket comes first, and the source last"));
        }
        let Some((scheme, rest)) = args.file.to_str().and_then(|url| url.split_once("://")) else { return Ok(None) };
        let scheme = scheme.to_ascii_lowercase();
        let is_sentinel = scheme.ends_with("+sentinel");
        let has_tls = match scheme.trim_end_matches("+sentinel") {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ if args.file.exists() => return Ok(None),
            _ => {
                return Err(invalid(
                    "drey reads files, consul://, etcd://, etcds://, redis://, rediss:// and redis+sentinel://",
                )
                .or("curl URL | drey import -"));
            }
        };
        if !args.typed_options("").is_empty() {
            return Err(invalid("the options about formats are for files"));
        }
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (hosts, path) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
        let (service, database) =
            if is_sentinel { path.split_once(['/', '?']).unwrap_or((path, "")) } else { ("", path) };
        let service = (!service.is_empty()).then(|| percent_decode_str(service).decode_utf8_lossy().into_owned());
        let database = database.trim_start_matches('?').trim_start_matches("db=");
        let database = (!database.is_empty()).then(|| database.parse()).transpose();
        let database =
            database.map_err(|_| invalid("only the number of a database may follow the host").or(SENTINEL_USAGE))?;
        let database = database.or(args.database);
        if !has_tls && (args.source_server_name.is_some() || args.source_fingerprint.is_some()) {
            return Err(invalid("only rediss:// has a certificate to verify"));
        }
        let credentials = has_tls.then(|| args.source_credentials()).transpose()?;
        let server = |host: &str| {
            let default = if is_sentinel { "26379" } else { "6379" };
            let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, default));
            let port: u16 = port.parse().map_err(|_| invalid("its port is not a number"))?;
            let address = format!("{}:{port}", if host.is_empty() { "127.0.0.1" } else { host });
            Ok(Server {
                address,
                credentials: credentials.clone(),
                login: arguments_of_auth(login),
                timeout,
                is_followed: false,
            })
        };
        Ok(Some(RedisUrl {
            servers: hosts.split(',').map(server).collect::<Result<_, Failure>>()?,
            is_sentinel,
            service,
            database,
        }))
    }

    /// Names the source in the same way for each order of its servers.
    pub(super) fn name(&self) -> String {
        let first = self.servers.iter().map(|server| &server.address).min().cloned().unwrap_or_default();
        let service = self.service.iter().map(|service| format!("/{service}"));
        [first].into_iter().chain(service).chain(self.database.map(|number| format!("/{number}"))).collect()
    }
}

/// As in redis-cli, a single word is a password, and the variable `REDISCLI_AUTH` can have it.
fn arguments_of_auth(login: &str) -> Vec<Bytes> {
    let decoded = |text| percent_decode_str(text).collect::<Bytes>();
    let variable = std::env::var("REDISCLI_AUTH").unwrap_or_default();
    let words = match login.split_once(':') {
        Some((user, password)) if !password.is_empty() => [decoded(user), decoded(password)],
        _ => [decoded(login.trim_end_matches(':')), variable.into()],
    };
    words.into_iter().filter(|word| !word.is_empty()).collect()
}
