#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use drey_types::operation::Entry;
use proptest::prelude::*;

use super::*;

/// An archive that the first version wrote. It must always be readable.
const VERSION_1: &[u8] = include_bytes!("version-1.archive");

/// An archive before it is written: its buckets with their pages.
type Sample = (Source, Vec<(ArchivedBucket, Vec<Vec<Entry>>)>);

fn entry(key: impl Into<Bytes>, value: impl Into<Bytes>, version: u64, ttl_ms: Option<u64>) -> Entry {
    Entry::plain(key.into(), value.into(), Version(version), ttl_ms)
}

fn bucket(name: &'static str, default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> ArchivedBucket {
    let name = BucketName::new(name).unwrap();
    ArchivedBucket { name, created_ms: 1_000, version: Version(77), default_ttl_ms, max_bytes }
}

fn sample() -> Sample {
    let source = Source { written_ms: 1_798_000_000_000, cluster: "c1".to_owned(), program: "0.1.0".to_owned() };
    let texts = (0..100).map(|number| entry(format!("key-{number:03}"), "the same text ".repeat(5), number, None));
    let buckets = vec![
        (bucket("default", None, None), vec![]),
        (bucket("texts", Some(60_000), Some(1 << 30)), vec![texts.collect(), vec![]]),
        (
            bucket("bytes", None, Some(1)),
            vec![vec![entry(&b"\0"[..], &b""[..], 1, Some(5))], vec![entry(&b"\xff"[..], &b"\xff\0"[..], 2, None)]],
        ),
    ];
    (source, buckets)
}

fn write((source, buckets): &Sample) -> Vec<Bytes> {
    let (mut writer, start) = Writer::start(source);
    let mut blocks = vec![start];
    for (bucket, pages) in buckets {
        blocks.push(writer.bucket(bucket));
        blocks.extend(pages.iter().map(|entries| writer.page(source.written_ms, entries)));
        blocks.push(writer.end_bucket());
    }
    blocks.push(writer.end());
    blocks
}

fn read(archive: &[u8]) -> Result<(Source, Vec<Record>), ArchiveError> {
    let mut reader = Reader::new(archive)?;
    let mut records = Vec::new();
    while let Some(record) = reader.next()? {
        records.push(record);
    }
    assert_eq!(reader.position(), archive.len() as u64);
    Ok((reader.source().clone(), records))
}

fn records((source, buckets): Sample) -> Vec<Record> {
    let mut records = Vec::new();
    for (bucket, pages) in buckets {
        let entries = pages.iter().flatten();
        let bytes = entries.clone().map(|entry| (entry.key.len() + entry.value.len()) as u64).sum();
        let count = Count { keys: entries.count() as u64, bytes };
        records.push(Record::Bucket(bucket));
        records.extend(pages.into_iter().map(|entries| Record::Entries { read_ms: source.written_ms, entries }));
        records.push(Record::EndOfBucket(count));
    }
    records
}

#[test]
fn a_reader_of_records_does_not_lose_a_collection_silently() {
    use drey_types::collection::{Kind, Part};
    let part = Part::new(drey_types::name::Key::new("jobs").unwrap(), Kind::List, vec![vec!["one".into()]]);
    let archive = write(&(sample().0, vec![(bucket("default", None, None), vec![vec![Entry::of_elements(&part)]])]));
    assert!(matches!(read(&archive.concat()), Err(ArchiveError::Newer(_))));
}

#[test]
fn an_archive_is_read_as_it_was_written() {
    let archive = write(&sample()).concat();
    assert_eq!(read(&archive).unwrap(), (sample().0, records(sample())));
    assert!(archive.len() < 3_000, "it is compressed: {}", archive.len());
}

#[test]
fn archives_of_version_1_can_be_read() {
    assert_eq!(read(VERSION_1).unwrap(), (sample().0, records(sample())));
}

#[test]
fn damage_is_noticed_wherever_it_is() {
    let archive = write(&sample()).concat();
    for at in 0..archive.len() {
        let mut damaged = archive.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(read(&damaged).is_err(), "byte {at}");
        let error = read(&archive[..at]).expect_err("it is cut").to_string();
        assert!(error.contains(if at < MAGIC.len() { "not an archive" } else { "incomplete" }), "{at}: {error}");
    }
    let error = read(&[&archive[..], b"x"].concat()).unwrap_err();
    assert!(error.to_string().contains("more bytes follow"), "{error}");
}

#[test]
fn no_block_can_be_missing_repeated_or_moved() {
    let blocks = write(&sample());
    for at in 1..blocks.len() {
        let mut missing = blocks.clone();
        missing.remove(at);
        assert!(read(&missing.concat()).is_err(), "block {at} is missing");
        let mut repeated = blocks.clone();
        repeated.insert(at, blocks[at].clone());
        assert!(read(&repeated.concat()).is_err(), "block {at} is repeated");
        let mut moved = blocks.clone();
        moved.swap(at, at - 1);
        assert!(read(&moved.concat()).is_err(), "block {at} comes too early");
    }
}

#[test]
fn newer_archives_are_refused_unless_the_new_blocks_can_be_skipped() {
    let (header, mut sum) = header();
    let mut block = |kind: u8, payload: &[u8]| {
        let start = [&(payload.len() as u32).to_le_bytes()[..], &[kind, UNCOMPRESSED, 0, 0]].concat();
        sum = checksum(sum, &start, payload);
        [&start, &sum.to_le_bytes()[..], payload].concat()
    };
    let source = block(SOURCE, b"\x01\0\0\0\0\0\0\0\0\0and fields of a later version");
    let skipped = block(OPTIONAL, b"something new");
    let end = block(END, &[0; 8]);
    assert_eq!(read(&[&header[..], &source, &skipped, &end].concat()).unwrap().1, []);
    let archive = [&header[..], &source, &skipped, &end, &block(100, b"")].concat();
    let unknown = [&archive[..archive.len() - 16 - end.len()], &archive[archive.len() - 16..]].concat();
    assert!(matches!(read(&unknown), Err(ArchiveError::Damaged { .. })), "its checksum follows another block");
    let mut later = header;
    later[8] = 2;
    assert!(matches!(read(&later), Err(ArchiveError::Newer(_))));
}

proptest! {
    #[test]
    fn no_bytes_make_the_reader_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let (header, mut sum) = header();
        prop_assert!(read(&bytes).is_err());
        // With a correct checksum, the reader examines the payload.
        let mut archive = header.to_vec();
        for (kind, payload) in [(SOURCE, &[0; 10][..]), (BUCKET, b"\0\x01b0123456701234567"), (ENTRIES, &bytes)] {
            let start = [&(payload.len() as u32).to_le_bytes()[..], &[kind, LZ4 & bytes.len() as u8, 0, 0]].concat();
            sum = checksum(sum, &start, payload);
            archive.extend([&start, &sum.to_le_bytes()[..], payload].concat());
        }
        prop_assert!(read(&archive).is_err());
    }
}
