//! Round trips and damaged input. `.ci/acceptance/redis-files` has the files of real servers.

use std::io::Cursor;

use bytes::Bytes;
use drey_core::collection::stream::Id;
use drey_core::collection::{Element, Kind};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use crate::format::CHECKSUM;
use crate::input::{Room, text};
use crate::packs::{Listpack, Pack};
use crate::payload::{self, Payload};
use crate::{Content, Dialect, Error, FileReader, FileWriter, Record, ValueWriter};

const NOW_MS: u64 = 1_800_000_000_000;

fn string() -> impl Strategy<Value = Bytes> {
    let long = (any::<u8>(), 60..5_000_usize).prop_map(|(byte, len)| vec![byte; len]);
    prop_oneof![9 => vec(any::<u8>(), 0..4), 1 => long].prop_map(Bytes::from)
}

fn stream() -> impl Strategy<Value = Vec<Element>> {
    let fields = vec((0..2_u8, string()), 1..3);
    btree_map(prop_oneof![1..500_u128, 1..u128::MAX], fields, 0..130).prop_map(|entries| {
        let ids: Vec<Bytes> = entries.keys().map(|id| Id(*id).to_string().into()).collect();
        let last = ids.last().cloned().unwrap_or("7-7".into());
        let entry = |(id, fields): (&Bytes, Vec<(u8, Bytes)>)| {
            [id.clone()].into_iter().chain(fields.into_iter().flat_map(|(name, value)| [text(name), value])).collect()
        };
        let words = |line: &str| line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Element>();
        let mut elements: Vec<Element> = ids.iter().zip(entries.into_values()).map(entry).collect();
        elements.push(vec!["state".into(), last, text(1_000), "0-1".into()]);
        elements.extend(["group g 0-5 -1", "consumer g c 8 -1", "pending g 0-3 c 6 2", "group h 0-0 4"].map(words));
        elements
    })
}

fn collection() -> impl Strategy<Value = (Kind, Vec<Element>)> {
    let single = || vec(string().prop_map(|string| vec![string]), 1..300);
    let field = (string(), string(), option::of(1..1_u64 << 40));
    let field = field.prop_map(|(name, value, ttl_ms)| [name, value].into_iter().chain(ttl_ms.map(text)).collect());
    let score = prop_oneof![Just("-inf"), Just("0.1"), Just("3"), Just("1e300")];
    prop_oneof![
        (Just(Kind::List), single()),
        (Just(Kind::Set), single()),
        (Just(Kind::Hash), vec(field, 1..50)),
        (Just(Kind::SortedSet), vec((string(), score).prop_map(|(member, score)| vec![member, score.into()]), 1..50)),
        (Just(Kind::Stream), stream()),
    ]
}

fn file_of(kind: Kind, elements: &[Element], dialect: Dialect) -> Vec<u8> {
    let (mut file, mut value) =
        (FileWriter::new(Vec::new(), dialect), ValueWriter::new(kind, dialect, Cursor::new(Vec::new())));
    let (first, second) = elements.split_at(elements.len() / 2);
    value.add(first, true, NOW_MS).and_then(|()| value.add(second, false, NOW_MS)).unwrap();
    file.database(3).and_then(|()| file.collection(b"key", value, Some(NOW_MS + 5))).unwrap();
    file.finish().unwrap()
}

fn read(file: &[u8]) -> Result<Vec<Record>, Error> {
    let mut reader = FileReader::open(file)?;
    std::iter::from_fn(|| reader.next_record(NOW_MS).transpose()).collect()
}

