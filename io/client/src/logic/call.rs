//! The state of one call, and the types with which the router describes its steps and takes their
//! outcomes.

use super::EndpointId;
use crate::Code;

/// A write is not sent again in the last quarter of its time, or in so many milliseconds.
const LAST_ATTEMPT_MS: u64 = 250;

/// The effect of a call. It decides where the call goes, and when it may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Changes nothing. Goes to the leader, and may be sent any number of times.
    Read,
    /// Changes nothing, and any node can answer it from its own state.
    LocalRead,
    /// Changes nothing, and any node can answer it, with a stream that may last for days. The nodes
    /// share the watches of a client.
    Watch,
    /// Changes something. Sent again only if it was certainly not proposed.
    Write,
    /// Changes something, but is applied only once, however often it is sent, because it has an id.
    /// Goes to the leader, and may be sent any number of times.
    RepeatableWrite,
}

/// The next step of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Send the request to this endpoint, with this timeout on both sides.
    Send {
        /// The endpoint.
        endpoint: EndpointId,
        /// How long to wait for the reply.
        timeout_ms: u64,
    },
    /// Call [`Router::next`](super::Router::next) again at this time.
    Wait {
        /// The time, on the clock of the router's user.
        until_ms: u64,
    },
    /// The call fails with this error.
    GiveUp(Code),
}

/// The outcome of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The node sent the requested reply.
    Answered,
    /// There was no connection, so nothing was sent.
    NotSent,
    /// The request was sent, but the connection broke before a reply arrived.
    Lost,
    /// No reply arrived before the attempt's timeout.
    TimedOut,
    /// The node replied with an error.
    Refused {
        /// The error.
        code: Code,
        /// True if the node named the code itself, false if the code was derived from a gRPC
        /// status.
        named: bool,
    },
}

/// The consequence of an outcome for the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The call succeeded.
    Done,
    /// Call [`Router::next`](super::Router::next) for the next step.
    Again,
    /// The call fails with this error.
    Fail(Code),
}

/// The state of one call. Made by [`Router::begin`](super::Router::begin).
#[derive(Debug, Clone)]
pub struct Call {
    pub(super) kind: Kind,
    pub(super) bucket_hash: Option<u64>,
    pub(super) deadline_ms: u64,
    timeout_ms: u64,
    /// What each attempt gets in addition to the policy's time, because the request is large.
    pub(crate) extra_ms: u64,
    /// The number of attempts that have timed out.
    pub(super) timeouts: u32,
    /// The earliest time of the next attempt.
    pub(super) resume_ms: u64,
    /// The number of pauses so far.
    pub(super) waits: u32,
    /// One bit for each endpoint that was tried in this round. A round ends when all endpoints were
    /// tried.
    pub(super) tried: u64,
    /// Whether any endpoint accepted a connection in this round.
    pub(crate) reached_any: bool,
    pub(super) rounds_unreachable: u32,
    /// The endpoint of the current attempt.
    pub(super) endpoint: Option<EndpointId>,
    /// The error of the last attempt.
    pub(super) last: Option<Code>,
    /// Whether an attempt of a write may have been applied, whatever the errors of later attempts
    /// say.
    pub(super) maybe_applied: bool,
    /// Whether the next attempt costs a part of the retry budget.
    pub(super) next_costs_budget: bool,
    /// Whether the call continues until it succeeds, however long no endpoint is reachable.
    pub(super) is_persistent: bool,
    /// Why a member cannot answer the call, although others may.
    pub(super) refusal: Option<Code>,
}

impl Call {
    pub(super) fn new(kind: Kind, bucket_hash: Option<u64>, now_ms: u64, timeout_ms: u64) -> Call {
        Call {
            kind,
            bucket_hash,
            deadline_ms: now_ms.saturating_add(timeout_ms),
            timeout_ms,
            extra_ms: 0,
            timeouts: 0,
            resume_ms: 0,
            waits: 0,
            tried: 0,
            reached_any: false,
            rounds_unreachable: 0,
            endpoint: None,
            last: None,
            maybe_applied: false,
            next_costs_budget: false,
            is_persistent: false,
            refusal: None,
        }
    }

    /// Returns the time from which on no attempt begins. One without the time for a reply would make the
    /// outcome of a refused write unknown.
    pub(super) fn attempts_end_ms(&self) -> u64 {
        let is_write = matches!(self.kind, Kind::Write | Kind::RepeatableWrite);
        let is_refused = is_write && self.last.is_some() && !self.maybe_applied;
        self.deadline_ms - if is_refused { LAST_ATTEMPT_MS.min(self.timeout_ms / 4) } else { 0 }
    }

    /// Returns the error with which the call ends. If an attempt may have been applied, this is
    /// [`Code::OutcomeUnknown`] instead of a code that denies it, and also instead of the loss of
    /// the session, which would have known the outcome.
    pub(super) fn final_code(&self, code: Code) -> Code {
        let denies =
            code.is_safe_to_retry() || matches!(code, Code::SessionExpired | Code::QuotaExceeded | Code::Refused);
        if self.maybe_applied && denies { Code::OutcomeUnknown } else { code }
    }

    pub(super) fn tried(&self, endpoint: EndpointId) -> bool {
        self.tried & endpoint.bit() != 0
    }

    pub(super) fn mark_tried(&mut self, endpoint: EndpointId) {
        self.tried |= endpoint.bit();
    }
}
