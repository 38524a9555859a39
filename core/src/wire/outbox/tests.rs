use drey_types::disk_space::DiskSpaceLevel;
use drey_types::format::{FORMAT, FORMAT_OLDEST};
use drey_types::name::{BucketName, Key};
use drey_types::operation::{BatchOp, Command, Write};
use drey_types::{GroupId, NodeId};

use super::*;
use crate::storage_jobs::SnapshotMeta;
use crate::wire::frame::FrameReader;
use crate::wire::{Body, Envelope};

fn envelope(number: u32) -> Envelope {
    Envelope { group: GroupId(number), body: Body::Transfer { to: NodeId(7) } }
}

fn frames(mut bytes: Bytes) -> Vec<Bytes> {
    let mut frames = Vec::new();
    while let Some(header) = bytes.first_chunk::<{ frame::HEADER_BYTES }>() {
        frames.push(bytes.split_to(frame::HEADER_BYTES + frame::length(header).unwrap()));
    }
    frames
}

#[test]
fn envelopes_come_out_in_order() {
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    assert_eq!(outbox.add(&envelope(1)), Err(SendError::NoLink));
    outbox.up(5, FORMAT);
    for number in 1..=3 {
        outbox.add(&envelope(2 * number)).unwrap();
        outbox.add(&envelope(2 * number + 1)).unwrap();
        outbox.take(&mut bytes);
        let read: Vec<_> =
            frames(bytes.clone().into()).into_iter().map(|frame| reader.receive(frame, &mut Vec::new())).collect();
        assert_eq!(read, [Ok(Some(vec![envelope(2 * number), envelope(2 * number + 1)]))]);
    }
    outbox.take(&mut bytes);
    assert_eq!(bytes, [], "nothing is sent twice");
}

#[test]
fn a_chunk_of_a_snapshot_has_its_own_frame() {
    let chunk = Envelope {
        group: GroupId(2),
        body: Body::SnapshotChunk {
            transfer: 1,
            meta: SnapshotMeta::default(),
            chunk: 0,
            last: false,
            data: Bytes::from_static(b"data"),
        },
    };
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up(5, FORMAT);
    let sent = [envelope(1), envelope(2), chunk.clone(), envelope(3), envelope(4)];
    for envelope in &sent {
        outbox.add(envelope).unwrap();
    }
    outbox.take(&mut bytes);
    let read: Vec<_> = frames(bytes.into())
        .into_iter()
        .map(|frame| reader.receive(frame, &mut Vec::new()).unwrap().unwrap())
        .collect();
    assert_eq!(read, [vec![envelope(1), envelope(2)], vec![chunk], vec![envelope(3), envelope(4)]]);
}

#[test]
fn other_messages_go_between_the_fragments_of_a_large_one() {
    let chunk = |transfer| {
        let (meta, data) = (SnapshotMeta::default(), vec![transfer as u8; FRAME_BYTES_MAX].into());
        let body = Body::SnapshotChunk { transfer, meta, chunk: 0, last: false, data };
        Envelope { group: GroupId(transfer as u32), body }
    };
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up(5, FORMAT_WITH_BOUNDS - 1);
    assert_eq!(outbox.add(&chunk(0)).map(drop), Err(SendError::Unreadable));
    outbox.up(6, FORMAT);
    (1..=3).for_each(|transfer| _ = outbox.add(&chunk(transfer)).unwrap());
    let (mut large, mut turn) = (Vec::new(), 0);
    while outbox.waiting_bytes() > 0 {
        turn += 1;
        outbox.add(&envelope(turn)).unwrap();
        outbox.take(&mut bytes);
        assert!(bytes.len() < 1 << 20);
        // As many are lost as one message has.
        if !(10..43).contains(&turn) {
            let mut read = frames(bytes.clone().into())
                .into_iter()
                .flat_map(|it| reader.receive(it, &mut Vec::new()).unwrap().unwrap());
            assert_eq!(read.next(), Some(envelope(turn)));
            large.extend(read);
        }
    }
    assert!(large == [chunk(3)]);
}

