//! Drives the Redis protocol with the commands of ordinary client libraries.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, BucketInfo, Condition, Entry, OpResult, Page, Reply};
use drey_core::{GroupId, Version};

use super::model::Answer;
use super::protocol::{Driver, Protocol, redis_error};
use super::server::{Server, TIMEOUT};
use super::table::{Range, Request};

pub(super) struct Redis(BufReader<TcpStream>);

#[derive(Debug)]
enum Value {
    /// A simple string, such as `OK`.
    Text,
    Integer(i64),
    Bytes(Option<Bytes>),
    Array(Vec<Value>),
}

/// The name and the arguments of a command.
type Command = Vec<Bytes>;

impl Driver for Redis {
    const PROTOCOL: Protocol = Protocol::Redis;

    fn connect(server: &Server) -> Redis {
        let stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Redis(BufReader::new(stream))
    }

    fn request(&mut self, bucket: &str, request: &Request) -> Option<Answer> {
        let commands = commands(request)?;
        let selected = self.run(&[vec!["SELECT".into(), bucket.to_owned().into()]]);
        let replies = selected.and_then(|_| self.run(&commands));
        Some(replies.map(|replies| reply(bucket, request, replies)))
    }
}

impl Redis {
    /// Sends commands as a pipeline. Returns their replies, or the first error.
    fn run(&mut self, commands: &[Command]) -> Result<Vec<Value>, &'static str> {
        let mut request = Vec::new();
        for arguments in commands {
            write!(request, "*{}\r\n", arguments.len()).unwrap();
            for argument in arguments {
                write!(request, "${}\r\n", argument.len()).unwrap();
                request.extend_from_slice(&[argument, &b"\r\n"[..]].concat());
            }
        }
        self.0.get_mut().write_all(&request).unwrap();
        let replies: Vec<_> = commands.iter().map(|_| self.reply()).collect();
        replies.into_iter().collect()
    }

    fn reply(&mut self) -> Result<Value, &'static str> {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let (kind, rest) = line.trim_end().split_at_checked(1).expect("the connection ended");
        Ok(match kind {
            "+" => Value::Text,
            "-" => return Err(redis_error(rest)),
            ":" => Value::Integer(rest.parse().unwrap()),
            "$" if rest == "-1" => Value::Bytes(None),
            "$" => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Value::Bytes(Some(bytes.into()))
            }
            "*" => Value::Array((0..rest.parse().unwrap()).map(|_| self.reply()).collect::<Result<_, _>>()?),
            _ => panic!("not a Redis reply: {line:?}"),
        })
    }
}

/// Returns the commands for a request, or `None` if Redis cannot express it.
fn commands(request: &Request) -> Option<Vec<Command>> {
    let ttl = |key: &Bytes| vec!["PTTL".into(), key.clone()];
    Some(match request {
        Request::Get(key) => vec![vec!["GET".into(), key.clone()], ttl(key)],
        Request::GetMany(keys) => {
            let get_all = [&["MGET".into()], &keys[..]].concat();
            std::iter::once(get_all).chain(keys.iter().map(ttl)).collect()
        }
        Request::Scan { range, limit: 0, reverse: false, keys_only: true } => match range {
            Range::All => vec![vec!["KEYS".into(), "*".into()]],
            Range::Prefix(prefix) => vec![vec!["KEYS".into(), format!("{prefix}*").into()]],
            Range::Between(..) => return None,
        },
        Request::Put { key, value, ttl_ms, condition, return_previous } => {
            let option = match (condition, return_previous) {
                (None, false) => None,
                (None, true) => Some("GET"),
                (Some(Condition::Exists(true)), false) => Some("XX"),
                (Some(Condition::Exists(false)), false) => Some("NX"),
                // The reply would not show whether the condition held.
                _ => return None,
            };
            vec![set(key, value, *ttl_ms).into_iter().chain(option.map(Bytes::from)).collect()]
        }
        Request::Delete { key, condition: None, return_previous } => {
            vec![vec![if *return_previous { "GETDEL" } else { "DEL" }.into(), key.clone()]]
        }
        Request::Expire { key, ttl_ms: Some(ttl_ms), condition: None } => vec![expire(key, *ttl_ms)],
        Request::DeleteRange { range: Range::All, return_keys: false, in_steps: false } => vec![vec!["FLUSHDB".into()]],
        Request::Batch(ops) => {
            let mut commands = ops.iter().map(command).collect::<Option<Vec<_>>>()?;
            if ops.len() > 1 {
                // A Redis transaction does not roll back if one of its commands fails.
                if ops.iter().any(|op| matches!(op, BatchOp::Increment { .. } | BatchOp::Append { .. })) {
                    return None;
                }
                commands.insert(0, vec!["MULTI".into()]);
                commands.push(vec!["EXEC".into()]);
            }
            commands
        }
        Request::DescribeBucket => vec![vec!["DBSIZE".into()]],
        _ => return None,
    })
}

