//! Runs the consecutive `MULTI` blocks of a pipeline as one transaction, so that they share their round trips.
//!
//! Each block is still atomic, and they keep their order. If the whole meets a limit, it has no effects, and the blocks
//! run one by one, so that each gets the reply that it would have had alone. They also do in a bucket with history,
//! which must keep the state after each block.

use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::ReadMode;
use drey_node::calls::states;
use drey_service::Call;

use super::{Replies, Session};
use crate::access;
use crate::commands::{Action, Invocation, invocation, is};
use crate::connection::batch;
use crate::connection::output::Connection;
use crate::connection::transaction::Transaction;
use crate::value::Value;

impl Session {
    /// Runs the first requests if they are several blocks. Returns their number, like [`Session::run`].
    pub(super) async fn run_blocks(
        &mut self,
        call: &Call,
        requests: &[&[Bytes]],
        connection: &Connection,
    ) -> Option<usize> {
        // These concern only the first block, or need to know where each one ends.
        if !self.watched.is_empty() || self.has_popped || self.tracking.is_some() || self.replies != Replies::All {
            return None;
        }
        if self.separate_blocks > 0 {
            self.separate_blocks -= 1;
            return None;
        }
        let blocks = self.blocks_in(call, requests);
        if blocks.len() < 2 {
            return None;
        }
        if self.has_history(call).await != Ok(false) {
            self.separate_blocks = blocks.len() - 1;
            return None;
        }
        let mut transaction = Transaction::default();
        transaction.is_merged = true;
        for invocation in blocks.iter().flatten() {
            // A failure breaks the transaction, which then has no effects.
            let _ = transaction.queue(call.client(), *invocation).await;
        }
        let outcome = if transaction.is_broken { None } else { Some(self.commit(call, transaction, &[]).await) };
        let mut replies = match outcome {
            Some(Ok(Some(replies))) => Ok(replies.into_iter()),
            Some(Err(error)) if !concerns_content(&error) => Err(error),
            _ => {
                self.separate_blocks = blocks.len() - 1;
                return None;
            }
        };
        for block in &blocks {
            let queued = block.iter().map(|_| Value::Simple("QUEUED"));
            let executed = match &mut replies {
                Ok(replies) => Value::Array(replies.take(block.len()).collect()),
                Err(error) => Value::Error(error.clone().into()),
            };
            let all: Vec<Value> = [Value::OK].into_iter().chain(queued).chain([executed]).collect();
            connection.reply(call, self.protocol, &all);
        }
        Some(blocks.iter().map(|block| block.len() + 2).sum())
    }

    /// Asks this node's replica whether the bucket has a history. If the replica lags, the executor refuses the blocks.
    async fn has_history(&self, call: &Call) -> Result<bool, Error> {
        let state = states::of_bucket(call.backend().node(), ReadMode::Local, &self.bucket).await?;
        Ok(state.is_some_and(|state| state.history.is_some()))
    }

    /// Returns the commands of the complete blocks at the start of the requests, as far as they can run together.
    fn blocks_in<'a>(&self, call: &Call, requests: &[&'a [Bytes]]) -> Vec<Vec<Invocation<'a>>> {
        let rights = call.restrictions(&self.bucket);
        let permitted = |request: &&'a [Bytes]| {
            let invocation = invocation(request).ok()?;
            rights.as_ref().is_none_or(|rights| access::check(rights, invocation).is_ok()).then_some(invocation)
        };
        let can_share = |it: &Invocation| !matches!(it.command.action, Action::Session) || it.command.name == "PUBLISH";
        let mut invocations = requests.iter().map_while(permitted).peekable();
        let mut blocks = Vec::new();
        let mut weight = 0;
        while !batch::is_full(weight) && invocations.next().is_some_and(|it| it.command.name == "MULTI") {
            let block: Vec<Invocation> = std::iter::from_fn(|| invocations.next_if(can_share)).collect();
            if invocations.next().is_none_or(|it| it.command.name != "EXEC") {
                break;
            }
            weight += block.iter().map(|it| it.weight()).sum::<usize>();
            blocks.push(block);
        }
        blocks
    }
}

/// Returns whether a request begins a block.
pub(super) fn begins_block(request: &[Bytes]) -> bool {
    matches!(request, [name] if is(name, "MULTI"))
}

/// Returns whether a transaction was refused without effects for a reason that its parts may not have.
fn concerns_content(error: &Error) -> bool {
    matches!(
        error.plain(),
        Error::InvalidArgument(_)
            | Error::Refused(_)
            | Error::Importing(_)
            | Error::QuotaExceeded(_)
            | Error::PermissionDenied(_)
    )
}
