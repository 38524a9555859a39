//! drey's encoding of Raft's messages has prost's bytes, and no bytes exhaust its decoder's stack.

pub(crate) mod schema;

use bytes::Bytes;
use drey_core::NodeId;
use drey_core::raft::{Configuration, Message, MessageKind, describe_change};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;
use raft::eraftpb::MessageType;

/// Draws numbers of each encoded length, and often the default.
fn number() -> impl Strategy<Value = u64> + Clone {
    (any::<u64>(), 0..80_u32).prop_map(|(number, shift)| number.checked_shr(shift).unwrap_or(0))
}

fn payload() -> impl Strategy<Value = Bytes> {
    prop_oneof![vec(any::<u8>(), 0..3), vec(any::<u8>(), 120..140)].prop_map(Bytes::from)
}

prop_compose! {
    fn entry()(
        entry_type in 0..3, term in number(), index in number(), data in payload(), sync_log: bool, context in payload(),
    ) -> schema::Entry {
        schema::Entry { entry_type, term, index, data, sync_log, context }
    }
}

prop_compose! {
    fn configuration()(
        [voters, learners, voters_outgoing, learners_next] in prop::array::uniform4(vec(number(), 0..4)),
        auto_leave: bool,
    ) -> schema::ConfState {
        schema::ConfState { voters, learners, voters_outgoing, learners_next, auto_leave }
    }
}

prop_compose! {
    fn snapshot()(
        data in payload(), metadata in option::of((option::of(configuration()), number(), number())),
    ) -> schema::Snapshot {
        let metadata = metadata.map(|(conf_state, index, term)| schema::SnapshotMetadata { conf_state, index, term });
        schema::Snapshot { data, metadata }
    }
}

prop_compose! {
    fn message()(
        msg_type in 0..19,
        [to, from, term, log_term, index, commit] in prop::array::uniform6(number()),
        [reject_hint, request_snapshot, deprecated_priority, commit_term, priority] in prop::array::uniform5(number()),
        entries in vec(entry(), 0..3),
        snapshot in option::of(snapshot()),
        reject: bool,
        context in payload(),
    ) -> schema::Message {
        let priority = priority.cast_signed();
        schema::Message {
            msg_type, to, from, term, log_term, index, entries, commit, snapshot, reject, reject_hint, context,
            request_snapshot, deprecated_priority, commit_term, priority,
        }
    }
}

/// Fields with the number 20, one of each wire type.
const UNKNOWN_FIELDS: &[u8] = b"\xa0\x01\x07\xa1\x0112345678\xa2\x01\x02ab\xa5\x011234";

proptest! {
    #[test]
    fn messages_have_the_bytes_of_earlier_releases(message in message()) {
        let bytes = message.encode_to_vec();
        let decoded = Message::decode([UNKNOWN_FIELDS, &bytes].concat().into()).expect("it is a message");
        let mut encoded = Vec::new();
        decoded.encode(&mut encoded);
        prop_assert_eq!(decoded.encoded_len(), bytes.len());
        prop_assert_eq!(encoded, bytes);
    }

    #[test]
    fn a_message_that_is_cut_short_decodes_as_with_prost(message in message(), end: prop::sample::Index) {
        let bytes = Bytes::from(message.encode_to_vec());
        let bytes = bytes.slice(..end.index(bytes.len() + 1));
        prop_assert_eq!(Message::decode(bytes.clone()).is_ok(), schema::Message::decode(bytes).is_ok());
    }
}

#[test]
fn a_configuration_is_stored_with_packed_lists() {
    let stored = Configuration::of([NodeId(300), NodeId(1)]).encode();
    assert_eq!(stored, b"\x0a\x03\x01\xac\x02"[..]);
    assert_eq!(Configuration::decode(b"\x08\x01\x08\xac\x02").expect("lists may be unpacked").encode(), stored);
}

#[test]
fn changes_of_both_types_are_read() {
    assert_eq!(describe_change(1, b"\x08\x09\x10\x02\x18\x04"), "node 4 learns");
    assert_eq!(describe_change(2, b"\x08\x02\x12\x02\x10\x04\x12\x04\x08\x01\x10\x01"), "node 4 votes, node 1 goes");
}

#[test]
fn unknown_types_make_a_message_foreign() {
    let append = MessageType::MsgAppend as i32;
    let entries = vec![schema::Entry { entry_type: 3, ..Default::default() }];
    for message in [
        schema::Message { msg_type: 19, ..Default::default() },
        schema::Message { msg_type: -1, ..Default::default() },
        schema::Message { msg_type: append, entries, ..Default::default() },
    ] {
        let decoded = Message::decode(message.encode_to_vec().into()).expect("it is a message");
        assert_eq!(decoded.kind(), MessageKind::Foreign);
    }
}

/// Returns groups of the unknown field 15, nested far deeper than any stack.
fn nested_groups() -> Vec<u8> {
    const DEPTH: usize = 500_000;
    [vec![15 << 3 | 3; DEPTH], vec![15 << 3 | 4; DEPTH]].concat()
}

fn within(field: u32, content: &Vec<u8>) -> Vec<u8> {
    let mut outer = Vec::new();
    prost::encoding::bytes::encode(field, content, &mut outer);
    outer
}

#[test]
fn nested_groups_are_refused_at_each_level_of_a_message() {
    let paths: [&[u32]; 5] = [&[], &[7], &[9], &[9, 2], &[9, 2, 1]];
    for path in paths {
        let bytes = path.iter().rev().fold(nested_groups(), |content, field| within(*field, &content));
        assert_eq!(Message::decode(bytes.into()), Err("a Raft message that is no protobuf"), "{path:?}");
    }
}

/// Stores, snapshots and logs have configurations, and logs and backups have their changes.
#[test]
fn nested_groups_are_refused_in_stored_bytes() {
    assert_eq!(Configuration::decode(&nested_groups()), Err("a configuration that is no protobuf"));
    for (kind, data) in [(1, nested_groups()), (2, nested_groups()), (2, within(2, &nested_groups()))] {
        assert_eq!(describe_change(kind, &data), "a change of the configuration that cannot be read");
    }
}
