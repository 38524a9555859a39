//! A drill for the replies that a group keeps, so that it applies no write twice.

use drey_core::limits::{
    FORMER_VALUE_BYTES_MAX, IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_REPLY_BYTES_MAX, SESSION_REPLIES_MAX,
    SESSION_REPLY_BYTES_PER_GROUP_MAX,
};
use drey_core::operation::{BatchOp, Command, Operation, Reply, Write, WriteId};

use super::client::{CHUNK_LEN, DrillClient, Stop, all_served, broken, ensure, key, put};
use crate::workloads::programs::owner;

/// Large or many replies push the oldest ones out. A session or an idempotency key then refuses
/// to repeat that write.
pub(super) fn large_replies(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("large", vec![7; FORMER_VALUE_BYTES_MAX])])?;
    let count = client.batch([BatchOp::Increment { key: key("count"), by: 1 }, BatchOp::Get { key: key("large") }]);
    let applied = match client.rng.chance(500) {
        true => fill_idempotency_keys(client, &count)?,
        false => use_many_idempotency_keys(client)?,
    };
    let applied = applied + fill_session(client, &count)?;
    let counted = client.get("count")?;
    ensure("the right writes were applied", counted == Some(applied.to_string().into()), (counted, applied))
}

/// Two owners use the same idempotency key, and neither reaches the session of the other.
pub(super) fn owners(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, None)?;
    let count = client.batch([BatchOp::Increment { key: key("count"), by: 1 }]);
    let of = |number, id: WriteId| with_id(count.clone(), id.owned_by(owner(number)));
    let keyed = |request| WriteId::from_idempotency_key(b"shared", request);
    let open = Operation::Write(Command::open_session_for(owner(1), client.bucket.clone()));
    let session = WriteId::in_session(opened(client.succeeds(open)?)?, 1, 1);
    for write in [of(1, keyed(b"a")), of(2, keyed(b"b")), of(1, keyed(b"a")), of(1, session), of(1, session)] {
        client.succeeds(write)?;
    }
    client.fails("an idempotency key belongs to one request", of(1, keyed(b"b")), "invalid_argument")?;
    client.fails("a session belongs to one owner", of(2, session), "session_expired")?;
    let counted = client.get("count")?;
    ensure("each write of each owner is applied once", counted == Some("3".into()), counted)
}

/// Returns how often `count` must have been applied.
fn fill_idempotency_keys(client: &mut DrillClient<'_>, count: &Operation) -> Result<u64, Stop> {
    let last = (IDEMPOTENCY_REPLY_BYTES_MAX / FORMER_VALUE_BYTES_MAX) as u64;
    for number in (1..=last).chain([last]) {
        client.succeeds(keyed(count.clone(), &number.to_string(), "count"))?;
    }
    let other = keyed(count.clone(), &last.to_string(), "something else");
    client.fails("an idempotency key belongs to one request", other, "invalid_argument")?;
    client.fails("a key outlasts its reply", keyed(count.clone(), "1", "count"), "reply_lost")?;
    Ok(last)
}

/// Returns how often the counter must have been incremented.
fn use_many_idempotency_keys(client: &mut DrillClient<'_>) -> Result<u64, Stop> {
    let count = client.batch([BatchOp::Increment { key: key("count"), by: 1 }]);
    let count = |number: usize| keyed(count.clone(), &number.to_string(), "count");
    let in_turn = |client: &mut DrillClient<'_>, numbers: [usize; 2]| {
        numbers.into_iter().try_for_each(|number| client.succeeds(count(number)).map(drop))
    };
    in_turn(client, [0, 1])?;
    let others: Vec<usize> = (2..=IDEMPOTENCY_KEYS_MAX).collect();
    for numbers in others.chunks(CHUNK_LEN) {
        all_served(&client.request_all(numbers.iter().copied().map(count))?)?;
    }
    in_turn(client, [IDEMPOTENCY_KEYS_MAX / 2 + 1, 0])?;
    Ok(IDEMPOTENCY_KEYS_MAX as u64 + 1)
}

/// Returns how often `count` must have been applied.
fn fill_session(client: &mut DrillClient<'_>, count: &Operation) -> Result<u64, Stop> {
    let (idle, session) = (open_session(client)?, open_session(client)?);
    let in_session = |session, sequence, first_unacked| {
        with_id(count.clone(), WriteId::in_session(session, sequence, first_unacked))
    };
    client.fails("few writes are unacknowledged", in_session(session, SESSION_REPLIES_MAX + 1, 1), "overloaded")?;
    let last = (SESSION_REPLY_BYTES_PER_GROUP_MAX / FORMER_VALUE_BYTES_MAX) as u64;
    for sequence in 1..=last {
        client.succeeds(in_session(session, sequence, 1))?;
    }
    client.fails("the oldest large reply makes room", in_session(session, 1, 1), "session_expired")?;
    client.succeeds(in_session(session, last, 1))?;
    client.succeeds(in_session(idle, 1, 1))?;
    Ok(last + 1)
}

pub(super) fn open_session(client: &mut DrillClient<'_>) -> Result<u64, Stop> {
    opened(client.succeeds(client.write(Write::OpenSession))?)
}

fn opened(reply: Reply) -> Result<u64, Stop> {
    match reply {
        Reply::SessionOpened { session } => Ok(session),
        reply => Err(broken("a session is opened", reply)),
    }
}

/// Gives a write an idempotency key. `request` stands for its content.
pub(super) fn keyed(write: Operation, key: &str, request: &str) -> Operation {
    with_id(write, WriteId::from_idempotency_key(key.as_bytes(), request.as_bytes()))
}

pub(super) fn with_id(write: Operation, id: WriteId) -> Operation {
    match write {
        Operation::Write(command) => Operation::Write(Command { id: Some(id), ..command }),
        read => read,
    }
}
