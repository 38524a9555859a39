//! A drill for the replies that a group keeps, so that it applies no write twice.

use drey_core::limits::{
    IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_REPLY_BYTES_MAX, SESSION_REPLIES_MAX, SESSION_REPLY_BYTES_PER_GROUP_MAX,
    VALUE_BYTES_MAX,
};
use drey_core::operation::{BatchOp, Command, Operation, Reply, Write, WriteId};

use super::driller::{Driller, Stop, all_served, broken, ensure, key, put};

/// How many writes are sent at once.
const AT_ONCE: usize = 500;

/// Large or many replies push the oldest ones out. A session then refuses its writes, but an
/// idempotency key is forgotten.
pub(super) fn large_replies(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    driller.apply([put("large", vec![7; VALUE_BYTES_MAX])])?;
    let count = driller.batch([BatchOp::Increment { key: key("count"), by: 1 }, BatchOp::Get { key: key("large") }]);
    let applied = match driller.rng.below(3) {
        0 => fill_idempotency_keys(driller, &count)?,
        1 => fill_session(driller, &count)?,
        _ => use_many_idempotency_keys(driller)?,
    };
    let counted = driller.get("count")?;
    ensure("the right writes were applied", counted == Some(applied.to_string().into()), (counted, applied))
}

/// Returns how often `count` must have been applied.
fn fill_idempotency_keys(driller: &mut Driller<'_>, count: &Operation) -> Result<u64, Stop> {
    let last = (IDEMPOTENCY_REPLY_BYTES_MAX / VALUE_BYTES_MAX) as u64;
    for number in (1..=last).chain([last, 1]) {
        driller.succeeds(keyed(count.clone(), &number.to_string(), "count"))?;
    }
    let other = keyed(count.clone(), &last.to_string(), "something else");
    driller.fails("an idempotency key belongs to one request", other, "invalid_argument")?;
    // The last key was still known, the first one was not.
    Ok(last + 1)
}

/// Returns how often the counter must have been incremented.
fn use_many_idempotency_keys(driller: &mut Driller<'_>) -> Result<u64, Stop> {
    let count = driller.batch([BatchOp::Increment { key: key("count"), by: 1 }]);
    let count = |number: usize| keyed(count.clone(), &number.to_string(), "count");
    let in_turn = |driller: &mut Driller<'_>, numbers: [usize; 2]| {
        numbers.into_iter().try_for_each(|number| driller.succeeds(count(number)).map(drop))
    };
    in_turn(driller, [0, 1])?;
    let others: Vec<usize> = (2..=IDEMPOTENCY_KEYS_MAX).collect();
    for numbers in others.chunks(AT_ONCE) {
        all_served(&driller.ask_all(numbers.iter().copied().map(count))?)?;
    }
    // The second key is still known, the first one is not.
    in_turn(driller, [1, 0])?;
    Ok(IDEMPOTENCY_KEYS_MAX as u64 + 2)
}

/// Returns how often `count` must have been applied.
fn fill_session(driller: &mut Driller<'_>, count: &Operation) -> Result<u64, Stop> {
    let (idle, session) = (open_session(driller)?, open_session(driller)?);
    let in_session = |session, sequence, first_unacked| {
        with_id(count.clone(), WriteId::in_session(session, sequence, first_unacked))
    };
    driller.fails("few writes are unacknowledged", in_session(session, SESSION_REPLIES_MAX + 1, 1), "overloaded")?;
    let last = (SESSION_REPLY_BYTES_PER_GROUP_MAX / VALUE_BYTES_MAX) as u64;
    for sequence in 1..=last {
        driller.succeeds(in_session(session, sequence, 1))?;
    }
    driller.fails("the replies of a session are bounded", in_session(session, last + 1, 1), "overloaded")?;
    driller.fails("an idle session makes room", in_session(idle, 1, 1), "session_expired")?;
    driller.succeeds(in_session(session, last + 1, last + 1))?;
    Ok(last + 1)
}

pub(super) fn open_session(driller: &mut Driller<'_>) -> Result<u64, Stop> {
    match driller.succeeds(driller.write(Write::OpenSession))? {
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
