//! The byte format of a read that a replica sends to its leader because it is behind.
//!
//! ```text
//! [17 u8 | the limit of its reply u64, from format 18 on] | kind u8 | by kind:
//! get       bucket | key
//! get many  bucket | count u16 | count x key
//! scan      bucket | flags u8 | [start length u16 | start] | [end length u16 | end] | limit u64
//! next      view u64
//! end       view u64
//! list      prefix, to the end
//! describe  bucket
//! extended  bucket | the read, as `codec` describes
//! members   nothing
//! bucket: length u8 | name; key: length u16 | key
//! ```
//! Numbers are little-endian. Fields in brackets are present when their flag is set. Unknown flags
//! are refused. A view is one of the receiver's.

use bytes::{BufMut, Bytes};
use drey_types::ViewId;
use drey_types::codec::{Codec, Cursor, DecodeError, known_flags};
use drey_types::encoding::fields::{put_key, take_bucket, take_key};
use drey_types::limits::GET_MANY_KEYS_MAX;
use drey_types::name::{Key, KeyRange};
use drey_types::operation::ReadOp;
use drey_types::operation::keyspace::KeyspaceRead;

use super::extended_read::ExtendedRead;

const GET: u8 = 0;
const GET_MANY: u8 = 1;
const SCAN: u8 = 2;
const SCAN_NEXT: u8 = 3;
const SCAN_END: u8 = 4;
const LIST: u8 = 5;
const DESCRIBE: u8 = 6;
const EXTENDED: u8 = 7;
const MEMBERS: u8 = 16;
const LIMIT: u8 = 17;

const HAS_START: u8 = 1;
const HAS_END: u8 = 1 << 1;
const REVERSE: u8 = 1 << 2;
const KEYS_ONLY: u8 = 1 << 3;

const STAYS: DecodeError = DecodeError::Malformed("changes stay on their node");

/// The maximum size of a read that is sent to another node, in bytes. Servers accept no larger
/// ones.
pub(super) const READ_BYTES_MAX: usize = 4 << 20;

/// Whether a read is small enough to be sent to another node.
pub(crate) fn can_carry(op: &ReadOp) -> bool {
    let bytes = |key: &Key| 2 + key.as_bytes().len();
    match op {
        ReadOp::Keyspace { read, .. } if stays(read) => false,
        ReadOp::GetMany { keys, .. } => {
            keys.len() <= GET_MANY_KEYS_MAX && keys.iter().map(bytes).sum::<usize>() < READ_BYTES_MAX - 256
        }
        ReadOp::ListBuckets { prefix } => prefix.len() < READ_BYTES_MAX,
        // Every node has the changes itself.
        ReadOp::Changes { .. } | ReadOp::ChangesEnd | ReadOp::StoredChanges(_) => false,
        // The reads of its batch travel in its place.
        ReadOp::ReadIndex => false,
        // Their substitutes travel in their place.
        ReadOp::Outlines { .. } | ReadOp::Count { .. } => false,
        // Only a decoder knows all its limits, such as the depth of a transaction.
        op => ExtendedRead::split(op).is_none_or(|(_, read)| {
            read.encoded_len() < READ_BYTES_MAX - 260 && ExtendedRead::from_bytes(read.to_bytes()).is_ok()
        }),
    }
}

fn stays(read: &KeyspaceRead) -> bool {
    matches!(read, KeyspaceRead::Events(_) | KeyspaceRead::Wake(_) | KeyspaceRead::StoredEvents(_))
}

