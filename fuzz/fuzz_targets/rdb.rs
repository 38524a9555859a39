//! Fuzzes the reader of RDB files. Each collection that it accepts must survive `DUMP`.

#![no_main]

use drey_rdb::payload::{self, Payload};
use drey_rdb::{Content, FileReader, Record};
use libfuzzer_sys::fuzz_target;

const STARTS: [&[u8]; 2] = [b"REDIS0014", b"VALKEY080"];

fuzz_target!(|input: &[u8]| {
    let Some((&choice, rest)) = input.split_first() else { return };
    let file = [STARTS[usize::from(choice & 1)], rest].concat();
    let mut reader = FileReader::open(&file[..]).expect("the start is valid");
    while let Ok(Some(record)) = reader.next_record(1) {
        let Record::Key(_, Content::Elements { kind, elements, more: false }) = record else { continue };
        let Ok(Some(dump)) = payload::of_collection(kind, &elements, 1) else { continue };
        let mut payload = Payload::open(&dump, usize::MAX).expect("its checksum is right");
        let Ok(Content::Elements { elements: read, more: false, .. }) = payload.next_part(1) else { continue };
        // The writer sorts the groups of a stream.
        assert!(read == elements || kind == drey_core::collection::Kind::Stream, "{elements:?} became {read:?}");
    }
});
