//! Sends commands that read, compute and write to the [executor](drey_core::executor) of their
//! bucket, where the [interpreter](crate::interpreter) runs them.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::executor::{Outcome, Overlay, Task, Waiter};
use drey_core::limits::BATCH_BYTES_MAX;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::cost::Cost;
use drey_core::system::Permission;
use drey_core::{Error, Version, small_limits};
use drey_node::Extension;
use drey_service::audit::AuditedWrite;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::budgets::script_time::script_time_limit;
use drey_service::call::decoding::reserve_oversized;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use prost::Message;

use super::batch::{Batch, in_bucket};
use super::pops::{self, Popped, UnsentPops};
use super::transaction::WatchedKey;
use crate::access;
use crate::commands::{Action, Invocation, Wait, key};
use crate::interpreter::{extra_time, script};
use crate::node_state::NodeState;
use crate::refusal::Refusal;
use crate::value::{Protocol, Published, Value};
use drey_service::programs::{Line, Program, Reply, Report, Watch};

/// A query runs on the thread of its connection, so its arguments and its reply are limited.
const QUERY_ARGUMENTS_MAX: usize = 2_048;
const QUERY_REPLY_BYTES_MAX: u64 = 256 << 10;

/// The result of a blocking command's task.
pub(crate) enum Attempt {
    /// The reply. That of a poll has no meaning.
    Done(Value),
    Blocked(Wait),
}

/// Returns the timeout of a client's commands. Any of them may be a script, or wait behind one.
pub(super) fn timeout_ms(call: &Call) -> u64 {
    TIMEOUT_DEFAULT_MS + extra_time(script_time_limit(call.client())).as_millis() as u64
}

/// A program that needs its commands no more.
pub(super) struct Encoded {
    program: Bytes,
    /// Those of its scripts.
    sources: Vec<Bytes>,
    reply_bytes_max: u64,
    /// For the list of calls.
    first_key: Option<Key>,
    uses_bucket: bool,
    /// Whether this node can answer it without the leader's executor.
    is_query: bool,
    /// The declared keys of its writes, if the audit log needs them.
    audited_keys: Vec<Bytes>,
    /// How many replies it can get.
    replies: RangeInclusive<usize>,
}

/// Runs commands atomically: see [`super::batch::run_atomically`].
pub(crate) async fn execute(call: &Call, batch: Batch<'_>) -> Result<Option<Vec<Value>>, Error> {
    let (program, sources) = prepare(call, batch).await?;
    let refusals = program.lines.iter().map(|line| line.refusal.clone().map(Refusal::of_text).map(Value::Error));
    if let Some(refusals) = refusals.collect::<Option<_>>().filter(|_| program.watched.is_empty()) {
        return Ok(Some(refusals));
    }
    let mut encoded = Encoded::new(call, batch, program, sources).await?;
    let mut report = encoded.complete(call, batch.bucket, None, unsent_pops_of(batch)).await?;
    if let Some(script_reads) = batch.script_reads {
        script_reads.borrow_mut().append(&mut report.script_reads);
    }
    encoded.replies_in(report)
}

/// Asks the executor for the marks of keys that did not exist a moment ago, and for their versions by now.
pub(super) async fn begin_watch(call: &Call, bucket: &BucketName, keys: &mut [WatchedKey]) -> Result<(), Error> {
    let watched = Some(&*keys);
    let batch = Batch {
        bucket,
        protocol: Protocol::Resp2,
        invocations: &[],
        watched,
        is_merged: false,
        unsent_pops: None,
        follows_pop: false,
        script_reads: None,
    };
    let program = Program { begins_watch: true, ..prepare(call, batch).await?.0 };
    let mut encoded = Encoded::new(call, batch, program, Vec::new()).await?;
    let report = match in_bucket(call, bucket, async || encoded.complete(call, bucket, None, None).await).await {
        // The client may not create its database, so its transaction cannot write there either.
        Err(error) if matches!(error.plain(), Error::PermissionDenied(_)) => return Ok(()),
        report => report?,
    };
    for (watched, found) in keys.iter_mut().zip(report.watched) {
        watched.version = Version(found.version);
        watched.mark = found.mark;
    }
    Ok(())
}