/// Appends the encoding of a read that [`can_carry`] accepts.
pub(super) fn encode(op: &ReadOp, out: &mut Vec<u8>) {
    // The requesting node has reserved only so much, and its reservations also bound the memory of the leader.
    if let Some(bytes_max) = op.bytes_max() {
        out.put_u8(LIMIT);
        out.put_u64_le(bytes_max as u64);
    }
    match op {
        ReadOp::Get { bucket, key, .. } => {
            out.put_u8(GET);
            bucket.put(out);
            put_key(key, out);
        }
        ReadOp::GetMany { bucket, keys, .. } => {
            out.put_u8(GET_MANY);
            bucket.put(out);
            out.put_u16_le(keys.len() as u16);
            keys.iter().for_each(|key| put_key(key, out));
        }
        ReadOp::Scan { bucket, range, limit, reverse, keys_only } => {
            out.put_u8(SCAN);
            bucket.put(out);
            let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
            out.put_u8(
                flag(range.start.is_some(), HAS_START)
                    | flag(range.end.is_some(), HAS_END)
                    | flag(*reverse, REVERSE)
                    | flag(*keys_only, KEYS_ONLY),
            );
            for bound in [&range.start, &range.end].into_iter().flatten() {
                out.put_u16_le(bound.len() as u16);
                out.put_slice(bound);
            }
            out.put_u64_le(*limit);
        }
        ReadOp::ScanNext { view } => {
            out.put_u8(SCAN_NEXT);
            out.put_u64_le(view.number);
        }
        ReadOp::ScanEnd { view } => {
            out.put_u8(SCAN_END);
            out.put_u64_le(view.number);
        }
        ReadOp::ListBuckets { prefix } => {
            out.put_u8(LIST);
            out.put_slice(prefix.as_bytes());
        }
        ReadOp::DescribeBucket { bucket } => {
            out.put_u8(DESCRIBE);
            bucket.put(out);
        }
        ReadOp::Members => out.put_u8(MEMBERS),
        ReadOp::GetAt { .. }
        | ReadOp::ScanAt { .. }
        | ReadOp::KeyHistory { .. }
        | ReadOp::Histories { .. }
        | ReadOp::Export { .. }
        | ReadOp::Functions { .. }
        | ReadOp::Protected { .. }
        | ReadOp::Imports { .. }
        | ReadOp::Policies { .. }
        | ReadOp::Growing { .. }
        | ReadOp::States { .. }
        | ReadOp::KeptReply { .. }
        | ReadOp::Elements { .. }
        | ReadOp::Keyspace { .. } => {
            let (bucket, read) = ExtendedRead::split(op).expect("it is an extended read");
            out.put_u8(EXTENDED);
            bucket.put(out);
            read.put(out);
        }
        ReadOp::Changes { .. }
        | ReadOp::ChangesEnd
        | ReadOp::ReadIndex
        | ReadOp::StoredChanges(_)
        | ReadOp::Outlines { .. }
        | ReadOp::Count { .. } => {
            unreachable!("`can_carry` excludes them")
        }
    }
}

