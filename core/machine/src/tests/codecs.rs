//! Each codec decodes what it encoded, refuses all other bytes, and never panics.

use bytes::Bytes;
use drey_types::encoding::reply;
use drey_types::error::Error;
use drey_types::limits::{
    BATCH_BYTES_MAX, BATCH_OPS_MAX, ENTRY_BYTES_MAX, ERROR_TEXT_BYTES_MAX, KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX,
};
use drey_types::name::{BucketName, Key};
use drey_types::operation::{BatchOp, Command, Condition, Transaction, TransactionOp, Write};
use drey_types::{Term, Version};
use proptest::collection::vec;
use proptest::prelude::*;

use super::strategies::{any_command, any_reply};
use super::{create, put};
use crate::entry::{EntryBuilder, EntryCommands, Stamp, stamp_of};
use crate::{Bucket, Meta, ValueRecord};

const STAMP: Stamp = Stamp { clock_ms: 7, walls_ahead_ms: -3, counted_since: Term(5) };

fn encoded(command: &Command) -> Vec<u8> {
    let mut out = Vec::new();
    command.encode(&mut out);
    out
}

/// Damages bytes: overwrites some of them, then changes the length.
fn damage(mut bytes: Vec<u8>, changes: &[(prop::sample::Index, u8)], len: Option<prop::sample::Index>) -> Bytes {
    for (at, byte) in changes {
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] = *byte;
        }
    }
    if let Some(len) = len {
        let len = len.index(bytes.len() + 4);
        bytes.resize(len, 0);
    }
    bytes.into()
}

fn changes() -> impl Strategy<Value = Vec<(prop::sample::Index, u8)>> {
    // Small numbers are more often valid lengths, kinds and flags.
    vec((any::<prop::sample::Index>(), prop_oneof![0u8..8, any::<u8>()]), 0..4)
}

proptest! {
    #[test]
    fn commands_round_trip(command in any_command()) {
        let bytes = encoded(&command);
        prop_assert_eq!(bytes.len(), command.encoded_len());
        prop_assert_eq!(Command::decode(bytes.into()), Ok(command));
    }

    #[test]
    fn the_portions_of_a_command_are_its_bytes(mut command in any_command(), bytes in 1..60_usize, nests in any::<bool>()) {
        if let (Write::Batch { ops }, true) = (&command.write, nests) {
            let ops: Vec<_> = ops.iter().cloned().map(TransactionOp::Op).collect();
            command.write = Write::Transaction(Transaction::new(Vec::new(), ops.clone(), ops));
        }
        let (mut whole, mut joined, mut bookmark) = (Vec::new(), Vec::new(), Default::default());
        command.encode(&mut whole);
        while joined.len() < whole.len() {
            command.encode_portion(joined.len()..joined.len() + bytes, &mut bookmark, &mut joined);
        }
        prop_assert_eq!(joined, whole);
    }

    #[test]
    fn a_damaged_command_is_refused_or_is_another_command(
        command in any_command(), changes in changes(), len in any::<Option<prop::sample::Index>>()
    ) {
        let bytes = damage(encoded(&command), &changes, len);
        if let Ok(read) = Command::decode(bytes.clone()) {
            prop_assert_eq!(encoded(&read), bytes, "each command has only one encoding");
        }
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in vec(any::<u8>(), 0..300)) {
        let bytes = Bytes::from(bytes);
        let _ = Command::decode(bytes.clone());
        let _ = reply::decode(bytes.clone());
        let _ = EntryCommands::new(bytes.clone()).map(|commands| commands.count());
        let _ = Meta::decode(bytes.clone());
        let _ = Bucket::decode(bytes.clone());
        let _ = ValueRecord::decode(bytes);
    }

    #[test]
    fn replies_round_trip(reply in any_reply()) {
        let mut bytes = Vec::new();
        reply::encode(&reply, &mut bytes);
        prop_assert_eq!(reply::decode(bytes.into()), Ok(reply));
    }

    #[test]
    fn a_damaged_reply_is_refused_or_is_another_reply(
        reply in any_reply(), changes in changes(), len in any::<Option<prop::sample::Index>>()
    ) {
        let mut bytes = Vec::new();
        reply::encode(&reply, &mut bytes);
        let bytes = damage(bytes, &changes, len);
        if let Ok(read) = reply::decode(bytes.clone()) {
            let mut again = Vec::new();
            reply::encode(&read, &mut again);
            prop_assert_eq!(again, bytes);
        }
    }

    #[test]
    fn entries_round_trip(
        commands in vec(any_command(), 0..6), (clock_ms, walls_ahead_ms, since) in any::<(u64, i64, u64)>()
    ) {
        let mut builder = EntryBuilder::new();
        for command in &commands {
            let before = builder.len();
            builder.push(command);
            prop_assert_eq!(builder.len(), before + 4 + command.encoded_len());
        }
        prop_assert_eq!(builder.count(), commands.len());
        let stamp = Stamp { clock_ms, walls_ahead_ms, counted_since: Term(since) };
        let payload = Bytes::from(builder.finish(0, stamp));
        prop_assert_eq!(stamp_of(&payload), (clock_ms > 0).then_some(stamp));
        let read = EntryCommands::new(payload).unwrap();
        prop_assert_eq!(read.stamp, stamp);
        let read: Result<Vec<_>, _> = read.collect();
        prop_assert_eq!(read, Ok(commands));
    }

    #[test]
    fn a_damaged_entry_has_as_many_commands_as_its_header_says(
        commands in vec(any_command(), 0..6), changes in changes(), len in any::<Option<prop::sample::Index>>()
    ) {
        let mut builder = EntryBuilder::new();
        commands.iter().for_each(|command| builder.push(command));
        if let Ok(commands) = EntryCommands::new(damage(builder.finish(0, STAMP), &changes, len)) {
            let (said, _) = commands.size_hint();
            prop_assert_eq!(commands.count(), said);
        }
    }

    #[test]
    fn bucket_records_round_trip(
        (created, created_ms, default_ttl_ms, max_bytes, emptied)
            in any::<(u64, u64, Option<u64>, Option<u64>, Option<u64>)>()
    ) {
        let (created_version, emptied_version) = (Version(created), emptied.map(Version));
        let bucket = Bucket { created_version, created_ms, default_ttl_ms, max_bytes, emptied_version };
        prop_assert_eq!(Bucket::decode(bucket.encode()), Ok(bucket));
    }

    #[test]
    fn value_records_round_trip(
        version in any::<u64>(), expiry_ms in any::<Option<u64>>(), value in vec(any::<u8>(), 0..50)
    ) {
        let bytes = ValueRecord::encode(Version(version), expiry_ms, &value);
        let record = ValueRecord::plain(Version(version), expiry_ms, value.into());
        prop_assert_eq!(ValueRecord::decode(bytes), Ok(record));
    }
}