/// Translates the replies to these commands.
fn reply(bucket: &str, request: &Request, mut replies: Vec<Value>) -> Reply {
    let version = Version(0);
    let with_ttl = |((key, value), ttl): ((&Bytes, Value), Value)| {
        let ttl_ms = if let Value::Integer(ttl_ms) = ttl { u64::try_from(ttl_ms).ok() } else { None };
        entry(key, value).map(|entry| Entry { ttl_ms, ..entry })
    };
    let first = replies.remove(0);
    match (request, first) {
        (Request::Get(key), value) => Reply::Entry(with_ttl(((key, value), replies.remove(0)))),
        (Request::GetMany(keys), Value::Array(values)) => {
            Reply::Entries(keys.iter().zip(values).zip(replies).map(with_ttl).collect())
        }
        (Request::Scan { .. }, Value::Array(keys)) => {
            let empty = || Value::Bytes(Some(Bytes::new()));
            let entries = keys.into_iter().filter_map(|key| entry(&bytes(key)?, empty())).collect();
            Reply::Page(Page { entries, version, next: None, more: false })
        }
        (Request::Put { key, return_previous, .. }, value) => {
            let applied = *return_previous || matches!(value, Value::Text);
            Reply::Put { applied, version, previous: entry(key, value) }
        }
        (Request::Delete { key, .. }, value) => {
            let existed = matches!(value, Value::Integer(1) | Value::Bytes(Some(_)));
            Reply::Delete { applied: true, existed, version, previous: entry(key, value) }
        }
        (Request::Expire { .. }, Value::Integer(existed)) => {
            Reply::Expire { applied: true, existed: existed == 1, version }
        }
        (Request::DeleteRange { .. }, Value::Text) => {
            Reply::DeleteRange { deleted: None, keys: Vec::new(), more: false, version }
        }
        (Request::Batch(ops), first) => {
            let results = match replies.pop() {
                None => vec![first],
                Some(Value::Array(results)) => results,
                other => panic!("unexpected reply to EXEC: {other:?}"),
            };
            let results = ops.iter().zip(results).map(|(op, value)| result(op, value)).collect();
            Reply::Batch { version, results }
        }
        (Request::DescribeBucket, Value::Integer(keys)) => Reply::Buckets(vec![BucketInfo {
            name: BucketName::new(bucket.to_owned()).unwrap(),
            group: GroupId(0),
            keys_estimate: keys as u64,
            bytes_estimate: 0,
            default_ttl_ms: None,
            max_bytes: None,
            created_ms: 0,
            created_version: version,
        }]),
        (request, other) => panic!("unexpected reply to {request:?}: {other:?}"),
    }
}

fn set(key: &Bytes, value: &Bytes, ttl_ms: Option<u64>) -> Command {
    let mut set = vec!["SET".into(), key.clone(), value.clone()];
    set.extend(ttl_ms.into_iter().flat_map(|ttl_ms| ["PX".into(), ttl_ms.to_string().into()]));
    set
}

fn expire(key: &Bytes, ttl_ms: u64) -> Command {
    vec!["PEXPIRE".into(), key.clone(), ttl_ms.to_string().into()]
}

/// Returns the command for an operation, or `None` if there is none.
fn command(op: &BatchOp) -> Option<Command> {
    let words = |name: &'static str, key: &Key| vec![name.into(), key.as_bytes().clone()];
    Some(match op {
        BatchOp::Put { key, value, ttl_ms } => set(key.as_bytes(), value, *ttl_ms),
        BatchOp::Replace { key, value } => [set(key.as_bytes(), value, None), vec!["KEEPTTL".into()]].concat(),
        BatchOp::Delete { key } => words("DEL", key),
        BatchOp::Get { key } => words("GET", key),
        BatchOp::Increment { key, by } => [words("INCRBY", key), vec![by.to_string().into()]].concat(),
        BatchOp::Append { key, value } => [words("APPEND", key), vec![value.clone()]].concat(),
        BatchOp::Expire { key, ttl_ms: Some(ttl_ms) } => expire(key.as_bytes(), *ttl_ms),
        BatchOp::Expire { ttl_ms: None, .. } | BatchOp::DeleteRange { .. } => return None,
    })
}

fn result(op: &BatchOp, reply: Value) -> OpResult {
    match (op, reply) {
        (BatchOp::Get { key }, reply) => OpResult { entry: entry(key.as_bytes(), reply), ..OpResult::default() },
        (BatchOp::Increment { key, .. }, Value::Integer(sum)) => {
            let sum = Value::Bytes(Some(sum.to_string().into()));
            OpResult { affected: 1, entry: entry(key.as_bytes(), sum), keys: Vec::new() }
        }
        (BatchOp::Delete { .. } | BatchOp::Expire { .. }, Value::Integer(count)) => {
            OpResult { affected: count as u64, ..OpResult::default() }
        }
        _ => OpResult { affected: 1, ..OpResult::default() },
    }
}

fn bytes(value: Value) -> Option<Bytes> {
    if let Value::Bytes(bytes) = value { bytes } else { None }
}

fn entry(key: &Bytes, value: Value) -> Option<Entry> {
    bytes(value).map(|value| Entry::plain(key.clone(), value, Version(0), None))
}
