//! Changes one element of a collection, on the condition that nobody else has changed that element.
//!
//! Only [tasks](crate::tasks) change collections, and their programs are commands of Redis. An edit does
//! what a client of Redis would do: `WATCH` the key, read the element, and write in a transaction. It
//! begins again if the collection has changed meanwhile.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drey_core::collection::{Element, Kind};
use drey_core::internal::Entry;
use drey_core::name::{BucketName, Key};
use drey_core::operation::ReadMode;
use drey_core::system::Permission;
use drey_core::{Error, Version};
use prost::Message as _;

use crate::Call;
use crate::keys::kv;
use crate::programs::{Line, Program, Report, Watch};

const ATTEMPTS_MAX: usize = 20;
/// What a reply has beside the element in it.
const REPLY_FRAME_BYTES: usize = 1 << 10;

/// Adds, changes or removes an element.
#[derive(Debug)]
pub struct ElementEdit {
    /// The key of the collection.
    pub key: Key,
    /// The type that the collection must have.
    pub kind: Kind,
    /// The element to change or to remove. Of a stream, only its id.
    pub before: Option<Element>,
    /// The new element.
    pub after: Option<Element>,
    /// In a list, the index of `before`.
    pub position: Option<u64>,
}

/// A command's name, and its arguments after the key.
type Command = (&'static str, Vec<Bytes>);

/// The commands of an edit.
#[derive(Clone)]
enum Plan {
    /// This command overwrites nothing. If it has no effect, it replies with 0.
    Single(Command),
    /// The writes count only if the read has this reply.
    Checked { read: Command, expected: Bytes, writes: Vec<Command> },
}

/// Applies an edit. Returns false if the element or the type of the key is not as expected.
pub async fn edit_element(call: &Call, bucket: &BucketName, edit: &ElementEdit) -> Result<bool, Error> {
    call.require(Permission::Write, bucket, "txn")?;
    let plan = edit.plan()?;
    let transaction = Transaction { call, bucket, key: &edit.key };
    for _ in 0..ATTEMPTS_MAX {
        let entry = kv::find(call, ReadMode::Linearizable, bucket.clone(), edit.key.clone()).await?;
        let has_kind = |entry: &Entry| entry.collection().is_some_and(|summary| summary.kind == edit.kind);
        let Some(Entry { version, .. }) = entry.filter(has_kind) else { return Ok(false) };
        let (read, expected, mut writes) = match plan.clone() {
            Plan::Single(command) => {
                let replies = transaction.run(None, &[command], 0).await?;
                return Ok(matches!(replies, Ending::Replies(replies) if replies[0] != Some("0".into())));
            }
            Plan::Checked { read, expected, writes } => (read, expected, writes),
        };
        // `HSET` ends the time to live of a field.
        let field = match (edit.kind, edit.after.as_deref()) {
            (Kind::Hash, Some([field, _])) => Some(field),
            _ => None,
        };
        let of_field = |field: &Bytes| vec!["FIELDS".into(), "1".into(), field.clone()];
        let reads: Vec<_> = [read].into_iter().chain(field.map(|field| ("HPEXPIRETIME", of_field(field)))).collect();
        let Ending::Replies(replies) = transaction.run(None, &reads, expected.len()).await? else { return Ok(false) };
        if !edit.is_expected(&replies[0], &expected) {
            return Ok(false);
        }
        if let Some((field, deadline_ms)) = field.zip(replies.get(1).and_then(Option::as_ref))
            && !deadline_ms.starts_with(b"-")
        {
            writes.push(("HPEXPIREAT", [vec![deadline_ms.clone()], of_field(field)].concat()));
        }
        if let Ending::Replies(_) = transaction.run(Some(version), &writes, 0).await? {
            return Ok(true);
        }
    }
    Err(Error::Overloaded("the collection changes too often, so nothing was written: try again".to_owned()))
}

impl ElementEdit {
    fn plan(&self) -> Result<Plan, Error> {
        let single = |name, arguments: &[Bytes]| Ok(Plan::Single((name, arguments.to_vec())));
        let checked = |(name, argument): (_, &Bytes), expected: &Bytes, writes| {
            Ok(Plan::Checked { read: (name, vec![argument.clone()]), expected: expected.clone(), writes })
        };
        match (self.kind, self.before.as_deref(), self.after.as_deref()) {
            (Kind::Hash, None, Some(pair @ [_, _])) => single("HSETNX", pair),
            (Kind::Hash, Some([field, old]), Some(pair @ [same, _])) if field == same => {
                checked(("HGET", field), old, vec![("HSET", pair.to_vec())])
            }
            (Kind::Hash, Some([field, old]), None) => {
                checked(("HGET", field), old, vec![("HDEL", vec![field.clone()])])
            }
            (Kind::Set, None, Some(member @ [_])) => single("SADD", member),
            (Kind::Set, Some(member @ [_]), None) => single("SREM", member),
            (Kind::SortedSet, None, Some([member, score])) => {
                single("ZADD", &["NX".into(), score.clone(), member.clone()])
            }
            (Kind::SortedSet, Some([member, old]), Some([same, score])) if member == same => {
                checked(("ZSCORE", member), old, vec![("ZADD", vec![score.clone(), member.clone()])])
            }
            (Kind::SortedSet, Some([member, old]), None) => {
                checked(("ZSCORE", member), old, vec![("ZREM", vec![member.clone()])])
            }
            (Kind::List, None, Some(value @ [_])) => single("RPUSH", value),
            (Kind::List, Some([old]), Some([value])) => {
                let index = self.index()?;
                checked(("LINDEX", &index), old, vec![("LSET", vec![index.clone(), value.clone()])])
            }
            (Kind::List, Some([old]), None) => {
                // Redis removes by value, so the element first gets one that no other has.
                let index = self.index()?;
                let unique = RandomState::new().hash_one(&index);
                let mark = Bytes::from(format!("removed by drey {unique:016x}"));
                let writes = vec![("LSET", vec![index.clone(), mark.clone()]), ("LREM", vec!["1".into(), mark])];
                checked(("LINDEX", &index), old, writes)
            }
            (Kind::Stream, None, Some(entry @ [id, _, _, ..])) if id == "*" && entry.len() % 2 == 1 => {
                single("XADD", entry)
            }
            (Kind::Stream, Some(id @ [_]), None) => single("XDEL", id),
            (kind, ..) => Err(Error::invalid(usage(kind))),
        }
    }

    fn index(&self) -> Result<Bytes, Error> {
        let position = self.position.ok_or_else(|| Error::invalid("an element of a list needs its position"))?;
        Ok(position.min(i64::MAX.cast_unsigned()).to_string().into())
    }

    fn is_expected(&self, found: &Reply, expected: &Bytes) -> bool {
        let score = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
        match found {
            // One score can be written in several ways.
            Some(found) if self.kind == Kind::SortedSet => score(found) == score(expected),
            found => found.as_ref() == Some(expected),
        }
    }
}

fn usage(kind: Kind) -> &'static str {
    match kind {
        Kind::Hash => "an element of a hash is a field and a value, and only its value can change",
        Kind::List => "an element of a list is one value",
        Kind::Set => "an element of a set is one member, which can be added or removed",
        Kind::SortedSet => "an element of a sorted set is a member and a score, and only its score can change",
        Kind::Stream => "an entry of a stream is added as `*` with pairs of field and value, and removed by its id",
        _ => "the elements of this type cannot be edited",
    }
}