#[test]
fn a_slow_link_sends_only_the_latest_chunk_of_a_group_and_that_once() {
    let chunk = |transfer| {
        let (meta, data) = (SnapshotMeta::default(), vec![7; 5 << 20].into());
        Envelope { group: GroupId(2), body: Body::SnapshotChunk { transfer, meta, chunk: 0, last: false, data } }
    };
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up(5, FORMAT);
    let (mut transfers, mut received) = ([1, 1, 2, 2, 2].into_iter(), Vec::new());
    while transfers.next().is_some_and(|it| outbox.add(&chunk(it)).is_ok()) || outbox.waiting_bytes() > 0 {
        outbox.take(&mut bytes);
        received.extend(
            frames(bytes.clone().into())
                .into_iter()
                .flat_map(|it| reader.receive(it, &mut Vec::new()).unwrap().unwrap()),
        );
    }
    assert!(received == [chunk(2)]);
}

#[test]
fn on_a_full_link_control_messages_leave_at_once_and_flows_take_turns() {
    let chunk = |group, chunk, bytes| {
        let (meta, data) = (SnapshotMeta::default(), vec![7; bytes].into());
        Envelope { group: GroupId(group), body: Body::SnapshotChunk { transfer: 1, meta, chunk, last: false, data } }
    };
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up_with_flow_control(5, FORMAT);
    let mut deliver = |outbox: &mut Outbox, now_ms| {
        let mut sent = Vec::new();
        while outbox.is_due() {
            outbox.take_at(now_ms, &mut bytes);
            sent.extend_from_slice(&bytes);
        }
        assert!(sent.len() < 1 << 20, "{} bytes left at once", sent.len());
        let frames = frames(sent.into()).into_iter();
        let read: Vec<Envelope> = frames.flat_map(|it| reader.receive(it, &mut Vec::new()).unwrap().unwrap()).collect();
        (read, reader.take_acknowledgement(now_ms).map(|(_, sequence)| sequence))
    };
    let large = [0, 1, 2].map(|number| chunk(1, number, 1 << 20));
    large.iter().for_each(|chunk| _ = outbox.add(chunk).unwrap());
    assert!(deliver(&mut outbox, 0).0.is_empty() && outbox.has_fragments());

    outbox.add(&chunk(2, 0, 100)).unwrap();
    outbox.add(&envelope(3)).unwrap();
    let (read, mut acknowledged) = deliver(&mut outbox, 100);
    assert!(read == [envelope(3)]);
    let mut received = Vec::new();
    for now_ms in (200..).step_by(100) {
        let Some(sequence) = acknowledged else { break };
        outbox.acknowledged(sequence, now_ms);
        let (read, next) = deliver(&mut outbox, now_ms + 100);
        received.extend(read);
        acknowledged = next;
    }
    assert!(received[0] == chunk(2, 0, 100) && received[1..] == large);
}

#[test]
fn only_a_link_with_flow_control_dies_of_silence() {
    for (format, is_alive) in [(FORMAT, false), (FORMAT_WITH_FLOW_CONTROL - 1, true)] {
        let mut outbox = Outbox::default();
        outbox.up_with_flow_control(5, format);
        assert_eq!((0..20).all(|_| outbox.check()), is_alive);
    }
}

