//! Commands on keys, run in order with as few operations as possible.
//!
//! - Commands that only read become one read.
//! - Commands that need no read before their writes become one write, with the reads among them.
//! - Others become one [`task`] for the executor of the bucket. The simplest ones go there as [`operations`].
//!
//! If a write is refused, nothing of it was applied. The commands then run as a task, which
//! separates the one that fails from the others. If they are too large for one write, they run in
//! two parts.

use std::cell::RefCell;

use bytes::Bytes;
use drey_core::Error;
use drey_core::limits::GET_MANY_KEYS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{
    BatchOp, Command as CoreCommand, Condition, Entry, OpResult, ReadMode, Reply, Write, WriteId,
};
use drey_core::system::access::Buckets;
use drey_node::calls::wrong_reply;
use drey_service::keys::kv;
use drey_service::{Call, buckets};

use super::operations;
use super::pops::UnsentPops;
use super::subscriptions::publish::publish_of_script;
use super::task;
use super::transaction::WatchedKey;
use crate::commands::{Action, Command, Direct, Invocation, Outcome, key};
use crate::databases::{is_numbered, is_unwritten};
use crate::lookups;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};

/// The maximum number of operations in a read or write that several commands share.
const OPERATIONS_MAX: usize = 2_048;

/// Commands on keys, from one client.
#[derive(Clone, Copy)]
pub(crate) struct Batch<'a> {
    pub bucket: &'a BucketName,
    pub protocol: Protocol,
    pub invocations: &'a [Invocation<'a>],
    /// The watched keys of a transaction. None in a pipeline.
    pub watched: Option<&'a [WatchedKey]>,
    /// Whether it has the commands of several transactions, which only a bucket without history may run as one.
    pub is_merged: bool,
    /// None if the elements of its pops never go back.
    pub unsent_pops: Option<&'a UnsentPops>,
    /// Whether it is the first transaction after a pop, in which workers note their jobs.
    pub follows_pop: bool,
    /// Gets the keys that its scripts read, if the client caches their replies.
    pub script_reads: Option<&'a RefCell<Vec<Bytes>>>,
}

impl Batch<'_> {
    /// Returns whether this error of one command is that of all.
    pub(crate) fn fails_at(&self, refusal: &Refusal) -> bool {
        self.watched.is_some() && refusal.is_limit()
    }
}

/// Returns whether this many operations are enough for one step.
pub(crate) fn is_full(weight: usize) -> bool {
    weight >= OPERATIONS_MAX
}

/// Runs commands in order, and passes on their replies. Other clients can see the state between two
/// commands.
pub(crate) async fn run(call: &Call, batch: Batch<'_>, mut reply: impl AsyncFnMut(&Call, Vec<Value>)) {
    // The parts behind the first one, with the next one at the end.
    let mut parts = Vec::new();
    let mut whole = Some(batch.invocations);
    let mut is_first = true;
    while let Some(part) = whole.take().or_else(|| parts.pop()) {
        // Each part has its own time limit, because the client may be slow to read the replies to
        // the part before.
        let later;
        let call = if is_first {
            call
        } else {
            later = call.new_part(task::timeout_ms(call));
            &later
        };
        let replies = match run_atomically(call, Batch { invocations: part, ..batch }).await {
            Ok(done) => done.unwrap_or_default(),
            Err(Error::InvalidArgument(_) | Error::QuotaExceeded(_)) if part.len() > 1 => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                continue;
            }
            Err(error) => part.iter().map(|_| Value::Error(error.clone().into())).collect(),
        };
        parts.extend(part.get(replies.len()..).filter(|rest| !rest.is_empty()));
        for reply in &replies {
            publish_of_script(call, batch.bucket, reply).await;
        }
        reply(call, replies).await;
        is_first = false;
    }
}

