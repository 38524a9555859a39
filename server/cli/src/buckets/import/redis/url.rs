//! Parses `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`. No message quotes it, because of the
//! password.

use bytes::Bytes;
use percent_encoding::percent_decode_str;

use super::ImportArgs;
use crate::Failure;

pub(super) const USAGE: &str = "drey import [BUCKET] redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]";

#[derive(Clone)]
pub(super) struct RedisUrl {
    pub address: String,
    pub has_tls: bool,
    /// The arguments of `AUTH`, if there are any.
    pub login: Vec<Bytes>,
    pub database: Option<u32>,
}

impl RedisUrl {
    /// Returns `None` if the source is a file.
    pub(super) fn parse(args: &ImportArgs) -> Result<Option<RedisUrl>, Failure> {
        let invalid = |why: &str| Failure::usage("cannot import from this URL", why, USAGE);
        if args.bucket.as_ref().is_some_and(|bucket| bucket.contains("://")) {
            return Err(invalid("the bucket comes first, and the source last"));
        }
        let Some((scheme, rest)) = args.file.to_str().and_then(|url| url.split_once("://")) else { return Ok(None) };
        let has_tls = match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ if args.file.exists() => return Ok(None),
            _ => {
                return Err(invalid("drey reads files, etcd://, etcds://, redis:// and rediss://")
                    .or("curl URL | drey import -"));
            }
        };
        if args.resume || !args.typed_options("").is_empty() {
            return Err(invalid("--resume and the options about formats are for files"));
        }
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (host, database) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
        let database = database.trim_start_matches('?').trim_start_matches("db=");
        let database = (!database.is_empty()).then(|| database.parse()).transpose();
        let database = database.map_err(|_| invalid("only the number of a database may follow the host"))?;
        let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "6379"));
        let port: u16 = port.parse().map_err(|_| invalid("its port is not a number"))?;
        let address = format!("{}:{port}", if host.is_empty() { "127.0.0.1" } else { host });
        Ok(Some(RedisUrl { address, has_tls, login: arguments_of_auth(login), database }))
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