/// The string or the number in a reply, unless that is null.
type Reply = Option<Bytes>;

enum Ending {
    /// One for each command.
    Replies(Vec<Reply>),
    /// The watched key has changed, or a reply is larger than expected.
    Surprised,
}

/// Runs commands on one key atomically.
struct Transaction<'a> {
    call: &'a Call,
    bucket: &'a BucketName,
    key: &'a Key,
}

impl Transaction<'_> {
    async fn run(&self, watched: Option<Version>, commands: &[Command], reply_bytes: usize) -> Result<Ending, Error> {
        let reply_bytes_max = self.call.reserve_task_reply(reply_bytes + REPLY_FRAME_BYTES).await?;
        let program = self.program(watched, commands, reply_bytes_max);
        let report = self.call.execute(self.bucket, Some(self.key.clone()), program, None).await?;
        let report = Report::decode(report).map_err(|_| unreadable())?;
        if report.has_watched_changed || report.excess_reply_bytes > 0 {
            return Ok(Ending::Surprised);
        }
        if let Some(limit) = report.limit {
            return Err(Error::Refused(message_of(limit.as_bytes())));
        }
        if report.replies.len() != commands.len() {
            return Err(unreadable());
        }
        report.replies.iter().map(|reply| parse(&reply.encoded)).collect::<Result<_, _>>().map(Ending::Replies)
    }

    fn program(&self, watched: Option<Version>, commands: &[Command], reply_bytes_max: u64) -> Bytes {
        let key = self.key.as_bytes();
        let line = |(name, arguments): &Command| Line {
            name: Bytes::from_static(name.as_bytes()),
            arguments: [key].into_iter().chain(arguments).cloned().collect(),
            refusal: None,
        };
        let watched = Vec::from_iter(watched.map(|Version(version)| Watch { key: key.clone(), version }));
        let lines = commands.iter().map(line).collect();
        Program { lines, watched, is_transaction: true, reply_bytes_max, ..Program::default() }.encode_to_vec().into()
    }
}

/// Parses a reply in RESP2. An array must have one element.
fn parse(encoded: &[u8]) -> Result<Reply, Error> {
    let encoded = encoded.strip_prefix(b"*1\r\n").unwrap_or(encoded);
    match encoded.strip_suffix(b"\r\n").ok_or_else(unreadable)? {
        b"$-1" => Ok(None),
        [b'+' | b':', text @ ..] => Ok(Some(Bytes::copy_from_slice(text))),
        [b'$', rest @ ..] => {
            let text = rest.splitn(2, |byte| *byte == b'\n').nth(1).ok_or_else(unreadable)?;
            Ok(Some(Bytes::copy_from_slice(text)))
        }
        [b'-', text @ ..] => Err(Error::invalid(message_of(text))),
        _ => Err(unreadable()),
    }
}

fn message_of(error: &[u8]) -> String {
    String::from_utf8_lossy(error.strip_prefix(b"ERR ").unwrap_or(error)).into_owned()
}

fn unreadable() -> Error {
    Error::DataLoss("the reply of the bucket's leader cannot be read: the edit may have been applied".into())
}