proptest! {
    #![proptest_config(Config { cases: 60, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_collection_returns_from_a_file_and_from_a_payload((kind, elements) in collection()) {
        let whole = Content::Elements { kind, elements: elements.clone(), more: false };
        for dialect in [Dialect::Redis74, Dialect::Valkey9] {
            let records = read(&file_of(kind, &elements, dialect))?;
            let [Record::Key(key, content)] = &records[..] else { panic!("{records:?}") };
            prop_assert_eq!((key.database, key.expires_ms, content), (3, Some(NOW_MS as i64 + 5), &whole));
        }
        let payload = payload::of_collection(kind, &elements, NOW_MS)?.unwrap();
        prop_assert_eq!(Payload::open(&payload, 1 << 24).unwrap().next_part(NOW_MS)?, whole);
    }

    #[test]
    fn a_cut_or_a_flipped_bit_is_noticed((kind, elements) in collection(), places in vec(any::<usize>(), 8)) {
        let file = file_of(kind, &elements, Dialect::Redis74);
        for place in places {
            prop_assert!(matches!(read(&file[..place % file.len()]), Err(Error::Cut)));
            let mut damaged = file.clone();
            damaged[place / 8 % file.len()] ^= 1 << (place % 8);
            prop_assert!(read(&damaged).is_err());
        }
    }
}

#[test]
fn a_large_collection_comes_in_parts_and_a_bitmap_as_a_string() {
    let list = vec![vec![Bytes::from(vec![1; 100_000])]; 4];
    let parts = read(&file_of(Kind::List, &list, Dialect::Redis6)).unwrap().into_iter().map(|record| match record {
        Record::Key(_, Content::Elements { elements, more, .. }) => (elements.len(), more),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(parts), [(3, true), (1, false)]);
    let chunks = [vec![text(1), "a".into()], vec![text(4), "b".into()]];
    let records = read(&file_of(Kind::Bitmap, &chunks, Dialect::Redis6)).unwrap();
    assert!(matches!(&records[..], [Record::Key(_, Content::String(value))] if value == "\0a\0\0b"), "{records:?}");
}

#[test]
fn the_items_of_a_listpack_keep_their_sizes_at_each_border() {
    let strings = [125, 126, 16_377, 16_378, 16_379, 2_097_146].map(|len| Bytes::from(vec![b'x'; len]));
    for has_former_sizes in [false, true] {
        let mut pack = Listpack::new(has_former_sizes);
        strings.iter().for_each(|string| pack.put_string(string));
        let items = Pack::Listpack.items(pack.finish(Listpack::new(false)).into(), &mut Room(1 << 20)).unwrap();
        assert_eq!(items, strings);
    }
}

#[test]
fn a_newer_file_names_its_version() {
    for (file, words) in [("REDIS0099", "version 99"), ("VALKEY081", "version 81"), ("REDIS0012\x64\x01k", "type 100")]
    {
        assert!(read(file.as_bytes()).unwrap_err().to_string().contains(words), "{file}");
    }
}

fn libraries(body: &[u8]) -> Result<Vec<Bytes>, Error> {
    let rest = [body, &[11, 0]].concat();
    Payload::open(&[&rest[..], &CHECKSUM.checksum(&rest).to_le_bytes()].concat(), 1_000).unwrap().libraries()
}

#[test]
fn libraries_are_read_in_each_form_of_a_string() {
    let written = payload::of_libraries([&b"one"[..], &[7; 70_000]].into_iter());
    assert_eq!(Payload::open(&written, 80_000).unwrap().libraries().unwrap(), [&b"one"[..], &[7; 70_000]]);
    let forms = b"\xf5\x01a\xf5\x40\x01b\xf5\xc3\x06\x0c\x01ab\xe0\x01\x01\xf5\xc1\xff\xfe";
    assert_eq!(libraries(forms).unwrap(), ["a", "b", "abababababab", "-257"]);
}

#[test]
fn a_wrong_payload_is_refused() {
    assert!(Payload::open(&payload::of_string(b"a")[2..], 1_000).is_none());
    assert!(matches!(libraries(b"\x00\x01a"), Err(Error::Unknown(_))));
    assert!(matches!(libraries(b"\xf5\xc3\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff"), Err(Error::TooLarge)));
    assert!(matches!(libraries(b"\xf5\x02a"), Err(Error::Cut)));
    // It refers to before the start, and is longer than it says.
    for body in [&b"\xf5\xc3\x02\x03\x20\x00"[..], b"\xf5\xc3\x04\x02\x00a\x20\x00"] {
        assert!(matches!(libraries(body), Err(Error::Damaged(_))), "{body:?}");
    }
}
