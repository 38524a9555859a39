//! One turn of a shard's loop: passes the new inputs to the shard, and has its outputs performed.

use std::collections::VecDeque;

use crate::error::Error;
use crate::input::Input;
use crate::limits::REQUESTS_PENDING_MAX;
use crate::mutation::{Mutation, is_on};
use crate::operation::Request;
use crate::output::{Effects, Output};
use crate::shard::Shard;
use crate::types::{RequestId, Tick};

/// The inputs for the next turn. Only requests are limited. The number of completions is limited by
/// the shard, which starts the jobs, and the number of messages by the links.
#[derive(Debug, Default)]
pub struct Inbox {
    inputs: VecDeque<Input>,
    requests: usize,
}

impl Inbox {
    /// Adds an input that is no request.
    pub fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Adds a request, or refuses it if there are too many.
    pub fn request(&mut self, id: RequestId, request: Request) -> Result<(), Error> {
        if self.requests >= REQUESTS_PENDING_MAX {
            return Err(Error::Overloaded(format!("{REQUESTS_PENDING_MAX} requests are waiting, the maximum")));
        }
        self.requests += 1;
        self.inputs.push_back(Input::Request(id, request));
        Ok(())
    }

    /// Returns the number of requests that count against the limit.
    pub fn requests(&self) -> usize {
        self.requests
    }

    /// Returns whether there are no inputs.
    pub fn is_empty(&self) -> bool {
        self.inputs.is_empty()
    }
}

/// Runs one turn. `out` is a reusable buffer. It is empty before and after.
pub fn turn(shard: &mut Shard, now: Tick, inbox: &mut Inbox, out: &mut Vec<Output>, effects: &mut impl Effects) {
    for input in inbox.inputs.drain(..) {
        shard.step(now, input, out);
    }
    if !is_on(Mutation::InboxCountsOn) {
        inbox.requests = 0;
    }
    shard.finish(now, out);
    shard.read_rounds.drain(..).for_each(|round| effects.observe(round));
    for output in out.drain(..) {
        match output {
            Output::Send(peer, envelope) if shard.can_wait(&envelope) => effects.send_lazily(peer, envelope),
            output => effects.perform(output),
        }
    }
    shard.appended.drain(..).for_each(|(group, commands)| effects.announce(group, commands));
}
