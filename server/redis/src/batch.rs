//! Commands on keys, run in order with as few operations as possible.
//!
//! - Commands that only read become one read.
//! - Commands that need no read before their writes become one write, with the reads among them.
//! - Others run on a view of the bucket, which becomes one transaction ([`kv::update`]).
//!
//! If a write is refused, nothing of it was applied. The commands then run on a view, which
//! separates the one that fails from the others. If they are too large for one write, they run in
//! two parts.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::limits::BATCH_BYTES_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command as CoreCommand, Condition, Entry, OpResult, ReadMode, Reply, Write};
use drey_core::{Error, Version};
use drey_service::overlay::Writes;
use drey_service::{Call, Overlay, TIMEOUT_DEFAULT_MS, TimeSlice, buckets, kv};

use crate::commands::{Action, Command, Direct, Outcome, Stop, key};
use crate::refusal::Refusal;
use crate::script;
use crate::value::Value;

/// The maximum number of operations in a read or write that several commands share.
const OPERATIONS_MAX: usize = 2_048;

/// The maximum size of the values in a view while commands run on it. It is more than one write may
/// have, because later commands may delete some.
const PENDING_BYTES_MAX: usize = 8 * BATCH_BYTES_MAX;

/// The time after which no further command runs on a view. Each script has a time limit, but a
/// transaction can have thousands of scripts.
const ON_VIEW_MAX: Duration = Duration::from_secs(30);

/// A command on keys, with its arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation<'a> {
    pub command: &'static Command,
    pub arguments: &'a [Bytes],
}

impl Invocation<'_> {
    /// Returns about how many operations the command takes.
    pub(crate) fn weight(&self) -> usize {
        self.arguments.len().max(1)
    }
}

/// Returns whether this many operations are enough for one step.
pub(crate) fn is_full(weight: usize) -> bool {
    weight >= OPERATIONS_MAX
}

/// Runs commands in order, and passes on their replies. Other clients can see the state between two
/// commands.
pub(crate) async fn run(
    call: &Call,
    bucket: &BucketName,
    invocations: &[Invocation<'_>],
    mut reply: impl AsyncFnMut(&Call, Vec<Value>),
) {
    // The remaining parts, with the next one at the end.
    let mut parts = vec![invocations];
    let mut is_first = true;
    while let Some(part) = parts.pop() {
        // Each part has its own time limit, because the client may be slow to read the replies to
        // the part before.
        let later;
        let call = if is_first {
            call
        } else {
            later = call.new_part(TIMEOUT_DEFAULT_MS);
            &later
        };
        let replies = match run_atomically(call, bucket, part, &[]).await {
            Ok(done) => done.unwrap_or_default(),
            Err(Error::InvalidArgument(_) | Error::QuotaExceeded(_)) if part.len() > 1 => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            }
            Err(error) => part.iter().map(|_| Value::Error(error.clone().into())).collect(),
        };
        reply(call, replies).await;
        is_first = false;
    }
}

