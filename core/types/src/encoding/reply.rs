//! The bytes of a reply. A leader sends them to the node that forwarded a request, and a session
//! keeps them to answer a repeated write.
//!
//! ```text
//! format u8 = 1 | kind u8 | by kind
//! 8    to a get: entry
//! 9    to a get of several keys: count u16 | count x entry
//! 10   a page of a scan: count u16 | count x entry | version u64 | optional view | more u8
//! 11   buckets: count u16 | count x bucket
//! 12   done: nothing
//! 254  too large for the limit of its read: size u64
//! 255  an error: code u8 | text length u16 | text
//! any other kind: the reply to a write, see `machine::writes`
//! ```
//! `machine::reply::entries` describes an entry, and `machine::fields` a bucket and an optional number.
//!
//! Kind 8 also has the later replies, in an entry of version 0: that of a task under the key `-`, and
//! the others under the empty key, as `codec` describes.

use bytes::{BufMut, Bytes};

use crate::codec::{Codec, Cursor, DecodeError, Tagged, tagged};
use crate::encoding::entries::{put_entry, put_plain_entry, take_entry};
use crate::encoding::fields::{put_bucket_info, put_optional, take_bucket_info, take_count, take_optional};
use crate::encoding::writes::{decode_reply, encode_reply};
use crate::error::Error;
use crate::limits::{BUCKETS_PER_GROUP_MAX, ERROR_TEXT_BYTES_MAX, GET_MANY_KEYS_MAX, SCAN_PAGE_ENTRIES_MAX};
use crate::operation::OpResult;
use crate::operation::keyspace::Refusal;
use crate::operation::{BucketInfo, Entry, Page, ReadOp, Reply};
use crate::types::{Version, ViewId};

const FORMAT: u8 = 1;

// Numbers below 8 and from 13 on are for the replies to writes.
const ENTRY: u8 = 8;
const ENTRIES: u8 = 9;
const PAGE: u8 = 10;
const BUCKETS: u8 = 11;
const DONE: u8 = 12;
const TOO_LARGE: u8 = 254;
const ERROR: u8 = 255;

pub const TASK_KEY: &[u8] = b"-";

tagged! {
    Reply {
        0: EntriesAt { version, entries },
        1: KeyHistory(history),
        2: Histories(histories),
        3: Transaction { version, branch },
        4: Keyspace { header, outcome },
        5: KeptError(error),
        6: States(states),
        128: HistoryAwaited { next },
        129: ChangesOnDisk(read),
        130: ReadIndex { index, clock_ms },
    }
}

impl Reply {
    /// Returns the entry that carries a later reply.
    pub fn to_entry(&self) -> Entry {
        let (key, value) = match self {
            Reply::Task(reply) => (TASK_KEY, reply.clone()),
            reply => (&[][..], reply.to_tagged()),
        };
        Entry::plain(Bytes::from_static(key), value, Version(0), None)
    }

    /// Returns the reply that an entry carries, if it is no user's.
    pub fn in_entry(key: &[u8], value: &Bytes, version: Version) -> Option<Result<Reply, DecodeError>> {
        match (key, version) {
            ([], _) => Some(Reply::from_tagged(value.clone())),
            (TASK_KEY, Version(0)) => Some(Ok(Reply::Task(value.clone()))),
            _ => None,
        }
    }
}

/// Appends the bytes of a reply. The text of an error is cut at [`ERROR_TEXT_BYTES_MAX`].
///
/// # Panics
/// On the replies that never leave their node, such as [`Reply::Status`].
pub fn encode(reply: &Result<Reply, Error>, out: &mut Vec<u8>) {
    out.put_u8(FORMAT);
    match reply {
        Ok(Reply::Entry(entry)) => {
            out.put_u8(ENTRY);
            put_entry(entry.as_ref(), out);
        }
        Ok(Reply::Entries(entries)) => {
            out.put_u8(ENTRIES);
            out.put_u16_le(u16::try_from(entries.len()).expect("as many as there were keys"));
            entries.iter().for_each(|entry| put_entry(entry.as_ref(), out));
        }
        Ok(Reply::Page(Page { entries, version, next, more })) => {
            out.put_u8(PAGE);
            out.put_u16_le(u16::try_from(entries.len()).expect("as many as a page has"));
            entries.iter().for_each(|entry| put_entry(Some(entry), out));
            out.put_u64_le(version.0);
            put_optional(next.map(|view| view.number), out);
            out.put_u8(u8::from(*more));
        }
        Ok(Reply::Buckets(buckets)) => {
            out.put_u8(BUCKETS);
            out.put_u16_le(u16::try_from(buckets.len()).expect("as many as a group has"));
            buckets.iter().for_each(|bucket| put_bucket_info(bucket, out));
        }
        Ok(
            reply @ (Reply::EntriesAt { .. }
            | Reply::KeyHistory(_)
            | Reply::Histories(_)
            | Reply::Transaction { .. }
            | Reply::Keyspace { .. }
            | Reply::KeptError(_)
            | Reply::States(_)
            | Reply::Task(_)),
        ) => {
            out.put_u8(ENTRY);
            put_plain_entry(Some(&reply.to_entry()), out);
        }
        Ok(Reply::Done) => out.put_u8(DONE),
        Ok(Reply::TooLarge { bytes, .. }) => {
            out.put_u8(TOO_LARGE);
            out.put_u64_le(*bytes as u64);
        }
        Ok(reply) => encode_reply(reply, out),
        Err(error) => {
            out.put_u8(ERROR);
            put_error(error, out);
        }
    }
}