fn watch_of(WatchedKey { key, version, mark }: &WatchedKey) -> Watch {
    Watch { key: key.as_bytes().clone(), version: version.0, mark: *mark }
}

/// Returns where the pops of a batch are kept, if it has any.
fn unsent_pops_of(batch: Batch<'_>) -> Option<&UnsentPops> {
    if batch.invocations.iter().any(|invocation| invocation.command.is_pop()) { batch.unsent_pops } else { None }
}

/// Runs a blocking command once.
pub(crate) async fn attempt(
    call: &Call,
    batch: Batch<'_>,
    waiter: Waiter,
    waited: Option<Wait>,
    is_poll: bool,
) -> Result<Attempt, Error> {
    let program = Program { may_block: true, waited, is_poll, ..prepare(call, batch).await?.0 };
    let unsent_pops = if is_poll { None } else { unsent_pops_of(batch) };
    let mut encoded = Encoded::new(call, batch, program, Vec::new()).await?;
    let Report { wait, mut replies, .. } = encoded.complete(call, batch.bucket, Some(waiter), unsent_pops).await?;
    match (wait, replies.pop()) {
        (Some(wait), _) => Ok(Attempt::Blocked(wait)),
        (None, Some(reply)) => Ok(Attempt::Done(Value::Encoded(reply.encoded))),
        (None, None) if is_poll => Ok(Attempt::Done(Value::Null)),
        (None, None) => Err(unreadable()),
    }
}

/// Returns the program of a batch, and the sources of its scripts.
async fn prepare(call: &Call, batch: Batch<'_>) -> Result<(Program, Vec<Bytes>), Error> {
    if call.audits_reads(batch.bucket) {
        batch.invocations.iter().for_each(|invocation| audit_reads(call, batch.bucket, *invocation));
    }
    let rights = call.restrictions(batch.bucket);
    let denial = |permission| match &rights {
        // The interpreter checks each key.
        Some(rights) if rights.has_keys() => None,
        _ => call.may(permission, batch.bucket).err().map(|error| Refusal::from(error).to_string()),
    };
    let watched = batch.watched.unwrap_or_default().iter();
    let mut sources = Vec::new();
    let lines = batch.invocations.iter().map(|invocation| line_of(call, batch, invocation, &mut sources));
    let program = Program {
        lines: lines.collect::<Result<_, _>>()?,
        watched: watched.map(watch_of).collect(),
        is_merged: batch.is_merged,
        is_transaction: batch.watched.is_some(),
        is_resp3: batch.protocol == Protocol::Resp3,
        read_denial: denial(Permission::Read),
        write_denial: denial(Permission::Write),
        rights: rights.as_ref().map(|rights| rights.encode()),
        lists_writes: AuditedWrite::is_wanted(call, batch.bucket),
        follows_pop: batch.follows_pop,
        lists_script_reads: batch.script_reads.is_some(),
        reply_bytes_max: call.reserve_task_reply(expected_reply_bytes(call, batch)).await?,
        script_time_limit_ms: Some(script_time_limit(call.client()).as_millis() as u64),
        write_bytes_max: Some(call.client().limits().call_request_bytes.max())
            .filter(|max| *max < BATCH_BYTES_MAX as u64),
        ..Program::default()
    };
    Ok((program, sources))
}

/// Returns whether a batch only looks up keys and elements. The versions of watched keys are left to the executor.
fn is_query(batch: Batch<'_>, program: &Program) -> bool {
    program.watched.is_empty()
        && batch.invocations.iter().all(|one| one.command.is_lookup())
        && batch.invocations.iter().map(|one| one.arguments.len()).sum::<usize>() <= QUERY_ARGUMENTS_MAX
}