/// Runs commands atomically. Returns their replies, or `None` if a watched key has another version.
/// After an error, none of the commands was applied.
pub(crate) async fn run_atomically(
    call: &Call,
    bucket: &BucketName,
    invocations: &[Invocation<'_>],
    watched: &[(Key, Version)],
) -> Result<Option<Vec<Value>>, Error> {
    loop {
        let done = try_atomically(call, bucket, invocations, watched).await;
        match done.as_ref().map_err(Error::plain) {
            Err(Error::BucketNotFound(_)) if is_numbered(bucket) => create(call, bucket).await?,
            _ => return done,
        }
    }
}

async fn try_atomically(
    call: &Call,
    bucket: &BucketName,
    invocations: &[Invocation<'_>],
    watched: &[(Key, Version)],
) -> Result<Option<Vec<Value>>, Error> {
    let writes = invocations.iter().any(|invocation| invocation.command.is_write());
    if !writes && watched.is_empty() {
        return read(call, bucket, invocations).await.map(Some);
    }
    if let Some(planned) = plan(invocations, watched) {
        match write(call, bucket, invocations, planned, !watched.is_empty()).await {
            Err(error) if matches!(error.plain(), Error::InvalidArgument(_)) => {}
            done => return done,
        }
    }
    // Boxed, because it is rarer, and would make the future of every command larger.
    Box::pin(update(call, bucket, invocations, watched)).await
}

/// Returns whether this is one of the buckets `db1` to `db15`. They are created when they are
/// needed, as in Redis.
pub(crate) fn is_numbered(bucket: &BucketName) -> bool {
    bucket.as_str().strip_prefix("db").and_then(|number| number.parse().ok()).is_some_and(|number: u8| number < 16)
}

/// Returns whether an error only means that such a bucket was never written to.
pub(crate) fn is_unwritten(bucket: &BucketName, error: &Error) -> bool {
    matches!(error.plain(), Error::BucketNotFound(_)) && is_numbered(bucket)
}

async fn create(call: &Call, bucket: &BucketName) -> Result<(), Error> {
    let options = buckets::BucketOptions { if_not_exists: true, ..buckets::BucketOptions::default() };
    buckets::create(call, bucket.as_bytes().clone(), None, options).await.map(drop)
}

/// Runs commands that only read.
async fn read(call: &Call, bucket: &BucketName, invocations: &[Invocation<'_>]) -> Result<Vec<Value>, Error> {
    let mut wanted = Vec::with_capacity(invocations.len());
    let mut look_up = |Invocation { command, arguments }: &Invocation<'_>| {
        let before = wanted.len();
        for name in command.keys(arguments) {
            match key(name) {
                Ok(key) => wanted.push(key),
                Err(refusal) => {
                    wanted.truncate(before);
                    return Err(refusal);
                }
            }
        }
        Ok(wanted.len() - before)
    };
    let counts: Vec<Result<usize, Refusal>> = invocations.iter().map(&mut look_up).collect();
    let count = wanted.len();
    let found = match <[Key; 1]>::try_from(wanted) {
        Ok([key]) => kv::get(call, ReadMode::Linearizable, bucket.clone(), key).await.map(|entry| vec![entry]),
        Err(keys) if keys.is_empty() => Ok(Vec::new()),
        Err(keys) => {
            match (kv::get_many(call, ReadMode::Linearizable, bucket.clone(), keys.clone()).await, invocations) {
                (Err(Error::InvalidArgument(_)), [one]) if !one.command.needs_values() => {
                    read_in_parts(call, bucket, keys).await
                }
                (found, _) => found,
            }
        }
    };
    let found = match found {
        Err(error) if is_unwritten(bucket, &error) => vec![None; count],
        found => found?,
    };
    let mut rest = found.as_slice();
    let replies = invocations.iter().zip(counts).map(|(Invocation { command, arguments }, count)| {
        let (found, others) = rest.split_at(count?);
        rest = others;
        reply_to_read(command, arguments, found)
    });
    Ok(replies.map(Value::from).collect())
}

/// Reads keys whose values are too large for one read. Returns the entries without their values.
async fn read_in_parts(call: &Call, bucket: &BucketName, keys: Vec<Key>) -> Result<Vec<Option<Entry>>, Error> {
    let mut found = Vec::with_capacity(keys.len());
    let mut parts = vec![keys];
    while let Some(mut part) = parts.pop() {
        match kv::get_many(call, ReadMode::Linearizable, bucket.clone(), part.clone()).await {
            Err(Error::InvalidArgument(_)) if part.len() > 1 => {
                let second = part.split_off(part.len() / 2);
                parts.extend([second, part]);
            }
            entries => {
                let without_value = |entry: Entry| Entry { value: Bytes::new(), ..entry };
                found.extend(entries?.into_iter().map(|entry| entry.map(without_value)));
            }
        }
    }
    Ok(found)
}

fn reply_to_read(command: &Command, arguments: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    match &command.action {
        Action::Read(reply) => reply(arguments, found),
        _ => Err(Refusal::error(format_args!("{} does not only read", command.name))),
    }
}

/// One write for several commands. For each command, `outcomes` has the form of its reply, and the
/// number of its results.
struct Planned {
    direct: Direct,
    outcomes: Vec<Result<(Outcome, usize), Refusal>>,
}

/// Plans one write for several commands. Returns `None` if one of them needs a read first.
fn plan(invocations: &[Invocation<'_>], watched: &[(Key, Version)]) -> Option<Planned> {
    let mut direct = Direct::default();
    let mut outcomes = Vec::with_capacity(invocations.len());
    for Invocation { command, arguments } in invocations {
        let before = direct.success.len();
        let outcome = match &command.action {
            Action::Write { direct: Some(plan), .. } => plan(arguments, &mut direct),
            Action::Write { direct: None, .. } | Action::Script => return None,
            _ => command
                .keys(arguments)
                .try_for_each(|name| {
                    direct.success.push(BatchOp::Get { key: key(name)? });
                    Ok(())
                })
                .map(|()| Outcome::Read),
        };
        let is_alone = invocations.len() == 1 && watched.is_empty();
        match outcome {
            Ok(Outcome::NeedsRead) => return None,
            Ok(_) if !direct.compare.is_empty() && !is_alone => return None,
            Ok(outcome) => outcomes.push(Ok((outcome, direct.success.len() - before))),
            Err(refusal) => {
                direct.success.truncate(before);
                outcomes.push(Err(refusal));
            }
        }
    }
    direct.compare.extend(watched.iter().map(|(key, version)| (key.clone(), Condition::VersionIs(*version))));
    Some(Planned { direct, outcomes })
}

/// Makes a planned write.
async fn write(
    call: &Call,
    bucket: &BucketName,
    invocations: &[Invocation<'_>],
    Planned { direct, outcomes }: Planned,
    is_watching: bool,
) -> Result<Option<Vec<Value>>, Error> {
    let (succeeded, results) = apply(call, bucket, direct).await?;
    if !succeeded && is_watching {
        return Ok(None);
    }
    let mut rest = results.as_slice();
    let replies = invocations.iter().zip(outcomes).map(|(Invocation { command, arguments }, outcome)| {
        let (outcome, count) = outcome?;
        // After a failed comparison, there are fewer results.
        let (results, others) = rest.split_at(count.min(rest.len()));
        rest = others;
        if outcome != Outcome::Read {
            return Ok(outcome.reply(succeeded, results));
        }
        let found: Vec<_> = results.iter().map(|result| result.entry.clone()).collect();
        reply_to_read(command, arguments, &found)
    });
    Ok(Some(replies.map(Value::from).collect()))
}

/// Makes a write in its simplest form. Returns whether the comparisons were true, and a result for
/// each operation.
async fn apply(
    call: &Call,
    bucket: &BucketName,
    Direct { compare, mut success, failure }: Direct,
) -> Result<(bool, Vec<OpResult>), Error> {
    let write = if !compare.is_empty() {
        Write::Txn { compare, success, failure }
    } else if success.len() == 1 {
        single(success.remove(0))
    } else if success.is_empty() {
        return Ok((true, Vec::new()));
    } else {
        Write::Batch { ops: success }
    };
    let affected = |affected: bool| vec![OpResult { affected: affected.into(), ..OpResult::default() }];
    match kv::write(call, CoreCommand { bucket: bucket.clone(), id: None, write }).await? {
        Reply::Put { .. } => Ok((true, affected(true))),
        Reply::Delete { existed, .. } | Reply::Expire { existed, .. } => Ok((true, affected(existed))),
        Reply::Batch { results, .. } => Ok((true, results)),
        Reply::Txn { succeeded, results, .. } => Ok((succeeded, results)),
        other => Err(drey_service::unexpected(&other)),
    }
}

fn single(op: BatchOp) -> Write {
    match op {
        BatchOp::Put { key, value, ttl_ms } => {
            Write::Put { key, value, ttl_ms, condition: None, return_previous: false }
        }
        BatchOp::Delete { key } => Write::Delete { key, condition: None, return_previous: false },
        BatchOp::Expire { key, ttl_ms } => Write::Expire { key, ttl_ms, condition: None },
        op => Write::Batch { ops: vec![op] },
    }
}

/// Runs commands on a view of the bucket.
async fn update(
    call: &Call,
    bucket: &BucketName,
    invocations: &[Invocation<'_>],
    watched: &[(Key, Version)],
) -> Result<Option<Vec<Value>>, Error> {
    let names = invocations.iter().flat_map(|Invocation { command, arguments }| command.keys(arguments));
    let mut keys: Vec<Key> = names.filter_map(|name| key(name).ok()).collect();
    keys.sort_unstable();
    keys.dedup();
    let replies = kv::update(call, bucket, keys, watched, async |view| {
        let replies = run_on_view(call, invocations, view).await;
        if replies.is_err() {
            view.set_pending(Writes::default());
        }
        replies
    });
    replies.await?.transpose()
}

/// Runs commands on a view. Stops as soon as their writes or their replies are too large: a few
/// bytes of `SETRANGE` or `MGET` can stand for megabytes.
async fn run_on_view(call: &Call, invocations: &[Invocation<'_>], view: &mut Overlay) -> Result<Vec<Value>, Error> {
    let (began, mut slice) = (Instant::now(), TimeSlice::begin());
    let (mut replies, mut reply_bytes) = (Vec::with_capacity(invocations.len()), 0);
    for Invocation { command, arguments } in invocations {
        let reply = match command.action {
            Action::Script if began.elapsed() > ON_VIEW_MAX => return Err(Error::DeadlineExceeded),
            Action::Script => script::run(call, command.name, arguments, view).await.map_err(Stop::from),
            _ => command.run(arguments, view),
        };
        let reply = match reply {
            Ok(value) => value,
            Err(Stop::Refused(refusal)) => Value::Error(refusal),
            Err(Stop::Unread) => Value::Null,
        };
        reply_bytes += reply.bytes();
        call.check_reply_size(reply_bytes)?;
        if view.pending_bytes() > PENDING_BYTES_MAX {
            return Err(Error::invalid(format!("the commands write too much; the maximum is {BATCH_BYTES_MAX} bytes")));
        }
        replies.push(reply);
        slice.yield_if_used().await;
    }
    Ok(replies)
}