/// Reads a reply. The buffer must hold nothing else.
pub fn decode(bytes: Bytes) -> Result<Result<Reply, Error>, DecodeError> {
    let mut input = Cursor::new(bytes);
    if input.u8()? != FORMAT {
        return Err(DecodeError::UnknownFormat("unknown format of an answer"));
    }
    let reply = match input.u8()? {
        ENTRY => {
            let entry = take_entry(&mut input)?;
            match entry.as_ref().and_then(|entry| Reply::in_entry(&entry.key, &entry.value, entry.version)) {
                Some(Ok(Reply::HistoryAwaited { .. } | Reply::ChangesOnDisk(_) | Reply::ReadIndex { .. })) => {
                    return Err(DecodeError::Malformed("the reply stays on its node"));
                }
                // Its lists can be longer than a reader takes. That must end neither a link nor a node.
                Some(reply) => reply.map_err(|error| Error::DataLoss(format!("the reply cannot be read: {error}"))),
                None => Ok(Reply::Entry(entry)),
            }
        }
        ENTRIES => {
            let count = take_count(&mut input, GET_MANY_KEYS_MAX, 1)?;
            Ok(Reply::Entries((0..count).map(|_| take_entry(&mut input)).collect::<Result<_, _>>()?))
        }
        PAGE => Ok(Reply::Page(take_page(&mut input)?)),
        BUCKETS => {
            let count = take_count(&mut input, BUCKETS_PER_GROUP_MAX, 1)?;
            Ok(Reply::Buckets((0..count).map(|_| take_bucket_info(&mut input)).collect::<Result<_, _>>()?))
        }
        DONE => Ok(Reply::Done),
        // The requesting shard still has the read.
        TOO_LARGE => Ok(Reply::TooLarge { bytes: input.u64()? as usize, read: Box::new(ReadOp::Members) }),
        ERROR => Err(take_error(&mut input)?),
        kind => Ok(decode_reply(kind, &mut input)?),
    };
    input.finish()?;
    Ok(reply)
}

/// Returns the bytes of a reply without the text of an error, which differs between versions of
/// drey.
pub fn without_text(reply: &[u8]) -> &[u8] {
    match reply {
        [FORMAT, ERROR, _code, _text @ ..] => &reply[..3],
        _ => reply,
    }
}

fn take_page(input: &mut Cursor) -> Result<Page, DecodeError> {
    let count = take_count(input, SCAN_PAGE_ENTRIES_MAX, 1)?;
    let entry =
        |input: &mut Cursor| take_entry(input)?.ok_or(DecodeError::Malformed("a page with an entry that is none"));
    Ok(Page {
        entries: (0..count).map(|_| entry(input)).collect::<Result<_, _>>()?,
        version: Version(input.u64()?),
        next: take_optional(input)?.map(ViewId::here),
        more: input.bool()?,
    })
}

impl Codec for BucketInfo {
    fn put(&self, out: &mut Vec<u8>) {
        put_bucket_info(self, out);
    }

    fn take(input: &mut Cursor, _: usize) -> Result<BucketInfo, DecodeError> {
        take_bucket_info(input)
    }

    fn encoded_len(&self) -> usize {
        let mut bytes = Vec::new();
        put_bucket_info(self, &mut bytes);
        bytes.len()
    }
}

impl Codec for Error {
    fn put(&self, out: &mut Vec<u8>) {
        put_error(self, out);
    }

    fn take(input: &mut Cursor, _: usize) -> Result<Error, DecodeError> {
        take_error(input)
    }

    fn encoded_len(&self) -> usize {
        let mut bytes = Vec::new();
        put_error(self, &mut bytes);
        bytes.len()
    }
}