/// Logs the keys whose values a command can show. A script and `SORT` can also read keys that they do not declare, so
/// they are logged with all keys.
fn audit_reads(call: &Call, bucket: &BucketName, invocation: Invocation<'_>) {
    let name = invocation.command.name;
    let mut keys: Vec<KeyRange> = access::read_keys(invocation).cloned().map(KeyRange::of_key).collect();
    if ["EVAL", "FCALL", "SORT"].iter().any(|beginning| name.starts_with(beginning)) {
        keys.push(KeyRange::default());
    }
    call.audit_reads(bucket, name, &keys);
}

/// Returns the size that the reply to a very large batch probably has. Each attempt in vain sends all of it again.
fn expected_reply_bytes(call: &Call, batch: Batch<'_>) -> usize {
    match batch.invocations.len() {
        ..=small_limits::BATCH_OPS_MAX => 0,
        commands => (commands * 2 * Value::FRAME_BYTES).min(call.client().limits().call_reply_bytes.max() as usize),
    }
}

fn line_of(
    call: &Call,
    batch: Batch<'_>,
    invocation: &Invocation<'_>,
    sources: &mut Vec<Bytes>,
) -> Result<Line, Error> {
    let Invocation { command, arguments } = invocation;
    let mut line =
        Line { name: Bytes::from_static(command.name.as_bytes()), arguments: arguments.to_vec(), ..Line::default() };
    if matches!(command.action, Action::Script) && !command.calls_function() {
        match script::resolve(call, command.name, arguments) {
            Ok((name, source)) => {
                line.arguments[0] = name;
                sources.push(source);
            }
            Err(refusal) if batch.fails_at(&refusal) => return Err(refusal.of_transaction()),
            Err(refusal) => (line.arguments, line.refusal) = (Vec::new(), Some(refusal.to_string())),
        }
    }
    Ok(line)
}

impl Encoded {
    pub(super) async fn of(call: &Call, batch: Batch<'_>) -> Result<Encoded, Error> {
        let (program, sources) = prepare(call, batch).await?;
        Encoded::new(call, batch, program, sources).await
    }

    async fn new(call: &Call, batch: Batch<'_>, program: Program, sources: Vec<Bytes>) -> Result<Encoded, Error> {
        let count = program.lines.len();
        // A large program waits for its turn before it is copied.
        if count > small_limits::BATCH_OPS_MAX
            || program.lines.iter().flat_map(|line| &line.arguments).map(Bytes::len).sum::<usize>() > USUAL_BYTES_MAX
        {
            Box::pin(reserve_oversized(call, Cost { bytes: program.encoded_len(), items: count, ..Cost::default() }))
                .await?;
        }
        let audited = batch.invocations.iter().filter(|one| program.lists_writes && one.command.is_write());
        Ok(Encoded {
            audited_keys: audited.flat_map(|one| one.command.keys(one.arguments)).cloned().collect(),
            program: program.encode_to_vec().into(),
            sources,
            reply_bytes_max: program.reply_bytes_max,
            first_key: batch.invocations.iter().find_map(|one| key(one.command.keys(one.arguments).next()?).ok()),
            uses_bucket: program.read_denial.is_none() || !program.watched.is_empty(),
            is_query: is_query(batch, &program),
            replies: if program.is_transaction { count..=count } else { 1..=count },
        })
    }

    pub(super) async fn execute(&mut self, call: &Call, bucket: &BucketName) -> Result<Option<Vec<Value>>, Error> {
        let report = self.complete(call, bucket, None, None).await?;
        self.replies_in(report)
    }

    fn replies_in(&self, report: Report) -> Result<Option<Vec<Value>>, Error> {
        if report.has_watched_changed {
            return Ok(None);
        }
        if let Some(limit) = report.limit {
            return Err(Refusal::of_text(limit).of_transaction());
        }
        if !self.replies.contains(&report.replies.len()) {
            return Err(unreadable());
        }
        let value = |Reply { encoded, published, published_to_shards, .. }| {
            Value::encoded(encoded, Published { plain: published, sharded: published_to_shards })
        };
        Ok(Some(report.replies.into_iter().map(value).collect()))
    }

