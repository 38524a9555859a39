//! Changes one element of a collection, on the condition that nobody else has changed that element.
//!
//! Only [tasks](crate::tasks) change collections, and their programs are commands of Redis. A script compares
//! the element and writes it in one task, so the changes of other elements do not matter.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drey_core::Error;
use drey_core::collection::{Element, Kind};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Entry, ReadMode};
use drey_core::system::Permission;
use sha1::{Digest, Sha1};

use crate::Call;
use crate::keys::kv;
use crate::programs::{Line, Program, Report};

/// The replies are numbers, ids and errors.
const REPLY_BYTES: usize = 1 << 10;

/// Its arguments are the read with its argument, the expected reply, and the write with its arguments.
const CHECKED_WRITE: &str = "
local key, place, expected, write = KEYS[1], ARGV[2], ARGV[3], ARGV[4]
local found = redis.call(ARGV[1], key, place)
-- One score can be written in several ways.
local score = found and ARGV[1] == 'ZSCORE' and tonumber(found)
if found ~= expected and not (score and score == tonumber(expected)) then return 0 end
-- HSET ends the time to live of a field.
local deadline = write == 'HSET' and redis.call('HPEXPIRETIME', key, 'FIELDS', 1, place)[1] or 0
-- A list removes by value, so the element first gets one that no other has.
if write == 'LREM' then redis.call('LSET', key, place, ARGV[6]) end
redis.call(write, key, unpack(ARGV, 5))
if deadline > 0 then redis.call('HPEXPIREAT', key, string.format('%.0f', deadline), 'FIELDS', 1, place) end
return 1
";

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

/// Applies an edit. Returns false if the element or the type of the key is not as expected.
pub async fn edit_element(call: &Call, bucket: &BucketName, edit: &ElementEdit) -> Result<bool, Error> {
    call.require_or(Permission::Write, bucket, "txn", |rights| rights.write.contains(edit.key.as_bytes()))?;
    let line = edit.command()?;
    let entry = kv::find(call, ReadMode::Linearizable, bucket.clone(), edit.key.clone()).await?;
    if entry.as_ref().and_then(Entry::collection).is_none_or(|summary| summary.kind != edit.kind) {
        return Ok(false);
    }
    let program = Program {
        sources: Vec::from_iter((line.name == "EVALSHA").then(|| CHECKED_WRITE.into())),
        lines: vec![line],
        is_transaction: true,
        reply_bytes_max: call.reserve_task_reply(REPLY_BYTES).await?,
        ..Program::default()
    };
    let Report { replies, limit, .. } = call.run_program(bucket, &[edit.key.as_bytes().clone()], program).await?;
    if let Some(limit) = limit {
        return Err(Error::Refused(message_of(limit.as_bytes())));
    }
    match replies.first().ok_or_else(unreadable)?.encoded.trim_ascii_end() {
        [b'-', text @ ..] => Err(Error::invalid(message_of(text))),
        reply => Ok(reply != b":0"),
    }
}

impl ElementEdit {
    /// Returns the command of the edit. If that has no effect, it replies with 0.
    fn command(&self) -> Result<Line, Error> {
        let line =
            |name: &'static str, arguments| Ok(Line { name: name.into(), arguments, refusal: None, undoes: None });
        let key = self.key.as_bytes();
        let single = |name, arguments: &[Bytes]| line(name, [key].into_iter().chain(arguments).cloned().collect());
        let checked = |(read, place): (&'static str, &Bytes), expected: &Bytes, write: &'static str, rest: &[Bytes]| {
            let script = Sha1::digest(CHECKED_WRITE).0.map(|byte| format!("{byte:02x}")).concat().into();
            let first = [script, "1".into(), key.clone(), read.into(), place.clone(), expected.clone(), write.into()];
            line("EVALSHA", [&first, rest].concat())
        };
        match (self.kind, self.before.as_deref(), self.after.as_deref()) {
            (Kind::Hash, None, Some(pair @ [_, _])) => single("HSETNX", pair),
            (Kind::Hash, Some([field, old]), Some(pair @ [same, _])) if field == same => {
                checked(("HGET", field), old, "HSET", pair)
            }
            (Kind::Hash, Some(pair @ [field, old]), None) => checked(("HGET", field), old, "HDEL", &pair[..1]),
            (Kind::Set, None, Some(member @ [_])) => single("SADD", member),
            (Kind::Set, Some(member @ [_]), None) => single("SREM", member),
            (Kind::SortedSet, None, Some([member, score])) => {
                single("ZADD", &["NX".into(), checked_score(score)?, member.clone()])
            }
            (Kind::SortedSet, Some([member, old]), Some([same, score])) if member == same => {
                checked(("ZSCORE", member), old, "ZADD", &[checked_score(score)?, member.clone()])
            }
            (Kind::SortedSet, Some(pair @ [member, old]), None) => checked(("ZSCORE", member), old, "ZREM", &pair[..1]),
            (Kind::List, None, Some(value @ [_])) if self.position.is_none() => single("RPUSH", value),
            (Kind::List, Some([old]), Some([value])) => {
                let index = self.index()?;
                checked(("LINDEX", &index), old, "LSET", &[index.clone(), value.clone()])
            }
            (Kind::List, Some([old]), None) => {
                let index = self.index()?;
                let mark = format!("removed by drey {:016x}", RandomState::new().hash_one(&index));
                checked(("LINDEX", &index), old, "LREM", &["1".into(), mark.into()])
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
}

fn checked_score(score: &Bytes) -> Result<Bytes, Error> {
    let is_number = str::from_utf8(score).is_ok_and(|text| text.parse::<f64>().is_ok_and(|score| !score.is_nan()));
    if is_number { Ok(score.clone()) } else { Err(Error::invalid("a score must be a float, such as 2.5")) }
}

fn usage(kind: Kind) -> &'static str {
    match kind {
        Kind::Hash => "an element of a hash is a field and a value, and only its value can change",
        Kind::List => "an element of a list is one value, and a new one has no position: it is added at the end",
        Kind::Set => "an element of a set is one member, which can be added or removed",
        Kind::SortedSet => "an element of a sorted set is a member and a score, and only its score can change",
        Kind::Stream => "an entry of a stream is added as `*` with pairs of field and value, and removed by its id",
        _ => "the elements of this type cannot be edited",
    }
}

fn message_of(error: &[u8]) -> String {
    String::from_utf8_lossy(error.strip_prefix(b"ERR ").unwrap_or(error)).into_owned()
}

fn unreadable() -> Error {
    Error::DataLoss("the reply of the bucket's leader cannot be read: the edit may have been applied".into())
}