/// Decodes a read that fills the whole buffer.
pub(super) fn decode(bytes: Bytes) -> Result<ReadOp, DecodeError> {
    let has_limit = bytes.first() == Some(&LIMIT);
    let mut input = Cursor::new(bytes);
    let limit = has_limit.then(|| input.u8().and_then(|_| input.u64())).transpose()?;
    let op = match input.u8()? {
        GET => ReadOp::get(take_bucket(&mut input)?, take_key(&mut input)?),
        GET_MANY => {
            let bucket = take_bucket(&mut input)?;
            let count = usize::from(input.u16()?);
            // A key has at least 3 bytes. So a wrong count cannot allocate much.
            if count > GET_MANY_KEYS_MAX || count * 3 > input.remaining() {
                return Err(DecodeError::Malformed("a bad count of keys"));
            }
            ReadOp::get_many(bucket, (0..count).map(|_| take_key(&mut input)).collect::<Result<_, _>>()?)
        }
        SCAN => {
            let bucket = take_bucket(&mut input)?;
            let flags = known_flags(input.u8()?, HAS_START | HAS_END | REVERSE | KEYS_ONLY)?;
            let start = take_bound(&mut input, flags & HAS_START != 0)?;
            let end = take_bound(&mut input, flags & HAS_END != 0)?;
            let range = KeyRange::new(start, end).map_err(|_| DecodeError::Malformed("a bad range"))?;
            let (reverse, keys_only) = (flags & REVERSE != 0, flags & KEYS_ONLY != 0);
            ReadOp::Scan { bucket, range, limit: input.u64()?, reverse, keys_only }
        }
        SCAN_NEXT => ReadOp::ScanNext { view: ViewId::here(input.u64()?) },
        SCAN_END => ReadOp::ScanEnd { view: ViewId::here(input.u64()?) },
        LIST => {
            let prefix = input.take(input.remaining())?;
            let prefix = String::from_utf8(prefix.into()).map_err(|_| DecodeError::Malformed("a name is not UTF-8"))?;
            ReadOp::ListBuckets { prefix }
        }
        DESCRIBE => ReadOp::DescribeBucket { bucket: take_bucket(&mut input)? },
        EXTENDED => match (take_bucket(&mut input)?, ExtendedRead::take(&mut input, 0)?) {
            (_, ExtendedRead::Changes { .. }) => return Err(STAYS),
            (_, ExtendedRead::Keyspace(read)) if stays(&read) => return Err(STAYS),
            (bucket, read) => read.of(bucket),
        },
        MEMBERS => ReadOp::Members,
        _ => return Err(DecodeError::Malformed("unknown kind of read")),
    };
    input.finish()?;
    let Some(limit) = limit else { return Ok(op) };
    let op = op.up_to(usize::try_from(limit).unwrap_or(usize::MAX));
    op.bytes_max().map(|_| op).ok_or(DecodeError::Malformed("a limit on a read that takes none"))
}

fn take_bound(input: &mut Cursor, present: bool) -> Result<Option<Bytes>, DecodeError> {
    if !present {
        return Ok(None);
    }
    let length = usize::from(input.u16()?);
    input.take(length).map(Some)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use drey_types::name::BucketName;

    #[test]
    fn reads_decode_as_encoded_unless_they_are_cut_short() {
        let bucket = BucketName::new("orders").unwrap();
        let key = |text: &'static str| Key::new(text.as_bytes()).unwrap();
        let range = KeyRange::new(Some("b".into()), Some("d".into())).unwrap();
        let to_end = KeyRange::new(None, Some("d".into())).unwrap();
        let scan =
            |range, reverse, keys_only| ReadOp::Scan { bucket: bucket.clone(), range, limit: 7, reverse, keys_only };
        let ops = [
            ReadOp::get(bucket.clone(), key("k")),
            ReadOp::Get { bucket: bucket.clone(), key: key("k"), bytes_max: 9 },
            ReadOp::get_many(bucket.clone(), vec![key("a"), key("bc")]),
            ReadOp::get_many(bucket.clone(), vec![]),
            scan(range, true, false),
            scan(to_end, false, true),
            scan(KeyRange::default(), false, false),
            ReadOp::ScanNext { view: ViewId::here(5) },
            ReadOp::ScanEnd { view: ViewId::here(6) },
            ReadOp::DescribeBucket { bucket: bucket.clone() },
            ReadOp::Members,
            ReadOp::ListBuckets { prefix: "or".into() },
        ];
        for op in ops {
            let mut bytes = Vec::new();
            encode(&op, &mut bytes);
            let bytes = Bytes::from(bytes);
            assert_eq!(decode(bytes.clone()).as_ref(), Ok(&op));
            for length in 0..bytes.len() {
                assert_ne!(decode(bytes.slice(..length)).as_ref(), Ok(&op));
            }
        }
    }

    #[test]
    fn invalid_reads_are_refused() {
        let bad: [&[u8]; 6] = [
            &[],
            &[9],
            &[MEMBERS, 0],
            &[SCAN, 1, b'x', 1 << 4, 0, 0, 0, 0, 0, 0, 0, 0],
            // 65,535 keys without any bytes, then a list with half a letter.
            &[GET_MANY, 1, b'x', 0xff, 0xff],
            &[LIST, 0xc3],
        ];
        for bytes in bad {
            assert!(decode(Bytes::from_static(bytes)).is_err(), "{bytes:?}");
        }
    }
}