    /// Sends it until its executor has its scripts, and its reply has room.
    async fn complete(
        &mut self,
        call: &Call,
        bucket: &BucketName,
        waiter: Option<Waiter>,
        unsent_pops: Option<&UnsentPops>,
    ) -> Result<Report, Error> {
        let report = loop {
            let audited = AuditedWrite::of_task(call, bucket, self.audited_keys.iter());
            let sent = match unsent_pops {
                Some(unsent_pops) if self.uses_bucket => self.send_pops(call, bucket, waiter, unsent_pops).await,
                _ => self.send(call, bucket, waiter).await,
            };
            audited.into_iter().for_each(|it| it.end_task(sent.as_ref().map(|report| &report.written_keys[..])));
            let report = sent?;
            let mut changes = Program::default();
            if report.lacks_source && !self.sources.is_empty() {
                changes.sources = std::mem::take(&mut self.sources);
                changes.sources.sort_unstable();
                changes.sources.dedup();
            } else if report.excess_reply_bytes > self.reply_bytes_max {
                let needed = report.excess_reply_bytes as usize;
                self.reply_bytes_max = match report.uses_collections {
                    true => call.reserve_collection_reply(needed).await?,
                    false => call.reserve_task_reply(needed).await?,
                };
                changes.reply_bytes_max = self.reply_bytes_max;
            } else {
                break report;
            }
            // In protobuf, a later field replaces an earlier one.
            self.program = [&self.program, &changes.encode_to_vec()[..]].concat().into();
        };
        report.denial.iter().for_each(|denial| super::acl::record(call, (**denial).clone(), "lua"));
        if report.was_denied {
            // The replies have the error already. This adds it to the audit log.
            let _ = call.require(Permission::Write, bucket, "txn");
        }
        Ok(report)
    }

    async fn send_pops(
        &self,
        call: &Call,
        bucket: &BucketName,
        waiter: Option<Waiter>,
        unsent_pops: &UnsentPops,
    ) -> Result<Report, Error> {
        let send = |task, timeout_ms| pops::execute(call.backend(), task, timeout_ms);
        let encoded = call.execute_with(bucket, self.first_key.clone(), self.program.clone(), waiter, send).await?;
        let report = Report::decode(encoded.clone()).map_err(|_| unreadable())?;
        if let Some(last) = report.replies.iter().rposition(|reply| reply.pop.is_some()) {
            let popped = Popped::of(Task::new(bucket.clone(), call.owner(), self.program.clone()), encoded);
            unsent_pops.keep(call, popped, report.replies[..last].iter().map(|reply| reply.encoded.len()).sum());
        }
        Ok(report)
    }

    async fn send(&self, call: &Call, bucket: &BucketName, waiter: Option<Waiter>) -> Result<Report, Error> {
        let report = if self.uses_bucket && self.is_query && self.reply_bytes_max <= QUERY_REPLY_BYTES_MAX {
            let send = |task, timeout_ms| call.backend().query(task, timeout_ms);
            call.execute_with(bucket, self.first_key.clone(), self.program.clone(), waiter, send).await?
        } else if self.uses_bucket {
            let send = |task, timeout_ms| call.backend().execute(task, timeout_ms);
            call.execute_with(bucket, self.first_key.clone(), self.program.clone(), waiter, send).await?
        } else {
            // The client may run scripts without keys, but must not hold up this bucket.
            let task = Task::new(bucket.clone(), call.owner(), self.program.clone());
            let shared = NodeState::of(call.backend());
            match call.backend().node().compute(task.owner, move || shared.run(&task, &mut Overlay::default())).await? {
                Outcome::Replied(report) | Outcome::Stopped(report) => report,
                Outcome::Failed(error) => return Err(error),
                _ => return Err(unreadable()),
            }
        };
        Report::decode(report).map_err(|_| unreadable())
    }
}

pub(super) fn unreadable() -> Error {
    Error::DataLoss("the reply of the bucket's leader cannot be read: the commands may have been applied".into())
}