#[test]
fn older_formats_of_entries_and_meta_records_are_read() {
    // Format 1 lacks two fields of the stamp: `walls_ahead_ms` and `counted_since`. Format 2 lacks
    // only the latter.
    for (format, known, lacks) in
        [(1, Stamp { clock_ms: 7, ..Stamp::default() }, 8..24), (2, Stamp { counted_since: Term(0), ..STAMP }, 16..24)]
    {
        let old = |mut bytes: Vec<u8>, clock_at: usize| {
            bytes[0] = format;
            bytes.drain(clock_at + lacks.start..clock_at + lacks.end);
            bytes
        };
        let mut builder = EntryBuilder::new();
        builder.push(&put("b", "k", "v"));
        let entry = old(builder.finish(0, STAMP), 9);
        assert_eq!(stamp_of(&entry), (format > 1).then_some(known));
        let commands = EntryCommands::new(entry.into()).unwrap();
        assert_eq!(commands.stamp, known);
        assert_eq!(commands.collect::<Vec<_>>(), [Ok(put("b", "k", "v"))]);
        let meta = Meta { version: Version(9), stamp: STAMP, configuration: "c".into(), ..Meta::default() };
        let read = Meta::decode(old(meta.encode().to_vec(), 25).into());
        assert_eq!(read, Ok(Meta { stamp: known, ..meta }));
    }
}

#[test]
fn all_commands_behind_a_bad_length_are_errors() {
    let mut builder = EntryBuilder::new();
    builder.push(&put("b", "k", "v"));
    let second = builder.len();
    builder.push(&create("b"));
    builder.push(&create("c"));
    let mut bytes = builder.finish(0, STAMP);
    bytes[second] = 0xff;
    bytes[second + 1] = 0xff;
    let commands: Vec<_> = EntryCommands::new(bytes.into()).unwrap().collect();
    assert_eq!(commands.len(), 3);
    assert_eq!(commands[0], Ok(put("b", "k", "v")));
    assert!(commands[1].is_err() && commands[2].is_err());
}

#[test]
fn the_encoding_of_a_put_does_not_change() {
    let command = Command {
        bucket: BucketName::new("b").unwrap(),
        id: None,
        write: Write::Put {
            key: Key::new("k").unwrap(),
            value: Bytes::from_static(b"value"),
            ttl_ms: None,
            condition: Some(Condition::VersionIs(Version(7))),
            return_previous: true,
        },
    };
    let expected = b"\x01\x02\x18\x01b\x01\x00k\x05\x00\x00\x00value\x00\x07\x00\x00\x00\x00\x00\x00\x00";
    assert_eq!(encoded(&command), expected);
    assert_eq!(Command::decode(Bytes::from_static(expected)), Ok(command));
}

