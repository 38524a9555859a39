//! The parameters that all calls share.

use std::borrow::Cow;

use bytes::Bytes;
use drey_core::operation::ReadMode;
use drey_service::Call;
use drey_service::keyspace::consul::{ConsulKeyspace, datacenter};
use http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::go;
use crate::response::{Failure, Served};

/// The limits of a blocking query, as in Consul.
const WAIT_DEFAULT_MS: u64 = 300_000;
const WAIT_MAX_MS: u64 = 600_000;

/// The query of a request. As in Consul, the first value of a name counts, and unknown names are ignored.
#[derive(Clone, Copy)]
pub(crate) struct Parameters<'a>(&'a str);

pub(crate) struct Request<'a> {
    pub keyspace: ConsulKeyspace<'a>,
    /// The rest of the path, such as the key.
    pub argument: Bytes,
    pub parameters: Parameters<'a>,
    pub mode: ReadMode,
    /// The index that the client knows, or 0 if the query does not block.
    pub index: u64,
    pub wait_ms: u64,
}

pub(crate) fn decode_path(path: &str) -> Served<Bytes> {
    let is_escape =
        |rest: &str| rest.as_bytes().first_chunk::<2>().is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit));
    if !path.split('%').skip(1).all(is_escape) {
        return Err(Failure::bad("the path has an invalid escape"));
    }
    Ok(Cow::from(percent_decode_str(path)).into_owned().into())
}

fn decode(text: &str) -> Cow<'_, str> {
    if text.bytes().any(|byte| matches!(byte, b'+' | b'%')) {
        percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned().into()
    } else {
        text.into()
    }
}

/// Fails for any namespace or partition but the default. Its keys are not the local ones.
pub(crate) fn check_default(what: &str, name: &[u8]) -> Served<()> {
    match name {
        b"" | b"default" => Ok(()),
        _ => {
            Err(Failure::bad(format!("Bad request: Invalid {what}: drey has only the default namespace and partition")))
        }
    }
}

impl<'a> Parameters<'a> {
    pub(crate) fn of(head: &'a Parts) -> Parameters<'a> {
        Parameters(head.uri.query().unwrap_or_default())
    }

    fn pairs(self) -> impl Iterator<Item = (Cow<'a, str>, &'a str)> {
        let pairs = self.0.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.map(|(name, value)| (decode(name), value))
    }

    pub(crate) fn get(self, wanted: &str) -> Option<Cow<'a, str>> {
        self.pairs().find(|(name, _)| name == wanted).map(|(_, value)| decode(value))
    }

    pub(crate) fn has(self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(crate) fn number(self, name: &str) -> Served<Option<u64>> {
        let invalid = || Failure::internal(format!("{name} is not an unsigned number of 64 bits"));
        self.get(name).map(|text| go::parse_unsigned(&text).ok_or_else(invalid)).transpose()
    }

    /// Fails if it has several of these.
    pub(crate) fn check_exclusive(self, names: &[&str]) -> Served<()> {
        match names.iter().filter(|name| self.has(name)).count() {
            0 | 1 => Ok(()),
            _ => Err(Failure::bad(format!("Conflicting flags: use only one of {}", names.join(", ")))),
        }
    }
}

impl<'a> Request<'a> {
    pub(crate) fn parse(keyspace: ConsulKeyspace<'a>, head: &'a Parts, argument: Bytes) -> Served<Request<'a>> {
        let parameters = Parameters::of(head);
        let mut index = None;
        let mut wait_ns = None;
        let mut is_stale = false;
        let mut is_cached = false;
        let mut has_max_age = false;
        for (name, value) in parameters.pairs() {
            let value = decode(value);
            match &*name {
                "stale" => is_stale = true,
                "cached" => is_cached = true,
                _ if value.is_empty() => {}
                "max_stale" => {
                    has_max_age =
                        go::parse_duration_ns(&value).ok_or_else(|| Failure::bad("Invalid max_stale value"))? > 0;
                }
                "index" if index.is_none() => {
                    index = Some(go::parse_unsigned(&value).ok_or_else(|| Failure::bad("Invalid index"))?)
                }
                "wait" if wait_ns.is_none() => {
                    wait_ns = Some(go::parse_duration_ns(&value).ok_or_else(|| Failure::bad("Invalid wait time"))?);
                }
                "dc" | "datacenter" if value != datacenter(keyspace.0.call) => {
                    return Err(Failure::internal("No path to datacenter: see drey's --consul-datacenter"));
                }
                "ns" | "partition" | "ap" => check_default(&format!("query parameter {name:?}"), value.as_bytes())?,
                "peer" => return Err(Failure::unsupported("peers")),
                _ => {}
            }
        }
        if (is_stale || is_cached || has_max_age) && parameters.has("consistent") {
            return Err(Failure::bad("Cannot specify ?stale or ?cached with ?consistent, conflicting semantics."));
        }
        for name in ["x-consul-namespace", "x-consul-partition"] {
            head.headers.get_all(name).iter().try_for_each(|value| check_default(name, value.as_bytes()))?;
        }
        let mode = if is_stale && !has_max_age { ReadMode::Local } else { ReadMode::Linearizable };
        let wait_ms = match wait_ns {
            Some(ns @ 1..) => ns.cast_unsigned().div_ceil(1_000_000).min(WAIT_MAX_MS),
            _ => WAIT_DEFAULT_MS,
        };
        Ok(Request { keyspace, argument, parameters, mode, index: index.unwrap_or(0), wait_ms })
    }

    pub(crate) fn call(&self) -> &Call {
        self.keyspace.0.call
    }
}