fn put_error(error: &Error, out: &mut Vec<u8>) {
    let (code, text): (u8, &str) = match error {
        // The explanation is what this node knows of the cause. It is only for callers of this
        // node.
        Error::Explained { error, .. } => return put_error(error, out),
        Error::BucketNotFound(text) => (0, text),
        Error::BucketExists(text) => (1, text),
        Error::InvalidArgument(text) => (2, text),
        Error::ConditionFailed => (3, ""),
        Error::NoLeader => (4, ""),
        Error::NotReady(text) => (5, text),
        Error::OutcomeUnknown => (6, ""),
        Error::SessionExpired => (7, ""),
        Error::Overloaded(text) => (8, text),
        Error::QuotaExceeded(text) => (9, text),
        Error::DeadlineExceeded => (10, ""),
        Error::Compacted(text) => (11, text),
        Error::DataLoss(text) | Error::ReplyLost(text) => (12, text),
        Error::Refused(text) | Error::FutureVersion(text) | Error::NoHistory(text) | Error::Importing(text) => {
            (13, text)
        }
        Error::Keyspace(refusal @ Refusal::TooManyKeys) => (2, refusal.text()),
        Error::Keyspace(refusal @ Refusal::LeaseExists) => (13, refusal.text()),
        Error::Keyspace(refusal @ (Refusal::KeyNotFound | Refusal::LeaseNotFound)) => (14, refusal.text()),
        Error::NotFound(text) => (14, text),
        Error::PermissionDenied(text) => (15, text),
        Error::Unauthenticated(text) => (16, text),
    };
    let mut len = text.len().min(ERROR_TEXT_BYTES_MAX);
    while !text.is_char_boundary(len) {
        len -= 1;
    }
    let text = &text[..len];
    out.put_u8(code);
    out.put_u16_le(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn take_error(input: &mut Cursor) -> Result<Error, DecodeError> {
    let code = input.u8()?;
    let len = usize::from(input.u16()?);
    if len > ERROR_TEXT_BYTES_MAX {
        return Err(DecodeError::Malformed("an error's text is too long"));
    }
    let text = String::from_utf8(input.take(len)?.into())
        .map_err(|_| DecodeError::Malformed("an error's text is not UTF-8"))?;
    let without_text =
        |error: Error| if len == 0 { Ok(error) } else { Err(DecodeError::Malformed("an error with a text too many")) };
    match code {
        0 => Ok(Error::BucketNotFound(text)),
        1 => Ok(Error::BucketExists(text)),
        2 => Ok(Error::InvalidArgument(text).into_specific()),
        3 => without_text(Error::ConditionFailed),
        4 => without_text(Error::NoLeader),
        5 => Ok(Error::NotReady(text)),
        6 => without_text(Error::OutcomeUnknown),
        7 => without_text(Error::SessionExpired),
        8 => Ok(Error::Overloaded(text)),
        9 => Ok(Error::QuotaExceeded(text)),
        10 => without_text(Error::DeadlineExceeded),
        11 => Ok(Error::Compacted(text)),
        12 => Ok(Error::DataLoss(text).into_specific()),
        13 => Ok(Error::Refused(text).into_specific()),
        14 => Ok(Error::NotFound(text).into_specific()),
        15 => Ok(Error::PermissionDenied(text)),
        16 => Ok(Error::Unauthenticated(text)),
        _ => Err(DecodeError::Malformed("unknown code of an error")),
    }
}

/// Smaller replies do not count: the number of pending requests bounds their sum.
pub const LARGE_BYTES_MIN: usize = 4 << 10;

/// Returns the size of the keys and values in a reply, if it is large. It is a part of the format.
pub fn large_bytes(answer: &Result<Reply, Error>) -> Option<usize> {
    let bytes = answer.as_ref().ok()?.returned_bytes();
    (bytes >= LARGE_BYTES_MIN).then_some(bytes)
}

impl Reply {
    /// Returns the size of the keys and values that a write or the page of a scan returns.
    pub fn returned_bytes(&self) -> usize {
        let of_keys = |keys: &[Bytes]| keys.iter().map(Bytes::len).sum::<usize>();
        let of_result = |result: &OpResult| {
            result.entry.as_ref().map_or(0, |entry| entry.key.len() + entry.value.len()) + of_keys(&result.keys)
        };
        match self {
            Reply::Put { previous, .. } | Reply::Delete { previous, .. } => previous.as_ref().map_or(0, Entry::size),
            Reply::Batch { results, .. } | Reply::Txn { results, .. } => results.iter().map(of_result).sum(),
            Reply::DeleteRange { keys, .. } => of_keys(keys),
            Reply::Page(page) => page.entries.iter().map(Entry::size).sum(),
            reply => reply.single_bytes(),
        }
    }
}