#[test]
fn the_largest_commands_before_format_17_fit_an_entry() {
    use drey_types::small_limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, VALUE_BYTES_MAX};
    let largest = Bytes::from(vec![1; VALUE_BYTES_MAX]);
    let longest = Key::new(vec![b'k'; KEY_BYTES_MAX]).unwrap();
    let name = BucketName::new(vec![b'b'; 128]).unwrap();
    let put = Write::Put {
        key: longest,
        value: largest.clone(),
        ttl_ms: None,
        condition: Some(Condition::ValueIs(largest.slice(..BATCH_BYTES_MAX - VALUE_BYTES_MAX))),
        return_previous: true,
    };
    // The maximum number of operations with the maximum size of a batch.
    let len = BATCH_BYTES_MAX / BATCH_OPS_MAX - 4;
    let op = |at: usize| BatchOp::Put {
        key: Key::new(format!("{at:04}")).unwrap(),
        value: largest.slice(..len),
        ttl_ms: None,
    };
    let batch = Write::Batch { ops: (0..BATCH_OPS_MAX).map(op).collect() };
    for write in [put, batch] {
        let command = Command { bucket: name.clone(), id: None, write };
        assert_eq!((command.validate(), command.format() < 17), (Ok(()), true));
        let mut builder = EntryBuilder::new();
        assert!(builder.fits(&command));
        builder.push(&command);
        assert!(builder.len() <= ENTRY_BYTES_MAX);
        assert_eq!(EntryCommands::new(builder.finish(0, STAMP).into()).unwrap().next(), Some(Ok(command)));
    }
}

#[test]
fn larger_commands_need_format_17_and_can_be_read() {
    let get = |count| Write::Batch { ops: vec![BatchOp::Get { key: Key::new("k").unwrap() }; count] };
    let put = |bytes| BatchOp::Put { key: Key::new("k").unwrap(), value: vec![0; bytes].into(), ttl_ms: None };
    let values = [vec![put((3 << 19) + 1)], vec![put(1 << 20); 2]].map(|ops| Write::Batch { ops });
    for write in [4_097, 65_534, 65_535, 65_536, BATCH_OPS_MAX].map(get).into_iter().chain(values) {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        assert_eq!((command.validate(), command.format()), (Ok(()), 17));
        assert!(Command::decode(encoded(&command).into()) == Ok(command));
    }
}

#[test]
fn commands_over_the_limits_are_refused() {
    let large = Bytes::from(vec![0; VALUE_BYTES_MAX + 1]);
    let refused = |write: Write| {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        matches!(command.validate(), Err(Error::InvalidArgument(_)))
    };
    let key = || Key::new("k").unwrap();
    let put =
        |value: Bytes, ttl_ms, condition| Write::Put { key: key(), value, ttl_ms, condition, return_previous: false };
    assert!(!refused(put(large.slice(1..), None, None)));
    assert!(refused(put(large.clone(), None, None)));
    assert!(!refused(put(Bytes::new(), Some(1), None)) && !refused(put(Bytes::new(), Some(TTL_MS_MAX), None)));
    assert!(refused(put(Bytes::new(), Some(0), None)) && refused(put(Bytes::new(), Some(TTL_MS_MAX + 1), None)));
    assert!(refused(Write::Expire { key: key(), ttl_ms: Some(0), condition: None }));
    assert!(!refused(Write::Expire { key: key(), ttl_ms: None, condition: None }));
    assert!(refused(put(Bytes::new(), None, Some(Condition::ValueIs(large.clone())))));
    assert!(refused(Write::Batch { ops: vec![BatchOp::Get { key: key() }; BATCH_OPS_MAX + 1] }));
    let part = BatchOp::Put { key: key(), value: large.slice(1..), ttl_ms: None };
    assert!(refused(Write::Batch { ops: vec![part; BATCH_BYTES_MAX / VALUE_BYTES_MAX] }), "the keys exceed the limit");
    assert!(refused(Write::Batch { ops: vec![BatchOp::Put { key: key(), value: Bytes::new(), ttl_ms: Some(0) }] }));
    let create = |default_ttl_ms, max_bytes| Write::CreateBucket {
        default_ttl_ms,
        max_bytes,
        if_not_exists: false,
        created_ms: 0,
    };
    assert!(refused(create(Some(0), None)) && !refused(create(Some(1), None)));
    assert!(refused(create(None, Some(0))));
    assert!(!refused(create(None, None)));
}

#[test]
fn a_long_error_is_cut_between_characters() {
    let mut bytes = Vec::new();
    reply::encode(&Err(Error::NotReady("é".repeat(ERROR_TEXT_BYTES_MAX) + "x")), &mut bytes);
    let Ok(Err(Error::NotReady(text))) = reply::decode(bytes.into()) else { panic!("not the error") };
    assert_eq!(text, "é".repeat(ERROR_TEXT_BYTES_MAX / 2));
}