/// Runs commands atomically. Returns their replies, or `None` if a watched key has another version.
/// Of a slow pipeline, only the first commands run.
pub(crate) async fn run_atomically(call: &Call, batch: Batch<'_>) -> Result<Option<Vec<Value>>, Error> {
    in_bucket(call, batch.bucket, async || try_atomically(call, batch).await).await
}

/// Repeats an attempt that has missed a numbered bucket, after creating that.
pub(super) async fn in_bucket<T>(
    call: &Call,
    bucket: &BucketName,
    mut attempt: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    loop {
        let done = attempt().await;
        match done.as_ref().map_err(Error::plain) {
            Err(Error::BucketNotFound(_)) if is_numbered(bucket) => Box::pin(create(call, bucket)).await?,
            _ => return done,
        }
    }
}

async fn try_atomically(call: &Call, batch: Batch<'_>) -> Result<Option<Vec<Value>>, Error> {
    let (invocations, watched) = (batch.invocations, batch.watched.unwrap_or_default());
    let only_reads = invocations.iter().all(|invocation| matches!(invocation.command.action, Action::Read(_)));
    if call.restrictions(batch.bucket).is_some_and(|rights| rights.write != rights.read_and_write) {
        // The other paths would read keys in the name of a client that may only write them.
    } else if only_reads && watched.is_empty() {
        if let Some(replies) = read(call, batch).await? {
            return Ok(Some(replies));
        }
    } else if batch.is_merged || watched.iter().any(|watched| watched.mark != 0) {
        // Only the executor knows the marks, and whether the bucket has a history by now.
    } else if let Some(program) = operations::program_of(call, batch) {
        match operations::execute(call, batch, program).await {
            // The first operation was refused, and only its command knows the reply or the exceptions for workers.
            Ok(replies) if replies.is_empty() => {}
            Err(error) if matches!(error.plain(), Error::QuotaExceeded(_)) => {}
            replies => return replies.map(Some),
        }
    } else if let Some(planned) = plan(batch) {
        match write(call, batch, planned).await {
            // Only the executor can tell whether the commands leave a full bucket no larger.
            Err(error) if matches!(error.plain(), Error::InvalidArgument(_) | Error::QuotaExceeded(_)) => {}
            done => return done,
        }
    }
    // Boxed, because it is rarer, and would make the future of every command larger.
    Box::pin(task::execute(call, batch)).await
}

pub(crate) async fn create(call: &Call, bucket: &BucketName) -> Result<(), Error> {
    let options = buckets::BucketOptions { if_not_exists: true, ..buckets::BucketOptions::default() };
    // In Redis, all databases exist, so its users need no permission to create them.
    if call
        .privileges()
        .is_some_and(|it| it.grants_in(bucket.as_str()).any(|grant| grant.buckets == Buckets::Databases))
    {
        call.may_create(bucket)?;
        return buckets::create(call.backend().node(), bucket.as_bytes().clone(), None, options).await.map(drop);
    }
    buckets::create(call, bucket.as_bytes().clone(), None, options).await.map(drop)
}

