//! Sends the most common commands on collections as operations, which their leader can log without running them.

use bytes::{Bytes, BytesMut};
use drey_core::Error;
use drey_core::collection::operation::{Answer, ITEMS_MAX, Operation, Origin, POPPED_BYTES_MAX, ProgramBuilder};
use drey_core::executor::Task;
use drey_core::system::Permission;
use drey_service::Call;
use drey_service::audit::AuditedWrite;
use drey_service::programs::{Line, Pop, Program, Reply, Report};

use super::batch::Batch;
use super::pops::{self, Popped};
use super::task::unreadable;
use crate::commands::collections::operations;
use crate::commands::key;
use crate::value::{Protocol, Value};

/// No program of operations writes more than this.
const WRITTEN_BYTES_MAX: u64 = 512 << 10;

/// Returns the program of a batch that has only operations, and that no permission or limit can refuse.
pub(super) fn program_of(call: &Call, batch: Batch<'_>) -> Option<Bytes> {
    if batch.watched.is_some() {
        return None;
    }
    let mut program = ProgramBuilder::default();
    for invocation in batch.invocations {
        let (verb, arguments) =
            Some(*invocation).filter(|it| it.arguments.len() <= ITEMS_MAX).and_then(operations::of)?;
        if verb.is_pop() && call.expects_large_replies() {
            return None;
        }
        program = program.with(verb, &key(&invocation.arguments[0]).ok()?, &arguments)?;
    }
    let limits = call.client().limits();
    let is_allowed = limits.call_request_bytes.max() >= WRITTEN_BYTES_MAX
        && limits.call_reply_bytes.max() >= POPPED_BYTES_MAX as u64
        && !AuditedWrite::is_wanted(call, batch.bucket)
        && !call.audits_reads(batch.bucket)
        && [Permission::Read, Permission::Write].into_iter().all(|needed| call.may(needed, batch.bucket).is_ok());
    is_allowed.then(|| program.finish())
}

/// Returns the replies to the first commands of a batch, which may be none. The others did not run.
pub(super) async fn execute(call: &Call, batch: Batch<'_>, program: Bytes) -> Result<Vec<Value>, Error> {
    let has_pops = Operation::all_of(&program).any(|operation| operation.verb.is_pop());
    let unsent_pops = if has_pops { batch.unsent_pops } else { None };
    let send = async |mut task: Task, timeout_ms| {
        task.has_operations = true;
        match unsent_pops {
            Some(_) => Box::pin(pops::execute(call.backend(), task, timeout_ms)).await,
            None => call.backend().execute(task, timeout_ms).await,
        }
    };
    let first_key = key(&batch.invocations[0].arguments[0]).ok();
    let report = call.execute_with(batch.bucket, first_key, program.clone(), None, send).await?;
    let answers = Answer::all_of(report.clone()).ok().filter(|answers| answers.len() <= batch.invocations.len());
    let answers = answers.ok_or_else(unreadable)?;
    if batch.invocations.get(answers.len()).is_some_and(|refused| refused.command.is_pop()) {
        call.expect_large_replies();
    }
    if let Some((unsent_pops, last)) = unsent_pops.zip(answers.iter().rposition(|answer| answer.origin.is_some())) {
        let mut task = Task::new(batch.bucket.clone(), call.owner(), program);
        task.has_operations = true;
        let mut earlier = BytesMut::new();
        answers[..last].iter().for_each(|answer| encode(answer, batch.protocol, &mut earlier));
        unsent_pops.keep(call, Popped { task, report, protocol: batch.protocol }, earlier.len());
    }
    Ok(answers.into_iter().map(|answer| operations::reply(answer.returned)).collect())
}

fn encode(answer: &Answer, protocol: Protocol, out: &mut BytesMut) {
    operations::reply(answer.returned.clone()).encode(protocol, out);
}

/// Describes operations and their answers as commands with their keys, so that their pops can be undone.
pub(super) fn as_commands(Popped { task, report, protocol }: &Popped) -> (Program, Report) {
    let line = |operation: Operation<'_>| Line {
        name: operation.verb.event().to_ascii_uppercase().into(),
        arguments: operation.key().iter().map(|key| key.as_bytes().clone()).collect(),
        ..Line::default()
    };
    let reply = |answer: &Answer| {
        let mut encoded = BytesMut::new();
        encode(answer, *protocol, &mut encoded);
        let pop = |Origin { data_version, position, ttl_ms }| Box::new(Pop::new(data_version, position, ttl_ms));
        Reply { encoded: encoded.freeze(), pop: answer.origin.map(pop), ..Reply::default() }
    };
    let program = Program { lines: Operation::all_of(&task.program).map(line).collect(), ..Program::default() };
    (
        program,
        Report { replies: Answer::all_of(report.clone()).iter().flatten().map(reply).collect(), ..Report::default() },
    )
}