#[test]
fn a_forwarded_write_arrives_whole_although_it_is_encoded_in_portions() {
    let put = |number| BatchOp::Put { key: Key::new("k").unwrap(), value: vec![number; 99_999].into(), ttl_ms: None };
    let write = Write::Batch { ops: (0..=255).map(put).collect() };
    let command = Command { bucket: BucketName::DEFAULT, id: None, write };
    let sent =
        Envelope { group: GroupId(2), body: Body::Forward { id: 3, deadline_in_ms: 4, command: command.into() } };
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up(5, FORMAT);
    outbox.add_owned(sent.clone()).unwrap();
    let mut received = Vec::new();
    while outbox.waiting_bytes() > 0 {
        outbox.take(&mut bytes);
        received.extend(
            frames(bytes.clone().into())
                .into_iter()
                .flat_map(|it| reader.receive(it, &mut Vec::new()).unwrap().unwrap()),
        );
    }
    assert!(received == [sent]);
}

#[test]
fn no_question_overtakes_a_large_one() {
    let (mut outbox, mut reader, mut bytes) = (Outbox::default(), FrameReader::default(), Vec::new());
    outbox.up(5, FORMAT);
    let sent = [(1, 5 << 20), (2, 1)].map(|(number, size)| Notice::Question(number, vec![7; size].into()));
    sent.iter().for_each(|question| outbox.push_notice(question).unwrap());
    let mut received = Vec::new();
    while outbox.waiting_bytes() > 0 {
        outbox.take(&mut bytes);
        for frame in frames(bytes.clone().into()) {
            reader.receive(frame, &mut received).unwrap();
        }
    }
    assert!(received == sent);
}

#[test]
fn a_broken_link_loses_waiting_frames_and_the_next_one_counts_from_1() {
    let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
    outbox.up(5, FORMAT);
    outbox.add(&envelope(1)).unwrap();
    outbox.down();
    assert_eq!((outbox.is_up(), outbox.waiting_bytes()), (false, 0));
    outbox.up(6, FORMAT);
    outbox.add(&envelope(2)).unwrap();
    outbox.take(&mut bytes);
    let mut alone = Vec::new();
    frame::encode(6, 1, &[envelope(2)], &mut alone);
    assert_eq!(bytes, alone);
}

#[test]
fn an_older_peer_gets_no_message_that_it_cannot_read() {
    let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
    let disk_space = Envelope { group: GroupId(1), body: Body::DiskSpace(DiskSpaceLevel::Low) };
    outbox.up(1, FORMAT_OLDEST);
    assert_eq!(outbox.add(&disk_space), Err(SendError::Unreadable));
    outbox.add(&envelope(1)).unwrap();
    outbox.take(&mut bytes);
    assert_eq!(
        FrameReader::of(FORMAT_OLDEST).receive(bytes.clone().into(), &mut Vec::new()).unwrap(),
        Some(vec![envelope(1)])
    );
    outbox.up(2, FORMAT);
    outbox.add(&disk_space).unwrap();
    outbox.take(&mut bytes);
    assert!(FrameReader::of(FORMAT_OLDEST).receive(bytes.clone().into(), &mut Vec::new()).is_err());
    assert_eq!(FrameReader::default().receive(bytes.clone().into(), &mut Vec::new()).unwrap(), Some(vec![disk_space]));
}

#[test]
fn outbox_and_frames_are_bounded() {
    let mut outbox = Outbox::bounded(100);
    outbox.up(1, FORMAT);
    let accepted = (0..1_000).filter(|&number| outbox.add(&envelope(number)).is_ok()).count();
    assert!((1..100).contains(&accepted), "{accepted}");
    assert_eq!(outbox.add(&envelope(0)), Err(SendError::Full));
    outbox.take(&mut Vec::new());
    assert!(outbox.add(&envelope(0)).is_ok());

    let (mut outbox, mut bytes) = (Outbox::default(), Vec::new());
    outbox.up(1, FORMAT);
    while outbox.add(&envelope(0)).is_ok() {}
    outbox.take(&mut bytes);
    let frames = frames(bytes.into());
    assert_eq!(frames.len(), OUTBOX_BYTES_MAX.div_ceil(FRAME_BYTES_FULL));
    assert!(frames.iter().all(|frame| frame.len() < FRAME_BYTES_MAX));
}