/// Runs commands that only read keys. None if they need the executor: for a collection, or for more
/// keys or larger values than one read may have.
async fn read(call: &Call, batch: Batch<'_>) -> Result<Option<Vec<Value>>, Error> {
    let Batch { bucket, invocations, .. } = batch;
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
    if let Some(refusal) =
        counts.iter().filter_map(|count| count.as_ref().err()).find(|refusal| batch.fails_at(refusal))
    {
        return Err(refusal.of_transaction());
    }
    let count = wanted.len();
    let reads_outlines = invocations.iter().all(|one| one.command.reads_outlines());
    let found = match <[Key; 1]>::try_from(wanted) {
        Ok([key]) if reads_outlines => kv::outlines(call, bucket.clone(), vec![key]).await,
        Ok([key]) => kv::find(call, ReadMode::Linearizable, bucket.clone(), key).await.map(|entry| vec![entry]),
        Err(keys) if keys.is_empty() => Ok(Vec::new()),
        Err(keys) if keys.len() > GET_MANY_KEYS_MAX => return Ok(None),
        Err(keys) if reads_outlines => kv::outlines(call, bucket.clone(), keys).await,
        Err(keys) => kv::get_many(call, ReadMode::Linearizable, bucket.clone(), keys).await,
    };
    let found = match found {
        Err(Error::InvalidArgument(_)) if invocations.iter().any(|one| !one.command.needs_values()) => return Ok(None),
        Err(error) if is_unwritten(bucket, &error) => vec![None; count],
        found => found?,
    };
    if found.iter().flatten().any(|entry| entry.collection().is_some())
        && invocations.iter().any(|one| one.command.reads_strings())
    {
        return Ok(None);
    }
    lookups::count(count, found.iter().flatten().count());
    let mut rest = found.as_slice();
    let replies = invocations.iter().zip(counts).map(|(Invocation { command, arguments }, count)| {
        let (found, others) = rest.split_at(count?);
        rest = others;
        reply_to_read(command, arguments, found)
    });
    Ok(Some(replies.map(Value::from).collect()))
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

/// Plans one write for several commands. Returns `None` if they need the executor: for a read before
/// the write, or to refuse a whole transaction.
fn plan(batch: Batch<'_>) -> Option<Planned> {
    let (invocations, watched) = (batch.invocations, batch.watched.unwrap_or_default());
    let mut direct = Direct::default();
    let mut outcomes = Vec::with_capacity(invocations.len());
    for Invocation { command, arguments } in invocations {
        let before = direct.success.len();
        let outcome = match &command.action {
            Action::Plan(plan) => plan(arguments, &mut direct),
            Action::Query(_) | Action::Update(_) | Action::Script => return None,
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
            Ok(Outcome::NeedsRead | Outcome::NeedsView) => return None,
            Ok(_) if !direct.compare.is_empty() && !is_alone => return None,
            Ok(outcome) => outcomes.push(Ok((outcome, direct.success.len() - before))),
            Err(refusal) if batch.fails_at(&refusal) => return None,
            Err(refusal) => {
                direct.success.truncate(before);
                outcomes.push(Err(refusal));
            }
        }
    }
    direct.compare.extend(watched.iter().map(|watched| (watched.key.clone(), Condition::VersionIs(watched.version))));
    Some(Planned { direct, outcomes })
}

/// Makes a planned write.
async fn write(
    call: &Call,
    batch: Batch<'_>,
    Planned { direct, outcomes }: Planned,
) -> Result<Option<Vec<Value>>, Error> {
    // An id costs each replica two more changes, and a client can repeat a plain `SET` itself.
    let only_sets = outcomes.iter().flatten().all(|(outcome, _)| matches!(outcome, Outcome::Done | Outcome::Read));
    let id = (!only_sets || !direct.compare.is_empty() || batch.watched.is_some()).then_some(WriteId::AUTOMATIC);
    let (succeeded, results) = apply(call, batch.bucket, id, direct).await?;
    if !succeeded && batch.watched.is_some_and(|watched| !watched.is_empty()) {
        return Ok(None);
    }
    let mut rest = results.as_slice();
    let replies = batch.invocations.iter().zip(outcomes).map(|(Invocation { command, arguments }, outcome)| {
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
    id: Option<WriteId>,
    Direct { compare, mut success, failure, .. }: Direct,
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
    match kv::write(call, CoreCommand { bucket: bucket.clone(), id, write }).await? {
        Reply::Put { .. } => Ok((true, affected(true))),
        Reply::Delete { existed, .. } | Reply::Expire { existed, .. } => Ok((true, affected(existed))),
        Reply::Batch { results, .. } => Ok((true, results)),
        Reply::Txn { succeeded, results, .. } => Ok((succeeded, results)),
        other => Err(wrong_reply(&other)),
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
