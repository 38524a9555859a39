//! What the other protocols have stored with a key: its lease, its lock, its flags, and the groups of its stream.

use bytes::{Buf, Bytes};
use drey_client::proto::{ConsumerGroup, KeyFacts, KeyLock};
use drey_core::Error;
use drey_core::collection::Kind;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::keyspace::Query;
use drey_core::operation::keyspace::locks::Behavior;
use drey_core::operation::{KeyValue, ReadMode, ReadOp, Reply};
use drey_node::calls::requests::routed;

use crate::Call;
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::keyspace::Keyspace;
use crate::keyspace::consul::session_uuid;
use crate::programs::{Line, Program};

/// This is room for several hundred groups.
const GROUPS_BYTES_MAX: usize = 64 << 10;

/// Returns the facts about a key. A key that does not exist has none.
pub async fn of_key(call: &Call, mode: ReadMode, bucket: BucketName, key: Key) -> Result<KeyFacts, Error> {
    let mut query = Query::new(KeyRange::of_key(key.as_bytes().clone()));
    query.read.keys_only = true;
    match (Keyspace { call, name: &bucket }).read_unreserved(mode, query, call.left_ms()).await {
        Ok((_, found)) => return Ok(found.entries.first().map(of_key_value).unwrap_or_default()),
        // Only a bucket without history can have streams.
        Err(error) if matches!(error.plain(), Error::NoHistory(_)) => {}
        Err(error) => return Err(error),
    }
    if !is_stream(call, mode, &bucket, &key).await? {
        return Ok(KeyFacts::default());
    }
    let arguments = vec![Bytes::from_static(b"GROUPS"), key.as_bytes().clone()];
    let program = Program {
        lines: vec![Line { name: Bytes::from_static(b"XINFO"), arguments, ..Line::default() }],
        reply_bytes_max: call.reserve_task_reply(GROUPS_BYTES_MAX).await?,
        ..Program::default()
    };
    let report = call.run_program(&bucket, &[], program).await?;
    let groups = report.replies.into_iter().next().and_then(|reply| groups_in(reply.encoded));
    Ok(KeyFacts {
        groups: groups.unwrap_or_default(),
        has_too_many_groups: report.excess_reply_bytes > 0,
        ..KeyFacts::default()
    })
}

/// The read is too small for a large string, and so needs no reservation.
async fn is_stream(call: &Call, mode: ReadMode, bucket: &BucketName, key: &Key) -> Result<bool, Error> {
    let read = ReadOp::get(bucket.clone(), key.clone()).up_to(SMALL_REPLY_BYTES_MAX);
    let operation = routed(call.groups(), mode, read);
    call.authorize(&operation)?;
    let reply = call.backend().request(call.client().id(), operation, call.left_ms()).await?;
    let Reply::Entry(Some(entry)) = reply else { return Ok(false) };
    Ok(entry.collection().is_some_and(|summary| summary.kind == Kind::Stream))
}

fn of_key_value(KeyValue { lease, attributes, .. }: &KeyValue) -> KeyFacts {
    let lock = attributes.lock.map(|behavior| KeyLock {
        session: session_uuid(*lease),
        lock_index: attributes.lock_index,
        is_deleted_with_session: behavior == Behavior::Delete,
    });
    // The lease of a locked key is its session.
    let lease = (*lease != 0 && lock.is_none()).then_some(*lease);
    KeyFacts { lease, lock, flags: attributes.flags, ..KeyFacts::default() }
}

/// Reads the reply to `XINFO GROUPS` in RESP2. Returns None for an error, as after the stream was deleted.
fn groups_in(mut reply: Bytes) -> Option<Vec<ConsumerGroup>> {
    let mut groups = Vec::new();
    for _ in 0..take_length(&mut reply, b'*')? {
        let mut group = ConsumerGroup::default();
        for _ in 0..take_length(&mut reply, b'*')? / 2 {
            let name = take_scalar(&mut reply)?;
            let value = take_scalar(&mut reply)?;
            let number = str::from_utf8(&value).ok().and_then(|text| text.parse().ok());
            match &name[..] {
                b"name" => group.name = value,
                b"consumers" => group.consumers = number?,
                b"pending" => group.pending = number?,
                b"last-delivered-id" => group.last_delivered_id = String::from_utf8_lossy(&value).into_owned(),
                b"lag" => group.lag = number,
                _ => {}
            }
        }
        groups.push(group);
    }
    Some(groups)
}

/// Takes a line that begins with this byte, and returns the rest of it.
fn take_line(reply: &mut Bytes, kind: u8) -> Option<Bytes> {
    let end = reply.windows(2).position(|pair| pair == b"\r\n")?;
    (reply[0] == kind).then(|| reply.split_to(end + 2).slice(1..end))
}

/// A null has no length.
fn take_length(reply: &mut Bytes, kind: u8) -> Option<usize> {
    str::from_utf8(&take_line(reply, kind)?).ok()?.parse().ok()
}

/// Takes a number or a string. A null is empty.
fn take_scalar(reply: &mut Bytes) -> Option<Bytes> {
    if reply.first() != Some(&b'$') {
        return take_line(reply, b':');
    }
    let Some(length) = take_length(reply, b'$') else { return Some(Bytes::new()) };
    if reply.len() < length.checked_add(2)? {
        return None;
    }
    let string = reply.split_to(length);
    reply.advance(2);
    Some(string)
}
